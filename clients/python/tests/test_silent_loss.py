"""Values, settings and finished work are kept, or their loss is reported."""

import asyncio
import json
import threading
import time
from dataclasses import dataclass, field
from email.utils import formatdate
from typing import Any
from uuid import uuid4

import pytest
from driving import SECOND, address, drive, eventually, result, running, until
from gateway import Gateway
from proxy import Proxy

from corndogs_client import (
    Claim,
    Client,
    Dataclass,
    InvalidArgument,
    ResultMissing,
    Submit,
    SyncClient,
    TaskFailed,
    Unavailable,
    Worker,
    current_job,
)


@dataclass
class Item:
    name: str
    key: str = field(default_factory=lambda: uuid4().hex)


@dataclass
class Cart:
    items: dict[int, list[Item]]
    last: Item | None
    extra: Any = None
    total: int = field(init=False, default=0)


def test_nested_dataclasses_arrive_equal_or_are_rejected():
    codec, cart = Dataclass(Cart), Cart({7: [Item("a")]}, Item("b"))
    cart.total = 2
    assert codec.decode(codec.encode(cart)) == cart
    with pytest.raises(TypeError, match=r"Cart\.extra"):
        codec.encode(Cart({}, None, extra=Item("c")))


def test_a_dict_for_a_model_gets_its_defaults_at_the_submit_and_drops_unknown_keys(app):
    @app.task(labels=["customer"])
    def buy(item: Item, customer: int | None = None) -> None: ...

    task = buy.task({"name": "a", "password": "secret"})
    assert json.loads(task.payload)["item"].keys() == {"name", "key"}
    assert task.metadata["customer"] == "None"


@pytest.mark.parametrize("kind", [dict, dict[str, float]])
def test_an_infinite_result_is_an_error(app, kind):
    @app.task(keep_result=True)
    def rate() -> kind:
        return {"rate": float("inf")}

    with app.in_place(), pytest.raises(ResultMissing, match="infinity"):
        app.result(rate.submit())


def test_result_reports_a_cancellation_after_a_failure(app):
    task = app.client.submit(Submit(app.name))
    app.client.fail(app.client.claim(Claim(app.name)), "no route", retry_after=-SECOND)
    app.client.cancel(task.uuid)
    with pytest.raises(TaskFailed, match="the task is canceled"):
        app.result(task)


def test_limits_take_integer_keys_and_reject_what_they_would_misread(app):
    limits, name = app.client.limits, app.name
    options = {"tiers": {("paid", "*"): 9}, "smooth": True, "count_from_end": True}
    limit = limits.set(f"{name}-plans", 1, per=SECOND, by=["plan", "id"], queues=f"{name}-plans", **options)
    assert (limit.tiers, limit.smooth, limit.count_from_end) == ({"paid/*": 9}, True, True)
    limits.set(name, 1, by="id", queues=name, amounts={42: 5, 420: 6})
    limits.pause(name, key=42)
    limits.resume(name)
    [use] = limits.get(name, key=42).uses
    assert (use.amount, use.paused_until.year) == (5, 2262)
    limits.resume(name, all_keys=True)
    assert limits.get(name, key=42).uses[0].paused_until is None
    assert app.client.queues.set(name, group_by="id", max_waiting_per_group=3).max_waiting_per_group == 3
    with pytest.raises(TypeError, match="key"):
        limits.pause(name, SECOND, key=None)
    with pytest.raises(ValueError, match="key: must not be empty"):
        limits.pause(name, key="")
    with pytest.raises(ValueError, match="queues: must not be empty"):
        limits.set(name, 1, queues=[])
    with pytest.raises(InvalidArgument, match="unlimited_keys"):
        limits.set(name, amounts={42: 0})
    assert limits.set(name, unlimited_keys=[42]).amounts == {"42": 0, "420": 6}
    with pytest.raises(ValueError, match="-1 for no limit"):
        app.client.submit(Submit(name, max_attempts=0))
    with pytest.raises(ValueError, match="whole seconds"):
        limits.set(name, 10, per=SECOND / 10)


def test_a_forgotten_return_and_a_rounded_cost_are_logged_once(app, caplog):
    @app.task(keep_result=True, costs={"usd": 0.003})
    def forgetful() -> None:
        forgetful.task()

    with app.working():
        for _ in range(2):
            result(app, forgetful.submit())
    assert caplog.text.count("forgetful.task(…), but neither returned") == 1
    assert caplog.text.count("fractions of 'usd'") == 1


@pytest.mark.parametrize("megabytes", [2, 5])
def test_an_oversized_next_task_does_not_repeat_the_work(app, megabytes):
    task = app.task(name="draft")(lambda: Submit("next", "x" * (megabytes << 20))).submit()
    with app.working(), pytest.raises(TaskFailed, match="completion was rejected"):
        result(app, task)
    assert app.client.get(task).attempt == 1


def test_a_threads_result_survives_an_outage_that_outlasts_its_lease(app, shared_server, caplog):
    attempts = []

    def work(job):
        attempts.append(job.task.attempt)
        if attempts == [1]:
            proxy.close()
            eventually(lambda: app.client.get(job.task).current_state == "submitted")
        return 7

    async def script(client):
        async with running(Worker(client, app.name, work, lease=2 * SECOND, concurrency=1)):
            await until(lambda: "not confirmed yet" in caplog.text, "the end of retry_for")
            proxy.reopen()
            assert await asyncio.to_thread(result, app, task) == 7

    task = app.client.submit(Submit(app.name, keep_result=True))
    with Proxy(shared_server.port) as proxy:
        drive(proxy.address, script, retry_for=SECOND / 2)
    assert attempts == [1]


def test_a_thread_that_outlives_its_handler_leaves_the_run(app):
    finished, seen = threading.Event(), []

    def timer():
        finished.wait(60)
        seen.append((current_job().task.uuid, app.client.submit(Submit("other")).run))

    start = app.task(name="start", keep_result=True)(lambda: threading.Thread(target=timer).start())
    with app.working():
        result(app, start.using(run="r").submit())
    finished.set()
    assert eventually(lambda: seen) == [("", "")]


def test_overlapping_in_place_blocks_keep_their_own_tasks(app):
    work = app.task(name="work")(lambda: None)

    async def test():
        with app.in_place() as ran:
            await asyncio.sleep(0)
            await work.asubmit()
        return len(ran)

    async def both():
        return await asyncio.gather(test(), test())

    assert asyncio.run(both()) == [1, 1]
    assert app.client.queue_counts(app.name).count == 0


def test_a_retry_after_date_beyond_retry_for_ends_the_call():
    with Gateway(429, formatdate(time.time() + 250, usegmt=True)) as gateway:
        with pytest.raises(Unavailable, match="429"):
            SyncClient(gateway.address).submit(Submit("q"))
        assert len(gateway.times) == 1


def test_https_never_falls_back_to_plain_text(shared_server):
    url = f"https://{address(shared_server)}"
    with pytest.raises(Unavailable):
        SyncClient(url, retry_for=SECOND / 3).counts()
    with pytest.raises(Unavailable):
        drive(url, Client.counts, retry_for=SECOND / 3)
