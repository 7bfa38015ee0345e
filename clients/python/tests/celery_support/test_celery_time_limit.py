"""A queue's time limit, which the server enforces."""

from collections.abc import Iterator
from datetime import timedelta
from pathlib import Path

import pytest
from celery.exceptions import WorkerLostError
from celery_harness import Shop, lines, until
from harness import Trial
from servers import PATIENCE, Server

SECOND = timedelta(seconds=1)


@pytest.fixture(scope="module")
def shop(shared_server: Server) -> Iterator[Shop]:
    """A worker with the default lease and prefetch."""
    shop = Shop(shared_server, broker_transport_options={})
    with shop.worker("prefork"):
        yield shop


def test_task_is_interrupted_and_retried_before_the_next_of_its_ordering_key(shop: Shop, tmp_path: Path) -> None:
    shop.client.queues.set(shop.queue, time_limit=SECOND, order_by="account")
    headers = {"corndogs": {"labels": {"account": "a"}}}
    (tmp_path / "2").touch()
    slow = shop.send("gated", str(tmp_path), headers=headers)
    shop.send("note", str(tmp_path / "log"), "next", headers=headers).get(PATIENCE)
    assert slow.get(PATIENCE) == "2"
    assert [line for line in lines(tmp_path / "log") if line.startswith(("st", "next"))] == [
        *("start-1", "stop-1", "start-2", "stop-2", "next")
    ]


def test_last_attempt_fails_once_and_prefetched_tasks_keep_their_time(shop: Shop, tmp_path: Path) -> None:
    shop.client.queues.set(shop.queue, time_limit=SECOND, order_by=[])
    options = {"headers": {"corndogs": {"max_attempts": 1}}, "link_error": shop.signature("noting_errback")}
    # The two processes need twice the limit for these.
    slow = [shop.send("gated", str(tmp_path), **options) for _ in range(4)]
    prefetched = shop.send("echo", 1)
    for result in slow:
        with pytest.raises(WorkerLostError, match="time limit of 1s"):
            result.get(PATIENCE)
        shop.task(result, "dead")
    assert prefetched.get(PATIENCE) == 1
    assert shop.task(prefetched, "completed").attempt == 1
    until(lambda: lines(tmp_path / "log").count("stop-1") == 4)
    events = [line for line in lines(tmp_path / "log") if line.startswith(("start", "errback"))]
    assert sorted(events) == ["errback-WorkerLostError"] * 4 + ["start-1"] * 4


@pytest.mark.parametrize("pool", ["prefork", "threads"])
def test_dead_task_names_the_limit_and_keeps_the_stack(shared_server: Server, tmp_path: Path, pool: str) -> None:
    shop = Shop(shared_server, broker_transport_options={"logs": "failed"})
    trial = Trial("celery", shared_server, tmp_path)
    with shop.worker(pool):
        shop.client.queues.set(shop.queue, time_limit=SECOND)
        result = shop.send("gated", str(tmp_path), headers={"corndogs": {"max_attempts": 1}})
        uuid = until(lambda: shop.tasks(result))[0].uuid
        until(lambda: "errorDetails" in trial.task(uuid), "the stack")
        (tmp_path / "1").touch()
        found = trial.ends(uuid, "dead")
        trial.await_log(uuid, "ERROR the attempt exceeded its queue's time limit of 1s.*\n$", attempt=1)
    assert found["task"]["lastError"] == "the attempt exceeded its queue's time limit of 1s"
    details = found["errorDetails"]
    assert (details["errorType"], details["location"]) == ("TimeoutError", "celery_shop.py in gated")
    assert "in gated" in details["stackTrace"]
    assert "_is_skipped" not in details["stackTrace"]
