"""An app that uses OpenTelemetry's default settings."""

import os

from opentelemetry import trace
from opentelemetry.exporter.otlp.proto.grpc.trace_exporter import OTLPSpanExporter
from opentelemetry.instrumentation.threading import ThreadingInstrumentor
from opentelemetry.sdk.trace import TracerProvider
from opentelemetry.sdk.trace.export import BatchSpanProcessor
from thread_uses import call_in_threads

from corndogs_client import App

provider = TracerProvider()
provider.add_span_processor(BatchSpanProcessor(OTLPSpanExporter()))
trace.set_tracer_provider(provider)
ThreadingInstrumentor().instrument()
app = App(os.environ["QUEUE"])


@app.task(name="threads")
def threads() -> None:
    call_in_threads(lambda: trace.get_tracer("shop").start_span("thread").end())
