"""The result backend."""

import logging
import math
import time
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import AbstractContextManager, contextmanager, suppress
from datetime import timedelta
from functools import partial
from itertools import islice
from typing import Any, NoReturn

from celery import _state, exceptions, states
from celery.backends.base import KeyValueStoreBackend
from celery.canvas import maybe_signature
from celery.result import GroupResult, allow_join_result
from kombu.exceptions import EncodeError
from kombu.utils.encoding import ensure_bytes

from .. import errors
from .._proto.records_pb2 import ReadRecordsResponse, Record, RecordQuery, RecordWrite
from .._runtime.event_loops import now
from .._status import Code
from . import _chords, _effects, _large_values, _patience, _requirements
from ._endpoint import endpoint, report_ignored
from ._records import MAX_BATCH, MAX_TTL_S, Records, name

log = logging.getLogger("corndogs_client")

_RETRY_FOR_S = 60
_MIN_CHORD_TTL_S = 7 * 86_400
# Each read of a group's results costs time for every pending one, so large groups are read less often.
_PAUSE_PER_KEY_S = 0.0001
# An option in a part's copy of the callback, which follows it through retries and chains: the id of an added part.
_ADDED = "corndogs_added_part"
_NO_SPACE = "the results of the running chords don't fit on the server; raise its --max-results"
Meta = dict[str, Any]


class Backend(KeyValueStoreBackend):
    """Stores each result as a record, and waits for it with a long poll."""

    supports_autoexpire = supports_native_join = supports_result_compression = supports_failure_expires = True

    def __init__(self, app: Any, url: str | None = None, **kwargs: Any) -> None:
        _requirements.check_client()
        super().__init__(app=app, url=url or "corndogs://localhost", **kwargs)
        self._options = app.conf.result_backend_transport_options or {}
        report_ignored("result_backend_transport_options", self._options, ())
        self.endpoint = endpoint(self.url.split(";"), self._options, _RETRY_FOR_S)
        self._records = Records(self.endpoint, self.endpoint.namespace("results"))

    def __reduce__(self, args: tuple[Any, ...] = (), kwargs: Meta | None = None) -> Any:
        return super().__reduce__(args, {**(kwargs or {}), "url": self.url, "expires": self.expires})

    @property
    def client(self) -> NoReturn:
        """An AttributeError keeps `hasattr` working."""
        raise AttributeError(
            "the Corndogs result backend has no Redis `client`; create a Redis client with redis.Redis.from_url(URL) "
            "for your own keys, and check the health with app.connection().ensure_connection(max_retries=1)"
        )

    def as_uri(self, include_password: bool = False) -> str:
        return str(self.url)

    def exception_safe_to_retry(self, exc: Exception) -> bool:
        return isinstance(exc, errors.Unavailable)

    def _ttl_s(self, setting: str = "") -> int:
        own = self.app.conf.get(setting) if setting else None
        return min(math.ceil((self.expires if own is None else self.prepare_expires(own)) or MAX_TTL_S), MAX_TTL_S)

    def get(self, key: str | bytes) -> bytes | None:
        with self._callers_patience():
            return self.mget([key])[0]

    def mget(self, keys: Sequence[str | bytes]) -> list[bytes | None]:
        """Keeps the endpoint's longer patience, because an error here stops Airflow's scheduler."""
        names = [name(key) for key in keys]
        values = self._known(names)
        found = self._records.get([key for key in names if key not in values])
        values.update((key, record.value) for key, record in found.items())
        return [self._resolve(values.get(key)) for key in names]

    def _known(self, keys: Iterable[str]) -> dict[str, bytes | None]:
        """Returns the values that need no read, such as the result that is about to be committed."""
        effects, namespace = _effects.open_for(self.endpoint), self._records.namespace
        return (
            {key: effects.known[namespace, key] for key in keys if (namespace, key) in effects.known} if effects else {}
        )

    def _resolve(self, value: bytes | None) -> bytes | None:
        # The pieces expire just before their reference.
        with suppress(_large_values.Missing):
            return value and _large_values.resolve(self._records, value)
        return None

    def _callers_patience(self) -> AbstractContextManager[None]:
        """The tasks of other brokers keep the endpoint's longer default."""
        is_task = _state.get_current_worker_task() is not None
        return _patience.using(_patience.current.get() if is_task else _patience.of_caller(self._options))

    def set(self, key: str | bytes, value: str | bytes) -> None:
        write = RecordWrite(key=name(key), value=ensure_bytes(value), ttl=self._ttl_s())
        with self._callers_patience():
            self._records.write(_large_values.fit(self._records, write))

    def delete(self, key: str | bytes) -> None:
        with self._callers_patience():
            self._records.write(RecordWrite(key=name(key)))

    def expire(self, key: str | bytes, value: int | timedelta) -> bool:
        """Sets a value's remaining time to live, in seconds. Returns whether it exists."""
        ttl_s = min(math.ceil(value.total_seconds() if isinstance(value, timedelta) else value), MAX_TTL_S)
        if (data := self.get(key)) is None:
            return False
        with self._callers_patience():
            write = RecordWrite(key=name(key), value=data, ttl=ttl_s) if ttl_s > 0 else RecordWrite(key=name(key))
            if not self._records.try_write(_large_values.fit(self._records, write)) and ttl_s > 0:
                # Only a deletion can change a stored success.
                write.is_final = True
                self._records.write(RecordWrite(key=write.key), write)
        return True

    @contextmanager
    def combining_calls(self, task_ids: Iterable[str]) -> Iterator[None]:
        """Reads these tasks' results in advance, and stores the block's small results at its end."""
        effects, keys = _effects.Effects(self.endpoint), [name(self.get_key_for_task(each)) for each in task_ids]
        effects.known = {
            (self._records.namespace, key): value for key, value in zip(keys, self.mget(keys), strict=True)
        }
        effects.is_open, token = True, _effects.current.set(effects)
        try:
            yield
        finally:
            _effects.current.reset(token)
        for namespace in {namespace for namespace, _ in effects.values}:
            Records(self.endpoint, namespace).write(
                *(write for key, write in effects.values.items() if key[0] == namespace)
            )

    def _store_result(
        self, task_id: str, result: Any, state: str, traceback: str | None = None, request: Any = None, **_: Any
    ) -> Any:
        key = name(self.get_key_for_task(task_id))
        ttl_s = self._ttl_s("result_failure_expires" if state == states.FAILURE else "")

        def store(value: Any) -> None:
            meta = self._get_result_meta(value, state, traceback if value is result else None, request)
            data = ensure_bytes(self.encode({**meta, "task_id": str(task_id)}))
            # A second delivery of the task must not overwrite its success.
            write = RecordWrite(key=key, value=data, ttl=ttl_s, is_final=state == states.SUCCESS)
            if self.endpoint.exceeded_limit(self._records.namespace, data):
                # The limit doesn't apply to what Celery adds, such as the ids of a large group.
                self._check_size(ensure_bytes(self.encode(value)))
                _large_values.fit(self._records, write)
            if effects := _effects.open_for(self.endpoint):
                effects.store(self._records.namespace, write)
            elif not self._store_for_part(request, write):
                self._records.write(write)

        self._within_size_limit(store, result, state)
        return result

    def _check_size(self, data: bytes) -> None:
        if limit := self.endpoint.exceeded_limit(self._records.namespace, data):
            raise errors.InvalidArgument(f"value: at most {limit} bytes, got {len(data)}", Code.INVALID_ARGUMENT)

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
            queries = list(islice(pending.values(), MAX_BATCH))
            page = self._await_changes(queries, max(until - now(), 0))
            for record in page.records:
                pending[record.key].after_revision = record.revision
                if (value := self._resolve(record.value)) is None:
                    continue
                meta = self.decode_result(value)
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

    def _await_changes(self, queries: list[RecordQuery], left_s: float) -> ReadRecordsResponse:
        if known := self._known(query.key for query in queries if not query.after_revision):
            records = [Record(key=key, value=value, revision=1) for key, value in known.items()]
            return ReadRecordsResponse(records=records, has_more=True)
        # An outage must not fail the join of a chord.
        has_timeout = left_s < math.inf and not _effects.open_for(self.endpoint)
        try:
            with _patience.using(None if has_timeout else _patience.current.get()):
                return self._records.read(queries, min(left_s, 1), min(max(left_s, 3), _RETRY_FOR_S))
        except errors.Unavailable as error:
            if has_timeout and left_s < _RETRY_FOR_S:
                raise exceptions.TimeoutError("The operation timed out.") from error
            raise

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
        with self._callers_patience():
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
            is_added = request.chord.get("options", {}).get(_ADDED) == request.id
            self._check_size(outcome)
            if (effects := _effects.open_for(self.endpoint)) is None:
                return bool(self._write_or_abandon(request, partial(chord.add, request.id, outcome, is_added)))
            abandon = partial(self._abandon, request)
            if (request.delivery_info or {}).get("redelivered") and chord.was_abandoned_by(request.id):
                abandon()
            else:
                chord.stage(effects, request.id, outcome, is_added, partial(self._call_back, request), abandon)
            return False

        if self._within_size_limit(add, self.encode_result(result, state), state):
            entries = chord.entries()
            # A duplicate of this part may have submitted the callback.
            if _chords.outcomes(entries) is not None or chord.is_complete():
                self._call_back(request, entries)
                chord.delete(entries)

    def _store_for_part(self, request: Any, write: RecordWrite) -> bool:
        """Returns False if the task is not a part of a chord, or that chord has failed for lack of space."""
        if not (getattr(request, "chord", None) and request.group):
            return False
        # The server reports a namespace as full of entries only to a call that writes one.
        writes = write, self._chord(request.group).neutral_entry()
        return self._write_or_abandon(request, partial(self._records.write, *writes)) is not None

    def _write_or_abandon(self, request: Any, write: Callable[[], int]) -> int | None:
        """Returns None if the task's chord has failed, because there is no space for this write."""
        try:
            with _patience.without_waiting_for_entries():
                return write()
        except errors.Unavailable as error:
            if error.reason != _patience.ENTRIES_FULL:
                raise
        self._abandon(request)
        return None

    def _abandon(self, request: Any) -> None:
        if self._chord(request.group).abandon(request.id):
            try:
                raise exceptions.ChordError(_NO_SPACE)
            except exceptions.ChordError as error:
                log.error("chord %s failed: %s", request.group, error)
                self.chord_error_from_stack(maybe_signature(request.chord, app=self.app), error)

    def _call_back(self, request: Any, entries: list[Record]) -> None:
        callback = maybe_signature(request.chord, app=self.app)
        header = self.restore_group(request.group, cache=False)
        step = "Join"
        try:
            values = self._join(header, _chords.outcomes(entries))
            step = "Callback"
            # A large argument is stored in entries, which share the limit with those of this chord.
            with _patience.without_waiting_for_entries():
                callback.delay(values)
        except Exception as error:
            if (
                isinstance(error, errors.Unavailable)
                and (patience := _patience.current.get())
                and now() + 2 > patience.deadline
            ):
                # The attempt has given up waiting for the server. Earlier, this is the stored error of a part.
                raise
            log.exception("chord %s failed", request.group)
            is_described = isinstance(error, exceptions.ChordError)
            failure = error if is_described else exceptions.ChordError(f"{step} error: {error!r}")
            self.chord_error_from_stack(callback, failure)

    def _join(self, header: Any, outcomes: list[bytes] | None) -> Any:
        if header is not None:
            with allow_join_result():
                return header.join_native(timeout=self.app.conf.result_chord_join_timeout)
        if outcomes is None:
            raise exceptions.ChordError("the results of some parts have expired, or exceeded --max-results")
        parts = sorted(map(self.decode, outcomes), key=lambda part: math.inf if part[0] is None else part[0])
        for _, task_id, state, value in parts:
            if state in states.PROPAGATE_STATES:
                cause = self.exception_to_python(value)
                raise exceptions.ChordError(f"Dependency {task_id} raised {cause!r}") from cause
        return [value for *_, value in parts]
