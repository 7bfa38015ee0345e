"""`corndogs settings apply` while nodes fail, operators pause, and schedules tick."""

import signal
import subprocess
from datetime import datetime
from pathlib import Path

import pytest
from polling import until
from servers import BINARY, PATIENCE, Cluster, Server, environment
from test_cli import DONE
from test_settings_file import Settings, call

QUEUES = 300


def many(version: int) -> str:
    queues = "".join(f"[queue.q{number:03}]\nmax-attempts = {version}\n" for number in range(QUEUES))
    limit = f"[limit.l{version}]\nby = 'key{version}'\namount = 1\n"
    return queues + limit + f"[schedule.tick]\nevery = 1\nmissed = 'all'\nqueue = 'ticks'\npayload = 'v{version}'\n"


def start_apply(file: Path, address: str) -> subprocess.Popen[bytes]:
    command = [BINARY, "settings", "apply", str(file), "--prune", "--yes", "--address", address]
    return subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=subprocess.DEVNULL, env=environment())


def ticks(sh: Settings) -> list[int]:
    tasks = sh("task list --page-size 1000")["tasks"]
    times = (one["task"]["metadata"]["corndogs.tick"].replace("Z", "+00:00") for one in tasks)
    return sorted(int(datetime.fromisoformat(time).timestamp()) for time in times)


def assert_one_tick_per_second(sh: Settings) -> None:
    before = len(ticks(sh))
    until(lambda: len(ticks(sh)) > before)
    seconds = ticks(sh)
    assert seconds == list(range(seconds[0], seconds[-1] + 1))


@pytest.mark.slow
def test_two_applies_outlast_a_leader_kill(cluster: Cluster, tmp_path: Path) -> None:
    leader = cluster.leader()
    sh = Settings(cluster.ports[leader - 1])
    sh.apply(many(1))
    until(lambda: ticks(sh))
    (file := tmp_path / "file").write_text(many(2))
    leader_first = ",".join(cluster.addresses[leader:] + cluster.addresses[:leader])
    applies = [start_apply(file, address) for address in (leader_first, sh.address[1])]
    until(lambda: sh.queue("q000")["default_max_attempts"] == 2)
    assert [apply.poll() for apply in applies] == [None, None]
    cluster.kill(leader)
    assert [apply.wait(PATIENCE) for apply in applies] == [DONE, DONE]
    assert sh.diff(many(2), "--prune", DONE) == "No changes.\n"
    assert_one_tick_per_second(sh)


@pytest.mark.slow
def test_pauses_that_begin_during_an_apply_survive(server: Server, tmp_path: Path) -> None:
    sh, last = Settings(server.port), f"q{QUEUES - 1}"
    sh.apply(many(1))
    (file := tmp_path / "file").write_text(many(2))
    apply = start_apply(file, sh.address[1])
    until(lambda: call(server, "GetQueue", {"queue": "q000"})["settings"]["defaultMaxAttempts"] == "2")
    apply.send_signal(signal.SIGSTOP)
    try:
        assert sh(f"queue pause {last}")["settings"]["default_max_attempts"] == 1
        sh("schedule pause tick")
    finally:
        apply.send_signal(signal.SIGCONT)
    assert apply.wait(PATIENCE) == DONE
    assert sh.queue(last)["paused"] and sh.schedule("tick")["paused"]
    sh.diff(many(2), "--prune", DONE)


@pytest.mark.slow
def test_changed_schedule_neither_loses_nor_repeats_a_tick(server: Server) -> None:
    sh, change = Settings(server.port), 0
    while len(ticks(sh)) < 5:
        change += 1
        cron = ["* * * * * *", "0-59 * * * * *"][change // 2 % 2]
        sh.apply(f"[schedule.tick]\ncron = '{cron}'\nmissed = 'all'\nqueue = 'ticks'\npriority = {change}")
    assert_one_tick_per_second(sh)
