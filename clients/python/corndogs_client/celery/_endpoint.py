"""The cluster that a broker or backend URL names, and the blocking connections to it."""

import functools
import ssl
from collections.abc import Mapping, Sequence
from datetime import timedelta
from typing import Any
from urllib.parse import parse_qsl, unquote, urlsplit

from .._runtime.event_loops import run_blocking
from .._transport import node_addresses
from .._transport.node import Answer, Message, MessageType
from ..sync import SyncClient

SCHEMES = ("corndogs", "corndogss")
_TLS_FILES = ("ca_certs", "certfile", "keyfile")
_FILES = ("token_file", *_TLS_FILES)


class Endpoint:
    """Thread-safe, and usable after a fork."""

    def __init__(self, urls: Sequence[str], retry_for_s: float, files: Mapping[str, str]) -> None:
        parts = [urlsplit(url.strip()) for url in urls]
        if len({part.scheme for part in parts}) > 1:
            raise ValueError("all nodes in a Corndogs URL need the same scheme")
        if any("@" in part.netloc or "," in part.netloc for part in parts):
            raise ValueError("a Corndogs URL has the form corndogs://HOST:PORT;corndogs://HOST:PORT?token_file=PATH")
        files = {**files, **{name: value for part in parts for name, value in parse_qsl(part.query)}}
        if unknown := files.keys() - _FILES:
            raise ValueError(f"unknown URL parameter {min(unknown)!r}; Corndogs accepts {', '.join(_FILES)}")

        self.tls: ssl.SSLContext | None = None
        self._files = files
        if parts[0].scheme == "corndogss" or files.keys() & _TLS_FILES:
            self.tls = self.new_tls_context()
        self.addresses = node_addresses.resolve([part.netloc or "localhost" for part in parts])
        path = max(unquote(part.path).strip("/") for part in parts)
        self.prefix = path and f"{path}."
        """Precedes the names of queues and namespaces."""
        self.client = SyncClient(
            self.addresses, retry_for=timedelta(seconds=retry_for_s), tls=self.tls, token_file=files.get("token_file")
        )
        self.nodes = self.client._calls._nodes

    def new_tls_context(self) -> ssl.SSLContext:
        context = ssl.create_default_context(cafile=self._files.get("ca_certs") or None)
        if "certfile" in self._files:
            context.load_cert_chain(self._files["certfile"], self._files.get("keyfile"))
        return context

    def namespace(self, name: str) -> str:
        """Returns the full name of a namespace of records."""
        return f"{self.prefix}celery.{name}"

    def call(self, method: str, request: Message, kind: MessageType[Answer], **options: Any) -> Answer:
        return run_blocking(self.nodes.call(method, request, kind, **options))


def endpoint(urls: Sequence[str], options: Mapping[str, Any], retry_for_s: float) -> Endpoint:
    """Returns the process's endpoint for these URLs and transport options. Threads share it to combine their submits."""
    files = tuple((name, str(options[name])) for name in _FILES if options.get(name) is not None)
    return _shared(tuple(dict.fromkeys(urls)), options.get("retry_for", retry_for_s), files)


@functools.lru_cache(32)
def _shared(urls: tuple[str, ...], retry_for_s: float, files: tuple[tuple[str, str], ...]) -> Endpoint:
    return Endpoint(urls, retry_for_s, dict(files))
