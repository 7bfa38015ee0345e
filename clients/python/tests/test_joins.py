"""Tasks that wait for others, and the examples of them."""

import os
import random
import re
import subprocess
import sys
import time

import pytest
from driving import SECOND, address, drive, running, until
from seeds import SEED
from servers import PATIENCE, ROOT

from corndogs_client import App, Claim, CorndogsError, Next, ResultMissing, Submit, TaskFailed, Worker, current_job
from corndogs_client._proto import corndogs_pb2 as pb

JOINS = ROOT / "examples" / "joins" / "joins.py"
WAIT = 30 * SECOND


@pytest.mark.parametrize("parts", [0, 3, 1010])
def test_what_comes_then_gets_all_results_in_order(server, parts):
    async def script(client):
        async def add(job):
            return [part.result async for part in client.parts(job.task)]

        workers = [Worker(client, "part", lambda job: job.payload, concurrency=50), Worker(client, "then", add)]
        async with running(*workers):
            wanted = [Submit("part", number) for number in range(parts)]
            join = await client.gather(wanted, Submit("then", keep_result=True))
            assert await client.result(join, timeout=WAIT) == list(range(parts))

    drive(address(server), script)


def test_a_part_that_fails(server):
    async def script(client):
        parts = [await client.submit(Submit("part", uuid=number)) for number in ("", "")]
        join = await client.submit(Submit("then", after=parts, if_part_fails="run"))
        wary = await client.submit(Submit("then", after=[parts[0].uuid], if_part_fails="cancel"))
        await client.cancel(parts[0])
        await client.complete(parts[1], result=7)
        assert (await client.get(wary.uuid)).current_state == "canceled"
        found = [part async for part in client.parts(join)]
        assert [(part.uuid, part.state, part.is_over) for part in found] == [
            (parts[0].uuid, "canceled", True),
            (parts[1].uuid, "completed", True),
        ]
        assert (await client.claim(Claim("then"))).uuid == join.uuid
        with pytest.raises(CorndogsError, match="before"):
            await client.submit(Submit("part", before=[join]))
        with pytest.raises(TypeError, match="after"):
            await client.submit(Submit("part", after=join))
        with pytest.raises(ValueError, match="if_part_fails"):
            await client.submit(Submit("part", after=[join], if_part_fails="shrug"))

    drive(address(server), script)


def shop():
    app = App("shop")

    @app.task
    def charge(size: int) -> str | None:
        if size < 0:
            raise ValueError("declined")
        return "x" * size or None

    @app.task(keep_result=True)
    def ship() -> list[str | None]:
        return [part.result for part in app.client.parts(current_job().task)]

    return app, charge, ship


def test_in_place_a_join_runs_after_a_failed_part_only_on_request():
    app, charge, ship = shop()
    dead = "0192f5e0-1234-7abc-8def-0123456789ab"
    with app.in_place():
        with pytest.raises(ValueError, match="declined"):
            charge.using(uuid=dead).submit(-1)
        blocked = ship.using(after=[dead]).submit()
        canceled = ship.using(after=[dead], if_part_fails="cancel").submit()
        behind = ship.using(after=[blocked], if_part_fails="run").submit()
        tasks = [blocked, behind, canceled, ship.using(after=[canceled]).submit()]
        assert [task.current_state for task in tasks] == ["submitted", "submitted", "canceled", "dead"]
        with pytest.raises(TaskFailed, match="blocked by a dead part"):
            app.result(blocked)
        with pytest.raises(TaskFailed, match=f"{dead} is dead.*declined"):
            ship.using(after=[dead], if_part_fails="run").submit()


def test_in_place_an_absent_result_raises():
    app, charge, ship = shop()
    with app.in_place():
        assert app.result(app.client.gather([charge.task(1), charge.task(0)], ship.task())) == ["x", None]
        with pytest.raises(ResultMissing, match="too large"):
            app.client.gather([charge.task(70_000)], ship.task())
        with pytest.raises(ResultMissing, match="keep_result"):
            ship.using(after=[charge.submit(1)]).submit()


def test_parts_say_what_came_of_them_in_the_end(server):
    """Not why an earlier attempt failed; and a person's answer need not be JSON."""

    async def script(client):
        tried, asked = [await client.submit(Submit("part", keep_result=True)) for _ in range(2)]
        join = await client.submit(Submit("then", after=[tried, asked]))
        await client.fail(await client.claim(Claim("part")), "the bank is closed", retry_after=SECOND)
        await client.complete(tried, result=7)
        await client._nodes.call(
            "CompleteTask", pb.CompleteTaskRequest(uuid=asked.uuid, result=b"yes"), pb.CompleteTaskResponse
        )
        assert [(part.result, part.error) async for part in client.parts(join)] == [(7, ""), ("yes", "")]
        assert await client.result(asked) == "yes"

    drive(address(server), script)


def test_a_second_join_with_the_same_key_says_so(server, caplog):
    async def script(client):
        joins = [await client.gather([Submit("part")], Submit("then", unique_key="one")) for _ in range(2)]
        assert joins[0].uuid == joins[1].uuid
        assert [join.existing for join in joins] == [False, True]
        assert "it will not aggregate these" in caplog.text
        assert not (await client.gather([Submit("part")], Submit("then"))).existing

    drive(address(server), script)


def test_what_a_handler_submits_belongs_to_its_run(server):
    async def script(client):
        async def first(job):
            await client.submit(Submit("more"))
            await client.submit(Submit("elsewhere", run="another"))
            return Next(Submit("more"))

        async with running(Worker(client, "first", first), Worker(client, "more", lambda job: None)):
            await client.submit(Submit("first", run="nightly"))
            run = await client.run("nightly", timeout=WAIT)
            assert (run.is_over, run.submitted, run.completed, run.live) == (True, 3, 3, {})
        other = await client.run("another")
        assert (other.is_over, other.live) == (False, {("elsewhere", "submitted"): 1})
        assert await client.cancel_run("another")
        await until(lambda: over(client, "another"), "the canceled run")
        assert not await client.cancel_run("nobody's")
        assert await client.cancel_run("another", undo=True)
        again = await client.submit(Submit("elsewhere", run="another"))
        assert (await client.get(again.uuid)).current_state == "submitted"
        assert await client.run("nobody's") is None

    drive(address(server), script)


async def over(client, run):
    return (await client.run(run)).is_over


@pytest.fixture
def example():
    """Starts the example in one of its roles."""
    started = []

    def begin(addresses, *role, **options):
        nodes = [f"--address={address}" for address in addresses]
        environment = {**os.environ, "PYTHONPATH": str(ROOT / "clients" / "python")}
        command = [sys.executable, str(JOINS), *nodes, *role]
        started.append(subprocess.Popen(command, env=environment, text=True, **options))
        return started[-1]

    yield begin
    for process in started:
        process.kill()
        process.wait()


@pytest.mark.slow
def test_a_sum_of_many_parts_is_made_once(cluster, example):
    workers = [example(cluster.addresses, "work") for _ in range(2)]
    asking = example(cluster.addresses, "letters", "--words=1000", stdout=subprocess.PIPE)
    for victim in random.Random(SEED).sample(["worker", "worker", "leader"], 3):
        time.sleep(0.4)
        if victim == "leader":
            node = cluster.leader()
            cluster.kill(node)
            cluster.start(node)
        else:
            workers.pop(0).kill()
            workers.append(example(cluster.addresses, "work"))
    assert asking.communicate(timeout=PATIENCE)[0] == "4500\n"


def test_a_step_waits_until_somebody_allows_it(server, example):
    example([address(server)], "work")
    asking = example([address(server)], "ask", "order the bigger server", stdout=subprocess.PIPE)
    question = re.search(r"task complete (\S+)", asking.stdout.readline())[1]
    corndogs = os.environ.get("CORNDOGS_BIN", str(ROOT / "target" / "debug" / "corndogs"))
    answer = [corndogs, "task", "complete", question, "--result", '"yes"', "--address", address(server)]
    subprocess.run(answer, check=True, stdout=subprocess.DEVNULL)
    assert asking.communicate(timeout=PATIENCE)[0] == "done: order the bigger server\n"
