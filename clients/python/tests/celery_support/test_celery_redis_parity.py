"""Sizes, options and retry settings that applications bring from Redis."""

import json
import random
import subprocess
import sys
from pathlib import Path
from uuid import uuid4

import pytest
from celery import chord, group
from celery_harness import Shop, lines
from kombu import Exchange, Queue
from kombu.exceptions import OperationalError
from proxy import Proxy
from servers import PATIENCE, Server

from corndogs_client import Submit, TaskFilter
from corndogs_client._proto.looking_pb2 import UpdateTasksRequest, UpdateTasksResponse
from corndogs_client.celery import _envelopes
from corndogs_client.celery._records import Records

NOISE = random.Random(1).randbytes(40_000).hex()


@pytest.fixture(scope="module")
def shop(tmp_path_factory):
    server = Server(tmp_path_factory.mktemp("server"), "--max-payload", "16KiB")
    shop = Shop(server)
    with shop.worker("threads"):
        yield shop
    server.stop()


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
    parts = group([shop.signature("echo") for _ in range(1010)], app=shop.app)
    result = (shop.signature("echo", 1) | parts | shop.signature("length")).delay()
    assert result.get(PATIENCE) == 1010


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


def test_keyprefix_separates_applications_but_drains_tasks_from_before_it(shared_server):
    staging = Shop(shared_server, broker_transport_options={"global_keyprefix": "staging:"})
    production = Shop(shared_server, staging.url)
    properties = {"delivery_info": {"exchange": "", "routing_key": "celery"}}
    earlier = {
        "body": json.dumps([[1], {}, {}]),
        "content-type": "application/json",
        "headers": {"task": "flaky", "id": "old"},
        "properties": properties,
    }
    staging.client.submit(Submit(staging.queue, earlier))
    foreign = production.send("echo", 1)
    with staging.worker("solo"):
        assert staging.app.AsyncResult("old").get(PATIENCE) == 1
        assert staging.task(staging.send("echo", 1), "completed").queue == f"{staging.prefix}.staging:celery"
        assert (production.task(foreign, "submitted").failed_attempts, foreign.state) == (0, "PENDING")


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
