"""What Python programs say of costs, refusals and limits. How workers keep to them is in tests/clients/rows_limits.py."""

import asyncio
import importlib
import multiprocessing
import pickle
import re
from concurrent.futures import ThreadPoolExecutor
from datetime import timedelta
from pathlib import Path

import pytest
from driving import SECOND, address, drive

from corndogs_client import (
    App,
    Claim,
    Client,
    CorndogsError,
    InvalidArgument,
    Retry,
    Submit,
    SyncClient,
    current_job,
)
from pytest_corndogs import corndogs

__all__ = ["corndogs"]

MINUTE = timedelta(minutes=1)
MODEL = """
class TooManyRequests(Exception):
    retry_after = 1


asked = []


def ask(prompt):
    asked.append(prompt)
    if len(asked) == 1:
        raise TooManyRequests
    return prompt.upper(), 1200
"""


def chat():
    """An app whose tasks cost tokens."""
    app = App("chat")

    @app.task(labels=["org"], costs=lambda prompt, **_: {"tokens": 2000 + len(prompt)}, keep_result=True)
    def answer(prompt: str, org: str = "acme", rate: int = 1) -> str:
        current_job().used(tokens=len(prompt))
        current_job().used(tokens=0.5, images=1)
        return prompt

    return app, answer


def test_costs_come_from_the_arguments_or_the_call():
    _, answer = chat()
    assert answer.task("hello", "zoo").costs == {"tokens": 2005}
    assert answer.using(costs={"tokens": 7}).task("hello").costs == {"tokens": 7}
    assert answer.using(costs=lambda rate: {"tokens": rate}).task("hello", rate=3).costs == {"tokens": 3}
    assert answer.using(costs={}).using(priority=1).task("hello").costs == {}


@pytest.mark.parametrize(
    ("costs", "said"),
    [
        (lambda prompts: {}, "no argument prompts, referenced by `costs`"),
        (5, "costs: must be a dict"),
        ({"tokens": "5"}, "costs: must map unit names to numbers"),
        ({"tokens": -1}, "costs: must be finite and not negative"),
        ({"tokens": float("nan")}, "costs: must be finite and not negative"),
    ],
)
def test_mistakes_are_named_where_the_task_is_defined(costs, said):
    def answer(prompt: str):
        pass

    with pytest.raises((TypeError, ValueError), match=said):
        App("chat").task(costs=costs)(answer)


def test_a_function_of_costs_must_give_a_dict(corndogs):
    @App("chat").task(costs=lambda prompt: 2000)
    def answer(prompt: str):
        pass

    with pytest.raises(TypeError, match="costs: must be a dict"):
        answer.submit("hello")


def test_tasks_in_place_show_what_they_cost():
    app, answer = chat()
    with app.in_place() as ran:
        answer.submit("hello")
    assert (ran[0].costs, ran[0].used) == ({"tokens": 2005}, {"tokens": 6, "images": 1})


def test_a_plain_call_needs_no_worker():
    _, answer = chat()
    assert answer("hello") == "hello"
    with pytest.raises(TypeError, match="used: must map unit names to numbers"):
        current_job().used(tokens=None)


def test_threads_and_coroutines_add_up(corndogs):
    app = App("chat")

    @app.task(keep_result=True)
    def threads() -> None:
        with ThreadPoolExecutor(4) as pool:
            list(pool.map(lambda n: current_job().used(tokens=n), range(100)))

    @app.task(keep_result=True)
    async def coroutines() -> None:
        async def one(n: int) -> None:
            current_job().used(tokens=n)

        await asyncio.gather(*map(one, range(100)))

    with app.working():
        for function in (threads, coroutines):
            task = function.submit()
            app.result(task)
            assert app.client.get(task).used == {"tokens": 4950}


def test_a_forked_process_is_told_that_nobody_hears_it(corndogs):
    app = App("chat")

    def child(said) -> None:
        try:
            current_job().used(tokens=1)
        except RuntimeError as error:
            said.send(str(error))

    @app.task(keep_result=True)
    def answer() -> str:
        ours, theirs = multiprocessing.Pipe()
        process = multiprocessing.get_context("fork").Process(target=child, args=[theirs])
        process.start()
        process.join()
        return ours.recv()

    with app.working():
        assert "return the amount from that process" in app.result(answer.submit())


def test_a_refusal_comes_out_of_a_process_pool_as_it_was():
    refusal = pickle.loads(pickle.dumps(Retry(20 * SECOND, "busy", pause="openai", counts=False)))
    assert (refusal.delay, str(refusal), refusal.pause, refusal.counts) == (20 * SECOND, "busy", ("openai",), False)
    with pytest.raises(TypeError, match="pause: must be the name of a limit"):
        Retry(SECOND, pause=[None])


@pytest.mark.parametrize("delay", [None, timedelta(0)])
def test_a_refusal_that_says_no_time_pauses_all_the_same(corndogs, delay):
    app = App("chat")
    app.client.limits.set("openai")

    @app.task(keep_result=True)
    def answer() -> int:
        if current_job().task.attempt == 1:
            raise Retry(delay, "busy", pause=["openai", "other"], counts=False)
        return current_job().task.attempt

    with app.working():
        assert app.result(answer.submit()) == 2


def test_a_task_that_takes_too_long_has_cost_what_it_said(corndogs):
    app = App("chat")
    app.client.limits.set("tokens", 10_000, per=MINUTE, unit="tokens")

    @app.task(time_limit=SECOND, max_attempts=1, costs={"tokens": 2000})
    async def answer() -> None:
        current_job().used(tokens=300)
        await asyncio.sleep(60)

    with app.working():
        task = answer.submit()
        with pytest.raises(CorndogsError, match="time limit"):
            app.result(task)
    assert app.client.limits.get("tokens").uses[0].spent == 300


def test_costs_go_with_schedules_parts_and_next_tasks(corndogs):
    app = App("chat")

    @app.task(costs={"tokens": 5}, keep_result=True)
    def part() -> dict[str, int]:
        return dict(current_job().task.costs)

    @app.task(keep_result=True)
    def total() -> list[dict[str, int]]:
        return [one.result for one in app.client.parts(current_job().task)]

    @app.task
    def first():
        return part.task()

    app.client.schedules.put("nightly", "0 3 * * *", part.task())
    assert app.client.schedules.run("nightly").costs == {"tokens": 5}
    with app.working():
        joined = app.client.gather([part.task(), part.using(costs={"tokens": 6}).task()], then=total.task())
        assert app.result(joined) == [{"tokens": 5}, {"tokens": 6}]
        first.submit()


def test_a_client_without_workers_says_it_itself(server):
    async def script(client: Client):
        await client.limits.set("org", 10_000, per=MINUTE, by="org", unit="tokens", queues="q")
        await client.submit(Submit("q", metadata={"org": "acme"}, costs={"tokens": 4000.2}))
        await client.submit(Submit("q", metadata={"org": "acme"}, costs={"tokens": 4000}))
        held = await client.claim(Claim("q"))
        assert held.costs == {"tokens": 4001}
        await client.fail(held, "busy", retry_after=60 * SECOND, used={"tokens": 10}, pause_limits="org")
        [use] = (await client.limits.get("org")).uses
        assert (use.key, use.spent, use.pause_reason) == ("acme", 10, "busy")
        assert await client.claim(Claim("q")) is None
        await client.limits.resume("org", key=("acme",))
        done = await client.complete(await client.claim(Claim("q")), used={"tokens": 500})
        assert done.task.used == {"tokens": 500}
        with pytest.raises(InvalidArgument, match="used"):
            await client.complete(held, used={str(number): 1 for number in range(9)})

    drive(address(server), script)


def test_limits_are_set_read_paused_and_removed(server):
    with SyncClient(address(server)) as client:
        made = client.limits.set("user", 5, by=["org", "user"], queues=["chat"], amounts={("a/b", "ann"): 9})
        assert (made.amount, made.amounts, made.per) == (5, {"a%2Fb/ann": 9}, None)
        assert client.limits.set("user", 2e6).amount == 2_000_000
        with pytest.raises(TypeError, match="amount: must be an integer"):
            client.limits.set("user", 0.5)
        assert client.limits.set("user", amounts={("a/b", "ann"): -1}).amounts == {}
        with pytest.raises(InvalidArgument):
            client.limits.set("user", by="other")
        client.limits.pause("user", MINUTE, reason="provider is down")
        client.submit(Submit("chat", metadata={"org": "acme", "user": "ann"}))
        of_all, use = client.limits.get("user").uses
        assert (of_all.key, of_all.pause_reason) == ("", "provider is down")
        assert (use.key, use.waiting, use.pause_reason) == ("acme/ann", 1, "provider is down")
        client.limits.resume("user")
        assert client.claim(Claim("chat"))
        assert [limit.name for limit in client.limits.list()] == ["user"]
        assert (client.limits.remove("user"), client.limits.remove("user")) == (True, False)
        assert client.limits.get("user") is None
        with pytest.raises(CorndogsError, match="limit 'user' not found"):
            client.limits.pause("user", MINUTE)


def test_queues_take_turns_orders_and_short_pauses(start, clock):
    with SyncClient(address(start(clock=clock))) as client:
        settings = client.queues.set("mail", group_by="customer", fair=True, weights={"acme": 3}, dead_stops_order=True)
        assert (settings.fair, settings.weights, settings.dead_stops_order) == (True, {"acme": 3}, True)
        assert client.queues.set("mail", order_by="customer").order_by == ("customer",)
        assert client.queues.set("mail", order_by=[], weights={"acme": 0}).order_by == ()
        client.queues.pause("mail", 10 * MINUTE, reason="maintenance")
        paused = client.queues.get("mail").settings
        assert (paused.paused, paused.pause_reason) == (True, "maintenance")
        assert paused.paused_until
        client.submit(Submit("mail"))
        clock.advance(600)
        assert client.claim(Claim("mail", wait=30 * SECOND))
        client.queues.pause("mail")
        assert client.queues.get("mail").settings.paused_until is None


def test_the_page_does_what_it_says(corndogs, tmp_path, monkeypatch):
    page = (Path(__file__).parents[3] / "docs" / "python" / "README.md").read_text(encoding="utf-8")
    section = page.split("\n## Rate limits and quotas\n")[1].partition("\n## ")[0]
    program, limits = re.findall(r"```python\n(.*?)```", section, re.DOTALL)
    (tmp_path / "shop").mkdir()
    (tmp_path / "shop" / "model.py").write_text(MODEL, encoding="utf-8")
    (tmp_path / "shop" / "chat.py").write_text(program, encoding="utf-8")
    monkeypatch.syspath_prepend(tmp_path)
    exec(limits, known := {})
    answer = importlib.import_module("shop.chat").answer
    with known["app"].working():
        task = answer.submit("hello", "acme", user="ann")
        assert known["app"].result(task) == "HELLO"
    [use] = known["limits"].get("user-tokens").uses
    assert (use.key, use.amount, use.spent) == ("acme/ann", 500_000, 1200)
    assert known["app"].client.get(task).attempt == 2
