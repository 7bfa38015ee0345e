"""Handlers that do what handlers do: start processes, leave, and block."""

import asyncio
import multiprocessing
import os
import subprocess
import sys
import time
from concurrent.futures import ProcessPoolExecutor
from datetime import timedelta

import pytest
from driving import address, archived, drive, running, until

from corndogs_client import Client, Submit, Worker


def square(number):
    return number * number


def pool(job):
    with multiprocessing.get_context("fork").Pool(2) as workers:
        assert workers.map(square, [1, 2, 3]) == [1, 4, 9]


def executor(job):
    with ProcessPoolExecutor(2, multiprocessing.get_context("fork")) as workers:
        assert list(workers.map(square, [1, 2, 3])) == [1, 4, 9]


PROGRAM = """
import asyncio, sys
sys.path[:0] = sys.argv[2:]
import test_handlers
from corndogs_client import Client, Submit, Worker

async def main():
    async with Client(sys.argv[1]) as client:
        tasks = await client.submit_many(Submit("pool", number) for number in range(6))
        worker = Worker(client, "pool", getattr(test_handlers, "HANDLER"), concurrency=2)
        run = asyncio.ensure_future(worker.run())
        for task in tasks:
            while (await client.get(task.uuid)).current_state != "completed":
                assert not run.done(), "the worker has stopped"
                await asyncio.sleep(0.05)
        worker.stop()
        await run

asyncio.run(main())
"""


@pytest.mark.parametrize("handler", ["pool", "executor"])
def test_a_handler_may_start_processes(server, handler):
    """In a program of its own: forks copy everything that a process has."""
    command = [sys.executable, "-c", PROGRAM.replace("HANDLER", handler), address(server), *sys.path]
    ran = subprocess.run(command, capture_output=True, text=True, timeout=120, check=False, env={**os.environ})
    assert ran.returncode == 0, ran.stderr


@pytest.mark.parametrize("is_async", [True, False])
def test_a_handler_that_leaves_has_failed(server, is_async):
    async def script(client):
        def leave(job):
            if job.payload == "leave":
                sys.exit(3)

        async def leave_async(job):
            leave(job)

        bad, good = await client.submit_many([Submit("q", "leave", max_attempts=1), Submit("q", "stay")])
        async with running(Worker(client, "q", leave_async if is_async else leave)):
            await until(lambda: archived(client, good), "the other task")

            async def dead():
                found = await client.get(bad.uuid)
                return found if found.current_state == "dead" else None

            assert "SystemExit(3)" in (await until(dead, "the end of its attempts")).last_error

    drive(address(server), script)


@pytest.mark.slow
def test_a_handler_that_blocks_keeps_its_lease(server, caplog):
    calls = []

    async def script(client):
        async def block(job):
            calls.append(job.task.attempt)
            time.sleep(5)  # noqa: ASYNC251

        task = await client.submit(Submit("q"))
        async with running(Worker(client, "q", block, lease=timedelta(seconds=2))):
            await until(lambda: archived(client, task), "the completion")

    drive(address(server), script)
    assert calls == [1]
    assert "blocked the event loop" in caplog.text


def test_a_client_outlives_its_event_loop(server):
    client = Client(address(server))
    first = asyncio.run(client.submit(Submit("q", 1)))
    assert asyncio.run(client.get(first.uuid)).payload == b"1"


def test_addresses_are_those_of_the_command_line(monkeypatch):
    assert Client().addresses == ("127.0.0.1:5080",)
    assert Client("corndogs.example").addresses == ("corndogs.example:5080",)
    assert Client(["::1", "[::1]:7", "a:1"]).addresses == ("[::1]:5080", "[::1]:7", "a:1")
    assert Client("https://a,https://[::1]:7/").addresses == ("a:443", "[::1]:7")
    monkeypatch.setenv("CORNDOGS_ADDRESS", "b:2")
    assert Client().addresses == ("b:2",)
    for wrong in ["", [], "21300", "ftp://a:1", "http://a/path", "http://a,https://b"]:
        with pytest.raises(ValueError, match="addresses"):
            Client(wrong)


@pytest.mark.parametrize(
    ("task", "named"),
    [
        ("mail", "Submit"),
        (Submit("q", metadata={"customer": 42}), "metadata"),
        (Submit("q", timeout=5), "timeout"),
        (Submit("q", priority="high"), "priority"),
    ],
)
def test_a_wrong_type_is_named(task, named):
    with pytest.raises(TypeError, match=named):
        asyncio.run(Client().submit(task))


def test_nothing_to_submit_is_no_error(server):
    async def script(client):
        assert await client.submit_many([]) == []
        assert await client.complete_many([]) == []

    drive(address(server), script)
