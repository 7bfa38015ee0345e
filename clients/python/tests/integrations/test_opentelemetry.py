"""OpenTelemetry with its default settings and its real exporter."""

import pytest
from collector import Collector
from driving import address, result
from programs import worker

from corndogs_client import Submit


@pytest.mark.slow
@pytest.mark.parametrize("options", ["", "-p1 -c1"])
def test_spans_of_a_task_and_its_threads_are_exported_before_the_exit(app, shared_server, request, options):
    collector = Collector()
    request.addfinalizer(collector.stop)
    command = f"corndogs_client traced_app {options}"
    with worker(command, address(shared_server), app.name, OTEL_EXPORTER_OTLP_ENDPOINT=collector.grpc):
        result(app, app.client.submit(Submit(app.name, {}, metadata={"function": "threads"}, keep_result=True)))
    *threads, task = collector.spans
    assert task.name == f"process {app.name}"
    # OpenTelemetry itself doesn't reach subclasses.
    assert [span.parent for span in threads] == [task.id, "", task.id, task.id]
