"""Writes HTTP/1.1 requests, and recognizes the server's usual response, at a fraction of the cost of http.client."""

import http.client
import io
import re
import socket
from typing import Any, cast

from .token_file import Metadata

RECEIVE_BYTES = 1 << 16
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
    end = received.find(b"\r\n\r\n")
    if end < 0 or not received.startswith(b"HTTP/1.1 200 "):
        return None
    head = received[: end + 2].lower()
    if b"\r\ncontent-type: application/proto\r\n" not in head or b"close" in head or b"transfer-encoding" in head:
        return None
    length = _LENGTH.search(head)
    return received[end + 4 :] if length and int(length[1]) == len(received) - end - 4 else None


def is_partial(received: bytes) -> bool:
    """Whether the headers are incomplete, or announce more bytes than have arrived."""
    end = received.find(b"\r\n\r\n")
    if end < 0:
        return len(received) < RECEIVE_BYTES
    length = _LENGTH.search(received[: end + 2].lower())
    return length is not None and int(length[1]) > len(received) - end - 4


def response(received: bytes, connected: socket.socket | None) -> http.client.HTTPResponse:
    """Parses the headers of any response, whose first bytes have already been received."""
    answer = http.client.HTTPResponse(cast(socket.socket, _Resumed(received, connected)), method="POST")
    answer.begin()
    return answer


class _Resumed(io.RawIOBase):
    """Reads the bytes that were already received, and then the socket, if there is one."""

    def __init__(self, received: bytes, connected: socket.socket | None) -> None:
        self._received = io.BytesIO(received)
        self._socket = connected

    def makefile(self, mode: str) -> io.BufferedIOBase:
        return io.BufferedReader(self)

    def readable(self) -> bool:
        return True

    def readinto(self, buffer: Any, /) -> int:
        return self._received.readinto(buffer) or (0 if self._socket is None else self._socket.recv_into(buffer))
