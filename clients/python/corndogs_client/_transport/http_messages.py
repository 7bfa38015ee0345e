"""Writes HTTP/1.1 requests, and recognizes the server's usual response, at a fraction of the cost of http.client."""

import http.client
import re
import socket
from typing import Any, NamedTuple, cast

from .token_file import Metadata

RECEIVE_BYTES = 1 << 16
# The maximum size of a protobuf message.
_MAX_BYTES = 2 << 30
_USUAL_HEAD = re.compile(rb"HTTP/1\.1 200 [ -~]*\r\n(?:[\w-]+:[ -~]*\r\n)*\r\n")
_LENGTH = re.compile(rb"\r\ncontent-length: (\d{1,12})\r\n")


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


def usual_body(received: bytes) -> bytes | None:
    """Returns the body if this is exactly one complete, successful response that leaves the connection open."""
    found = _USUAL_HEAD.match(received)
    if found is None:
        return None
    head = found[0].lower()
    if b"\r\ncontent-type: application/proto\r\n" not in head or b"close" in head or b"transfer-encoding" in head:
        return None
    if head.count(b"\ncontent-length:") > 1 or head.count(b"\ncontent-type:") > 1:
        return None
    length = _LENGTH.search(head)
    return received[len(head) :] if length and int(length[1]) == len(received) - len(head) else None


def is_partial(received: bytes) -> bool:
    """Whether the headers are incomplete, or announce an acceptable number of bytes that have not all arrived."""
    end = received.find(b"\r\n\r\n")
    if end < 0:
        return len(received) < RECEIVE_BYTES
    length = _LENGTH.search(received[: end + 2].lower())
    return length is not None and len(received) - end - 4 < int(length[1]) <= _MAX_BYTES


class Response(NamedTuple):
    """A complete response."""

    status: int
    headers: http.client.HTTPMessage
    body: bytes
    is_reusable: bool
    """Whether the connection can carry another request."""


def response(received: bytes, connected: socket.socket | None) -> Response:
    """Reads any response, whose first bytes have already been received. Raises HTTPException or OSError."""
    source = _Source(received, connected)
    answer = http.client.HTTPResponse(cast(socket.socket, source), method="POST")
    answer.begin()
    while answer.status < http.client.OK:
        # http.client skips only 100 Continue. After any other 1xx, the next call would receive this one's response.
        cast(Any, answer).headers = None
        answer.begin()
    lengths = {length.strip() for length in answer.headers.get_all("content-length", [])}
    if len(lengths) > 1 or not all(length.isdecimal() for length in lengths):
        raise http.client.HTTPException("invalid Content-Length")
    body = answer.read()
    return Response(answer.status, answer.headers, body, not answer.will_close and not source.unread)


class _Source:
    """The file from which http.client reads: the bytes that were already received, and then the socket, if any.

    A BufferedReader would allocate any announced length, hide surplus bytes, and let truncated headers pass as complete.
    """

    def __init__(self, received: bytes, connected: socket.socket | None) -> None:
        self.unread = bytearray(received)
        self._total = len(received)
        self._socket = connected

    def makefile(self, mode: str) -> "_Source":
        return self

    def readline(self, limit: int) -> bytes:
        while (end := self.unread.find(b"\n", 0, limit)) < 0 and len(self.unread) < limit and self._receive():
            pass
        if self._total and not self.unread:
            raise http.client.IncompleteRead(b"")
        return self._take(limit if end < 0 else end + 1)

    def read(self, size: int | None = None) -> bytes:
        if size is not None and not 0 <= size <= _MAX_BYTES:
            raise http.client.HTTPException(f"invalid length: {size}")
        while (size is None or len(self.unread) < size) and self._receive():
            pass
        return self._take(size)

    def _take(self, size: int | None) -> bytes:
        taken = bytes(self.unread[:size])
        del self.unread[:size]
        return taken

    def _receive(self) -> bool:
        more = b"" if self._socket is None else self._socket.recv(RECEIVE_BYTES)
        self._total += len(more)
        if self._total > _MAX_BYTES:
            raise http.client.HTTPException("the response is too large")
        self.unread += more
        return bool(more)

    def flush(self) -> None:
        pass

    def close(self) -> None:
        pass
