"""The cluster that a broker or backend URL names, and the blocking connections to it."""

import functools
import logging
import ssl
from collections.abc import Mapping, Sequence
from datetime import timedelta
from typing import Any
from urllib.parse import parse_qsl, unquote, urlsplit

from .._proto import queues_pb2
from .._runtime.event_loops import now, run_blocking
from .._transport import node_addresses
from .._transport.node import Answer, Message, MessageType
from ..sync import SyncClient
from . import _patience

log = logging.getLogger("corndogs_client")

# The key of `Endpoint.application` in an envelope. Tasks stored by 0.3.0 lack it.
APPLICATION = "application"
# Smaller values are sent without asking for the server's limit.
_SMALL_BYTES = 4096
_LIMIT_CACHE_S = 60
_TLS_FILES = ("ca_certs", "certfile", "keyfile")
_FILES = ("token_file", *_TLS_FILES)


class Endpoint:
    """Thread-safe, and usable after a fork."""

    def __init__(self, urls: Sequence[str], retry_for_s: float, files: Mapping[str, str], keyprefix: str = "") -> None:
        self._arguments = tuple(urls), retry_for_s, tuple(files.items()), keyprefix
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
        self.nodes.adjust_patience = functools.partial(_patience.adjust, len(self.addresses))
        self.application = self.prefix + keyprefix
        """`prefix`, followed by Redis's option `global_keyprefix`."""
        self._max_bytes, self._max_bytes_until = 0, 0.0

    def __reduce__(self) -> tuple[Any, ...]:
        return _shared, self._arguments

    def can_act_for(self, other: "Endpoint") -> bool:
        """Whether both use the same cluster with the same credentials."""
        return other is self or (self._files == other._files and not set(self.addresses).isdisjoint(other.addresses))

    def new_tls_context(self) -> ssl.SSLContext:
        context = ssl.create_default_context(cafile=self._files.get("ca_certs") or None)
        if "certfile" in self._files:
            context.load_cert_chain(self._files["certfile"], self._files.get("keyfile"))
        return context

    def full_name(self, name: str) -> str:
        """Returns the server's name of a queue or namespace."""
        return self.application + name

    def namespace(self, name: str) -> str:
        """Returns the full name of a namespace of records."""
        return self.full_name(f"celery.{name}")

    def exceeded_limit(self, queue: str, data: bytes) -> int:
        """Returns the server's `--max-payload` if the data is larger, and otherwise 0."""
        if len(data) > _SMALL_BYTES and now() > self._max_bytes_until:
            request = queues_pb2.GetQueueRequest(queue=queue)
            self._max_bytes = self.call("GetQueue", request, queues_pb2.GetQueueResponse, changes=False).max_payload
            self._max_bytes_until = now() + _LIMIT_CACHE_S
        return self._max_bytes if len(data) > self._max_bytes else 0

    def call(self, method: str, request: Message, kind: MessageType[Answer], **options: Any) -> Answer:
        return run_blocking(self.nodes.call(method, request, kind, **options))


def endpoint(urls: Sequence[str], options: Mapping[str, Any], retry_for_s: float, keyprefix: str = "") -> Endpoint:
    """Returns the process's endpoint for these URLs and transport options. Threads share it to combine their submits."""
    files = tuple((name, str(options[name])) for name in _FILES if options.get(name) is not None)
    return _shared(tuple(dict.fromkeys(urls)), options.get("retry_for", retry_for_s), files, keyprefix)


@functools.lru_cache(32)
def _shared(urls: tuple[str, ...], retry_for_s: float, files: tuple[tuple[str, str], ...], keyprefix: str) -> Endpoint:
    return Endpoint(urls, retry_for_s, dict(files), keyprefix)


def report_ignored(setting: str, options: Mapping[str, Any], supported: Sequence[str]) -> None:
    if ignored := options.keys() - {*_FILES, "retry_for", "global_keyprefix", *supported}:
        warn_once(f"Corndogs ignores these {setting}: {', '.join(sorted(ignored))}")


@functools.cache
def warn_once(text: str) -> None:
    log.warning("%s", text)
