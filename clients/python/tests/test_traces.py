"""Traces go from a submitter through the queue to its worker, and on. A small collector gets the servers' spans.

CORNDOGS_TRACE_PICTURE=docs/traces.svg draws the trace of the pipeline.
"""

import asyncio
import json
import os
import subprocess
import time
from datetime import timedelta
from pathlib import Path

import pytest
import trustme
from collector import Collector, Span, collector
from driving import SECOND, address, archived, drive, running, until
from opentelemetry import trace
from opentelemetry.exporter.otlp.proto.common.trace_encoder import encode_spans
from opentelemetry.sdk.trace import TracerProvider
from opentelemetry.sdk.trace.export import SimpleSpanProcessor
from opentelemetry.sdk.trace.export.in_memory_span_exporter import InMemorySpanExporter
from servers import BINARY, Cluster, environment
from waterfall import draw

from corndogs_client import Claim, Client, InvalidArgument, Next, Submit, TaskFailed, Worker
from corndogs_client._runtime import tracing

__all__ = ["collector"]

PRODUCER = "b7ad6b7169203331"
TRACE = "0af7651916cd43dd8448eb211c80319c"
SAMPLED = {"traceparent": f"00-{TRACE}-{PRODUCER}-01"}
STAGES = ["fetch", "resize", "publish"]

# A process can set its tracer provider only once, so these tests must share one instance of the fixture.
uses_exporter = pytest.mark.xdist_group("python_trace_exporter")


@pytest.fixture(scope="module")
def exporter():
    """Keeps the spans of this process."""
    kept = InMemorySpanExporter()
    provider = TracerProvider()
    provider.add_span_processor(SimpleSpanProcessor(kept))
    trace.set_tracer_provider(provider)
    return kept


@pytest.mark.slow
@uses_exporter
def test_a_trace_goes_through_a_pipeline_and_a_killed_leader(tmp_path_factory, collector, exporter):
    cluster = Cluster(tmp_path_factory.mktemp("traced"))
    killed = []

    async def fetch(job):
        await asyncio.sleep(0.3)
        return Next(Submit("resize", job.payload))

    async def resize(job):
        # A node takes the spans of its last moment with it.
        await asyncio.to_thread(collector.wait_for, "wait fetch", "work fetch")
        leader = await asyncio.to_thread(cluster.leader)
        killed.append((time.time_ns(), "the leader is killed"))
        cluster.kill(leader)
        await asyncio.sleep(0.3)
        return Next(Submit("publish", job.payload))

    async def publish(_):
        await asyncio.sleep(0.2)

    async def script(client):
        handlers = zip(STAGES, [fetch, resize, publish], strict=True)
        async with running(*(Worker(client, queue, handler, name=f"{queue}r") for queue, handler in handlers)):
            with trace.get_tracer("shop").start_as_current_span("order"):
                await client.submit(Submit("fetch", "dog.jpg"))
            await asyncio.to_thread(collector.wait_for, "work publish")

    drive(cluster.addresses, script)
    assert cluster.stop() == [0, 0]
    [group] = encode_spans(exporter.get_finished_spans()).resource_spans
    own = {span.name: Span(group.resource, span) for scope in group.scope_spans for span in scope.spans}
    server = {span.name: span for span in collector.spans}
    # Each span came once.
    assert sorted(span.name for span in collector.spans) == sorted(
        f"{did} {q}" for did in ("wait", "work") for q in STAGES
    )
    producer = own["order"]
    for queue in STAGES:
        wait, work, handled = server[f"wait {queue}"], server[f"work {queue}"], own[f"process {queue}"]
        assert {wait.trace, work.trace, handled.trace} == {producer.trace}
        assert (wait.parent, work.parent, handled.parent) == (producer.id, producer.id, work.id)
        assert (work.links, handled.links) == ([(producer.trace, producer.id)], [(work.trace, work.id)])
        # A task that is claimed in the entry of its submit has not waited.
        assert wait.start_ns <= wait.end_ns == work.start_ns < work.end_ns
        assert work.attributes["messaging.client.id"] == f"{queue}r"
        assert work.attributes["messaging.corndogs.ended_by"] == "completed"
        assert work.error is None
        # What a handler hands on comes from its span.
        producer = handled
    if picture := os.environ.get("CORNDOGS_TRACE_PICTURE"):
        Path(picture).write_text(draw([*own.values(), *collector.spans], killed), encoding="utf-8")


def test_a_killed_worker_leaves_no_hole(start, collector, monkeypatch):
    """Its lease runs out, and that ends its span. By HTTP, with the names and headers that the variables say."""
    monkeypatch.setenv("OTEL_EXPORTER_OTLP_ENDPOINT", collector.http)
    monkeypatch.setenv("OTEL_EXPORTER_OTLP_PROTOCOL", "http/protobuf")
    monkeypatch.setenv("OTEL_EXPORTER_OTLP_HEADERS", "x-key=secret")
    monkeypatch.setenv("OTEL_SERVICE_NAME", "queues")
    server = start("--timeout-sweep", "100ms")

    async def script(client):
        await client.submit(Submit("mail", metadata=SAMPLED, retry_backoff=None))
        lost = await client.claim(Claim("mail", lease=SECOND, worker="killed"))
        # The worker's own span is the parent of what it does.
        _, trace_id, mine, _ = lost.metadata["traceparent"].split("-")
        assert (trace_id, (await client.get(lost.uuid)).metadata) == (TRACE, SAMPLED)
        task = await client.claim(Claim("mail", wait=20 * SECOND, worker="next"))
        await client.fail(task, "no route", dead=True)
        await asyncio.to_thread(until_count, collector, 4)
        waits, works = ([s for s in collector.spans if s.name == f"{did} mail"] for did in ("wait", "work"))
        assert [work.attributes["messaging.client.id"] for work in works] == ["killed", "next"]
        assert [work.attributes["messaging.corndogs.attempt"] for work in works] == [1, 2]
        assert [work.error for work in works] == ["lease expired", "no route"]
        assert works[0].id == mine
        assert works[0].end_ns == waits[1].start_ns
        assert {span.parent for span in collector.spans} == {PRODUCER}
        assert len({span.id for span in collector.spans}) == 4
        assert {span.resource["service.name"] for span in collector.spans} == {"queues"}

    drive(address(server), script)
    path, headers = collector.headers[0]
    assert (path, headers["x-key"]) == ("/v1/traces", "secret")


def until_count(collector, count):
    asyncio.run(until(lambda: len(collector.spans) >= count, f"{count} spans"))


def test_only_what_its_submitter_traces_makes_spans(start, collector):
    unsampled = {"traceparent": f"00-{TRACE}-{PRODUCER}-00"}
    server = start()

    async def script(client):
        for metadata in [{}, unsampled, {"traceparent": "odd"}, SAMPLED]:
            await client.submit(Submit("mail", metadata=metadata))
            task = await client.claim(Claim("mail"))
            assert metadata == SAMPLED or task.metadata == metadata
            await client.complete(task)

    drive(address(server), script)
    assert len(collector.wait_for("work mail")) == 2


def test_a_task_that_nobody_starts_has_its_wait(start, collector):
    server = start()

    async def script(client):
        # Calls at once share a log entry, so its last command has a high number.
        await asyncio.gather(*(client.submit(Submit("mail")) for _ in range(100)))
        task = await client.submit(Submit("late", metadata=SAMPLED, expires_in=SECOND / 10))
        with pytest.raises(TaskFailed, match="expired"):
            await client.result(task, timeout=20 * SECOND)

    drive(address(server), script)
    (wait,) = collector.wait_for("wait late")
    assert wait.end_ns > wait.start_ns


@pytest.mark.parametrize("protocol", ["grpc", "http/protobuf"])
def test_spans_go_by_tls(start, monkeypatch, tmp_path, protocol):
    authority = trustme.CA()
    authority.cert_pem.write_to_path(tmp_path / "ca.pem")
    collector = Collector(authority)
    monkeypatch.setenv("SSL_CERT_FILE", str(tmp_path / "ca.pem"))
    monkeypatch.setenv("OTEL_EXPORTER_OTLP_ENDPOINT", collector.grpc if protocol == "grpc" else collector.http)
    monkeypatch.setenv("OTEL_EXPORTER_OTLP_PROTOCOL", protocol)
    monkeypatch.setenv("OTEL_BSP_SCHEDULE_DELAY", "50")
    server = start()

    async def script(client):
        await client.submit(Submit("mail", metadata=SAMPLED))
        await client.complete(await client.claim(Claim("mail")))

    try:
        drive(address(server), script)
        collector.wait_for("wait mail", "work mail")
    finally:
        collector.stop()


@pytest.mark.parametrize("protocol", ["grpc", "http/protobuf"])
def test_headers_are_sent_even_if_they_are_not_ascii(start, collector, monkeypatch, protocol):
    monkeypatch.setenv("OTEL_EXPORTER_OTLP_ENDPOINT", collector.grpc if protocol == "grpc" else collector.http)
    monkeypatch.setenv("OTEL_EXPORTER_OTLP_PROTOCOL", protocol)
    monkeypatch.setenv("OTEL_EXPORTER_OTLP_HEADERS", "x-team=Zo%C3%AB, x-city = Köln,x-key=secret")
    server = start()

    async def script(client):
        await client.submit(Submit("mail", metadata=SAMPLED))
        await client.complete(await client.claim(Claim("mail")))

    drive(address(server), script)
    collector.wait_for("work mail")
    _, headers = collector.headers[0]
    # Python's HTTP server decodes headers as Latin-1.
    encoding = "utf-8" if protocol == "grpc" else "latin-1"
    values = [headers.get(name, "").encode(encoding).decode() for name in ("x-team", "x-city", "x-key")]
    assert values == ["Zoë", "Köln", "secret"]
    assert "ignored" not in server.stderr()


def test_a_collector_that_is_gone_slows_nobody(start, monkeypatch):
    monkeypatch.setenv("OTEL_EXPORTER_OTLP_ENDPOINT", "http://127.0.0.1:9")
    monkeypatch.setenv("OTEL_BSP_SCHEDULE_DELAY", "10")
    monkeypatch.setenv("OTEL_BSP_MAX_QUEUE_SIZE", "5")
    server = start()

    async def script(client):
        for _ in range(3):
            await client.submit_many([Submit("mail", metadata=SAMPLED)] * 20)
            tasks = await client.claim_many(Claim("mail"), 20)
            assert len(await client.complete_many(tasks)) == 20
        await until(lambda: "trace export failed" in server.stderr(), "a word about the collector")

    drive(address(server), script)
    assert server.stderr().count("trace export failed") == 1
    assert server.stderr().count("dropping spans") == 1


@uses_exporter
def test_a_retry_from_another_span_is_a_retry(server, exporter):
    async def script(client):
        uuid = "0192f5e0-1234-7abc-8def-0123456789ab"
        tasks = []
        for key in [None, "key", "key"]:
            with trace.get_tracer("shop").start_as_current_span("try"):
                tasks.append(await client.submit(Submit("mail", uuid=uuid), idempotency_key=key))
        assert {task.uuid for task in tasks} == {uuid}
        assert {task.metadata["traceparent"] for task in tasks} == {tasks[0].metadata["traceparent"]}

    drive(address(server), script)


def test_without_opentelemetry_the_trace_goes_on(server, monkeypatch):
    monkeypatch.setattr(tracing, "_W3C", None)
    kept = {**SAMPLED, "tracestate": "a=b"}

    def handle(_):
        # A thread of its own.
        return Next(Submit("then", metadata={"own": "pair"}))

    async def script(client):
        first = await client.submit(Submit("mail", metadata={**kept, "not": "that"}))
        other = await client.submit(Submit("mail"))
        async with running(Worker(client, "mail", handle, concurrency=2)):
            await until(lambda: archived(client, first), "the first task")
            await until(lambda: archived(client, other), "the other task")
        found = [task.metadata for task in await client.claim_many(Claim("then"), 5)]
        assert sorted(found, key=len) == [{"own": "pair"}, {**kept, "own": "pair"}]

    drive(address(server), script)


def test_the_command_lines_worker_carries_a_trace_on(start, collector):
    server = start()
    at = ["-a", address(server)]
    handler = f"{BINARY} submit-task {' '.join(at)} -q then"
    begun = environment(TRACEPARENT=SAMPLED["traceparent"])
    subprocess.run([BINARY, "submit-task", *at, "-q", "mail"], env=begun, check=True, capture_output=True)
    worker = subprocess.Popen([BINARY, "work", *at, "-q", "mail", "sh", "-c", handler], env=environment())

    async def script(client):
        task = await client.claim(Claim("then", wait=timedelta(seconds=50)))
        worker.terminate()
        work = next(span for span in collector.wait_for("work mail") if span.name == "work mail")
        assert (await client.get(task.uuid)).metadata == {"traceparent": f"00-{TRACE}-{work.id}-01"}

    drive(address(server), script)
    assert worker.wait() == 0


def test_the_log_lines_of_a_call_name_its_trace(start):
    server = start("--log-level", "debug", "--log-format", "json")

    async def script(client: Client):
        with pytest.raises(InvalidArgument):
            await client.submit(Submit("mail\n", metadata=SAMPLED))

    drive(address(server), script)
    # The log is written beside the calls.
    until = time.monotonic() + 20
    while (
        not (lines := [line for line in server.stderr().splitlines() if '"refused"' in line])
        and time.monotonic() < until
    ):
        time.sleep(0.05)
    assert [json.loads(line)["span"]["trace_id"] for line in lines] == [TRACE]


def test_a_join_links_to_its_parts(start, collector):
    server = start()

    async def script(client):
        traced = Submit("part", metadata=SAMPLED)
        parts = await client.submit_many([traced, traced, Submit("part")])
        join = await client.submit(Submit("join", metadata=SAMPLED, after=[part.uuid for part in parts]))
        for task in await client.claim_many(Claim("part"), 3):
            await client.complete(task)
        task = await client.claim(Claim("join"))
        assert task.uuid == join.uuid
        await client.complete(task)

    drive(address(server), script)
    collector.wait_for("work join")
    works = [span for span in collector.spans if span.name == "work part"]
    (join,) = (span for span in collector.spans if span.name == "work join")
    assert len(works) == 2
    assert sorted(join.links) == sorted([(TRACE, PRODUCER), *((TRACE, work.id) for work in works)])
    # It has waited for a worker only since its parts were over.
    (wait,) = (span for span in collector.spans if span.name == "wait join")
    assert wait.start_ns >= max(work.end_ns for work in works)
