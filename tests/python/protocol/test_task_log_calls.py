"""Task logs, as a worker without a client library writes and reads them."""

import hashlib
import json
import os
import random
import shutil
import subprocess
import urllib.error
import urllib.request
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest
from polling import until
from servers import BINARY, PATIENCE, Server, metric

PAGE = 4096
LOG_BYTES = 'corndogs_history_bytes{kind="logs"}'


class Api:
    def __init__(self, server, token=""):
        self.server, self.headers = server, {"authorization": f"Bearer {token}"} if token else {}

    def call(self, method, service="CorndogsService", **fields):
        url = f"http://127.0.0.1:{self.server.port}/corndogs.v1alpha1.{service}/{method}"
        request = urllib.request.Request(url, json.dumps(fields).encode(), {"content-type": "application/json", **self.headers})
        with urllib.request.urlopen(request, timeout=PATIENCE) as response:
            return json.load(response)

    def error(self, method, **fields):
        with pytest.raises(urllib.error.HTTPError) as raised:
            self.call(method, **fields)
        return json.load(raised.value)

    def running(self, queue="orders", **fields):
        self.call("SubmitTask", queue=queue, currentState="paid", queueRetryBackoff=False, **fields)
        return self.claim(queue)

    def claim(self, queue="orders"):
        return self.call("GetNextTask", queue=queue, currentState="paid", overrideTimeout=600)["task"]["uuid"]

    def write(self, uuid, text="", attempt=1, **fields):
        """Sends the write until the server has capacity for it."""
        writes = [{"uuid": uuid, "attempt": attempt, "text": text, **fields}]
        until(lambda: "dropped" not in self.call("WriteTaskLogs", writes=writes))

    def read(self, uuid, **fields):
        """The gaps as numbers, and the text between them."""
        segments = self.call("ReadTaskLogs", uuid=uuid, **fields).get("segments", [])
        return [part for one in segments for part in (int(one.get("omittedBytes", 0)), one.get("text")) if part]


@pytest.fixture
def api(server):
    return Api(server)


def test_each_attempt_has_its_log_which_outlives_the_lease_and_a_restart(api):
    uuid = api.running()
    before = api.call("GetTask", uuid=uuid)["task"]
    api.write(uuid, "connecting\n")
    assert api.call("GetTask", uuid=uuid)["task"] == before
    api.call("FailTask", uuid=uuid, attempt=1)
    api.claim()
    api.write(uuid, "second <b>\x1b[31m\n", attempt=2)
    api.call("CompleteTask", uuid=uuid, attempt=2)
    api.write(uuid, "connecting\nabandoned\n")
    api.write(uuid, "never started\n", attempt=3)
    api.server.stop()
    api.server.start_again()

    newest = api.call("ReadTaskLogs", uuid=uuid)
    assert (newest["attempt"], newest["attempts"]) == ("2", ["2", "1"])
    assert api.read(uuid) == ["second <b>\x1b[31m\n"]
    assert api.read(uuid, attempt=1) == ["connecting\nabandoned\n"]
    assert api.read(uuid, attempt=1, fromOffset=11) == ["abandoned\n"]
    api.write(uuid, attempt=2, discard=True)
    assert api.call("ReadTaskLogs", uuid=uuid)["attempts"] == ["1"]


def test_long_log_keeps_its_start_and_end_whatever_the_order_of_writes(api):
    choices = random.Random(int(os.environ.get("CORNDOGS_SEED", "1")))
    text = "".join(choices.choices("ab\nä€😀", k=100_000))
    uuid, lengths = api.running(), [len(text), *choices.sample(range(len(text)), 5)]
    choices.shuffle(lengths)
    for length in lengths:
        api.write(uuid, text[:length])
    first, omitted, last = api.read(uuid)
    assert text.startswith(first) and text.endswith(last)
    assert len(first.encode()) + omitted + len(last.encode()) == len(text.encode())
    assert PAGE - 4 < len(first.encode()) <= PAGE and 13 * PAGE < len(last.encode()) <= 15 * PAGE
    # An offset inside a character skips to the next one.
    assert all(first.endswith(api.read(uuid, fromOffset=offset)[0]) for offset in range(8))


def test_readers_see_lost_pages_as_gaps(api):
    uuid = api.running()
    api.write(uuid, "second\n", page=1, offset=100)
    api.write(uuid, page=5, offset=1107)
    assert api.read(uuid) == [100, "second\n", 1000]
    assert api.call("ReadTaskLogs", uuid=uuid)["endOffset"] == "1107"
    assert api.read(uuid, fromOffset=1107) == []


def test_logs_follow_a_task_through_several_queues(api):
    uuid = api.running("a")
    for attempt, (queue, following) in enumerate(["ab", "bc"], 1):
        api.write(uuid, queue, attempt)
        api.call("FailTask", uuid=uuid, attempt=attempt)
        api.call("UpdateTasks", target={"filter": {"queue": queue}, "everything": True}, newQueue=following)
        api.claim(following)
    assert [api.read(uuid, attempt=attempt) for attempt in (1, 2)] == [["a"], ["b"]]


def test_invalid_write_names_its_field_and_stores_nothing(api):
    good = {"uuid": api.running(), "attempt": 1, "text": "x"}
    for change, name in [({"attempt": 0}, "attempt"), ({"page": 3}, "offset"), ({"uuid": "x"}, "uuid")]:
        assert f"writes[1].{name}" in api.error("WriteTaskLogs", writes=[good, good | change])["message"]
    assert "at most 1048576 bytes" in api.error("WriteTaskLogs", writes=[good | {"text": "x" * 600_000}] * 2)["message"]
    assert api.read(good["uuid"]) == []


def test_callers_reach_only_the_logs_of_their_queues(start, tmp_path):
    rules = ""
    for name, roles, queue in [("worker", '"submit", "work"', "a"), ("reader", '"read"', "a"), ("other", '"operate"', "b")]:
        rules += f'[[caller]]\nname = "{name}"\ntokens = ["sha256:{hashlib.sha256(name.encode()).hexdigest()}"]\n'
        rules += f'may = [{{ roles = [{roles}], queues = ["{queue}"] }}]\n'
    (tmp_path / "access").write_text(rules)
    server = start(f"--access={tmp_path / 'access'}")
    worker, reader, other = (Api(server, name) for name in ("worker", "reader", "other"))
    uuid = worker.running("a")
    worker.write(uuid, "secret")
    other.write(uuid, "secret, forged")
    other.write(uuid, discard=True)
    for caller in worker, reader, other:
        for target in {"uuid": uuid}, {"queue": "a"}:
            assert caller.error("DeleteTaskLogs", **target)["code"] == "permission_denied"
    assert reader.read(uuid) == ["secret"]
    denied = [worker.error("ReadTaskLogs", uuid=uuid), other.error("ReadTaskLogs", uuid=uuid), reader.error("WriteTaskLogs")]
    assert {error["code"] for error in denied} == {"permission_denied"}
    through_records = worker.error("ReadRecords", service="RecordService", namespace="\x1ea", queries=[{"key": "0"}])
    assert through_records["code"] in ("permission_denied", "invalid_argument")


def test_flood_evicts_only_the_oldest_logs_of_its_own_queue(start, clock):
    api = Api(start("--max-logs", "400KiB", "--max-results", "100KiB", clock=clock))
    port, result = api.server.http_port, {"key": "result", "value": "eA==", "ttl": 86400}
    api.call("WriteRecords", service="RecordService", namespace="flood", writes=[result])
    quiet = api.running("quiet")
    api.write(quiet, "kept")
    flood, writes = [], []
    while not writes or "dropped" not in api.call("WriteTaskLogs", writes=writes):
        assert len(flood) < 20
        flood.append(api.running("flood"))
        writes = [{"uuid": flood[-1], "attempt": 1, "text": "x" * 60_000}]
    assert metric(port, 'corndogs_task_log_dropped_bytes_total{reason="size"}') == 60_000
    api.write(quiet, "kept, and more")

    clock.advance(60)
    until(lambda: metric(port, LOG_BYTES) <= 400 << 10)
    assert (api.read(flood[0]), api.read(flood[-2]), api.read(quiet)) == ([], ["x" * 60_000], ["kept, and more"])
    api.call("WriteRecords", service="RecordService", namespace="flood", writes=[result | {"key": "next"}])
    assert api.call("ReadRecords", service="RecordService", namespace="flood", queries=[{"key": "result"}])["records"]
    kinds = {incident["kind"] for incident in api.call("GetOverview", withIncidents=True).get("incidents", [])}
    assert not kinds & {"evicted", "rejected"}
    assert metric(port, 'corndogs_history_evicted_total{kind="records"}') == 0


@pytest.fixture
def small_disk(tmp_path: Path) -> Iterator[Path]:
    if subprocess.run(["mount", "-t", "tmpfs", "-o", "size=400m", "corndogs-test", tmp_path], check=False).returncode:
        pytest.skip("optional: needs permission to mount")
    yield tmp_path
    subprocess.run(["umount", "--lazy", tmp_path], check=True)


def test_almost_full_disk_drops_logs_and_harms_no_task(small_disk: Path, start: Callable[..., Server]) -> None:
    api = Api(start(home=small_disk))
    finished, running = api.running(keepResult=True), api.running(keepResult=True)
    api.call("CompleteTask", uuid=finished, attempt=1, result="b2xk")
    api.write(running, "before\n")

    def incidents() -> set[str]:
        return {incident["kind"] for incident in api.call("GetOverview", withIncidents=True).get("incidents", [])}

    # With 40 MiB, the server accepts only what finishes tasks.
    with open(small_disk / "filler", "wb") as filler:
        os.posix_fallocate(filler.fileno(), 0, shutil.disk_usage(small_disk).free - (40 << 20))
    until(lambda: "disk" in incidents(), "the disk's incident")
    text = "before\nduring\n"
    assert api.call("WriteTaskLogs", writes=[{"uuid": running, "attempt": 1, "text": text}]) == {"dropped": [0]}
    assert metric(api.server.http_port, 'corndogs_task_log_dropped_bytes_total{reason="disk"}') == len(text)
    api.call("CompleteTask", uuid=running, attempt=1, result="bmV3")
    assert [api.call("GetTask", uuid=uuid)["result"] for uuid in (finished, running)] == ["b2xk", "bmV3"]
    assert (api.read(running), incidents()) == (["before\n"], {"disk"})

    (small_disk / "filler").unlink()
    api.write(running, text)
    assert api.read(running) == [text]


def test_logs_expire(start, clock):
    api = Api(start("--task-log-retention", "1h", clock=clock))
    uuid = api.running()
    api.write(uuid, "old")
    clock.advance(3601)
    until(lambda: metric(api.server.http_port, LOG_BYTES) == 0)
    assert api.read(uuid) == []
    api.call("CompleteTask", uuid=uuid)
    clock.advance(3601)
    assert api.call("ReadTaskLogs", uuid=uuid)["absence"] == "logs are deleted after 1h (--task-log-retention)"


def test_shorter_retention_applies_to_existing_logs(start, clock):
    api = Api(start(clock=clock))
    until(lambda: "stages" in api.call("ListTasks").get("capabilities", []))
    old, new = api.running(), api.running()
    api.write(old, "old")
    clock.advance(4000)
    api.write(new, "new")
    api.server.stop()
    # Like every duration, a log's age excludes the time in which no node was running.
    clock.advance(4000)
    api = Api(start("--task-log-retention", "1h", home=api.server.home, clock=clock))
    until(lambda: api.read(old) == [])
    assert api.read(new) == ["new"]


def backup(api, path):
    subprocess.run([BINARY, "backup", "--out", path, "--address", f"127.0.0.1:{api.server.port}"], check=True)
    return path.read_bytes()


def test_backup_has_no_log_of_a_purged_task_or_deleted_by_an_operator(start, clock, tmp_path):
    api = Api(start("--archive-retention", "1h", clock=clock))
    until(lambda: "stages" in api.call("ListTasks").get("capabilities", []))
    uuids = {name: api.running(name) for name in ("purged", "task", "queue", "kept")}
    secrets = {name: random.Random(name).randbytes(16).hex() for name in uuids}
    for name, uuid in uuids.items():
        api.write(uuid, secrets[name] * 300)
    before = backup(api, tmp_path / "before")
    assert all(secret.encode() in before for secret in secrets.values())

    assert api.call("DeleteTaskLogs", uuid=uuids["task"]) == api.call("DeleteTaskLogs", queue="queue") == {"deleted": "1"}
    stored = metric(api.server.http_port, LOG_BYTES)
    api.call("CancelTask", uuid=uuids["purged"])
    clock.advance(2 * 3600)
    until(lambda: "task" not in api.call("GetTask", uuid=uuids["purged"]))
    until(lambda: metric(api.server.http_port, LOG_BYTES) < 0.6 * stored)
    after = backup(api, tmp_path / "after")
    assert [name for name, secret in secrets.items() if secret.encode() in after] == ["kept"]


def test_deletion_covers_all_attempts_and_queues_of_a_task_and_no_other(api):
    uuid, others = api.running(), [api.running() for _ in range(20)]
    for other in others:
        api.write(other, "other")
    api.write(uuid, "first")
    api.call("FailTask", uuid=uuid, attempt=1)
    api.call("UpdateTasks", target={"filter": {"uuids": [uuid]}}, newQueue="moved")
    api.write(api.claim("moved"), "second", attempt=2)
    assert api.call("DeleteTaskLogs", uuid=uuid) == {"deleted": "2"}
    assert "attempts" not in api.call("ReadTaskLogs", uuid=uuid)
    assert api.call("DeleteTaskLogs", queue="order") == {}
    assert api.call("DeleteTaskLogs", queue="orders") == {"deleted": "20"}
    assert api.error("DeleteTaskLogs")["code"] == api.error("DeleteTaskLogs", uuid=uuid, queue="moved")["code"] == "invalid_argument"
    assert api.error("DeleteTaskLogs", uuid=uuid[:-12] + "0" * 12)["code"] == "not_found"


@pytest.mark.parametrize("owner", ["uuid", "queue"])
def test_running_attempt_cannot_send_its_deleted_log_again(api, owner):
    until(lambda: "stages" in api.call("ListTasks").get("capabilities", []))
    uuid = api.running()
    api.write(uuid, "secret\n" * 1000)
    target = {owner: uuid if owner == "uuid" else "orders"}
    assert [api.call("DeleteTaskLogs", **target) for _ in range(2)] == [{"deleted": "1"}, {}]
    api.write(uuid, "secret\n" * 1001)
    api.write(uuid, "secret", page=1, offset=PAGE)
    assert api.call("ReadTaskLogs", uuid=uuid) == {"absence": "an operator has deleted it"}
    api.call("FailTask", uuid=uuid, attempt=1)
    api.write(api.claim(), "retry", attempt=2)
    assert (api.read(uuid), api.read(uuid, attempt=1)) == (["retry"], [])


def test_write_that_differs_only_after_the_first_page_erases_nothing(api):
    uuid, start = api.running(), "x" * 5000 + "\n"
    api.write(uuid, start + "first\n")
    assert "warnings" in api.call("WriteTaskLogs", writes=[{"uuid": uuid, "attempt": 1, "text": start + "another\n"}])
    assert api.read(uuid) == [start + "first\n" + start + "another\n"]


@pytest.mark.parametrize("calls", ["one", "several"])
def test_lines_that_are_sent_one_at_a_time_are_kept_with_a_warning(api, calls):
    uuid = api.running()
    lines = ["connecting to the bank", "ok\n", "x" * 5000 + "\n", "ERROR: declined\n"]
    # Each write is retried once.
    writes = [{"uuid": uuid, "attempt": 1, "text": line} for line in lines for _ in range(2)]
    responses = [api.call("WriteTaskLogs", writes=some) for some in ([writes] if calls == "one" else [[one] for one in writes])]
    assert "send the attempt's whole log" in responses[-1]["warnings"][0]
    assert api.read(uuid) == ["connecting to the bank\n" + "".join(lines[1:])]


def test_whole_logs_cause_no_warning_in_any_order(api):
    uuid, text = api.running(), "".join(f"line {number}\n" for number in range(2000))
    for size in 10, 9000, 5, 4096, len(text), 0:
        assert api.call("WriteTaskLogs", writes=[{"uuid": uuid, "attempt": 1, "text": text[:size]}]) == {}
    assert api.read(uuid) == [text]


def test_missing_log_has_a_reason_that_fits_the_task(api):
    def absence(uuid, **fields):
        return api.call("ReadTaskLogs", uuid=uuid, **fields).get("absence", "")

    silent, talkative = api.running(), api.running()
    assert "CORNDOGS_TASK_LOGS" in absence(silent)
    api.write(talkative, "text")
    assert absence(talkative) == ""
    assert absence(talkative, attempt=2) == "the attempt has not started"
    assert absence(silent).startswith("the attempt has logged nothing yet") and "CORNDOGS_TASK_LOGS" not in absence(silent)
    api.call("CompleteTask", uuid=silent, attempt=1)
    assert "succeeded with --logs failed" in absence(silent)
    assert absence(api.call("SubmitTask")["task"]["uuid"]) == "no worker has claimed the task"


@pytest.mark.parametrize("ending", ["failure", "time limit"])
def test_failed_attempt_keeps_progress_that_was_only_in_memory(api, ending):
    uuid = api.running()
    api.call("ExtendTask", uuid=uuid, attempt=1, progress={"done": 7, "total": 10}, onlyProgress=True)
    if ending == "failure":
        api.call("FailTask", uuid=uuid, attempt=1)
    else:
        api.call("SetQueue", queue="orders", timeLimit=1)
    until(lambda: api.call("GetTask", uuid=uuid)["task"]["currentState"] == "paid")
    assert api.call("GetTask", uuid=uuid)["task"]["progress"] == {"done": "7", "total": "10"}
