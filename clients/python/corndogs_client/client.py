"""The async client. It has one method for each API call, and any node can serve any call."""

import dataclasses
import logging
import math
from collections.abc import AsyncIterator, Callable, Iterable, Mapping, Sequence
from datetime import datetime, timedelta
from pathlib import Path
from types import MappingProxyType, TracebackType
from typing import TYPE_CHECKING, Any
from uuid import UUID

from . import errors
from ._proto import corndogs_pb2 as pb
from ._proto import looking_pb2, steps_pb2
from ._protocol import cost_units, outbox, responses, scalars, wire
from ._runtime.event_loops import now
from ._submits import placeholder, shared_keys
from ._submits.coroutines import AsyncSubmitter
from ._submits.group import Submitter
from ._transport import node_addresses
from ._transport.async_nodes import AsyncNode, GrpcOptions
from ._transport.nodes import Nodes
from ._transport.token_file import Token
from .codec import JSON, Codec
from .job import names
from .limits import Limits
from .managing import Queues, Schedules, Tasks
from .messaging import Messaging, Target, target_fields
from .model import Claim, Completion, Part, Progress, QueueCounts, Run, Submit, Task

if TYPE_CHECKING:
    import grpc

log = logging.getLogger("corndogs_client")

_MOST_AT_ONCE = 1000
_NOTHING: Mapping[str, float] = MappingProxyType({})


class Client(Messaging):
    """An async client for a cluster or a single node. It supports any number of concurrent calls, from any event loop.

    If a node does not respond within `try_timeout`, or does not know the outcome, the call is retried on the next node,
    for up to `retry_for` in total. All tries of a write carry the same idempotency key, so a retry never applies it
    twice. The server keeps keys for 10 minutes by default; `retry_for` must be shorter. Pass your own `idempotency_key`
    if a call must take effect only once even when your process crashes and repeats it. A failed call raises a
    CorndogsError, which is Unavailable if no node responded.

    `addresses` have the form HOST:PORT, HOST for port 5080, or an http:// or https:// URL (default: the environment
    variable CORNDOGS_ADDRESS, or else localhost).

    `codec` is used for payloads that have no codec of their own. With `credentials`
    (grpc.ssl_channel_credentials), connections use TLS. `token_file` contains the token for servers that require
    authentication (default: the environment variable CORNDOGS_TOKEN_FILE, or else none); it is reloaded when it
    changes.

    A call that changes a Task applies only to that task's state and attempt. It returns None if the task has finished,
    or if its lease has ended and it has not been claimed again. Otherwise, a mismatch raises FailedPrecondition, which
    is LeaseLost if the Task had been claimed.

    The attributes `queues`, `schedules`, `tasks` and `limits` provide the administrative calls.
    """

    def __init__(
        self,
        addresses: str | Sequence[str] | None = None,
        *,
        codec: Codec[Any] = JSON,
        retry_for: timedelta = timedelta(seconds=60),
        try_timeout: timedelta = timedelta(seconds=5),
        credentials: "grpc.ChannelCredentials | None" = None,
        token_file: str | Path | None = None,
        channel_options: Sequence[tuple[str, Any]] = (),
    ) -> None:
        given = node_addresses.resolve(addresses)
        uses_tls = node_addresses.need_tls(addresses) or credentials is not None
        options = GrpcOptions(uses_tls, credentials, tuple(channel_options))

        def connect(address: str) -> AsyncNode:
            return AsyncNode(address, options, try_timeout.total_seconds())

        nodes = Nodes(given, connect, retry_for=retry_for, try_timeout=try_timeout, token=Token(token_file))
        self._set_up(given, codec, nodes, AsyncSubmitter(nodes))

    def _set_up(self, addresses: Sequence[str], codec: Codec[Any], nodes: Nodes, submitter: Submitter) -> None:
        self.addresses = tuple(addresses)
        self._codec = codec
        self._nodes: Nodes = nodes
        self._submitter = submitter
        self.queues = Queues(nodes)
        self.schedules = Schedules(nodes, self._codec)
        self.tasks = Tasks(nodes)
        self.limits = Limits(nodes)

    async def __aenter__(self) -> "Client":
        return self

    async def __aexit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        await self.close()

    async def close(self) -> None:
        """Closes the connections, and cancels pending calls."""
        self._submitter.close()
        await self._nodes.close()

    async def submit(self, task: Submit, *, idempotency_key: str | None = None) -> Task:
        """Submits a task. Raises AlreadyExists if its uuid belongs to another task.

        Concurrent submits share a message, but succeed or fail independently.
        """
        request = wire.submit(task, self._codec)
        return shared_keys.checked(request, await self._submitter.submit(request, idempotency_key))

    async def submit_many(
        self, tasks: Iterable[Submit], *, idempotency_key: str | None = None, atomic: bool = True
    ) -> list[Task]:
        """Submits up to 1,000 tasks atomically. With `atomic=False`, submits any number in batches of 1,000; a failed
        call may then have submitted some of them, unless you repeat it with its `idempotency_key`.
        """
        requests = [wire.submit(task, self._codec) for task in tasks]
        if atomic:
            wire.check_batch_size(len(requests))
        submitted = []
        for first in range(0, len(requests), _MOST_AT_ONCE):
            key = f"{idempotency_key}/{first}" if idempotency_key and first else idempotency_key
            submitted += await self._submit_batch(requests[first : first + _MOST_AT_ONCE], key)
        return submitted

    async def _submit_batch(self, requests: list[pb.SubmitTaskRequest], idempotency_key: str | None) -> list[Task]:
        request, sent = pb.SubmitTasksRequest(tasks=requests), placeholder.headers()
        answer = await self._nodes.call(
            "SubmitTasks", request, pb.SubmitTasksResponse, key=idempotency_key, headers=sent
        )
        shared_keys.log_warnings(answer.warnings)
        return [
            shared_keys.checked(each, wire.task(task, payload=placeholder.payload(task, each, sent), submitted=True))
            for task, each in zip(answer.tasks, requests, strict=False)
        ]

    async def gather(self, parts: Iterable[Submit], then: Submit) -> Task:
        """Submits `parts` and the task `then`, which can be claimed once all parts have completed (fan-out/fan-in).

        Returns the task `then`; its worker reads the results with the method `parts`. If another task already has its
        unique key, that task is returned with `existing` set: the new parts still run, but that task depends on other
        parts.

        Up to 999 parts are submitted atomically, together with `then`. With more parts, a failed call may already have
        submitted some of them, so assign your own uuids and repeat the call.
        """
        wanted = [wire.as_join_part(part) for part in parts]
        then = wire.after(then, [part.uuid for part in wanted])
        if then.unique_key and not then.uuid:
            # A different uuid in the response then identifies an existing task with the same key.
            then = dataclasses.replace(then, uuid=outbox.new_uuid())
        if len(wanted) < _MOST_AT_ONCE:
            join = (await self.submit_many([*wanted, then]))[-1]
        else:
            await self.submit_many(wanted, atomic=False)
            join = await self.submit(then)
        if not then.unique_key or join.uuid == str(then.uuid):
            return join
        log.warning(
            "task %s already has the join's unique key; it will not aggregate these %d parts", join.uuid, len(wanted)
        )
        return dataclasses.replace(join, existing=True)

    async def parts(self, task: Task | str | UUID, *, codec: Codec[Any] | None = None) -> AsyncIterator[Part]:
        """Yields the outcomes of a live task's dependencies, finished or not, in the order in which they were
        listed.
        """
        token = ""
        while True:
            request = looking_pb2.GetPartsRequest(uuid=wire.uuid_of(task), page_size=_MOST_AT_ONCE, page_token=token)
            answer = await self._nodes.call("GetParts", request, looking_pb2.GetPartsResponse, changes=False)
            for part in answer.parts:
                yield wire.part(part, codec or self._codec)
            token = answer.next_page_token
            if not token:
                return

    async def run(self, run: str, *, timeout: timedelta = timedelta(0)) -> Run | None:
        """Returns the status of a run (workflow) when it finishes or the timeout expires; None if it doesn't exist."""
        scalars.check_duration("timeout", timeout)
        until = now() + timeout.total_seconds()
        while True:
            left_s = min(max(until - now(), 0), self._nodes.longest_wait_s)
            request = looking_pb2.GetRunRequest(run=run, wait_ms=math.ceil(1000 * left_s))
            patience_s = self._patience_s(until if timeout else None)
            answer = await self._nodes.call(
                "GetRun", request, looking_pb2.GetRunResponse, changes=False, wait_s=left_s, retry_for_s=patience_s
            )
            if answer.is_over or not answer.is_known or now() >= until:
                return wire.run(answer) if answer.is_known else None

    async def cancel_run(
        self, run: str, *, undo: bool = False, force: bool = False, idempotency_key: str | None = None
    ) -> bool:
        """Cancels the tasks of a run, including those submitted to it later. Returns whether the run exists.

        If the server has an access file, only tasks in queues on which this client has a role are canceled, and a
        warning is logged if other tasks remain. With `undo`, tasks submitted from now on are no longer canceled.
        `force` is as in `cancel`.
        """
        request = looking_pb2.CancelRunRequest(run=run, undo=undo, force=force)
        answer = await self._nodes.call("CancelRun", request, looking_pb2.CancelRunResponse, key=idempotency_key)
        if answer.others_left:
            log.warning(
                "run %r has tasks in queues where this client is not authorized to cancel; they were not canceled", run
            )
        return answer.is_known

    async def get(self, uuid: Target) -> Task | None:
        """Returns a live or finished task with its status, or None if it doesn't exist.

        Given (queue, unique key), returns the live task with that key, or else the one that finished last.
        """
        request = looking_pb2.GetTaskRequest(**target_fields(uuid), with_kept_payload=True)
        answer = await self._nodes.call("GetTask", request, pb.GetTaskResponse, changes=False)
        return wire.task(answer.task, status=answer.status) if answer.HasField("task") else None

    async def rerun(
        self,
        task: Task | str | UUID,
        payload: Any = None,
        *,
        codec: Codec[Any] | None = None,
        idempotency_key: str | None = None,
    ) -> Task:
        """Submits a copy of a finished task. Without a `payload`, the task's own must have been kept."""
        request = looking_pb2.RerunTaskRequest(uuid=wire.uuid_of(task))
        if payload is not None:
            request.payload = scalars.payload(payload, codec or self._codec)
        answer = await self._nodes.call("RerunTask", request, pb.SubmitTaskResponse, key=idempotency_key)
        return wire.task(answer.task, existing=answer.existing, submitted=True)

    async def result(
        self, task: Task | str | UUID, *, timeout: timedelta | None = None, codec: Codec[Any] | None = None
    ) -> Any:
        """Waits for a task to finish and returns its result, or None if its handler returned nothing.

        The task must have been submitted with `keep_result`, by any process; its uuid is sufficient. The wait survives
        node failures of up to `retry_for` each. Raises TaskFailed if the task is dead or was canceled, ResultMissing if
        its result was too large or could not be encoded, and TimeoutError after `timeout` (None waits indefinitely).
        """
        scalars.check_duration("timeout", timeout)
        shared_keys.check_result(task)
        name = wire.uuid_of(task)
        until = None if timeout is None else now() + timeout.total_seconds()
        while True:
            left_s = (
                self._nodes.longest_wait_s if until is None else min(max(until - now(), 0), self._nodes.longest_wait_s)
            )
            request = looking_pb2.GetTaskRequest(uuid=name, wait_ms=math.ceil(1000 * left_s))
            answer = await self._nodes.call(
                "GetTask",
                request,
                pb.GetTaskResponse,
                changes=False,
                wait_s=left_s,
                retry_for_s=self._patience_s(until),
            )
            if answer.is_archived or not answer.HasField("task") or responses.is_dead(answer):
                return responses.result(answer, codec or self._codec)
            if until is not None and now() >= until:
                error = f"; last error: {answer.task.last_error}" if answer.task.last_error else ""
                raise TimeoutError(
                    f"task {name} has not finished after {timeout} (attempts: {answer.task.attempt}){error}"
                )

    async def claim(self, claim: Claim, *, idempotency_key: str | None = None) -> Task | None:
        """Claims the next task. Returns None if no task becomes available within the claim's `wait`."""
        wait_s = claim.wait.total_seconds()
        request = wire.claim(claim)
        answer = await self._nodes.call(
            "GetNextTask", request, pb.GetNextTaskResponse, key=idempotency_key, wait_s=wait_s
        )
        return responses.task_of(answer)

    async def claim_many(
        self,
        claim: Claim,
        max_tasks: int,
        *,
        idempotency_key: str | None = None,
        on_retry: Callable[[], None] | None = None,
    ) -> list[Task]:
        """Claims up to `max_tasks` tasks (1 to 1,000), and at most 4 MiB. The claim's `wait` applies only to the first.

        `on_retry` is called before each retry, because after a retry the leases may have started long before the
        response arrives.
        """
        request = pb.GetNextTasksRequest(next=wire.claim(claim), max_tasks=max_tasks)
        answer = await self._nodes.call(
            "GetNextTasks",
            request,
            pb.GetNextTasksResponse,
            key=idempotency_key,
            wait_s=claim.wait.total_seconds(),
            on_retry=on_retry,
        )
        return [wire.task(task) for task in answer.tasks]

    async def update(
        self,
        task: Task,
        new_state: str,
        *,
        auto_target_state: str = "",
        payload: Any = None,
        codec: Codec[Any] | None = None,
        priority: int | None = None,
        timeout: timedelta | None = None,
        idempotency_key: str | None = None,
    ) -> Task | None:
        """Moves a task to another state. If `payload` or `priority` is None, the task keeps its current value.

        `timeout` is the lease duration of future claims. If `auto_target_state` is "dead", it is also how long the task
        may wait before it becomes dead. A task that stays in the same state keeps its lease.

        Returns None or raises FailedPrecondition, such as LeaseLost, if the task no longer matches `task`.
        """
        request = pb.UpdateTaskRequest(
            **wire.target(task),
            new_state=new_state,
            auto_target_state=auto_target_state,
            payload=scalars.payload(payload, codec or self._codec),
            # Without an attempt, the server resets an omitted priority.
            priority=task.priority if priority is None and not task.attempt else priority,
            timeout=scalars.timeout(timeout),
        )
        answer = await self._nodes.call(
            "UpdateTask", request, pb.UpdateTaskResponse, key=idempotency_key, fenced=task.attempt > 0
        )
        return responses.task_of(answer)

    async def extend(
        self,
        task: Task,
        lease: timedelta | None = None,
        *,
        retry_for: timedelta | None = None,
        idempotency_key: str | None = None,
    ) -> Task | None:
        """Extends a task's lease (a heartbeat): restarts its timeout with the previous duration, or with `lease`.
        NO_TIMEOUT clears the timeout.

        Returns None or raises FailedPrecondition, such as LeaseLost, if the task no longer matches `task`.
        """
        request = pb.ExtendTaskRequest(**wire.target(task), timeout=scalars.timeout(lease))
        answer = await self._nodes.call(
            "ExtendTask",
            request,
            pb.ExtendTaskResponse,
            key=idempotency_key,
            fenced=task.attempt > 0,
            retry_for_s=None if retry_for is None else retry_for.total_seconds(),
        )
        return responses.task_of(answer)

    async def report(self, task: Task, progress: Progress) -> Task | None:
        """Reports the progress of a claimed task, for clients that inspect it. Does not extend the lease.

        Returns None or raises LeaseLost if the attempt of `task` no longer holds it.
        """
        request = wire.progress_request(task, progress)
        answer = await self._nodes.call("ExtendTask", request, pb.ExtendTaskResponse, fenced=task.attempt > 0)
        return responses.task_of(answer)

    async def complete(
        self,
        task: Task,
        *,
        next_task: Submit | None = None,
        result: Any = None,
        used: Mapping[str, float] = _NOTHING,
        idempotency_key: str | None = None,
    ) -> Completion | None:
        """Completes a task and atomically submits `next_task`, if given.

        `result` is stored for clients that wait for the task. `used` is the task's actual cost, such as {"tokens":
        3120}; omitted units are charged as the task's `costs` specify.

        Returns None or raises FailedPrecondition, such as LeaseLost, if the task no longer matches `task`.
        """
        request = wire.complete(task, next_task, self._codec, result)
        request.used.update(cost_units.rounded_up("used", used))
        answer = await self._nodes.call(
            "CompleteTask", request, pb.CompleteTaskResponse, key=idempotency_key, fenced=task.attempt > 0
        )
        return responses.completion(answer)

    async def complete_many(
        self, tasks: Iterable[Task], *, idempotency_key: str | None = None
    ) -> list[Completion | None]:
        """Completes up to 1,000 tasks independently. The entry for a task is None if it has changed state or was
        claimed again.
        """
        request = pb.CompleteTasksRequest(tasks=[wire.complete(task, None, self._codec) for task in tasks])
        if not request.tasks:
            return []
        answer = await self._nodes.call("CompleteTasks", request, pb.CompleteTasksResponse, key=idempotency_key)
        return [responses.completion(result) for result in answer.results]

    async def cancel(self, task: Target, *, force: bool = False, idempotency_key: str | None = None) -> Task | None:
        """Cancels a task. Given a uuid, (queue, unique key), or the task that a submit returned, cancels it in any
        state. If its function handles cancellation, the task stays live while it compensates, unless `force` is set.

        Any other `task`, such as one from `get`, is canceled only in its attempt and state: the call returns None if
        the state has changed or the task has finished, and raises LeaseLost if the task was claimed again.
        """
        if isinstance(task, tuple):
            return await self._cancel_by_key(*task, force, idempotency_key)
        request = pb.CancelTaskRequest(uuid=wire.uuid_of(task), force=force)
        if isinstance(task, Task) and not task.existing and not getattr(task, "_is_from_submit", False):
            request = pb.CancelTaskRequest(**wire.target(task), force=force)
        try:
            answer = await self._nodes.call(
                "CancelTask", request, pb.CancelTaskResponse, key=idempotency_key, fenced=request.attempt > 0
            )
        except errors.FailedPrecondition as error:
            if error.reason != "task_mismatch":
                raise
            return None
        return responses.task_of(answer)

    async def _cancel_by_key(
        self, queue: str, unique_key: str, force: bool, idempotency_key: str | None
    ) -> Task | None:
        if idempotency_key is not None:
            raise ValueError("idempotency_key: requires a uuid, because a unique key may pass to another task")
        request, tried = steps_pb2.GetStepRequest(queue=queue, unique_key=unique_key, name="cancel"), ""
        # The task may continue in a next task between the two calls.
        while (uuid := (await self._get_step(request)).uuid) not in ("", tried):
            if (canceled := await self.cancel(uuid, force=force)) is not None:
                return canceled
            tried = uuid
        return None

    async def fail(
        self,
        task: Task,
        message: str = "",
        *,
        retry_after: timedelta | None = None,
        dead: bool = False,
        not_tried: bool = False,
        used: Mapping[str, float] = _NOTHING,
        pause_limits: str | Sequence[str] = (),
        idempotency_key: str | None = None,
    ) -> Task | None:
        """Fails the current attempt and releases the task, as a lease timeout would. If the task has exhausted its
        max_attempts, it moves to the state `dead` (the dead-letter queue).

        `message` becomes the task's last_error, truncated to 1,024 bytes. The task can be claimed again after
        `retry_after` (rounded up to whole seconds, from 1 second to 365 days); None uses the task's own backoff, or
        the server's if it has none. With `dead`, the task moves to the state `dead` without further attempts.
        With `not_tried`, the attempt is not counted, because the work never started. `used` is the attempt's actual
        cost, as in `complete`. The limits in `pause_limits` are paused for this task's key until `retry_after` has
        elapsed, so no worker receives a task that they count under that key; use this when a downstream service is
        rejecting requests.

        Returns None or raises FailedPrecondition, such as LeaseLost, if the task no longer matches `task`.
        """
        request = pb.FailTaskRequest(
            **wire.target(task),
            retry_after=wire.retry_after(retry_after, dead),
            message=wire.message(message),
            not_tried=not_tried,
            used=cost_units.rounded_up("used", used),
            pause_limits=names("pause_limits", pause_limits),
        )
        answer = await self._nodes.call(
            "FailTask", request, pb.FailTaskResponse, key=idempotency_key, fenced=task.attempt > 0
        )
        return responses.task_of(answer)

    async def clean_up_timed_out(
        self, queue: str = "", *, at: datetime | None = None, idempotency_key: str | None = None
    ) -> int:
        """Times out the tasks that are due now, or at the time `at`, in one queue or in all. Returns their number."""
        request = pb.CleanUpTimedOutRequest(queue=queue, at_time=scalars.nanoseconds(at))
        answer = await self._nodes.call("CleanUpTimedOut", request, pb.CleanUpTimedOutResponse, key=idempotency_key)
        return answer.timed_out

    async def counts(self) -> Mapping[str, QueueCounts]:
        """Returns the number of live tasks in each state, for every non-empty queue."""
        answer = await self._nodes.call(
            "GetQueueAndStateCounts",
            pb.GetQueueAndStateCountsRequest(),
            pb.GetQueueAndStateCountsResponse,
            changes=False,
        )
        return {name: responses.counts(counts) for name, counts in answer.queue_and_state_counts.items()}

    async def queue_counts(self, queue: str) -> QueueCounts:
        """Returns the number of live tasks in each state of one queue."""
        request = pb.GetTaskStateCountsRequest(queue=queue)
        answer = await self._nodes.call("GetTaskStateCounts", request, pb.GetTaskStateCountsResponse, changes=False)
        return responses.counts(answer)
