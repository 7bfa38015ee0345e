"""`corndogs work --logs` and `corndogs task logs`, as the author of a program uses them."""

import contextlib
import re
import signal
import subprocess
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest
from polling import until
from servers import BINARY, PATIENCE, Cluster, Server, environment
from test_cli import FAILED, USAGE
from test_on_call import Node

STAMP = re.compile(r"\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d\.\d{3}Z ")
HANG = "exec sleep 600"


class Shop(Node):
    def __init__(self, port: int, home: Path) -> None:
        super().__init__(port)
        self.home = home

    @contextlib.contextmanager
    def background(self, name: str, *words: str, **variables: str) -> Iterator[subprocess.Popen[bytes]]:
        env = environment(CORNDOGS_ADDRESS=self.address[1], **variables)
        with open(self.home / f"{name}.out", "wb") as out, open(self.home / f"{name}.err", "wb") as err:
            process = subprocess.Popen([BINARY, *words], env=env, cwd=self.home, stdout=out, stderr=err)
        try:
            yield process
        finally:
            process.kill()
            process.wait()

    def worker(self, options: str, script: str, **variables: str) -> contextlib.AbstractContextManager[subprocess.Popen[bytes]]:
        words = ["work", "-q", "q", "--worker", "w1", *options.split(), "--", "sh", "-c", script]
        return self.background("worker", *words, **variables)

    def read(self, name: str) -> str:
        return (self.home / name).read_text(errors="replace")

    def ended(self, uuid: str, status: str) -> dict:
        until(lambda: self.call("GetTask", uuid=uuid)["status"] == status, f"the status {status}")
        return self.call("GetTask", uuid=uuid)

    def stored(self, uuid: str) -> str:
        return "".join(one.get("text", "") for one in self.call("ReadTaskLogs", uuid=uuid).get("segments", []))

    def shown(self, uuid: str, last_words: str) -> list[str]:
        until(lambda: last_words in self.stored(uuid), f"{last_words} in the log")
        return STAMP.sub("", self.text("task", "logs", uuid)).splitlines()


def wait_for_file(name: str) -> str:
    return f"until [ -e {name} ]; do sleep 0.1; done"


def stop(worker: subprocess.Popen[bytes]) -> None:
    worker.terminate()
    assert worker.wait(PATIENCE) == 0


@pytest.fixture
def shop(server: Server, tmp_path: Path) -> Shop:
    return Shop(server.port, tmp_path)


def test_each_attempt_is_shown_under_its_outcome_and_output_still_reaches_the_worker(shop: Shop) -> None:
    uuid = shop.submit("q", maxAttempts=2)
    script = "echo out $CORNDOGS_TASK_ATTEMPT; [ $CORNDOGS_TASK_ATTEMPT = 2 ] || { echo declined >&2; exit 3; }"
    with shop.worker("--logs all", script) as worker:
        shop.ended(uuid, "completed")
        stop(worker)
    lines = shop.shown(uuid, "out 2")
    assert lines[0] == "==> attempt 1 on w1: failed: declined"
    assert sorted(lines[1:4]) == ["corndogs: attempt 1 failed: exit status: 3", "declined", "out 1"]
    assert lines[4:] == ["==> attempt 2 on w1: completed", "out 2"]
    assert shop.read("worker.out") == "out 1\nout 2\n" and "declined\n" in shop.read("worker.err")

    assert STAMP.sub("", shop.text("task", "logs", uuid, "--attempt", "2")).splitlines() == lines[4:]
    assert b"attempt 3 has no log" in shop.run("task", "logs", uuid, "--attempt", "3", code=FAILED).stderr
    shown = shop.json("task", "logs", uuid)
    logs = shown.pop("logs")
    assert shown == shop.json("task", "history", uuid)
    assert [log["attempt"] for log in logs] == [1, 2] and STAMP.match(logs[1]["segments"][0]["text"])


def test_failed_mode_shows_a_running_attempt_and_deletes_it_on_completion(shop: Shop) -> None:
    uuid = shop.submit("q", keepResult=True)
    with shop.worker("", f"printf 42; printf waiting >&2; {wait_for_file('go')}", CORNDOGS_TASK_LOGS="Failed"):
        assert shop.shown(uuid, "waiting") == ["==> attempt 1 on w1: running", "waiting"]
        (shop.home / "go").touch()
        assert shop.ended(uuid, "completed")["result"] == "NDI="
        until(lambda: not shop.stored(uuid), "the deletion")


def test_without_the_option_stdout_is_inherited_and_a_time_limit_reports_stderr(shop: Shop) -> None:
    uuid = shop.submit("q", maxAttempts=1)
    script = f"[ -f /dev/stdout ] && echo inherited; seq 2000 >&2; echo connecting >&2; {HANG}"
    with shop.worker("--time-limit 2s", script) as worker:
        error = shop.ended(uuid, "dead")["task"]["lastError"]
        stop(worker)
    assert error.startswith("the program exceeded its time limit of 2s;") and error.endswith("2000\nconnecting")
    assert shop.read("worker.out") == "inherited\n"
    assert shop.json("task", "logs", uuid) == shop.json("task", "history", uuid)
    assert re.search(r"claimed +1 +w1", shop.text("task", "logs", uuid))


def test_queues_time_limit_is_named_counted_and_reports_stderr(shop: Shop) -> None:
    shop.call("SetQueue", queue="q", timeLimit=1)
    uuid = shop.submit("q", maxAttempts=1)
    with shop.worker("--logs failed", f"echo connecting >&2; {HANG}") as worker:
        until(lambda: "errorDetails" in shop.ended(uuid, "dead"), "the details")
        stop(worker)
    cause = "the attempt exceeded its queue's time limit of 1s"
    assert shop.ended(uuid, "dead")["errorDetails"]["stackTrace"] == "connecting"
    assert shop.shown(uuid, cause)[1:] == ["connecting", f"corndogs: attempt 1 failed: {cause}"]
    printed = shop.read("worker.err")
    assert cause in printed and "0 completed, 1 failed" in printed and not re.search("lease|not recorded", printed)


def test_progress_bar_displaces_neither_an_earlier_line_nor_the_cause_in_an_error(shop: Shop) -> None:
    uuid = shop.submit("q", maxAttempts=1)
    bar = r"seq -f 'frame=%g fps=25 q=28.0 size=1024kB bitrate=838.9kbits/s' 9000 | tr '\n' '\r'"
    script = f"exec >&2; seq -f 'libavcodec %g' 40; {bar}; echo; echo 'Conversion failed!'; exit 1"
    with shop.worker("", script):
        error = shop.ended(uuid, "dead")["task"]["lastError"]
    assert "libavcodec 40\nframe=9000 " in error and error.endswith("Conversion failed!")
    assert shop.call("GetTaskHistory", uuid=uuid)["transitions"][-1]["error"].startswith("Conversion failed!\n")


def test_long_line_keeps_its_end(shop: Shop) -> None:
    uuid = shop.submit("q")
    with shop.worker("--logs all", "printf '%09000d FinalError\\nnext\\n' 0"):
        assert shop.shown(uuid, "next")[1:] == [f"{'0' * 4000} [truncated] {'0' * 989} FinalError", "next"]


def test_last_words_survive_sigkill_of_the_program_and_of_the_worker(shop: Shop) -> None:
    killed = shop.submit("q", maxAttempts=1, payload="echo unrelated >&2; kill -9 $$")
    with shop.worker("--logs failed", 'printf "last words"; eval "$(cat)"') as worker:
        assert "last words" in shop.shown(killed, "SIGKILL")
        assert shop.ended(killed, "dead")["task"]["lastError"] == "signal: 9 (SIGKILL); end of stderr:\nunrelated"
        hung = shop.submit("q", payload=HANG)
        until(lambda: shop.stored(hung))
        worker.send_signal(signal.SIGKILL)
    assert shop.shown(hung, "words")[1:] == ["last words"]


def test_process_that_outlives_the_program_delays_no_outcome_and_still_logs(shop: Shop) -> None:
    uuid = shop.submit("q")
    daemon = f"setsid timeout {PATIENCE} sh -c 'touch left; {wait_for_file('go')}; echo late' &"
    with shop.worker("--logs all", f"{daemon} {wait_for_file('left')}; echo early"):
        shop.ended(uuid, "completed")
        (shop.home / "go").touch()
        assert shop.shown(uuid, "late")[1:] == ["early", "late"]


def test_control_characters_are_escaped_and_a_flood_shows_its_gap(shop: Shop) -> None:
    uuid = shop.submit("q")
    with shop.worker("--logs all", r"printf '\033[2J\377\t<b>\r\n10%%\r99%%\n'; seq 100000 119999") as worker:
        shop.ended(uuid, "completed")
        stop(worker)
    lines = shop.shown(uuid, "119999")
    assert lines[1:4] == ["\\u{1b}[2J\ufffd\t<b>", "99%", "100000"]
    gaps = [int(found[1]) for line in lines if (found := re.fullmatch(r"\[(\d+) bytes omitted\]", line))]
    # Each number takes 32 bytes with its timestamp.
    assert gaps and sum(gaps) == 32 * (20000 - sum(line.isdigit() for line in lines))


def test_error_is_logged_after_the_stdout_that_preceded_it(shop: Shop) -> None:
    uuids = [shop.submit("q", maxAttempts=1) for _ in range(3)]
    script = "seq -f 'row %g ok ..................................' 20000; echo 'FATAL bad row' >&2; exit 1"
    with shop.worker("--logs failed", script):
        for uuid in uuids:
            shop.shown(uuid, "row 20000 ok")
            ending = [line.rstrip(" .") for line in shop.shown(uuid, "exit status")[-3:]]
            assert ending == ["row 20000 ok", "FATAL bad row", "corndogs: attempt 1 failed: exit status: 1"]


def test_100_concurrent_programs_have_no_mixed_line(shop: Shop) -> None:
    uuids = [task["uuid"] for task in shop.call("SubmitTasks", tasks=[{"queue": "q"}] * 100)["tasks"]]
    # Each program blocks until the test holds the FIFO open.
    subprocess.run(["mkfifo", shop.home / "go"], check=True)
    script = "u=$CORNDOGS_TASK_UUID; echo $u; : < go; for n in 1 2 3 4 5; do echo $u; echo $u >&2; done"
    with shop.worker("--logs all -c 100", script):
        until(lambda: len(shop.read("worker.out").split()) == 100, "all programs")
        with open(shop.home / "go", "wb"):
            for uuid in uuids:
                until(lambda uuid=uuid: shop.stored(uuid).count("\n") >= 11)
                assert STAMP.sub("", shop.stored(uuid)) == f"{uuid}\n" * 11


@pytest.mark.slow
def test_follow_continues_through_a_failover_and_later_attempts(cluster: Cluster, tmp_path: Path) -> None:
    leader = cluster.leader()
    ports = cluster.ports[leader:] + cluster.ports[:leader]
    shop = Shop(ports[0], tmp_path)
    uuid = shop.submit("q", maxAttempts=2)
    shop.address = ["--address", ",".join(f"127.0.0.1:{port}" for port in ports)]
    script = f"echo begin $CORNDOGS_TASK_ATTEMPT; {wait_for_file('go')}; echo end $CORNDOGS_TASK_ATTEMPT; exit 1"
    with shop.background("follow", "task", "logs", uuid, "-f") as follow, shop.worker("--logs failed --lease 5m", script):
        until(lambda: "begin 1" in shop.read("follow.out"))
        cluster.kill(leader)
        (tmp_path / "go").touch()
        assert follow.wait(PATIENCE) == 0
    shown = shop.read("follow.out")
    assert sorted(re.findall(r"Z (\w+ \d)\n", shown)) == ["begin 1", "begin 2", "end 1", "end 2"]
    assert "==> attempt 2 on w1: failed: exit status: 1\n" in shown


@pytest.mark.slow
def test_output_during_an_outage_arrives_afterwards(shop: Shop, server: Server) -> None:
    uuid = shop.submit("q")
    script = f"echo before; {wait_for_file('go')}; echo during"
    with shop.background("follow", "task", "logs", uuid, "--follow") as follow, shop.worker("--logs all --lease 5m", script):
        until(lambda: "before" in shop.read("follow.out"))
        server.stop()
        (shop.home / "go").touch()
        until(lambda: "during" in shop.read("worker.out") and "retrying" in shop.read("follow.err"))
        server.start_again()
        shop.ended(uuid, "completed")
        assert shop.shown(uuid, "during")[1:] == ["before", "during"]
        assert follow.wait(PATIENCE) == 0
    assert "==> attempt 1 on w1: completed" in shop.read("follow.out")


def test_invalid_settings_are_rejected_at_startup(shop: Shop) -> None:
    post = shop.run("work", "--logs", "all", "--post", f"http://{shop.address[1]}/", code=USAGE)
    assert b"--logs cannot be used with --post" in post.stderr
    typo = shop.run("work", *shop.address, "true", address=[], code=USAGE, CORNDOGS_TASK_LOGS="yes")
    assert b"CORNDOGS_TASK_LOGS must be off, failed or all" in typo.stderr


def test_caller_without_the_read_role_gets_the_history(start: Callable[..., Server], tmp_path: Path) -> None:
    (tmp_path / "access").write_text('[anybody]\nmay = [{ roles = ["submit", "work"], queues = ["*"] }]\n')
    shop = Shop(start("--access", str(tmp_path / "access")).port, tmp_path)
    uuid = shop.submit("q")
    assert shop.json("task", "logs", uuid) == shop.json("task", "history", uuid)
    assert b"logs cannot be read" in shop.run("task", "logs", uuid, "--follow", code=FAILED).stderr


def test_slow_reader_of_the_workers_stdout_gets_every_line(shop: Shop) -> None:
    shop.submit("q")
    command = [BINARY, "work", "-q", "q", "--logs", "failed", "--", "sh", "-c", "seq -f %099g 60000; echo end"]
    with subprocess.Popen(command, env=environment(CORNDOGS_ADDRESS=shop.address[1]), stdout=subprocess.PIPE) as worker:
        try:
            assert worker.stdout
            for number in range(1, 60_001):
                assert int(worker.stdout.readline()) == number
                if number % 5000 == 1:
                    # Each command is a pause for the reader.
                    shop.json("queue", "list")
        finally:
            worker.kill()
