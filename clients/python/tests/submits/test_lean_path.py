"""The shortcuts that make one submit cheap behave like the general code."""

import asyncio
import dataclasses
import os
import pickle
import socket
import subprocess
import sys
import uuid
from concurrent.futures import ThreadPoolExecutor
from datetime import timedelta
from pathlib import Path

import grpc
import pytest
from driving import SECOND, address, drive, until
from gate import Gate
from proxy import Proxy
from servers import PATIENCE

from corndogs_client import JSON, RAW, App, CorndogsError, InvalidArgument, RetryBackoff, Submit, SyncClient, Task
from corndogs_client._proto import corndogs_pb2 as pb
from corndogs_client._protocol import wire
from corndogs_client._status import Code
from corndogs_client._transport import direct_http, http_node

PROTO = b"HTTP/1.1 200 OK\r\nContent-Type: application/proto\r\n"


def test_blocking_submits_and_their_errors_need_no_grpc(shared_server):
    script = f"""
import sys
from corndogs_client import App, InvalidArgument
app = App("lean", "{address(shared_server)}")
hello = app.task(name="hello")(lambda: None)
hello.submit()
try:
    hello.using(queue="q" * 300).submit()
except InvalidArgument as error:
    assert "grpc" not in sys.modules
    import grpc
    assert error.code is grpc.StatusCode.INVALID_ARGUMENT
    print("rejected")
"""
    path = {**os.environ, "PYTHONPATH": str(Path(__file__).resolve().parents[2])}
    assert subprocess.check_output([sys.executable, "-c", script], env=path) == b"rejected\n"


def test_error_codes_are_those_of_grpc():
    assert {code.name: code.value for code in Code} == {code.name: code.value[0] for code in grpc.StatusCode}
    for given in (Code.ABORTED, grpc.StatusCode.ABORTED):
        assert CorndogsError("why", given).code is grpc.StatusCode.ABORTED
    assert pickle.loads(pickle.dumps(CorndogsError("why", Code.ABORTED))).code is grpc.StatusCode.ABORTED


def test_tasks_are_complete_and_frozen():
    app = App("lean")
    options = {"priority": 3, "run": "r", "after": ["a"], "before": ["b"], "expires_in": SECOND, "uuid": "u"}
    built = app.task(name="hello")(lambda: None).using(**options).task()
    assert built == Submit("lean", b"{}", codec=RAW, metadata={"function": "hello"}, **options)
    received = wire.task(pb.Task(metadata={"a": "b"}, attempt=1))
    assert received == Task(current_state="", auto_target_state="", metadata={"a": "b"})
    for each in (built, received):
        with pytest.raises(dataclasses.FrozenInstanceError):
            each.queue = "other"


def test_equal_settings_with_another_meaning_are_not_confused():
    same_backoff = RetryBackoff(SECOND, cap=timedelta(hours=1), jitter_percent=20)
    tasks = [Submit("q"), Submit("q", max_attempts=25), Submit("q", retry_backoff=same_backoff)]
    requests = [wire.submit(task, JSON) for task in tasks]
    flags = [(each.queue_max_attempts, each.queue_retry_backoff) for each in requests]
    assert flags == [(True, True), (False, True), (True, False)]
    for name, wrong in [("priority", 0.0), ("queue", ["q"]), ("unique_key", 0), ("not_before", 0)]:
        with pytest.raises(TypeError, match=f"{name}: must be"):
            wire.submit(Submit(**{"queue": "q", name: wrong}), JSON)


@pytest.mark.parametrize(
    "response",
    [
        PROTO + b"Content-Length: 4\r\n\r\nbody",
        PROTO + b"Transfer-Encoding: chunked\r\n\r\n2\r\nbo\r\n2\r\ndy\r\n0\r\n\r\n",
        PROTO + b"Connection: close\r\n\r\nbody",
        b"HTTP/1.1 100 Continue\r\n\r\n" + PROTO + b"content-length:4\r\n\r\nbody",
    ],
)
@pytest.mark.parametrize("piece", [1, 1000])
def test_every_form_of_http_response_is_read(response, piece):
    def respond():
        with listening.accept()[0] as connected:
            connected.recv(1000)
            for start in range(0, len(response), piece):
                connected.sendall(response[start : start + piece])

    with socket.create_server(("127.0.0.1", 0)) as listening, ThreadPoolExecutor(1) as pool:
        pool.submit(respond)
        node = http_node.HttpNode(f"127.0.0.1:{listening.getsockname()[1]}", None)
        assert node.call("/", b"", (), PATIENCE) == b"body"


def test_a_key_with_a_line_break_is_rejected(shared_server):
    with SyncClient(address(shared_server)) as client, pytest.raises(ValueError, match="line break"):
        client.submit(Submit("q"), idempotency_key="a\r\nb: c")


@pytest.fixture
def eager_http(monkeypatch):
    """The direct connection opens after one submit, and survives the delays of an overloaded machine."""
    monkeypatch.setattr(direct_http, "_CALLS_TO_OPEN", 1)
    monkeypatch.setattr(http_node, "FRESH_S", PATIENCE)
    monkeypatch.setattr(http_node, "_SIGN_S", PATIENCE)


async def open_direct_connection(client):
    async def is_open():
        await client.submit(Submit("first"))
        return client._submitter._direct._idle

    await until(is_open, "the connection")


@pytest.mark.usefixtures("eager_http")
def test_frequent_submits_bypass_grpc(shared_server):
    async def script(client):
        await open_direct_connection(client)
        through_grpc, client._nodes.try_once = client._nodes.try_once, None
        finish, client._nodes.finish = client._nodes.finish, None
        assert (await client.submit(Submit("q", "x" * 60_000))).decode() == "x" * 60_000
        tasks = await asyncio.gather(*(client.submit(Submit("q", number)) for number in range(3)))
        assert [task.decode() for task in tasks] == [0, 1, 2]
        client._nodes.try_once, client._nodes.finish = through_grpc, finish
        with pytest.raises(InvalidArgument, match="queue"):
            await client.submit(Submit("q" * 300))

    drive(address(shared_server), script, try_timeout=PATIENCE * SECOND)


@pytest.mark.usefixtures("eager_http")
def test_concurrent_messages_open_two_connections_and_no_more(shared_server):
    async def script(client):
        async def count_after_burst():
            await asyncio.gather(*(client.submit(Submit("q")) for _ in range(400)))
            return len(client._submitter._direct._idle)

        async def has_two():
            return await count_after_burst() >= 2

        await until(has_two, "the second connection")
        assert [await count_after_burst() for _ in range(3)] == [2, 2, 2]

    drive(address(shared_server), script, try_timeout=PATIENCE * SECOND)


@pytest.mark.usefixtures("eager_http")
@pytest.mark.parametrize("fault", ["cut", "timeout"])
def test_a_lost_http_response_makes_no_second_task(shared_server, fault):
    queue = uuid.uuid4().hex

    async def script(client):
        await open_direct_connection(client)
        between.deaf = True
        if fault == "timeout":
            client._nodes._try_timeout_s = 0.2
        submit = asyncio.create_task(client.submit(Submit(queue)))
        await until(lambda: observer.queue_counts(queue).count, "the task")
        client._nodes._try_timeout_s = PATIENCE
        if fault == "timeout":
            await until(lambda: not client._submitter._direct._busy, "the timeout")
        between.cut()
        await submit
        assert observer.queue_counts(queue).count == 1

    with Proxy(shared_server.port) as between, SyncClient(address(shared_server)) as observer:
        drive(between.address, script)


@pytest.mark.usefixtures("eager_http")
def test_a_test_server_can_close_the_direct_connection_before_it_stops(shared_server):
    async def script(client):
        await open_direct_connection(client)
        connected = client._submitter._direct._idle[0].socket
        http_node.close_idle()
        await until(lambda: connected.fileno() == -1, "the end of the connection")

    drive(address(shared_server), script)


def test_an_address_that_accepts_only_grpc_is_not_used_for_http(shared_server):
    with Gate(shared_server.port) as gate:
        assert http_node.probed_socket(gate.address) is None
