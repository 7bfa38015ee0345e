"""The sender's rules, against a fake server."""

import asyncio
from collections.abc import Callable
from typing import Any

import pytest

from corndogs_client import errors
from corndogs_client._proto import logs_pb2 as pb
from corndogs_client._status import Code
from corndogs_client._task_logs import attempt_log
from corndogs_client._task_logs import sender as module
from corndogs_client._task_logs.attempt_log import Late
from corndogs_client._task_logs.sender import Sender, TaskLog, mode_of

STDOUT = (1, 0)
# With its timestamp, this fills a page.
PAGE = "x" * 4070 + "\n"


class Rig:
    def __init__(self, mode: str = "all") -> None:
        self.sender = Sender(self, mode, lambda call: call())
        self.calls: list[pb.WriteTaskLogsRequest] = []
        self.respond: Callable[[pb.WriteTaskLogsRequest], Any] = lambda _: None

    async def call(self, method: str, request: Any, kind: Any, changes: bool, retry_for_s: float) -> Any:
        assert not changes, "the call has an idempotency key"
        assert request.ByteSize() <= 256 << 10
        assert len(request.writes) <= 1000
        self.calls.append(request)
        return kind(dropped=self.respond(request))

    def log(self, name: str, text: str = "line\n") -> TaskLog:
        log = self.sender.open(name, 1)
        log.write(STDOUT, text)
        return log

    def send(self) -> list[pb.TaskLogWrite]:
        self.calls.clear()
        asyncio.run(self.sender.send())
        return [write for call in self.calls for write in call.writes]

    def fail_with(self, code: Code) -> None:
        def fail(_: object) -> None:
            raise errors.of(code, "rejected", False)

        self.respond = fail


def test_option_wins_over_the_environment_variable(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delenv("CORNDOGS_TASK_LOGS", raising=False)
    assert mode_of(None) == "off"
    monkeypatch.setenv("CORNDOGS_TASK_LOGS", "Failed")
    assert (mode_of(None), mode_of("off")) == ("failed", "off")
    with pytest.raises(ValueError, match='logs: must be "off", "failed" or "all", got True'):
        mode_of(True)


def test_only_changed_pages_are_sent() -> None:
    rig = Rig()
    log = rig.log("a", PAGE + "one\n")
    assert [(write.page, write.offset) for write in rig.send()] == [(0, 0), (1, 4096)]
    assert rig.send() == []
    log.write(STDOUT, "two\n")
    [write] = rig.send()
    assert (write.page, write.text.split()[1::2]) == (1, ["one", "two"])


def test_text_that_arrives_during_a_call_is_sent_later() -> None:
    rig = Rig()
    log = rig.log("a")
    rig.respond = lambda _: log.write(STDOUT, "later\n")
    rig.send()
    assert rig.send()[0].text.endswith(" later\n")


def test_failed_mode_discards_a_completed_attempt_only_if_it_was_sent() -> None:
    rig = Rig("failed")
    slow = rig.log("slow")
    rig.send()
    for log, is_completed in (slow, True), (rig.log("quick"), True), (rig.log("failed"), False):
        log.end(is_completed)
    assert {write.uuid: write.discard for write in rig.send()} == {"slow": True, "failed": False}
    assert rig.send() == []


def test_abandoned_handler_writes_until_it_returns() -> None:
    rig = Rig("failed")
    log = rig.log("a")
    log.end(False)
    rig.send()
    log.write("INFO", "still running")
    log.close()
    log.write("INFO", "from a leftover thread")
    assert rig.send()[0].text.endswith(" still running\n")


def test_unterminated_line_of_a_hung_handler_is_sent(monkeypatch: pytest.MonkeyPatch) -> None:
    rig = Rig()
    monkeypatch.setattr(attempt_log, "now", lambda: 0)
    rig.log("a", "connecting...")
    assert rig.send() == []
    monkeypatch.setattr(attempt_log, "now", lambda: 1)
    assert rig.send()[0].text.endswith(" connecting...\n")


def test_dropped_pages_are_sent_again() -> None:
    rig = Rig()
    rig.log("a", PAGE * 3)
    rig.respond = lambda _: [1]
    rig.send()
    assert [write.page for write in rig.send()] == [1]


@pytest.mark.parametrize("code", [Code.UNAVAILABLE, Code.PERMISSION_DENIED])
def test_failed_calls_are_repeated_with_one_warning(code: Code, caplog: pytest.LogCaptureFixture) -> None:
    rig = Rig()
    rig.log("a")
    rig.fail_with(code)
    assert [len(rig.send()) for _ in range(3)] == [1, 1, 1]
    assert len(caplog.records) == 1


def test_floods_starve_neither_each_other_nor_a_quiet_attempt() -> None:
    rig, stored = Rig(), set()
    floods = [rig.log(f"flood {number}") for number in range(10)]
    rig.log("quiet")
    # The server takes one flood's pages in each round.
    rig.respond = lambda request: range(17, len(request.writes))
    for _ in range(11):
        for log in floods:
            log.write(STDOUT, PAGE * 16)
        stored |= {write.uuid for write in rig.send()[:17]}
        assert "quiet" in stored
    assert len(stored) == 11


def test_outage_drops_completed_attempts_and_then_the_oldest_and_shows_the_gaps() -> None:
    rig = Rig()
    for number in range(200):
        rig.log(str(number), PAGE * 16).end(is_completed=50 <= number < 60)
    writes = rig.send()
    assert 7 << 20 <= sum(len(write.text) for write in writes) <= 8 << 20
    gaps = {int(write.uuid): write.offset for write in writes if not write.text}
    assert gaps == dict.fromkeys(range(len(gaps)), 64 << 10)
    assert {int(write.uuid) for write in writes} == set(range(200))

    for number in range(130):
        rig.log(str(number), PAGE * 16).end(is_completed=number >= 100)
    assert min(int(write.uuid) for write in rig.send() if not write.text) == 100


def test_many_small_logs_are_bounded_and_divided_among_calls() -> None:
    rig = Rig()
    for number in range(21_000):
        rig.log(str(number)).end(True)
    assert 15_000 < len(rig.send()) <= 20_000


def test_full_buffer_never_forgets_a_running_attempt(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(module, "_MAX_UNSENT_LOGS", 8)
    rig = Rig()
    rig.log("running")
    for number in range(20):
        rig.log(str(number)).end(False)
    assert any(write.uuid == "running" and write.text for write in rig.send())


def test_log_whose_calls_are_rejected_blocks_no_other() -> None:
    rig, stored = Rig(), set()

    def respond(request: pb.WriteTaskLogsRequest) -> None:
        if "bad" in (names := {write.uuid for write in request.writes}):
            raise errors.of(Code.PERMISSION_DENIED, "rejected", False)
        stored.update(names)

    rig.respond = respond
    rig.log("bad").end(False)
    for name in "abc":
        rig.log(name)
        rig.send()
    rig.send()
    assert stored == set("abc")


def test_logs_that_are_always_dropped_block_no_other() -> None:
    rig = Rig()
    for number in range(6):
        rig.log(str(number), PAGE * 16).end(False)
    rig.log("running")
    rig.respond = lambda request: range(len(request.writes))
    assert {write.uuid for _ in range(2) for write in rig.send()} == {*"012345", "running"}


def test_queued_record_is_stored_only_if_it_was_logged_before_the_return() -> None:
    rig = Rig()
    log, before = rig.log("a", ""), module.now()
    log.close()
    log.write(Late("INFO", before), "queued")
    log.write(Late("INFO", module.now()), "from a leftover thread")
    assert rig.send()[0].text.endswith("Z INFO queued\n")


def test_failure_and_exit_do_not_wait_for_the_interval(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(module, "_INTERVAL_S", 600)
    monkeypatch.setattr(module, "_EXIT_S", 600)

    async def run() -> None:
        rig, called = Rig(), asyncio.Event()
        rig.respond = lambda _: called.set()
        rig.sender.start()
        rig.log("running", "unterminated")
        rig.log("failed").end(False)
        await called.wait()
        await rig.sender.stop()
        assert [[write.uuid for write in call.writes] for call in rig.calls] == [["failed"], ["running"]]

    asyncio.run(asyncio.wait_for(run(), 60))
