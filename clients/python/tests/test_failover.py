"""Calls whose node is stuck, or whose response is lost."""

import asyncio
from datetime import timedelta

from driving import UNKNOWN, address, drive, running, states, take_away, until
from proxy import Proxy

from corndogs_client import Claim, Client, Submit, Worker


def test_a_node_that_is_stuck_is_left(server):
    """If a node takes a call and does not answer, the client goes on to the next node after `try_timeout`."""

    async def script(client):
        async with Proxy(server.port) as one, Proxy(server.port) as other:
            # Shorter than the server takes to notice a dead connection.
            times = {"try_timeout": timedelta(seconds=3), "retry_for": timedelta(seconds=20)}
            async with Client([one.address, other.address], **times) as impatient:
                first = await impatient.submit(Submit("q", 1))
                [used] = [between for between in (one, other) if between.is_used]
                used.deaf = True
                second = await impatient.submit(Submit("q", 2))
                assert one.is_used
                assert other.is_used
            assert first.uuid != second.uuid
            assert (await client.queue_counts("q")).count == 2

    drive(address(server), script)


def test_a_call_whose_answer_is_lost_is_done_once(server):
    """The server does the call, the connection breaks before the answer, and the retry gets the first answer."""

    async def script(client):
        async with Proxy(server.port) as between, Client(between.address) as unlucky:

            async def losing_its_answer(call, effect):
                """Makes a call whose first answer is lost after the effect has happened, and returns the answer to the retry."""
                assert await unlucky.get(UNKNOWN) is None
                between.deaf = True
                calling = asyncio.ensure_future(call)
                await until(effect, "the effect")
                assert not calling.done()
                between.cut()
                return await calling

            async def q_has(wanted):
                return await states(client, "q") == wanted

            sent = await losing_its_answer(unlucky.submit(Submit("q", 1)), lambda: q_has({"submitted": 1}))
            await client.submit(Submit("q", 2))
            claim = unlucky.claim(Claim("q", lease=timedelta(minutes=10)))
            held = await losing_its_answer(claim, lambda: q_has({"submitted": 1, "submitted-working": 1}))
            assert (held.uuid, held.attempt) == (sent.uuid, 1)
            complete = unlucky.complete(held, next_task=Submit("q", 3))
            done = await losing_its_answer(complete, lambda: q_has({"submitted": 2}))
            assert done.task.uuid == held.uuid
            assert await client.get(done.next_task.uuid) == done.next_task
            assert await q_has({"submitted": 2})

    drive(address(server), script)


def test_a_claim_that_is_answered_too_late_is_not_worked_on(server):
    """The answer to a retry may come when the lease is already over."""

    async def script(client):
        handled = []

        async def handler(job):
            handled.append(job.payload)

        async with Proxy(server.port) as between, Client(between.address) as unlucky:
            async with running(Worker(unlucky, "q", handler, concurrency=1)):
                await until(lambda: between.is_used, "the worker")
                between.deaf = True
                task = await client.submit(Submit("q", "late", retry_backoff=None))
                await until(lambda: is_held(client, task), "the claim")
                taken = await take_away(client, task)
                between.cut()
                await client.submit(Submit("q", "next"))
                await until(lambda: handled, "the next task")
        assert handled == ["next"]
        assert await client.complete(taken) is not None

    drive(address(server), script)


async def is_held(client, task):
    return (await client.get(task.uuid)).attempt == 1
