"""Administrative calls for queues, schedules and bulk operations: `client.queues`, `client.schedules` and
`client.tasks`.
"""

from collections.abc import AsyncIterator, Callable, Mapping, Sequence
from dataclasses import replace
from datetime import datetime, timedelta
from typing import TYPE_CHECKING, Any, Literal
from uuid import UUID

from . import errors
from ._proto import corndogs_pb2 as pb
from ._proto import figures_pb2, looking_pb2, queues_pb2, schedules_pb2
from ._protocol import queue_settings, scalars, wire
from ._protocol.dataclass_mapping import to_dataclass
from ._protocol.queue_settings import QueueOptions, StageOptions, without_none
from ._runtime import tracing
from ._status import Code
from ._transport.nodes import Nodes
from .codec import Codec
from .looking import (
    DeadCause,
    Line,
    ListedTask,
    Queue,
    QueueOverview,
    QueueSettings,
    Schedule,
    Step,
    TaskFilter,
    Transition,
    Waiting,
    WorkerFigures,
)
from .model import NO_TIMEOUT, RateLimit, RetryBackoff, Submit, Task

if TYPE_CHECKING:
    from typing_extensions import Unpack

__all__ = ["QueueOptions", "Queues", "Schedules", "StageOptions", "Tasks"]

_PAGE = 1000
# The maximum number of tasks that one call changes, so that each call returns quickly.
_CHANGED_AT_ONCE = 10_000
_MISSED = {
    "last": schedules_pb2.MISSED_TICKS_LAST,
    "all": schedules_pb2.MISSED_TICKS_ALL,
    "none": schedules_pb2.MISSED_TICKS_NONE,
}


class Queues:
    """Manages queue settings and reports queue statistics."""

    def __init__(self, nodes: Nodes) -> None:
        self._nodes = nodes

    async def set(
        self,
        queue: str,
        *,
        paused: bool | None = None,
        max_in_flight: int | None = None,
        group_by: str | None = None,
        max_in_flight_per_group: int | None = None,
        rate_limit: RateLimit | None = None,
        max_claims_per_s: int | None = None,
        max_waiting: int | None = None,
        max_waiting_per_group: int | None = None,
        default_timeout: timedelta | None = None,
        default_claim_timeout: timedelta | None = None,
        retention: timedelta | None = None,
        payload_retention: timedelta | None = None,
        max_bytes: int | None = None,
        dead_retention: timedelta | None = None,
        default_max_attempts: int | None = None,
        default_retry_backoff: RetryBackoff | None = None,
        fair: bool | None = None,
        weights: Mapping[str, int] | None = None,
        order_by: str | Sequence[str] | None = None,
        dead_stops_order: bool | None = None,
        due_order: bool | None = None,
        acceptable_wait: timedelta | None = None,
        time_limit: timedelta | None = None,
        pause_for: timedelta | None = None,
        pause_reason: str | None = None,
    ) -> QueueSettings:
        """Changes the given settings and returns all settings.

        -1 removes a `max_` setting or `default_max_attempts`, and a negative `dead_retention` keeps dead tasks
        indefinitely. 0 is rejected in these; to stop work, pause the queue. An empty string or list, or timedelta(0),
        restores the default of any other setting.

        `rate_limit` is a sliding window, which RateLimit(-1) removes. `max_claims_per_s=N` means RateLimit(N).

        With `fair`, claims are scheduled fairly between the groups of `group_by`. `weights` gives some groups a larger
        share, as in {"acme": 3}; unlisted groups keep their weights. `order_by` lists metadata keys: tasks with the
        same values are processed one at a time, in submission order. A task holds its key until it has finished, in
        every stage and while it is dead, except in a stage with `releases_key`. With `dead_stops_order`, every dead task
        blocks those behind it, even if it never held the key. With `due_order`, retries and scheduled tasks join the
        queue when they become due, instead of keeping the position of their submit. `pause_for` pauses the queue for
        that duration.

        Finished tasks keep their payloads for `payload_retention`. A negative one overrides the server's default with none.
        Dead tasks are purged after `dead_retention`. Submits and messages beyond `max_bytes` raise ResourceExhausted.
        A task that waits for longer than `acceptable_wait` causes a notification; a negative one turns that off.
        The server fails an attempt that runs for longer than `time_limit`, even if its function has a longer limit.
        """
        request = queue_settings.request(
            queue,
            paused=paused,
            max_in_flight=max_in_flight,
            group_by=group_by,
            max_in_flight_per_group=max_in_flight_per_group,
            rate_limit=rate_limit,
            max_claims_per_s=max_claims_per_s,
            max_waiting=max_waiting,
            max_waiting_per_group=max_waiting_per_group,
            default_timeout=default_timeout,
            default_claim_timeout=default_claim_timeout,
            retention=retention,
            payload_retention=payload_retention,
            max_bytes=max_bytes,
            dead_retention=dead_retention,
            default_max_attempts=default_max_attempts,
            default_retry_backoff=default_retry_backoff,
            fair=fair,
            weights=weights,
            order_by=order_by,
            dead_stops_order=dead_stops_order,
            due_order=due_order,
            acceptable_wait=acceptable_wait,
            time_limit=time_limit,
            pause_for=pause_for,
            pause_reason=pause_reason,
        )
        answer = await self._nodes.call("SetQueue", request, queues_pb2.SetQueueResponse)
        return to_dataclass(QueueSettings, answer.settings)

    async def set_stage(
        self, queue: str, stage: str, *, clear: bool = False, **settings: "Unpack[StageOptions]"
    ) -> QueueSettings:
        """Changes the given settings of one stage, and returns all of the queue's settings.

        `max_attempts`, `retry_backoff`, `claim_timeout`, `time_limit` and `acceptable_wait` override the queue's settings.
        `max_in_flight` and `rate_limit` apply in addition to the queue's limits. A task that has waited for `max_wait`
        moves to the state `after_max_wait`, by default `dead`. With `releases_key`, tasks that wait in this stage hold
        no ordering key.

        Settings are removed as in `set`, and `max_wait` by a negative duration. `clear` first removes all of them.
        """
        request = queue_settings.stage_request(queue, stage, clear, settings)
        answer = await self._nodes.call("SetQueue", request, queues_pb2.SetQueueResponse)
        return to_dataclass(QueueSettings, answer.settings)

    async def pause(self, queue: str, duration: timedelta | None = None, *, reason: str | None = None) -> None:
        """Pauses a queue for `duration`, or until it is resumed. Claims return no tasks while it is paused."""
        await self.set(queue, paused=True, pause_for=duration, pause_reason=reason)

    async def resume(self, queue: str) -> None:
        """Resumes a paused queue."""
        await self.set(queue, paused=False)

    async def get(self, queue: str, *, groups: int = 0) -> Queue:
        """Returns a queue's settings and statistics, with up to `groups` of its largest groups."""
        request = queues_pb2.GetQueueRequest(queue=queue, max_groups=groups, largest_first=True)
        return to_dataclass(
            Queue, await self._nodes.call("GetQueue", request, queues_pb2.GetQueueResponse, changes=False)
        )

    async def list(self) -> AsyncIterator[QueueSettings]:
        """Yields the settings of every queue that has any, ordered by name."""
        after, more = "", True
        while more:
            request = queues_pb2.ListQueueSettingsRequest(after_queue=after)
            answer = await self._nodes.call(
                "ListQueueSettings", request, queues_pb2.ListQueueSettingsResponse, changes=False
            )
            for settings in answer.queues:
                after = settings.queue
                yield to_dataclass(QueueSettings, settings)
            more = answer.more

    async def overview(self, search: str = "", *, most: int = 50) -> tuple[QueueOverview, ...]:
        """Summarizes the queues whose names contain `search`: first those that need attention, then the largest."""
        request = figures_pb2.GetOverviewRequest(search=search, max_queues=most)
        answer = await self._nodes.call("GetOverview", request, figures_pb2.GetOverviewResponse, changes=False)
        return tuple(to_dataclass(QueueOverview, queue) for queue in answer.queues)

    async def figures(
        self, queue: str = "", *, since: datetime | None = None, until: datetime | None = None
    ) -> AsyncIterator[Line]:
        """Yields statistics for each queue and state. The default time window is the last hour."""
        request = figures_pb2.GetQueueFiguresRequest(
            queue=queue, since=scalars.nanoseconds(since), until=scalars.nanoseconds(until), max_lines=_PAGE
        )
        more = True
        while more:
            answer = await self._nodes.call(
                "GetQueueFigures", request, figures_pb2.GetQueueFiguresResponse, changes=False
            )
            for line in answer.lines:
                request.after_queue, request.after_state = line.queue, line.state
                yield to_dataclass(Line, line)
            more = answer.has_more

    async def workers(
        self, queue: str = "", *, since: datetime | None = None, until: datetime | None = None
    ) -> AsyncIterator[WorkerFigures]:
        """Yields statistics for each worker. The default time window is the last hour."""
        request = figures_pb2.GetWorkersRequest(
            queue=queue, since=scalars.nanoseconds(since), until=scalars.nanoseconds(until), max_workers=_PAGE
        )
        more = True
        while more:
            answer = await self._nodes.call("GetWorkers", request, figures_pb2.GetWorkersResponse, changes=False)
            for line in answer.workers:
                request.after_queue, request.after_worker, request.after_state = line.queue, line.worker, line.state
                yield to_dataclass(WorkerFigures, line)
            more = answer.has_more

    async def history(
        self,
        queue: str = "",
        state: str = "",
        *,
        since: datetime | None = None,
        until: datetime | None = None,
        step: timedelta | None = None,
    ) -> tuple[Step, ...]:
        """Returns event counts per minute, hour or day. The default is per minute, for the last hour."""
        request = figures_pb2.GetHistoryRequest(
            queue=queue,
            current_state=state,
            since=scalars.nanoseconds(since),
            until=scalars.nanoseconds(until),
            step_length_s=0 if step is None else scalars.seconds(step),
        )
        answer = await self._nodes.call("GetHistory", request, figures_pb2.GetHistoryResponse, changes=False)
        return tuple(to_dataclass(Step, each) for each in answer.steps)


class Schedules:
    """Manages cron schedules, which submit tasks periodically."""

    def __init__(self, nodes: Nodes, codec: Codec[Any]) -> None:
        self._nodes = nodes
        self._codec = codec

    async def put(
        self,
        name: str,
        cron: str,
        task: Submit,
        *,
        time_zone: str = "",
        paused: bool | None = None,
        missed: Literal["last", "all", "none"] = "last",
    ) -> Schedule:
        """Creates a schedule, or replaces the one with that name.

        `cron` is an expression such as "0 3 * * *", and `time_zone` a name such as "Europe/Berlin" (default: UTC).
        `missed` specifies which ticks are submitted late if no node could process them on time. A paused schedule
        stays paused, unless `paused` is False.
        """
        request = self._request(name, cron, task, time_zone, paused, missed)
        answer = await self._nodes.call("ScheduleService/PutSchedule", request, schedules_pb2.PutScheduleResponse)
        return to_dataclass(Schedule, answer.schedule)

    def _request(
        self, name: str, cron: str, task: Submit, time_zone: str, paused: bool | None, missed: str
    ) -> schedules_pb2.PutScheduleRequest:
        if missed not in _MISSED:
            raise ValueError(f"missed: must be one of {', '.join(_MISSED)}, got {missed!r}")
        submit = wire.submit(task, self._codec)
        for key in tracing.KEYS:
            if key not in task.metadata:
                # Ticks don't belong to the trace that created their schedule.
                submit.metadata.pop(key, None)
        return schedules_pb2.PutScheduleRequest(
            name=name,
            cron=cron,
            time_zone=time_zone,
            keep_pause=paused is None,
            declared_by="application" if paused is False else "",
            missed=_MISSED[missed],
            task=submit,
            paused=bool(paused),
        )

    async def get(self, name: str, *, ticks: int = 0) -> Schedule | None:
        """Returns a schedule with its next `ticks` ticks, or None if it doesn't exist."""
        request = schedules_pb2.GetScheduleRequest(name=name, ticks=ticks)
        answer = await self._nodes.call(
            "ScheduleService/GetSchedule", request, schedules_pb2.GetScheduleResponse, changes=False
        )
        return to_dataclass(Schedule, answer.schedule) if answer.HasField("schedule") else None

    async def list(self) -> AsyncIterator[Schedule]:
        """Yields all schedules, ordered by name."""
        after, more = "", True
        while more:
            request = schedules_pb2.ListSchedulesRequest(after=after, limit=_PAGE)
            answer = await self._nodes.call(
                "ScheduleService/ListSchedules", request, schedules_pb2.ListSchedulesResponse, changes=False
            )
            for schedule in answer.schedules:
                after = schedule.name
                yield to_dataclass(Schedule, schedule)
            more = answer.more

    async def delete(self, name: str) -> bool:
        """Deletes a schedule, but not the tasks it has submitted. Returns whether it existed."""
        request = schedules_pb2.DeleteScheduleRequest(name=name)
        answer = await self._nodes.call("ScheduleService/DeleteSchedule", request, schedules_pb2.DeleteScheduleResponse)
        return answer.HasField("schedule")

    async def run(self, name: str) -> Task | None:
        """Submits a schedule's task now, even if it is paused. Returns None if the schedule doesn't exist."""
        request = schedules_pb2.RunScheduleRequest(name=name)
        answer = await self._nodes.call("ScheduleService/RunSchedule", request, schedules_pb2.RunScheduleResponse)
        return wire.task(answer.task) if answer.HasField("task") else None


_EVERY = TaskFilter()


class Tasks:
    """Lists and inspects tasks, and changes them in bulk."""

    def __init__(self, nodes: Nodes) -> None:
        self._nodes = nodes

    async def list(
        self,
        which: TaskFilter = _EVERY,
        *,
        newest_first: bool = False,
        with_payload: bool = False,
        order: Literal["uuid", "submit_time", "due_time"] = "uuid",
    ) -> AsyncIterator[ListedTask]:
        """Yields the matching tasks, oldest first by default. A task that matches throughout appears exactly once,
        unless its position in the order changes.

        Generated uuids follow the submit time. The order `due_time` lists only scheduled and retrying tasks.
        """
        if _is_nothing(which):
            return
        wanted = _filter(which)
        request = looking_pb2.ListTasksRequest(
            filter=wanted, page_size=_PAGE, order=order, newest_first=newest_first, with_payload=with_payload
        )
        while True:
            answer = await self._nodes.call("ListTasks", request, pb.ListTasksResponse, changes=False)
            for listed in answer.tasks:
                yield to_dataclass(ListedTask, listed)
            request.page_token = answer.next_page_token
            if not answer.next_page_token:
                return

    async def cancel(
        self, which: TaskFilter, *, include_in_flight: bool = False, everything: bool = False, force: bool = False
    ) -> int:
        """Cancels all matching tasks, except in-flight ones unless `include_in_flight` is set. Returns their number.

        A filter that is empty or has only a queue is rejected unless `everything` is set, and so is a condition that
        is an empty string. The same applies to `requeue`, `run_now` and `update`.
        With `force`, functions that handle cancellation don't get to compensate.
        """
        kind = (looking_pb2.CancelTasksRequest, looking_pb2.CancelTasksResponse)
        return await self._change("CancelTasks", kind, which, include_in_flight, everything, force=force)

    async def requeue(
        self,
        which: TaskFilter,
        *,
        state: str = "",
        from_step: str = "",
        include_in_flight: bool = False,
        everything: bool = False,
    ) -> int:
        """Makes all matching tasks claimable immediately, and resets their failure counts. Returns their number.

        Without `state`, dead tasks return to the state they were claimed from. `from_step` discards that durable step
        and the later ones that may depend on it, so that they run again. Retrying tasks are included if the filter's
        `status` names them.
        """
        kind = (looking_pb2.RequeueTasksRequest, looking_pb2.RequeueTasksResponse)
        return await self._change(
            "RequeueTasks", kind, which, include_in_flight, everything, new_state=state, from_step=from_step
        )

    async def run_now(self, which: TaskFilter, *, everything: bool = False) -> int:
        """Like `requeue`, but `status` defaults to `scheduled`: ends the delay of the matching tasks."""
        # A filter without a condition gets no status, so that the server rejects it.
        if not _is_nothing(which) and which.status is None and (everything or replace(which, queue=None) != _EVERY):
            which = replace(which, status="scheduled")
        return await self.requeue(which, everything=everything)

    async def update(
        self,
        which: TaskFilter,
        *,
        state: str = "",
        priority: int | None = None,
        timeout: timedelta | None = None,
        include_in_flight: bool = False,
        everything: bool = False,
    ) -> int:
        """Changes the given fields of all matching tasks, and returns their number. NO_TIMEOUT clears a running
        timeout.
        """
        kind = (looking_pb2.UpdateTasksRequest, looking_pb2.UpdateTasksResponse)
        span = None if timeout is None else scalars.seconds(timeout or NO_TIMEOUT)
        return await self._change(
            "UpdateTasks", kind, which, include_in_flight, everything, new_state=state, priority=priority, timeout=span
        )

    async def _change(
        self,
        method: str,
        kind: tuple[Callable[..., Any], Any],
        which: TaskFilter,
        include_in_flight: bool,
        everything: bool,
        **changes: str | int | None,
    ) -> int:
        if _is_nothing(which):
            return 0
        for name in ("queue", "state", "stage", "worker", "run"):
            if getattr(which, name) == "":
                raise ValueError(f"{name}: is empty, which would select more tasks; omit it if that is intended")
        # The role `work` may update a single task, but not list tasks.
        if len(which.uuids or ()) != 1:
            await self._check_server(which.queue)
        target = looking_pb2.BulkTarget(
            filter=_filter(which),
            include_in_flight=include_in_flight,
            max_tasks=_CHANGED_AT_ONCE,
            everything=everything,
        )
        changed = 0
        while True:
            answer = await self._nodes.call(method, kind[0](target=target, **changes), kind[1])
            changed += int(answer.changed)
            target.page_token = answer.next_page_token
            if not target.page_token:
                return changed

    async def _check_server(self, queue: str | None) -> None:
        """An older node would accept a filter without a condition, and ignore the conditions that it doesn't know."""
        request = looking_pb2.ListTasksRequest(filter=looking_pb2.TaskFilter(queue=queue, uuids=[str(UUID(int=0))]))
        answer = await self._nodes.call("ListTasks", request, pb.ListTasksResponse, changes=False)
        if "strict_bulk" not in answer.capabilities:
            message = "the server is too old to support bulk changes; upgrade all nodes"
            raise errors.FailedPrecondition(message, Code.FAILED_PRECONDITION, "cluster_version")

    async def dead(self, queue: str = "") -> tuple[DeadCause, ...]:
        """Groups the dead tasks of one queue, or of all queues, by cause. The most recent cause comes first."""
        request = looking_pb2.ListDeadCausesRequest(queue=queue)
        answer = await self._nodes.call("ListDeadCauses", request, looking_pb2.ListDeadCausesResponse, changes=False)
        return tuple(to_dataclass(DeadCause, cause) for cause in answer.causes)

    async def history(self, task: Task | str | UUID) -> tuple[Transition, ...]:
        """Returns a task's history, oldest entry first."""
        request = looking_pb2.GetTaskHistoryRequest(uuid=wire.uuid_of(task))
        answer = await self._nodes.call("GetTaskHistory", request, looking_pb2.GetTaskHistoryResponse, changes=False)
        return tuple(to_dataclass(Transition, each) for each in answer.transitions)

    async def why_waiting(self, task: Task | str | UUID) -> Waiting | None:
        """Explains why a task has not been claimed. Returns None if it isn't waiting."""
        request = looking_pb2.GetTaskRequest(uuid=wire.uuid_of(task), explain=True)
        answer = await self._nodes.call("GetTask", request, pb.GetTaskResponse, changes=False)
        return to_dataclass(Waiting, answer.waiting) if answer.HasField("waiting") else None


def _is_nothing(which: TaskFilter) -> bool:
    """Whether no task can match. The server would treat an empty list or key as no restriction."""
    if not isinstance(which, TaskFilter):
        raise TypeError(f"which: must be a TaskFilter, such as TaskFilter(queue={which!r}), got {which!r}")
    return any(given is not None and len(given) == 0 for given in (which.uuids, which.status, which.unique_key))


def _filter(which: TaskFilter) -> looking_pb2.TaskFilter:
    return looking_pb2.TaskFilter(
        queue=which.queue,
        current_state=which.state,
        worker=which.worker,
        metadata=which.metadata,
        submitted_from=scalars.nanoseconds(which.submitted_from),
        submitted_before=scalars.nanoseconds(which.submitted_before),
        updated_from=scalars.nanoseconds(which.updated_from),
        updated_before=scalars.nanoseconds(which.updated_before),
        uuids=[str(uuid) for uuid in which.uuids or ()],
        run=which.run,
        statuses=[which.status] if isinstance(which.status, str) else which.status,
        unique_key=which.unique_key,
        stage=which.stage,
        **without_none(
            is_in_flight=which.in_flight,
            is_delayed=which.delayed,
            is_archived=which.archived or None,
            last_error=which.last_error,
        ),
    )
