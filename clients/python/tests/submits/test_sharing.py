"""Concurrent submits share a message, and each keeps its own outcome."""

import asyncio
import os
import threading
import uuid
from concurrent.futures import ThreadPoolExecutor

import pytest
from driving import SECOND, address, drive, eventually, until
from gate import Gate
from grpc import StatusCode
from servers import PATIENCE

from corndogs_client import Claim, Client, InvalidArgument, Submit, SyncClient
from corndogs_client._proto import corndogs_pb2 as pb
from corndogs_client._runtime import tracing
from corndogs_client._status import Code, TryFailed
from corndogs_client._submits import threads
from corndogs_client._transport.http_node import HttpNode

# No try times out on an overloaded machine, so the tests can count messages.
PATIENT = {"try_timeout": PATIENCE * SECOND, "retry_for": 3 * PATIENCE * SECOND}


@pytest.fixture
def gate(shared_server):
    with Gate(shared_server.port) as gate:
        yield gate


@pytest.fixture
def queue():
    return uuid.uuid4().hex


def sizes(gate):
    return sorted(len(call.requests[0].submits) for call in gate.of("SubmitEach"))


def test_a_message_has_at_most_100_submits_in_call_order(gate, queue):
    async def script(client):
        tasks = await asyncio.gather(*(client.submit(Submit(queue, number)) for number in range(130)))
        assert [task.decode() for task in tasks] == list(range(130))
        assert tasks[7] == await client.get(tasks[7])

    drive(gate.address, script, **PATIENT)
    assert sizes(gate) == [30, 100]
    assert not gate.of("SubmitTask")
    sent = sorted([int(each.task.payload) for each in call.requests[0].submits] for call in gate.of("SubmitEach"))
    assert sent == [list(range(100)), list(range(100, 130))]


def test_many_callers_resume_in_two_groups_so_that_client_and_server_overlap(gate, queue):
    async def script(client):
        async def submit_twice():
            await client.submit(Submit(queue))
            await client.submit(Submit(queue))

        await asyncio.gather(*(submit_twice() for _ in range(31)))
        assert sizes(gate) == [31, 31]
        gate.calls.clear()
        await asyncio.gather(*(submit_twice() for _ in range(65)))
        assert sizes(gate) == [32, 33, 65]

    drive(gate.address, script, **PATIENT)


def test_messages_stay_small_and_a_large_submit_goes_alone(gate, queue):
    async def script(client):
        await asyncio.gather(*(client.submit(Submit(queue, "x" * size)) for size in [300_000, *[60_000] * 6]))

    drive(gate.address, script, **PATIENT)
    assert sizes(gate) == [2, 4]
    assert len(gate.of("SubmitTask")) == 1


def test_existing_tasks_are_returned_with_their_own_payloads(gate, queue):
    async def script(client):
        await client.submit(Submit(queue, "first", unique_key="key"))
        again = Submit(f"{queue}-own", "first", uuid=uuid.uuid4())
        await client.submit(again)
        await client.update(await client.claim(Claim(again.queue)), "next", payload="changed")
        wanted = [Submit(queue, "second", unique_key="key"), again, Submit(queue, "new")]
        tasks = await asyncio.gather(*map(client.submit, wanted))
        assert [(task.decode(), task.existing) for task in tasks] == [
            ("first", True),
            ("changed", False),
            ("new", False),
        ]

    drive(gate.address, script, **PATIENT)


def test_each_submit_keeps_its_run_and_idempotency_key(gate, queue):
    async def script(client):
        async def submit(name):
            with tracing.in_run(name):
                return await client.submit(Submit(queue), idempotency_key=name)

        names = [f"{queue}-a", f"{queue}-b"]
        tasks = await asyncio.gather(*map(submit, names))
        assert [task.run for task in tasks] == names
        assert (await submit(names[1])).uuid == tasks[1].uuid

    drive(gate.address, script, **PATIENT)
    assert sizes(gate) == [2]


def test_cancelling_a_submit_affects_no_other(gate, queue):
    arrived, proceed = threading.Event(), threading.Event()
    gate.refuse = lambda call: arrived.set() or (proceed.wait(PATIENCE) and None)

    async def script(client):
        unsent, sent, other = (asyncio.create_task(client.submit(Submit(queue, number))) for number in range(3))
        await asyncio.sleep(0)
        unsent.cancel()
        await until(arrived.is_set, "the message")
        sent.cancel()
        proceed.set()
        assert (await other).decode() == 2

    drive(gate.address, script, **PATIENT)
    assert [each.task.payload for each in gate.calls[0].requests[0].submits] == [b"1", b"2"]
    assert len(gate.calls) == 1


def test_cancelling_all_tasks_strands_no_later_submit(gate, queue):
    async def script(client):
        others = asyncio.all_tasks()
        asyncio.create_task(client.submit(Submit(queue, "cancelled")))  # noqa: RUF006
        await asyncio.sleep(0)
        # As in a shutdown, this includes the task that was about to send the message.
        for each in asyncio.all_tasks() - others:
            each.cancel()
        await client.submit(Submit(queue, "last"))
        assert (await client.queue_counts(queue)).count == 1

    drive(gate.address, script, **PATIENT)


def test_a_stuck_message_delays_no_later_submit_and_close_cancels_it(gate, queue):
    proceed = threading.Event()
    gate.refuse = lambda call: proceed.wait(PATIENCE) and None if call.method == "SubmitEach" else None

    async def script(client):
        stuck = [asyncio.create_task(client.submit(Submit(queue))) for _ in range(2)]
        await until(lambda: gate.calls, "the message")
        await client.submit(Submit(queue))
        await client.close()
        await asyncio.wait(stuck)
        proceed.set()
        assert all(each.cancelled() for each in stuck)

    drive(gate.address, script, **PATIENT)


def test_a_rejected_message_fails_none_of_its_submits(gate, queue):
    gate.refuse = lambda call: StatusCode.RESOURCE_EXHAUSTED if call.method == "SubmitEach" else None

    async def script(client):
        await asyncio.gather(*(client.submit(Submit(queue)) for _ in range(3)))
        assert (await client.queue_counts(queue)).count == 3

    drive(gate.address, script, **PATIENT)


def test_event_loops_share_a_client(shared_server, queue):
    client = Client(address(shared_server))

    async def submit(first):
        tasks = await asyncio.gather(*(client.submit(Submit(queue, first + number)) for number in range(5)))
        return [(await client.get(task)).decode() for task in tasks]

    with ThreadPoolExecutor(3) as pool:
        found = pool.map(lambda first: asyncio.run(submit(first)), [0, 5, 10])
        assert [number for each in found for number in each] == list(range(15))
    asyncio.run(client.close())


class Congestion:
    """A blocking client whose messages are stuck until `proceed`, so that further submits form one group."""

    def __init__(self, server, monkeypatch):
        self.client = SyncClient(address(server), **PATIENT)
        self.pool = ThreadPoolExecutor(10)
        self.proceed = threading.Event()
        self.shared = []
        self.after_shared = lambda: None
        self._stuck = []
        call = HttpNode.call

        async def intercept(node, path, request, *others):
            if b"stuck" in request:
                self._stuck.append(request)
                self.proceed.wait(PATIENCE)
            answer = await call(node, path, request, *others)
            if path.endswith("SubmitEach"):
                self.shared.append(len(pb.SubmitEachRequest.FromString(request).submits))
                self.after_shared()
            return answer

        monkeypatch.setattr(HttpNode, "call", intercept)
        for _ in range(threads._MAX_IN_FLIGHT):
            self.pool.submit(self.client.submit, Submit("stuck"))
        eventually(lambda: len(self._stuck) == threads._MAX_IN_FLIGHT)

    def group(self, *tasks):
        futures = []
        for task in tasks:
            futures.append(self.pool.submit(self.client.submit, task))
            eventually(lambda: len(getattr(self.client._calls._submitter._open, "submits", ())) == len(futures))
        return futures


@pytest.fixture
def congestion(shared_server, monkeypatch):
    monkeypatch.setattr(threads, "_MAX_WAIT_S", PATIENCE)
    made = Congestion(shared_server, monkeypatch)
    with made.client, made.pool:
        yield made
        made.proceed.set()


def test_threads_share_a_message_and_keep_their_own_errors(congestion, queue):
    first, wrong, last = congestion.group(Submit(queue, 1), Submit("q" * 300), Submit(queue, 2))
    congestion.proceed.set()
    assert (first.result().decode(), last.result().decode()) == (1, 2)
    assert isinstance(wrong.exception(), InvalidArgument)
    assert congestion.shared == [3]


@pytest.mark.parametrize(
    "error", [TryFailed(Code.UNAVAILABLE, "lost"), TryFailed(Code.UNIMPLEMENTED, "old"), KeyboardInterrupt()]
)
def test_threads_continue_alone_after_a_failed_message(congestion, queue, error):
    def fail():
        raise error

    congestion.after_shared = fail
    sender, *others = congestion.group(*(Submit(queue, number) for number in range(3)))
    congestion.proceed.set()
    assert [each.result().decode() for each in others] == [1, 2]
    assert sender.exception() is (None if isinstance(error, TryFailed) else error)
    assert congestion.client.queue_counts(queue).count == 3


def test_stuck_messages_delay_another_thread_only_briefly(congestion, queue, monkeypatch):
    monkeypatch.setattr(threads, "_MAX_WAIT_S", 0.01)
    congestion.client.submit(Submit(queue))
    assert not congestion.proceed.is_set()


def test_a_forked_child_neither_sends_nor_waits_for_its_parents_submits(congestion, queue):
    waiting = congestion.group(Submit(queue), Submit(queue))
    child = os.fork()
    if child == 0:
        code = 1
        try:
            congestion.client.submit(Submit(queue))
            code = 0 if congestion.client.queue_counts(queue).count == 1 else 2
        finally:
            os._exit(code)
    assert os.waitpid(child, 0)[1] == 0
    congestion.proceed.set()
    assert all(each.result() for each in waiting)
    assert congestion.client.queue_counts(queue).count == 3
