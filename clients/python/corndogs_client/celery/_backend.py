"""The result backend."""

import logging
import math
import time
from collections.abc import Callable, Iterable, Iterator, Sequence
from itertools import islice
from typing import Any

from celery import exceptions, states
from celery.backends.base import KeyValueStoreBackend
from celery.canvas import maybe_signature
from celery.result import GroupResult, allow_join_result
from kombu.exceptions import EncodeError
from kombu.utils.encoding import ensure_bytes

from .. import errors
from .._proto.records_pb2 import RecordQuery, RecordWrite
from .._runtime.event_loops import now
from . import _chords
from ._endpoint import endpoint
from ._records import MAX_BATCH, MAX_TTL_S, Records, name

log = logging.getLogger("corndogs_client")

_RETRY_FOR_S = 60
_MIN_CHORD_TTL_S = 7 * 86_400
# Each read of a group's results costs time for every pending one, so large groups are read less often.
_PAUSE_PER_KEY_S = 0.0001
# An option in a part's copy of the callback, which follows it through retries and chains: the id of an added part.
_ADDED = "corndogs_added_part"
Meta = dict[str, Any]


class Backend(KeyValueStoreBackend):
    """Stores each result as a record, and waits for it with a long poll."""

    supports_autoexpire = supports_native_join = supports_result_compression = supports_failure_expires = True

    def __init__(self, app: Any, url: str | None = None, **kwargs: Any) -> None:
        super().__init__(app=app, url=url or "corndogs://localhost", **kwargs)
        options = app.conf.result_backend_transport_options or {}
        self._records = Records(endpoint(self.url.split(";"), options, _RETRY_FOR_S), "results")

    def __reduce__(self, args: tuple[Any, ...] = (), kwargs: Meta | None = None) -> Any:
        return super().__reduce__(args, {**(kwargs or {}), "url": self.url, "expires": self.expires})

    def as_uri(self, include_password: bool = False) -> str:
        return str(self.url)

    def exception_safe_to_retry(self, exc: Exception) -> bool:
        return isinstance(exc, errors.Unavailable)

    def _ttl_s(self, setting: str = "") -> int:
        own = self.app.conf.get(setting) if setting else None
        return min(math.ceil((self.expires if own is None else self.prepare_expires(own)) or MAX_TTL_S), MAX_TTL_S)

    def get(self, key: str | bytes) -> bytes | None:
        return self.mget([key])[0]

    def mget(self, keys: Sequence[str | bytes]) -> list[bytes | None]:
        names = [name(key) for key in keys]
        found = self._records.get(names)
        return [found[key].value if key in found else None for key in names]

    def set(self, key: str | bytes, value: str | bytes) -> None:
        self._records.write(RecordWrite(key=name(key), value=ensure_bytes(value), ttl=self._ttl_s()))

    def delete(self, key: str | bytes) -> None:
        self._records.write(RecordWrite(key=name(key)))

    def _store_result(
        self, task_id: str, result: Any, state: str, traceback: str | None = None, request: Any = None, **_: Any
    ) -> Any:
        key = name(self.get_key_for_task(task_id))
        ttl_s = self._ttl_s("result_failure_expires" if state == states.FAILURE else "")

        def store(value: Any) -> None:
            meta = self._get_result_meta(value, state, traceback if value is result else None, request)
            data = ensure_bytes(self.encode({**meta, "task_id": str(task_id)}))
            # A second delivery of the task must not overwrite its success.
            self._records.write(RecordWrite(key=key, value=data, ttl=ttl_s, is_final=state == states.SUCCESS))

        self._within_size_limit(store, result, state)
        return result

    def _within_size_limit(self, store: Callable[[Any], Any], result: Any, state: str) -> Any:
        """Celery fails a task whose result raises EncodeError. An oversized exception is replaced by that error."""
        try:
            return store(result)
        except errors.CorndogsError as error:
            if error.reason != "message_too_large" and not str(error).startswith("value: "):
                raise
            failure = EncodeError(f"the result is too large for Corndogs ({error}); raise the server's --max-payload")
        if state not in states.EXCEPTION_STATES:
            raise failure
        return store(self.encode_result(failure, state))

    def wait_for_pending(self, result: Any, callback: Any = None, propagate: bool = True, **options: Any) -> Any:
        self._ensure_not_eager()
        for _, meta in self.get_many([result.id], **options):
            result._maybe_set_cache(meta)
            if meta["status"] in states.PROPAGATE_STATES and options.get("on_interval"):
                # This raises the error of a chord's part instead of the ChordError, as on Redis.
                options["on_interval"]()
        return result.maybe_throw(propagate=propagate, callback=callback)

    def get_many(
        self,
        task_ids: Iterable[str],
        timeout: float | None = None,
        on_message: Callable[[Meta], object] | None = None,
        on_interval: Callable[[], object] | None = None,
        **options: Any,
    ) -> Iterator[tuple[str, Meta]]:
        """Yields results as they become ready."""
        if options.get("max_iterations"):
            yield from super().get_many(task_ids, timeout, on_message=on_message, **{**options, "interval": 0})
            return
        ids = {name(self.get_key_for_task(task_id)): task_id for task_id in task_ids}
        pending = {key: RecordQuery(key=key) for key in ids}
        until = math.inf if timeout is None else now() + timeout
        while pending:
            left_s = max(until - now(), 0)
            queries = list(islice(pending.values(), MAX_BATCH))
            try:
                page = self._records.read(queries, min(left_s, 1), min(max(left_s, 3), _RETRY_FOR_S))
            except errors.Unavailable as error:
                if timeout is not None and left_s < _RETRY_FOR_S:
                    raise exceptions.TimeoutError("The operation timed out.") from error
                raise
            for record in page.records:
                pending[record.key].after_revision = record.revision
                meta = self.decode_result(record.value)
                if on_message is not None:
                    on_message(meta)
                if meta["status"] in options.get("READY_STATES", states.READY_STATES):
                    del pending[record.key]
                    yield ids[record.key], meta

            if not page.has_more and any(query.key in pending for query in queries):
                if on_interval is not None:
                    on_interval()
                if now() >= until:
                    raise exceptions.TimeoutError("The operation timed out.")
                time.sleep(_PAUSE_PER_KEY_S * min(len(pending), MAX_BATCH))

    def _chord(self, group_id: str) -> _chords.Chord:
        ttl_s = max(self._ttl_s("result_chord_expires"), _MIN_CHORD_TTL_S)
        return _chords.Chord(self._records, name(self.get_key_for_chord(group_id)), ttl_s)

    def apply_chord(self, header_result_args: Sequence[Any], body: Any, **_: Any) -> None:
        """Saves a header with nested groups, whose shape the callback's argument must have."""
        group_id, results = header_result_args
        # Reading a lazy header would submit nothing until its generator has ended.
        if type(results) in (list, tuple) and any(isinstance(result, GroupResult) for result in results):
            self.app.GroupResult(group_id, results).save(backend=self)

    def set_chord_size(self, group_id: str, chord_size: int) -> None:
        self._chord(group_id).set_size(chord_size)

    def add_to_chord(self, chord_id: str, result: Any) -> None:
        self._chord(chord_id).expect(result.id)

    def submit_to_chord(self, request: Any, part: Any) -> Any:
        """Replaces `Task.add_to_chord`, in the order that `_chords` describes."""
        options = dict(request.chord["options"])
        callback = {**request.chord, "options": options}
        part.set(group_id=request.group, group_index=request.group_index, chord=callback, root_id=request.root_id)
        frozen = part.freeze()
        options[_ADDED] = frozen.id
        result = part.delay()
        self.add_to_chord(request.group, frozen)
        return result

    def on_chord_part_return(self, request: Any, state: str, result: Any, **_: Any) -> None:
        if not request.group or not request.id:
            return
        chord = self._chord(request.group)

        def add(value: Any) -> bool:
            outcome = ensure_bytes(self.encode([request.group_index, request.id, state, value]))
            return chord.add(request.id, outcome, request.chord.get("options", {}).get(_ADDED) == request.id)

        if not self._within_size_limit(add, self.encode_result(result, state), state):
            return
        entries = chord.entries()
        outcomes = _chords.outcomes(entries)
        if outcomes is None and not chord.is_complete():
            # A duplicate of this part has submitted the callback.
            return
        callback = maybe_signature(request.chord, app=self.app)
        header = self.restore_group(request.group, cache=False)
        step = "Join"
        try:
            values = self._join(header, outcomes)
            step = "Callback"
            callback.delay(values)
        except Exception as error:
            log.exception("chord %s failed", request.group)
            is_described = isinstance(error, exceptions.ChordError)
            failure = error if is_described else exceptions.ChordError(f"{step} error: {error!r}")
            self.chord_error_from_stack(callback, failure)
        chord.delete(entries)

    def _join(self, header: Any, outcomes: list[bytes] | None) -> Any:
        if header is not None:
            with allow_join_result():
                return header.join_native(timeout=self.app.conf.result_chord_join_timeout)
        if outcomes is None:
            raise exceptions.ChordError("the results of some parts have expired")
        parts = sorted(map(self.decode, outcomes), key=lambda part: math.inf if part[0] is None else part[0])
        for _, task_id, state, value in parts:
            if state in states.PROPAGATE_STATES:
                cause = self.exception_to_python(value)
                raise exceptions.ChordError(f"Dependency {task_id} raised {cause!r}") from cause
        return [value for *_, value in parts]
