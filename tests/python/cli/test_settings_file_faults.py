"""`corndogs settings apply` while nodes fail, operators pause, and schedules tick."""

import subprocess
from datetime import datetime
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
from polling import until
from servers import BINARY, PATIENCE, Cluster, Server, environment
from test_cli import DONE
from test_cli_failover import MARKER, failing_node
from test_settings_file import Settings, call


def many(version: int) -> str:
    """The proxy of `failing_node` interrupts the write of the queue in the middle."""
    names = [*(f"a{number}" for number in range(40)), MARKER, *(f"z{number}" for number in range(40))]
    queues = "".join(f"[queue.{name}]\nmax-attempts = {version}\n" for name in names)
    limit = f"[limit.l{version}]\nby = 'key{version}'\namount = 1\n"
    return queues + limit + f"[schedule.tick]\nevery = 1\nmissed = 'all'\nqueue = 'ticks'\npayload = 'v{version}'\n"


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
    follower: Any = SimpleNamespace(port=cluster.ports[leader - 1])
    sh = Settings(follower.port)
    sh.apply(many(1))
    until(lambda: ticks(sh))
    (file := tmp_path / "file").write_text(many(2))
    apply = [BINARY, "settings", "apply", str(file), "--prune", "--yes", "--address"]
    leader_first = ",".join(cluster.addresses[leader:] + cluster.addresses[:leader])
    others = []

    def start_another_and_kill() -> None:
        others.append(subprocess.Popen([*apply, leader_first], stdin=subprocess.DEVNULL, env=environment()))
        cluster.kill(leader)

    with failing_node(follower, instead=start_another_and_kill) as proxy:
        one_address = proxy.address[1].split(",")[0]
        subprocess.run([*apply, one_address], env=environment(), timeout=PATIENCE, check=True)
    assert others[0].wait(PATIENCE) == DONE
    assert sh.diff(many(2), "--prune", DONE) == "No changes.\n"
    assert_one_tick_per_second(sh)


def test_pauses_that_begin_during_an_apply_survive(server: Server) -> None:
    sh = Settings(server.port)
    sh.apply(many(1))

    def pause() -> None:
        sh(f"queue pause {MARKER}")
        sh("schedule pause tick")

    with failing_node(server, instead=pause) as proxy:
        proxy.text("settings apply - --prune --yes", stdin=many(2).encode())
    assert sh.queue(MARKER)["paused"] and sh.schedule("tick")["paused"]
    sh.diff(many(2), "--prune", DONE)


def test_renamed_schedule_exists_before_its_predecessor_is_deleted(server: Server) -> None:
    sh = Settings(server.port)
    sh.apply("[schedule.a]\nevery = 60")
    sh.apply("[schedule.b]\nevery = 60", "--prune --yes")
    records = sorted(sh("audit")["records"], key=lambda record: record["time"])
    assert [record["call"] for record in records] == ["PutSchedule", "PutSchedule", "DeleteSchedule"]


def test_apply_waits_for_the_server(server: Server, tmp_path: Path) -> None:
    server.stop()
    (file := tmp_path / "file").write_text("[queue.q]\ntime-limit = 5")
    command = [BINARY, "settings", "apply", file, "--wait", "5m", "--port", str(server.port)]
    with open(tmp_path / "log", "wb") as log, subprocess.Popen(command, stderr=log, env=environment()) as apply:
        try:
            until(lambda: "retrying" in (tmp_path / "log").read_text())
            server.start_again()
            assert apply.wait(PATIENCE) == DONE
        finally:
            apply.kill()
    assert Settings(server.port).queue("q")["time_limit"] == 5


def test_apply_with_wait_continues_after_an_outage_between_its_writes(server: Server, tmp_path: Path) -> None:
    (file := tmp_path / "file").write_text(text := "".join(f"[limit.l{number}]\nqueue = 'q{number}'\n" for number in range(200)))
    command = [BINARY, "settings", "apply", file, "--wait", "5m", "--deadline", "1s", "--port", str(server.port)]
    with open(tmp_path / "log", "wb") as log, subprocess.Popen(command, stdout=log, stderr=log, env=environment()) as apply:
        try:
            until(lambda: call(server, "GetLimits", {"name": "l0"}))
            server.process.kill()
            server.process.wait()
            until(lambda: "retrying" in (tmp_path / "log").read_text() or apply.poll() is not None)
            server.start_again()
            assert apply.wait(PATIENCE) == DONE
        finally:
            apply.kill()
    assert "200 created" in (tmp_path / "log").read_text()
    Settings(server.port).diff(text, code=DONE)


@pytest.mark.slow
def test_changed_schedule_neither_loses_nor_repeats_a_tick(server: Server) -> None:
    sh, change = Settings(server.port), 0
    while len(ticks(sh)) < 5:
        change += 1
        cron = ["* * * * * *", "0-59 * * * * *"][change // 2 % 2]
        sh.apply(f"[schedule.tick]\ncron = '{cron}'\nmissed = 'all'\nqueue = 'ticks'\npriority = {change}")
    assert_one_tick_per_second(sh)
