"""Formats one attempt's output as timestamped lines, in pages that only grow. The sender's lock guards it."""

import functools
import math
import re
import time
from dataclasses import dataclass, field
from enum import IntEnum
from typing import NamedTuple

from .._runtime.event_loops import now

PAGE_BYTES = 4096
_NEWEST_PAGES = 15
_TRUNCATED = b" [truncated]\n"
# A long line also keeps its end, where a record names its final exception.
_END_BYTES = 1000
# A progress bar below another one moves the cursor up after each update, and down again before the next.
_CURSOR_UP = "\x1b[A"
_UP_AND_DOWN = re.compile("(?:\x1b\\[A)+\n+")
# After this many samples of progress bars, each interval is longer by this factor, so that a day needs fewer than a hundred.
_FREQUENT_SAMPLES = 10
_SAMPLE_GROWTH = 1.15
_SURROGATE = re.compile("[\ud800-\udfff]")

Source = str | tuple[int, int]
"""The level to show before a log record, or the ids of a stream and of the thread that writes to it."""


class Late(NamedTuple):
    """The source of a record that has waited in a queue, possibly until after its function has returned."""

    level: str
    logged_at: float


class Outcome(IntEnum):
    """In the order of importance. Every ending except a completion counts as a failure."""

    FAILED = 0
    RUNNING = 1
    COMPLETED = 2


@dataclass(eq=False, slots=True)
class Page:
    number: int
    offset: int
    data: bytearray = field(default_factory=bytearray)
    stored_bytes: int = -1

    def successor(self) -> "Page":
        return Page(self.number + 1, self.offset + len(self.data))


class AttemptLog:
    """Holds the newest page, and the earlier ones that the server still needs."""

    outcome = Outcome.RUNNING
    is_discarded = was_sent = False
    is_rejected = False
    """Whether the server has rejected the last call that contained it."""
    closed_at = math.inf
    sent_at = stored_at = 0.0
    _bar_samples = 0

    def __init__(self, uuid: str, attempt: int) -> None:
        self.uuid, self.attempt = uuid, attempt
        self.pages: list[Page] = []
        self.size = 0
        self.open_lines: dict[Source, tuple[float, str]] = {}
        """The unterminated lines, and when each began. The updates of a progress bar begin with a carriage return."""
        self._ended_early: set[Source] = set()
        """The sources whose next newline belongs to a line that is already in a page."""

    def write(self, source: Source, text: str) -> None:
        if isinstance(source, str):
            if self.open_lines:
                self.end_lines(with_bars=False)
            for line in f"{_timestamp()} {source}{source and ' '}{text}".removesuffix("\n").split("\n"):
                self._append(line)
            return
        began, start = self.open_lines.pop(source) if source in self.open_lines else (now(), "")
        text = start + text
        *lines, rest = (_UP_AND_DOWN.sub("\r", text) if _CURSOR_UP in text else text).split("\n")
        for line in lines:
            if line or source not in self._ended_early:
                self._append_printed(self._keep_start(line))
            self._ended_early.discard(source)
        if rest:
            self.open_lines[source] = now() if lines else began, shortened(_last_update(self._keep_start(rest)))

    def _keep_start(self, line: str) -> str:
        """Stores any words before the first carriage return, which may be a message. Returns the rest."""
        if (end := line.find("\r")) <= 0 or not any(map(str.isalpha, line[:end])):
            return line
        self._append_printed(line[: end + 1])
        return line[end:]

    def end_lines(self, min_age_s: float = 0, with_bars: bool = True) -> None:
        for source, (began, line) in list(self.open_lines.items()):
            is_bar = line.startswith("\r")
            # The sender calls this once per `min_age_s`, and a bar's next update arrives just afterwards.
            bar_age_s = min_age_s and min_age_s / 2 * _SAMPLE_GROWTH ** max(0, self._bar_samples - _FREQUENT_SAMPLES)
            if (with_bars and now() - began >= bar_age_s) if is_bar else now() - began >= min_age_s:
                self._bar_samples += is_bar and min_age_s > 0
                del self.open_lines[source]
                self._ended_early.add(source)
                self._append_printed(line, 0 if is_bar else int((now() - began) * 1000))

    def _append_printed(self, line: str, age_ms: int = 0) -> None:
        if "\r" not in line or (line := _last_update(line).replace(_CURSOR_UP, "").strip("\r")):
            self._append(f"{_timestamp(age_ms)} {line}")

    def _append(self, line: str) -> None:
        data = (line if line.isascii() else _SURROGATE.sub("\ufffd", line)).encode() + b"\n"
        if len(data) > PAGE_BYTES:
            start = data[: PAGE_BYTES - len(_TRUNCATED)].decode(errors="ignore").encode()
            self._store(start + _TRUNCATED)
            data = b"[...]" + data[len(start) :][-_END_BYTES:].decode(errors="ignore").encode()
        self._store(data)

    def _store(self, data: bytes) -> None:
        pages = self.pages
        if not pages:
            pages.append(Page(0, 0))
        elif len(pages[-1].data) + len(data) > PAGE_BYTES:
            pages.append(pages[-1].successor())
            oldest = 0 if pages[0].number else 1
            if pages[oldest].number <= pages[-1].number - _NEWEST_PAGES:
                self.size -= len(pages.pop(oldest).data)
        pages[-1].data += data
        self.size += len(data)

    def unsent_pages(self) -> list[Page]:
        return [page for page in self.pages if page.stored_bytes < len(page.data)]

    def free_stored_pages(self) -> None:
        self.pages[:-1] = [page for page in self.pages[:-1] if page.stored_bytes < len(page.data)]
        self.size = sum(len(page.data) for page in self.pages)

    def drop_text(self) -> None:
        """Leaves an empty page, whose offset shows readers the gap."""
        if self.size:
            self.pages, self.size = [self.pages[-1].successor() if self.pages[-1].data else self.pages[-1]], 0


def shortened(line: str) -> str:
    """Removes the middle of a line, which would not be stored."""
    return line if len(line) <= PAGE_BYTES + _END_BYTES else line[:PAGE_BYTES] + line[-_END_BYTES:]


def _last_update(line: str) -> str:
    """After a carriage return, further text replaces the line, as on a terminal. Blanks only erase a finished bar."""
    if "\r" not in line:
        return line
    shown = next((each for each in reversed(line.split("\r")) if each.replace(_CURSOR_UP, "").strip()), "")
    return f"\r{shown}" if shown and line.endswith(shown) else f"\r{shown}\r"


def _timestamp(age_ms: int = 0) -> str:
    return _format_milliseconds(time.time_ns() // 1_000_000 - age_ms)


@functools.lru_cache(1)
def _format_milliseconds(milliseconds: int) -> str:
    return f"{_format_seconds(milliseconds // 1000)}.{milliseconds % 1000:03}Z"


@functools.lru_cache(1)
def _format_seconds(seconds: int) -> str:
    return time.strftime("%Y-%m-%dT%H:%M:%S", time.gmtime(seconds))
