"""Writes HTTP/1.1 requests and reads responses. `http.client` is slower, and cannot serve an event loop."""

import re
from collections.abc import Awaitable, Callable, Mapping
from typing import NamedTuple

import httptools

from .token_file import Metadata

# The maximum size of a protobuf message.
_MAX_BYTES = 2 << 30
_MAX_HEAD_BYTES = 1 << 16
_FRAMING_HEADERS = ("content-length", "transfer-encoding")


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
    """Reads one response with httptools. `receive` returns the next bytes, or none at the end of the connection."""

    def __init__(self, receive: Callable[[], Awaitable[bytes]]) -> None:
        self._receive = receive
        self._parser = httptools.HttpResponseParser(self)
        self._status = 0
        """That of the final response, once its headers are complete."""
        self._headers: dict[str, str] = {}
        self._body: list[bytes] = []
        self._is_complete = self._is_reusable = False

    async def read(self) -> Response:
        """Returns the final response, after any interim ones. Raises OSError."""
        total = 0
        try:
            while not self._is_complete and (received := await self._receive()):
                # An HTTP/2 frame starts with its length.
                if not total and not received[0]:
                    raise OnlyHttp2
                total += len(received)
                self._parser.feed_data(received)
                if total > (_MAX_BYTES if self._status else _MAX_HEAD_BYTES):
                    raise InvalidResponse("the response is too large")
        except (httptools.HttpParserError, httptools.HttpParserUpgrade) as error:
            if not self._is_complete:
                raise InvalidResponse(f"not a valid HTTP/1.1 response: {error}") from None
        finally:
            # The parser refers back to this object, which would keep the body until a garbage collection.
            del self._parser
        ends_with_connection = self._status and self._headers.keys().isdisjoint(_FRAMING_HEADERS)
        if not (self._is_complete or ends_with_connection):
            raise ConnectionResetError("the server closed the connection")
        return Response(self._status, self._headers, b"".join(self._body), self._is_reusable)

    def on_message_begin(self) -> None:
        """Stops the parser at surplus bytes, which the next call would mistake for its response."""
        if self._is_complete:
            self._is_reusable = False
            raise InvalidResponse
        self._headers.clear()

    def on_header(self, name: bytes, value: bytes) -> None:
        """Keeps a header, but no trailer."""
        if not self._status:
            self._headers[name.decode("latin-1").lower()] = value.decode("latin-1").strip()

    def on_headers_complete(self) -> None:
        """Skips an interim response."""
        if (status := self._parser.get_status_code()) >= 200:
            self._status = status

    def on_body(self, part: bytes) -> None:
        """Keeps a part of the body."""
        self._body.append(part)

    def on_message_complete(self) -> None:
        """Ends the reading after the final response."""
        self._is_complete = self._status > 0
        self._is_reusable = self._is_complete and self._parser.should_keep_alive()
