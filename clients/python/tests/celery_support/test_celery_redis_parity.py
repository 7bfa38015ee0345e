"""The runs of the same program on Redis, and the sizes, options and retry settings that applications bring from it."""

import random
import subprocess
import sys
from collections import Counter
from pathlib import Path
from uuid import uuid4

import pytest
from celery import chord, group
from celery_harness import Shop, lines, redis_url, until  # noqa: F401
from kombu import Exchange, Queue
from kombu.exceptions import OperationalError
from proxy import Proxy
from servers import PATIENCE, Server

from corndogs_client import TaskFilter
from corndogs_client._proto.looking_pb2 import UpdateTasksRequest, UpdateTasksResponse
from corndogs_client.celery import _broadcasts, _envelopes
from corndogs_client.celery._records import Records

NOISE = random.Random(1).randbytes(40_000).hex()


@pytest.fixture(scope="module")
def shop(tmp_path_factory):
    server = Server(tmp_path_factory.mktemp("server"), "--max-payload", "16KiB")
    shop = Shop(server)
    with shop.worker("threads"):
        yield shop
    server.stop()


# How the function ends, and the hook in which its process crashes.
ENDINGS = [
    ("return", None),
    ("raise", None),
    ("retry", None),
    ("ignore", None),
    ("exit", None),
    ("return", "on_success"),
    ("return", "task_postrun"),
    ("raise", "on_failure"),
    ("retry", "on_retry"),
    ("ignore", "task_postrun"),
]
# A wrong redelivery would otherwise take minutes to end.
TWO_ATTEMPTS = {"corndogs": {"max_attempts": 2}}


def wait_until_idle(shop, worker):
    def is_idle():
        counts = shop.client.queue_counts(shop.queue).states
        inspect = shop.app.control.inspect([worker], timeout=PATIENCE)
        is_empty = not (counts.get("submitted") or counts.get("submitted-working"))
        return is_empty and inspect.reserved() == inspect.active() == {worker: []}

    until(is_idle)


def count_runs(shop, folder, worker):
    """How often the function, each hook and the error callback run, for each ending."""
    logs = {ending: folder / "-".join(map(str, ending)) for ending in ENDINGS}
    for ending, log in logs.items():
        errback = shop.app.signature("note", (str(log), "errback"), immutable=True)
        shop.send(
            "traced", str(log), *ending, link_error=errback, headers=TWO_ATTEMPTS, ignore_result=ending[0] == "retry"
        )
    # Celery's pool repeats a task whose process dies before the worker has seen its start.
    inspect, crashes = shop.app.control.inspect([worker], timeout=PATIENCE), sum(bool(hook) for _, hook in ENDINGS)
    until(
        lambda: sum(bool(each["args"][2]) for each in inspect.active()[worker] if each["name"] == "traced") == crashes
    )
    (folder / "crash").touch()
    until(lambda: all(lines(log).count("run") > (ending == "retry") for (ending, _), log in logs.items()))
    wait_until_idle(shop, worker)
    # The error callbacks are ahead of this task.
    shop.send("note", str(folder / "last"), "last")
    until(lambda: lines(folder / "last"))
    wait_until_idle(shop, worker)
    return {ending: Counter(lines(log)) for ending, log in logs.items()}


def count_runs_before_mail(shop, log, method):
    gate = log.with_suffix(".gate")
    shop.send("block", str(gate), queue="serial")
    for _ in range(8):
        shop.send("poll", str(log), method, queue="serial")
    shop.send("note", str(log), "mail", queue="serial")
    gate.touch()
    until(lambda: "mail" in lines(log))
    return lines(log).index("mail")


def count_survivors(shop, log, workers):
    """A MemoryError stops the worker that gets it."""
    shop.send("traced", str(log), "memory", queue="both", headers=TWO_ATTEMPTS)
    until(lambda: any(each.poll() is not None for each in workers))
    until(lambda: set(shop.client.queue_counts(f"{shop.prefix}.both").states) <= {"dead"})
    return lines(log).count("run"), sum(each.poll() is None for each in workers)


def observe(server, url, has_backend, folder):
    shop = Shop(server, url, result_backend="disabled")
    shop.settings = {"result_backend": shop.url if has_backend else "disabled"}
    folder.mkdir()
    with (
        shop.worker("prefork", "-c7", "-Q", "celery,both", name="parallel@test") as parallel,
        shop.worker("prefork", "-c1", "-Q", "serial,both", name="serial@test") as serial,
    ):
        seen = count_runs(shop, folder, "parallel@test")
        for method in ("retry", "requeue"):
            seen[method] = count_runs_before_mail(shop, folder / method, method)
        return {**seen, "memory": count_survivors(shop, folder / "memory", [parallel, serial])}


@pytest.mark.slow
@pytest.mark.parametrize("has_backend", [False, True], ids=["no-backend", "backend"])
def test_runs_hooks_order_and_surviving_workers_match_redis(shared_server, redis_url, tmp_path, has_backend):  # noqa: F811
    expected = observe(shared_server, redis_url, has_backend, tmp_path / "redis")
    assert (expected["retry"], expected["requeue"], expected["memory"]) == (8, 8, (1, 1))
    for ending, crash_at in ENDINGS:
        # The guide lists this difference: a crash in a hook doesn't call the error callbacks.
        if crash_at:
            expected[ending, crash_at]["errback"] = int(ending == "raise")
    assert observe(shared_server, None, has_backend, tmp_path / "corndogs") == expected


def stored_bodies(shop, queue):
    return len(list(Records(shop.app.backend.endpoint, queue).entries("corndogs.bodies")))


@pytest.mark.parametrize("serializer", ["json", "pickle"])
@pytest.mark.parametrize("text", ["я" * 200_000, NOISE], ids=["compressible", "random"])
def test_large_argument_survives_a_retry(shop, text, serializer):
    assert shop.send("length", text, serializer=serializer).get(PATIENCE) == len(text)
    assert shop.send("flaky", 2, {"kwargs": {}, "args": [2, {"throw": text}]}).get(PATIENCE) == 2
    assert stored_bodies(shop, shop.queue) == 0


@pytest.mark.parametrize(
    ("queue", "text"),
    [("idle", "small"), (Queue("news", Exchange("news", "topic"), "a.b"), "small"), ("idle", NOISE)],
    ids=["direct", "topic", "stored-body"],
)
def test_moved_and_rescheduled_task_runs_and_retries_in_its_new_queue(shop, queue, text):
    result = shop.send("flaky", 2, {"throw": text}, queue=queue, countdown=3600)
    task = shop.task(result, "submitted")
    move = UpdateTasksRequest(target={"filter": {"uuids": [task.uuid]}}, new_queue=shop.queue, due_time=0)
    assert shop.app.backend.endpoint.call("UpdateTasks", move, UpdateTasksResponse).changed == 1
    assert result.get(PATIENCE) == 2
    assert [(each.uuid, each.queue) for each in shop.tasks(result)] == [(task.uuid, shop.queue)]
    assert stored_bodies(shop, task.queue) == 0


def test_only_the_bodies_of_finished_tasks_are_swept(shop, monkeypatch):
    queue = f"{shop.prefix}.later"
    purged, kept = (shop.send("length", NOISE, queue="later") for _ in range(2))
    shop.client.tasks.cancel(TaskFilter(metadata={"celery_id": purged.id}))
    monkeypatch.setattr(_envelopes, "_MIN_ORPHAN_AGE_S", -60)
    _envelopes.delete_orphans(Records(shop.app.backend.endpoint, queue))
    assert stored_bodies(shop, queue) == 1
    shop.app.control.add_consumer("later")
    assert kept.get(PATIENCE) == len(NOISE)


def test_results_of_a_chord_may_exceed_the_payload_limit(shop):
    parts = [shop.signature("echo", NOISE[start::20]) for start in range(20)]
    assert chord(parts, shop.signature("length"), app=shop.app).delay().get(PATIENCE) == 20


@pytest.mark.slow
def test_task_can_have_more_successors_than_one_call(shop):
    parts = group([shop.signature("echo").set(queue="unconsumed") for _ in range(1010)], app=shop.app)
    result = (shop.signature("echo", 1) | parts).delay()
    assert shop.task(result.parent, "completed").attempt == 1
    successors = shop.client.tasks.list(TaskFilter(queue=f"{shop.prefix}.unconsumed"))
    assert sorted(each.task.metadata["celery_id"] for each in successors) == sorted(each.id for each in result.results)


def test_copy_of_another_applications_revocation_is_ignored(shop, monkeypatch):
    send, inspect = _broadcasts.send, shop.app.control.inspect(limit=1, timeout=PATIENCE)
    with monkeypatch.context() as patch:
        patch.setattr(_broadcasts, "send", lambda *args: send(*args[:-1], {**args[-1], "is_copy": True}))
        shop.app.control.revoke("foreign")
    shop.app.control.revoke("own")
    assert until(lambda: {"foreign", "own"} & set(inspect.revoked().popitem()[1])) == {"own"}


def test_commands_and_replies_may_exceed_the_payload_limit(shop):
    ids = [str(uuid4()) for _ in range(1200)]
    [reply] = shop.app.control.revoke(ids, reply=True, limit=1, timeout=PATIENCE)
    assert ids[-1] in str(reply)


def test_priority_order_empties_the_first_queue_first(shared_server, tmp_path):
    shop, log = Shop(shared_server, broker_transport_options={"queue_order_strategy": "priority"}), tmp_path / "log"
    for queue in ["low", "top"] * 6:
        shop.send("note", str(log), queue, queue=queue)
    with shop.app.connection() as connection:
        assert connection.default_channel.queue_declare(queue="low", durable=True, auto_delete=False).message_count == 6
    with shop.worker("solo", "-Q", "top,low,eu"):
        assert lines(log) == ["top"] * 6 + ["low"] * 6


def test_keyprefix_separates_applications(shared_server):
    staging = Shop(shared_server, broker_transport_options={"global_keyprefix": "staging:"})
    production = Shop(shared_server, staging.url)
    foreign = production.send("echo", 1)
    with staging.worker("solo"):
        assert staging.task(staging.send("echo", 1), "completed").queue == f"{staging.prefix}.staging:celery"
        assert (production.task(foreign, "submitted").failed_attempts, foreign.state) == (0, "PENDING")


def test_requeued_message_goes_behind_the_waiting_ones(shared_server):
    with Shop(shared_server).app.connection() as connection, connection.SimpleQueue("orders") as queue:
        for order in ("first", "second"):
            queue.put(order)
        queue.get_nowait().requeue()
        assert [queue.get_nowait().payload for _ in range(2)] == ["second", "first"]


def test_busy_solo_worker_leaves_tasks_to_others(shared_server):
    shop = Shop(shared_server)
    with shop.worker("solo"):
        busy = shop.send("block", "/missing")
        until(lambda: busy.info)
        waiting = [shop.send("echo", number) for number in range(3)]
        with shop.app.connection() as connection:
            claimed = [connection.default_channel.basic_get("celery") for _ in waiting]
    assert [each and each.headers["id"] for each in claimed] == [each.id for each in waiting]


def test_backends_client_names_its_replacement(shared_server):
    with pytest.raises(AttributeError, match="create a Redis client"):
        Shop(shared_server).app.backend.client.ping()


def test_ignored_options_are_reported(shared_server, caplog):
    Shop(shared_server, broker_transport_options={"visibility_timeout": 1, "lease": 5}).send("echo", 1)
    assert "ignores these broker_transport_options: visibility_timeout\n" in caplog.text


@pytest.mark.parametrize("options", [{"retry": False}, {"retry_policy": {"max_retries": 0}}])
def test_producer_without_retries_tries_once(shared_server, options):
    with Proxy(shared_server.port) as proxy:
        proxy.close()
        with pytest.raises(OperationalError, match="after 1 tries"):
            Shop(shared_server, f"corndogs://{proxy.address}").send("echo", 1, **options)


def test_celery_command_needs_no_application(shop, tmp_path):
    package = Path(__file__).parents[2]
    entry = (package / "pyproject.toml").read_text().partition('."celery.commands"]\n')[2].splitlines()[0]
    (installed := tmp_path / "plugin-1.dist-info").mkdir()
    (installed / "entry_points.txt").write_text("[celery.commands]\n" + entry.replace('"', ""))
    command = [sys.executable, "-m", "celery", "-b", shop.url, "call", "echo", "--args", "[7]"]
    celery_id = subprocess.check_output(command, env={"PYTHONPATH": f"{package}:{tmp_path}"}, text=True).strip()
    assert shop.app.AsyncResult(celery_id).get(PATIENCE) == 7
