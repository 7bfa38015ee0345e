"""Finished tasks whose next task goes to a full queue."""

import asyncio
from datetime import timedelta

from driving import SECOND, address, archived, drive, running, states, take_away, until

from corndogs_client import Claim, Next, Submit, Worker
from corndogs_client._proto import queues_pb2 as pb


async def fill(client, queue):
    """Limits a queue to one waiting task, and submits that."""
    request = pb.SetQueueRequest(queue=queue, max_waiting=1)
    await client._nodes.call("SetQueue", request, pb.SetQueueResponse)
    await client.submit(Submit(queue, "first"))


async def make_room(client, queue):
    """Completes the task that waits in the queue."""
    await client.complete(await client.claim(Claim(queue)))


def waits(caplog):
    return "held until the queue has capacity for its next task" in caplog.text


def test_one_that_is_stopped_while_it_waits_has_not_failed(server, caplog):
    async def script(client):
        async def handler(job):
            return Next(Submit("next", "second"))

        await fill(client, "next")
        task = await client.submit(Submit("q", max_attempts=1))
        async with running(Worker(client, "q", handler, lease=600 * SECOND, grace=timedelta(0))):
            await until(lambda: waits(caplog), "word of the full queue")
        back = await client.get(task.uuid)
        assert (back.current_state, back.attempt, back.last_error) == ("submitted", 1, "")
        assert await states(client, "next") == {"submitted": 1}

    drive(address(server), script)


def test_a_lease_that_is_lost_meanwhile_ends_the_wait(server, caplog):
    async def script(client):
        begun = []

        async def handler(job):
            begun.append(job.payload)
            return Next(Submit("next", "second")) if job.payload == "finished" else None

        await fill(client, "next")
        task = await client.submit(Submit("q", "finished", retry_backoff=None))
        async with running(Worker(client, "q", handler, concurrency=1, lease=3 * SECOND)):
            await until(lambda: waits(caplog), "word of the full queue")
            held = await take_away(client, task)
            other = await client.submit(Submit("q", "other"))
            await until(lambda: archived(client, other), "the slot")
        assert begun == ["finished", "other"]
        assert await client.complete(held) is not None

    drive(address(server), script)


def test_the_wait_goes_on_while_the_worker_stops(server, caplog):
    async def script(client):
        async def handler(job):
            return Next(Submit("next", "second"))

        await fill(client, "next")
        task = await client.submit(Submit("q"))
        worker = Worker(client, "q", handler, grace=600 * SECOND)
        async with running(worker) as [run]:
            await until(lambda: waits(caplog), "word of the full queue")
            worker.stop()
            await asyncio.sleep(0)
            assert not run.done()
            await make_room(client, "next")
        assert await archived(client, task)

    drive(address(server), script)
