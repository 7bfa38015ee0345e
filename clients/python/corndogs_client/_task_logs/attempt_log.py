"""Formats one attempt's output as timestamped lines, in pages that only grow. The sender's lock guards it."""

import functools
import re
import time
from dataclasses import dataclass, field
from enum import IntEnum

from .._runtime.event_loops import now

PAGE_BYTES = 4096
_NEWEST_PAGES = 15
_TRUNCATED = b" [truncated]\n"
_SURROGATE = re.compile("[\ud800-\udfff]")

Source = str | tuple[int, int]
"""The level name of a log record, or the ids of a stream and of the thread that writes to it."""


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
    is_closed = is_discarded = was_sent = False
    stored_at = 0.0

    def __init__(self, uuid: str, attempt: int) -> None:
        self.uuid, self.attempt = uuid, attempt
        self.pages: list[Page] = []
        self.size = 0
        self.open_lines: dict[Source, tuple[float, str]] = {}
        """The unterminated lines, and when each began."""

    def write(self, source: Source, text: str) -> None:
        if isinstance(source, str):
            if self.open_lines:
                self.end_lines()
            for line in f"{_timestamp()} {source} {text}".removesuffix("\n").split("\n"):
                self._append(line)
            return
        *lines, rest = text.split("\n")
        for line in lines:
            _, start = self.open_lines.pop(source, None) or (0, f"{_timestamp()} ")
            self._append(start + line)
        if rest:
            began, start = self.open_lines.get(source) or (now(), f"{_timestamp()} ")
            self.open_lines[source] = began, (start + rest)[:PAGE_BYTES]

    def end_lines(self, min_age_s: float = 0) -> None:
        for source, (began, line) in list(self.open_lines.items()):
            if now() - began >= min_age_s:
                del self.open_lines[source]
                self._append(line)

    def _append(self, line: str) -> None:
        data = (line if line.isascii() else _SURROGATE.sub("\ufffd", line)).encode() + b"\n"
        if len(data) > PAGE_BYTES:
            data = data[: PAGE_BYTES - len(_TRUNCATED)].decode(errors="ignore").encode() + _TRUNCATED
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


def _timestamp() -> str:
    return _format_milliseconds(time.time_ns() // 1_000_000)


@functools.lru_cache(1)
def _format_milliseconds(milliseconds: int) -> str:
    return f"{_format_seconds(milliseconds // 1000)}.{milliseconds % 1000:03}Z"


@functools.lru_cache(1)
def _format_seconds(seconds: int) -> str:
    return time.strftime("%Y-%m-%dT%H:%M:%S", time.gmtime(seconds))
