"""Writes HTTP/1.1 requests and reads responses. benches/clients/python_calls.py compares its cost with http.client."""

import functools
import re
from collections.abc import Awaitable, Callable, Mapping
from typing import NamedTuple

from .token_file import Metadata

# The maximum size of a protobuf message.
_MAX_BYTES = 2 << 30
_MAX_HEAD_BYTES = 1 << 16
_HEAD_END = re.compile(rb"\n\r?\n")
_LINE_END = re.compile(rb"\n")
_STATUS_LINE = re.compile(r"HTTP/1\.([01]) ([0-9]{3})\b")
_CHUNK_SIZE = re.compile(rb"([0-9a-fA-F]{1,16})[ \t]*(;.*)?\r?\n")


def request(host: str, path: str, body: bytes, metadata: Metadata, timeout_s: float) -> bytes:
    """Builds a call. Raises ValueError for metadata that a header can't contain."""
    head = (
        f"POST {path} HTTP/1.1\r\nHost: {host}\r\nAccept-Encoding: identity\r\nContent-Type: application/proto\r\n"
        f"Content-Length: {len(body)}\r\nConnect-Timeout-Ms: {max(int(1000 * timeout_s), 1)}\r\n"
    )
    for name, value in metadata:
        if "\r" in value or "\n" in value:
            raise ValueError(f"{name}: must not contain a line break")
        head += f"{name}: {value}\r\n"
    return b"".join((head.encode("latin-1"), b"\r\n", body))


def host_header(address: str, default_port: int) -> str:
    """Returns the Host header for HOST:PORT, as http.client writes it."""
    host = re.sub(r"%[^]]*", "", address.removesuffix(f":{default_port}"))
    return host if host.isascii() else host.encode("idna").decode()


class InvalidResponse(OSError):
    """The peer's bytes are not an HTTP/1.1 response."""


class OnlyHttp2(InvalidResponse):
    """The peer responded with an HTTP/2 frame."""


class Response(NamedTuple):
    """A complete response. Header names are in lower case."""

    status: int
    headers: Mapping[str, str]
    body: bytes
    is_reusable: bool
    """Whether the connection can carry another request."""


class ResponseReader:
    """Reads one response (RFC 9112). `receive` returns the next bytes, or none at the end of the connection."""

    def __init__(self, receive: Callable[[], Awaitable[bytes]]) -> None:
        self._receive = receive
        self._unread = bytearray()
        self._total = 0

    async def read(self) -> Response:
        """Returns the final response, after any interim ones. Raises OSError."""
        await self._fill()
        # An HTTP/2 frame starts with its length.
        if self._unread[0] == 0:
            raise OnlyHttp2
        status = 0
        while status < 200:
            status, headers, length, stays_open = _parse_head(await self._through(_HEAD_END))

        if status in (204, 304):
            body = b""
        elif "transfer-encoding" in headers:
            body = await self._chunks()
        elif length is not None:
            body = await self._take(length)
        else:
            while await self._fill(may_end=True):
                pass
            body, stays_open = bytes(self._unread), False
        # The next call would mistake surplus bytes for its response.
        return Response(status, headers, body, stays_open and not self._unread)

    async def _chunks(self) -> bytes:
        chunks: list[bytes] = []
        while found := _CHUNK_SIZE.fullmatch(await self._through(_LINE_END)):
            if (size := int(found[1], 16)) == 0:
                while (await self._through(_LINE_END)).strip():
                    pass
                return b"".join(chunks)
            chunks.append(await self._take(size))
            if (await self._through(_LINE_END)).strip():
                break
        raise InvalidResponse("invalid chunk")

    async def _through(self, end: re.Pattern[bytes]) -> bytes:
        while not (found := end.search(self._unread)):
            if len(self._unread) > _MAX_HEAD_BYTES:
                raise InvalidResponse("the headers are too large")
            await self._fill()
        return await self._take(found.end())

    async def _take(self, size: int) -> bytes:
        while len(self._unread) < size:
            await self._fill()
        taken = bytes(self._unread[:size])
        del self._unread[:size]
        return taken

    async def _fill(self, may_end: bool = False) -> bool:
        received = await self._receive()
        if not received and not may_end:
            raise ConnectionResetError("the server closed the connection")
        self._total += len(received)
        if self._total > _MAX_BYTES:
            raise InvalidResponse("the response is too large")
        self._unread += received
        return bool(received)


# Consecutive responses usually have identical headers.
@functools.lru_cache(32)
def _parse_head(head: bytes) -> tuple[int, Mapping[str, str], int | None, bool]:
    """Returns the status, the headers, the body's length, and whether the connection stays open."""
    first, *lines = head.decode("latin-1").rstrip().split("\n")
    if not (found := _STATUS_LINE.match(first)):
        raise InvalidResponse(f"invalid status line: {first[:100]!r}")
    headers: dict[str, str] = {}
    for line in lines:
        name, _, value = line.partition(":")
        name, value = name.lower(), value.strip()
        if headers.setdefault(name, value) != value:
            headers[name] += f", {value}"

    length = headers.get("content-length")
    if length is not None and not (length.isdecimal() and len(length) < 20):
        raise InvalidResponse("invalid Content-Length")
    stays_open = found[1] == "1" and "close" not in headers.get("connection", "").lower()
    return int(found[2]), headers, None if length is None else int(length), stays_open
