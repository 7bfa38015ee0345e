"""The format and the bounds of one attempt's log."""

import re
from datetime import datetime, timezone

import pytest

from corndogs_client._task_logs import attempt_log
from corndogs_client._task_logs.attempt_log import AttemptLog

STDOUT, STDERR = (1, 0), (2, 0)
STAMP = re.compile(r"^\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d\.\d{3}Z ", re.MULTILINE)


@pytest.fixture
def log() -> AttemptLog:
    return AttemptLog("uuid", 1)


def text(log: AttemptLog) -> str:
    return STAMP.sub("@", "".join(page.data.decode() for page in log.pages))


def test_record_has_one_utc_timestamp_and_its_level(log: AttemptLog) -> None:
    before = datetime.now(timezone.utc).replace(microsecond=0)
    log.write("ERROR", "failed\nTraceback")
    assert text(log) == "@ERROR failed\nTraceback\n"
    assert before <= datetime.fromisoformat(log.pages[0].data[:23].decode() + "+00:00") <= datetime.now(timezone.utc)


def test_pieces_of_a_line_are_joined_for_each_stream(log: AttemptLog) -> None:
    for source, piece in [(STDOUT, "a"), (STDERR, "x"), (STDOUT, "b\n\nc"), (STDERR, "y\n")]:
        log.write(source, piece)
    log.end_lines()
    assert text(log) == "@ab\n@\n@xy\n@c\n"


def test_surrogates_become_replacement_characters(log: AttemptLog) -> None:
    log.write("INFO", b"a\xffb".decode(errors="surrogateescape"))
    assert text(log) == "@INFO a\ufffdb\n"


@pytest.mark.parametrize("character", "xé😀")
def test_endless_line_is_truncated_visibly(log: AttemptLog, character: str) -> None:
    for _ in range(1000):
        log.write(STDOUT, character * 1000)
    assert sum(len(line) for _, line in log.open_lines.values()) <= 5096
    log.write(STDOUT, "KeyError\nnext\n")
    assert re.fullmatch(f"@{character}{{1000,}} \\[truncated]\n\\[...]{character}{{200,}}KeyError\n@next\n", text(log))
    assert all(len(page.data) <= 4096 for page in log.pages)


def test_long_record_is_split_at_lines(log: AttemptLog) -> None:
    record = "\n".join(f"frame {number}" for number in range(2000))
    log.write("ERROR", record)
    assert text(log) == f"@ERROR {record}\n"
    assert all(len(page.data) <= 4096 and page.data.endswith(b"\n") for page in log.pages)


def test_flood_keeps_the_first_page_and_the_newest_15(log: AttemptLog) -> None:
    # With its timestamp, each line has 1 KiB.
    for number in range(400):
        log.write(STDOUT, f"{number:998}\n")
    assert [(page.number, page.offset) for page in log.pages] == [(n, 4096 * n) for n in (0, *range(85, 100))]
    assert text(log).replace("@", " ").split() == [str(number) for number in (*range(4), *range(340, 400))]


def test_progress_bar_keeps_an_update_per_second_and_its_last(log: AttemptLog, monkeypatch: pytest.MonkeyPatch) -> None:
    for tenth in range(1, 26):
        monkeypatch.setattr(attempt_log, "now", lambda: tenth / 10)
        log.write(STDERR, f"\r{tenth}%")
        if tenth == 15:
            log.write("WARNING", "slow")
        if tenth % 10 == 0:
            log.end_lines(1)
    log.write(STDERR, "\r    \r")
    log.end_lines()
    log.write(STDERR, "\ndone\r\n")
    assert text(log) == "@10%\n@WARNING slow\n@20%\n@25%\n@done\n"


def test_hours_of_progress_displace_no_warning(log: AttemptLog, monkeypatch: pytest.MonkeyPatch) -> None:
    for second in range(4 * 3600):
        monkeypatch.setattr(attempt_log, "now", lambda: second)
        log.write(STDERR, f"\r{second:100}")
        if second == 600:
            log.write("WARNING", "slow")
        log.end_lines(1)
    log.end_lines()
    assert "WARNING slow" in text(log)
    assert text(log).endswith(" 14399\n")
    assert 50 < text(log).count("\n") < 100


def test_nested_progress_bar_is_condensed(log: AttemptLog) -> None:
    log.write(STDERR, "\router")
    for piece in ["\n", "\rinner", "\x1b[A"] * 50:
        log.write(STDERR, piece)
    log.end_lines()
    assert text(log) == "@outer\n@inner\n"


@pytest.mark.parametrize("size", [1, 100])
def test_text_before_the_first_carriage_return_is_kept(log: AttemptLog, size: int) -> None:
    printed = "bad value\rrest\n1%\r2%\r3%\r\nlast\r"
    for start in range(0, len(printed), size):
        log.write(STDOUT, printed[start : start + size])
    log.end_lines()
    assert text(log) == "@bad value\n@rest\n@3%\n@last\n"
