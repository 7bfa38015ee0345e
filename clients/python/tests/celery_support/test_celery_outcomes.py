"""A task's result, successors and part of a chord are committed with its outcome."""

import pytest
from celery import chord, group
from celery_harness import Shop, lines, redis_url, until  # noqa: F401
from proxy import Proxy
from servers import PATIENCE

from corndogs_client import Submit, TaskFilter


@pytest.fixture(scope="module")
def shop(shared_server):
    shop = Shop(shared_server)
    with shop.worker("prefork"):
        yield shop


@pytest.mark.parametrize("ignore_result", [False, True])
def test_retries_are_failed_attempts_of_one_task(shop, ignore_result):
    result = shop.send("flaky", 12, ignore_result=ignore_result)
    task = shop.task(result, "completed")
    assert (task.failed_attempts, task.last_error) == (12, "ConnectionError: refused")
    assert len(shop.tasks(result)) == 1


def test_retry_can_change_its_arguments_or_queue(shop):
    assert shop.send("flaky", 5, {"args": [2]}).get(PATIENCE) == 2
    moved = shop.send("flaky", 1, {"queue": "eu"})
    assert moved.get(PATIENCE) == 1
    assert sorted(task.status for task in shop.tasks(moved)) == ["canceled", "completed"]


def test_outcome_is_committed_before_the_hooks(shop, tmp_path):
    result = (shop.signature("hooked", str(tmp_path / "go")) | shop.signature("echo")).delay()
    assert result.get(PATIENCE) == result.parent.result == 1
    assert [task.status for task in shop.tasks(result.parent)] == ["completed"]
    (tmp_path / "go").touch()


def test_failure_is_stored_although_its_error_callback_raises(shop):
    result = shop.send("fail", link_error=shop.signature("broken_errback"))
    assert isinstance(result.get(PATIENCE, propagate=False), KeyError)
    assert shop.task(result, "dead").attempt == 1


def test_successors_may_exceed_the_limit_of_their_workers_own_queue(shared_server):
    shop = Shop(shared_server)
    with shop.worker("solo"):
        shop.client.queues.set(shop.queue, max_waiting=1)
        parts = group([shop.signature("echo") for _ in range(3)], app=shop.app)
        assert (shop.signature("echo", 1) | parts | shop.signature("echo")).delay().get(PATIENCE) == [1, 1, 1]


def test_successor_waits_for_capacity_in_another_queue(shop, tmp_path):
    full = f"{shop.prefix}.full"
    shop.client.queues.set(full, max_waiting=1)
    shop.client.submit(Submit(full, 0))
    (tmp_path / "1").touch()
    result = (shop.signature("gated", str(tmp_path)) | shop.signature("echo").set(queue="full")).delay()
    until(lambda: "stop-1" in lines(tmp_path / "log"))
    assert shop.send("echo", 1).get(PATIENCE) == 1
    assert (result.parent.state, shop.tasks(result)) == ("PENDING", [])
    shop.client.tasks.cancel(TaskFilter(queue=full), everything=True)
    assert result.parent.get(PATIENCE) == "1"


@pytest.mark.slow
@pytest.mark.parametrize("backend", ["corndogs", "counter"])
def test_superseded_copies_publish_nothing(shared_server, tmp_path, backend):
    shop = Shop(
        shared_server,
        **({"result_backend": f"counting_backend:Counter+file://{tmp_path}"} if backend == "counter" else {}),
    )
    echo, (a, b, c) = shop.signature("echo"), [tmp_path / name for name in "abc"]
    for folder in (a, b, c):
        folder.mkdir()
    with Proxy(shared_server.port) as proxy, shop.worker("threads", "-c3", proxy=proxy):
        chained = (shop.signature("gated", str(a)) | echo.clone()).delay()
        replaced = shop.send("gated", str(b), "replace")
        joined = chord(
            [shop.signature("gated", str(c)), shop.signature("echo", "last").set(queue="later")], echo, app=shop.app
        ).delay()
        until(lambda: all(lines(folder / "log") for folder in (a, b, c)))
        proxy.close()
        with shop.worker("threads", "-c16"):
            until(lambda: all("start-2" in lines(folder / "log") for folder in (a, b, c)))
            proxy.reopen()
            for attempt in (1, 2):
                for folder in (a, b, c):
                    (folder / str(attempt)).touch()
                until(lambda: all(lines(folder / "log").count("end") == attempt for folder in (a, b, c)))
            shop.app.control.add_consumer("later")
            assert [each.get(PATIENCE) for each in (chained, replaced, joined)] == ["2", "2", ["2", "last"]]
            assert [len(shop.tasks(each)) for each in (chained, replaced, joined)] == [1, 2, 1]


@pytest.mark.slow
def test_redis_backend_counts_a_redelivered_part_once(shared_server, redis_url):  # noqa: F811
    shop = Shop(shared_server, result_backend=redis_url)
    with shop.worker("prefork"):
        parts = [shop.signature("crash_after_count"), shop.signature("echo", "last").set(queue="later")]
        joined = chord(parts, shop.signature("echo"), app=shop.app).delay()
        assert shop.task(joined.parent[0], "completed").attempt == 2
        shop.app.control.add_consumer("later")
        assert joined.get(PATIENCE) == ["first", "last"]
        # Otherwise, the finalizers of results would try to unsubscribe from a stopped Redis.
        shop.app.backend.result_consumer.cancel_for = lambda _: None


@pytest.mark.slow
def test_outage_fails_no_task_even_beyond_its_time_limit(shared_server, tmp_path):
    impatient = {"retry_for": 0.3}
    shop = Shop(shared_server)
    shop.settings = {"broker_transport_options": impatient, "result_backend_transport_options": impatient}
    echo, folders = shop.signature("echo"), [tmp_path / name for name in "abcd"]
    for folder in folders:
        folder.mkdir()
        (folder / "2").touch()
    a, b, c, d = map(str, folders)
    with Proxy(shared_server.port) as proxy, shop.worker("prefork", "-c4", proxy=proxy):
        results = [
            shop.send("gated", a, "retry"),
            (shop.signature("gated", b).set(soft_time_limit=5) | echo.clone()).delay(),
            chord([shop.signature("gated", c)], echo, app=shop.app).delay(),
            shop.send("gated", d, time_limit=9),
        ]
        until(lambda: all(lines(folder / "log") for folder in folders))
        proxy.close()
        for folder in folders:
            (folder / "1").touch()
        until(lambda: "end" in lines(folders[3] / "log"))
        proxy.reopen()
        assert [each.get(PATIENCE) for each in results] == ["2", "1", ["1"], "2"]


def test_crashed_batch_is_delivered_again(shop):
    pytest.importorskip("celery_batches", reason="optional: it conflicts with this Celery; test_lowest.sh runs it")
    results = [shop.send("batch") for _ in range(2)]
    assert [each.get(PATIENCE) for each in results] == ["done"] * 2
