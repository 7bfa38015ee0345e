"""The worker's connection: what it does on bad links, and what it costs nobody."""

import asyncio
import gc
import logging
import os
import subprocess
import sys
import time
import weakref
from datetime import timedelta
from unittest.mock import patch

import pytest
from driving import SECOND, address, drive, running, until
from proxy import Proxy
from servers import BINARY, PATIENCE

from corndogs_client import App, Client, Dead, PermissionDenied, Submit, SyncClient, Worker
from corndogs_client._runtime import tracing
from corndogs_client._transport.http_node import HttpNode


def test_a_dead_idle_connection_costs_a_short_try(server):
    long = 2 * PATIENCE * SECOND

    async def script(_):
        async with Proxy(server.port) as between:
            client = SyncClient(between.address, try_timeout=long, retry_for=long)
            await asyncio.gather(*(asyncio.to_thread(client.submit, Submit("q", 1)) for _ in range(6)))
            between.silence()
            with patch.object(HttpNode, "_exchange", autospec=True, side_effect=HttpNode._exchange) as exchange:
                await asyncio.wait_for(asyncio.to_thread(client.submit, Submit("q", 2)), PATIENCE)
            # At most one dead connection is tried before a new one.
            assert exchange.call_count in (1, 2)
            client.close()

    drive(address(server), script)


def test_a_balancer_for_grpc_alone_is_named():
    async def answer(reader, writer):
        await reader.read(100)
        # The frame with which HTTP/2 begins.
        writer.write(b"\x00\x00\x00\x04\x00\x00\x00\x00\x00")
        writer.close()

    async def script():
        async with await asyncio.start_server(answer, "127.0.0.1", 0) as listening:
            client = SyncClient(f"127.0.0.1:{listening.sockets[0].getsockname()[1]}")
            with pytest.raises(Exception, match="accepts only HTTP/2"):
                await asyncio.to_thread(client.submit, Submit("q"))

    asyncio.run(script())


def test_addresses_in_grpcs_way(server):
    for scheme in ("dns:///", "ipv4:", "dns:"):
        with SyncClient(scheme + address(server)) as client:
            assert client.submit(Submit("q")).queue == "q"
    for wrong in ("unix:/run/corndogs", "ipv4:127.0.0.1:1,127.0.0.1:2"):
        with pytest.raises(ValueError, match="HTTP requires HOST:PORT"):
            SyncClient([wrong])


def test_no_proxy_of_the_environment_is_used(server, monkeypatch):
    monkeypatch.setenv("http_proxy", "http://127.0.0.1:9")

    async def script(client):
        await client.submit(Submit("q"))

    drive(address(server), script, retry_for=2 * SECOND)


def test_event_loops_are_forgotten(server):
    client = Client(address(server))
    loops = weakref.WeakSet()

    async def submit():
        loops.add(asyncio.get_running_loop())
        await client.submit(Submit("q"))

    for _ in range(20):
        asyncio.run(submit())
    gc.collect()
    assert len(loops) <= 1


def test_one_event_loop_may_close_a_client_that_another_one_uses(server):
    async def script(client):
        waiting = asyncio.create_task(client.result(await client.submit(Submit("q", keep_result=True))))
        await asyncio.sleep(0.2)
        await asyncio.to_thread(asyncio.run, client.close())
        async with running(Worker(client, "q", lambda job: "done")):
            assert await waiting == "done"

    drive(address(server), script)


@pytest.mark.parametrize("is_async", [True, pytest.param(False, marks=pytest.mark.slow)])
def test_an_attempt_may_have_a_time_limit(server, is_async):
    async def script(client):
        async def wait(job):
            await asyncio.Event().wait()

        def hang(job):
            if job.payload == "hang":
                time.sleep(12)
            while not job.cancelled:
                time.sleep(0.01)

        for payload in ["end"] if is_async else ["end", "hang"]:
            task = await client.submit(Submit("q", payload, max_attempts=1))
            async with running(Worker(client, "q", wait if is_async else hang, time_limit=SECOND, grace=timedelta(0))):
                dead = await until(lambda: is_dead(client, task), "the end of its only attempt")
            assert "exceeded its time limit of 0:00:01" in dead.last_error

    drive(address(server), script)


async def is_dead(client, task):
    found = await client.get(task.uuid)
    return found if found.current_state == "dead" else None


def test_an_error_of_a_group_names_what_happened_inside(server):
    class Group(Exception):
        exceptions = (ValueError("no customer 7"), Dead("no order 8"))

    async def script(client):
        async def handler(job):
            raise Group("two errors")

        task = await client.submit(Submit("q", max_attempts=1))
        async with running(Worker(client, "q", handler)):
            dead = await until(lambda: is_dead(client, task), "its death")
        for part in ("two errors", "ValueError: no customer 7", "no order 8"):
            assert part in dead.last_error

    drive(address(server), script)


@pytest.mark.parametrize("is_async", [True, False])
def test_what_fails_beside_a_function_holds_no_task(server, monkeypatch, is_async):
    def broken(task):
        raise RuntimeError("no exporter")

    async def coroutine(job): ...

    async def script(client):
        monkeypatch.setattr(tracing, "working", broken)
        task = await client.submit(Submit("q", max_attempts=1))
        async with running(Worker(client, "q", coroutine if is_async else lambda job: None)):
            assert "no exporter" in (await until(lambda: is_dead(client, task), "its death")).last_error

    drive(address(server), script)


def test_failures_are_seen_whatever_the_program_logs(server, caplog):
    async def script(client):
        async def handler(job):
            raise ValueError("seen")

        # As after `dictConfig` with its defaults.
        logging.getLogger("corndogs_client.worker").disabled = True
        task = await client.submit(Submit("q", max_attempts=1))
        async with running(Worker(client, "q", handler)):
            await until(lambda: is_dead(client, task), "its death")

    drive(address(server), script)
    assert "ValueError: seen" in caplog.text


LOGGING = """
import logging
from corndogs_client import App
logging.basicConfig(format="%(corndogs_function)s|%(corndogs_task)s|%(message)s", level=logging.INFO)
app = App("lines")

@app.task(keep_result=True)
def hello():
    logging.info("hello")
"""


def test_each_line_can_name_its_task(server, monkeypatch, tmp_path):
    monkeypatch.setenv("CORNDOGS_ADDRESS", address(server))
    (tmp_path / "lines.py").write_text(LOGGING, encoding="utf-8")
    command = [sys.executable, "-c", "from corndogs_client._command import worker; worker()", "lines"]
    variables = {**os.environ, "PYTHONPATH": os.pathsep.join(sys.path)}
    process = subprocess.Popen(command, cwd=tmp_path, env=variables, stderr=subprocess.PIPE, text=True)
    app = App("lines")

    @app.task(keep_result=True)
    def hello(): ...

    task = hello.submit()
    app.result(task, timeout=60 * SECOND)
    process.terminate()
    assert f"hello|{task.uuid}|hello" in process.communicate()[1]


def test_a_worker_that_may_not_work_ends(start, tmp_path):
    token = tmp_path / "token"
    made = subprocess.run([BINARY, "access", "token", token], capture_output=True, text=True, check=True)
    caller = f'[[caller]]\nname = "ada"\ntokens = ["{made.stdout.strip()}"]\nmay = [{{ roles = ["look"], queues = ["*"] }}]\n'
    (tmp_path / "access.toml").write_text(caller, encoding="utf-8")
    guarded = start("--access", str(tmp_path / "access.toml"))

    async def script(client):
        with pytest.raises(PermissionDenied):
            await Worker(client, "q", print).run()

    drive(address(guarded), script, token_file=token)
