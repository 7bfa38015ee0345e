"""A small collector of traces, over gRPC and HTTP, that keeps the spans."""

import ssl
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from http.server import BaseHTTPRequestHandler, HTTPServer

import grpc
import pytest
from opentelemetry.proto.collector.trace.v1 import trace_service_pb2 as pb
from opentelemetry.proto.collector.trace.v1 import trace_service_pb2_grpc as stubs
from servers import PATIENCE


class Span:
    """A span as it was received."""

    def __init__(self, resource, span):
        self.name = span.name
        self.kind = span.kind
        self.trace, self.id, self.parent = span.trace_id.hex(), span.span_id.hex(), span.parent_span_id.hex()
        self.links = [(link.trace_id.hex(), link.span_id.hex()) for link in span.links]
        self.start_ns, self.end_ns = span.start_time_unix_nano, span.end_time_unix_nano
        self.attributes = {pair.key: _value(pair.value) for pair in span.attributes}
        self.resource = {pair.key: _value(pair.value) for pair in resource.attributes}
        self.error = span.status.message if span.status.code == span.status.STATUS_CODE_ERROR else None

    def __repr__(self):
        return f"{self.name}{self.attributes}"


def _value(value):
    return getattr(value, value.WhichOneof("value"))


class Collector(stubs.TraceServiceServicer):
    """Takes spans at `grpc` and `http`, which are URLs; with TLS if an authority is given."""

    def __init__(self, authority=None):
        certificate = authority and authority.issue_cert("127.0.0.1")
        scheme = "https" if authority else "http"
        self.spans = []
        self.headers = []
        self._grpc = grpc.server(ThreadPoolExecutor(2))
        stubs.add_TraceServiceServicer_to_server(self, self._grpc)
        if certificate:
            chain = b"".join(pem.bytes() for pem in certificate.cert_chain_pems)
            credentials = grpc.ssl_server_credentials([(certificate.private_key_pem.bytes(), chain)])
            port = self._grpc.add_secure_port("127.0.0.1:0", credentials)
        else:
            port = self._grpc.add_insecure_port("127.0.0.1:0")
        self.grpc = f"{scheme}://127.0.0.1:{port}"
        self._grpc.start()
        collector = self

        class Handler(BaseHTTPRequestHandler):
            def do_POST(self):
                collector.headers.append((self.path, dict(self.headers)))
                body = self.rfile.read(int(self.headers["content-length"]))
                collector.take(pb.ExportTraceServiceRequest.FromString(body))
                self.send_response(200)
                self.send_header("content-length", "0")
                self.end_headers()

            def log_message(self, *_):
                pass

        self._http = HTTPServer(("127.0.0.1", 0), Handler)
        if certificate:
            tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
            certificate.configure_cert(tls)
            self._http.socket = tls.wrap_socket(self._http.socket, server_side=True)
        self.http = f"{scheme}://127.0.0.1:{self._http.server_port}"
        threading.Thread(target=self._http.serve_forever, args=[0.05], daemon=True).start()

    def Export(self, request, context):  # noqa: N802
        self.headers.append(("Export", dict(context.invocation_metadata())))
        self.take(request)
        return pb.ExportTraceServiceResponse()

    def take(self, request):
        for group in request.resource_spans:
            for scope in group.scope_spans:
                self.spans += [Span(group.resource, span) for span in scope.spans]

    def wait_for(self, *names):
        """Waits until spans with all these names have come. Returns all that have."""
        patience = time.monotonic() + PATIENCE
        while not set(names) <= {span.name for span in self.spans}:
            assert time.monotonic() < patience, f"only {self.spans} came, not all of {names}"
            time.sleep(0.01)
        return list(self.spans)

    def stop(self):
        self._grpc.stop(None)
        self._http.shutdown()
        self._http.server_close()


@pytest.fixture
def collector(monkeypatch):
    """A collector that gets the spans of all servers that are started later in the test."""
    running = Collector()
    monkeypatch.setenv("OTEL_EXPORTER_OTLP_ENDPOINT", running.grpc)
    monkeypatch.setenv("OTEL_EXPORTER_OTLP_PROTOCOL", "grpc")
    monkeypatch.setenv("OTEL_BSP_SCHEDULE_DELAY", "50")
    yield running
    running.stop()
