"""Fallbacks for released servers, which announce no capabilities and report no reasons."""

import asyncio
import random
import re
import time
from collections.abc import Awaitable, Callable, Collection
from uuid import uuid4

from ._proto import corndogs_pb2 as pb
from ._proto.queues_pb2 import RetryBackoff
from ._proto.steps_pb2 import GetStepsRequest, GetStepsResponse
from ._status import Code

_DEFAULT_BACKOFF = RetryBackoff(initial=1, cap=300)
_MAX_DELAY_S = 365 * 86_400
# Arguments that no worker has accepted in this many claims, which take about a day, make the task dead.
_MAX_CLAIMS = 1500
_PROBE_INTERVAL_S = 60.0

# A message may quote user input, such as a worker's name, so each pattern is anchored.
_REASONS = (
    (Code.FAILED_PRECONDITION, r"^the lease is no longer valid", "lease_lost"),
    (Code.FAILED_PRECONDITION, r"; finish the upgrade (of all nodes )?and retry$", "cluster_version"),
    (Code.RESOURCE_EXHAUSTED, r"is full: max_waiting_per_group is \d+[^\"]*$", "group_full"),
    (Code.RESOURCE_EXHAUSTED, r"is full: max_waiting is \d+[^\"]*$", "queue_full"),
    (Code.RESOURCE_EXHAUSTED, r"^the request: at most \d+ bytes", "message_too_large"),
    (Code.ALREADY_EXISTS, r"^[^\"]*is not the one with unique_key", "unique_key_taken"),
    (Code.ALREADY_EXISTS, r"^[^\"]*a task with uuid \S+ already exists", "uuid_taken"),
    (Code.UNAVAILABLE, r"until space is freed, writes that need more space", "disk_full"),
)


def reason(code: Code, message: str) -> str:
    """Derives the reason of a rejection from its text. The default is the name of the code."""
    known = (reason for its_code, pattern, reason in _REASONS if its_code is code and re.search(pattern, message))
    return next(known, code.name.lower())


def needs_capabilities(act: pb.WorkAct) -> bool:
    """Whether `translate` may change the operation."""
    return act.WhichOneof("act") in ("release", "fail")


def prompt(number: int, task: pb.Task) -> pb.WorkAct:
    """Builds a harmless operation that gets a response: a released server is otherwise silent on a new stream."""
    return pb.WorkAct(
        id=number, extend=pb.ExtendTaskRequest(uuid=task.uuid, attempt=task.attempt, timeout=task.timeout)
    )


def translate(act: pb.WorkAct, task: pb.Task, capabilities: Collection[str]) -> pb.WorkAct:
    """Returns an equivalent operation that the server supports."""
    if "release" not in capabilities and act.HasField("release"):
        return _release(act, task)
    if "retry_fallback" in capabilities or not act.HasField("fail"):
        return act

    older = pb.WorkAct(id=act.id, fail=act.fail)
    fail = older.fail
    has_policy = task.max_attempts or task.HasField("retry_backoff")
    if not has_policy and not fail.not_tried and 0 < fail.fallback_max_attempts <= task.failed_attempts + 1:
        fail.retry_after = -1
        fail.ClearField("pause_limits")
    elif fail.HasField("fallback_backoff") and (fail.pause_limits or not task.HasField("retry_backoff")):
        backoff = next(each for each in (task.retry_backoff, fail.fallback_backoff, _DEFAULT_BACKOFF) if each.initial)
        delay_s = backoff.initial * ((backoff.factor_percent or 200) / 100) ** min(task.failed_attempts, 100)
        jitter = random.uniform(0, backoff.jitter_percent / 100)
        fail.retry_after = max(round(min(delay_s, backoff.cap or _MAX_DELAY_S) * (1 - jitter)), 1)
    fail.ClearField("fallback_backoff")
    fail.ClearField("fallback_max_attempts")
    return older


def _release(act: pb.WorkAct, task: pb.Task) -> pb.WorkAct:
    release = act.release
    target = {name: getattr(task, name) for name in ("uuid", "queue", "current_state", "attempt")}
    fail = pb.FailTaskRequest(**target, retry_after=1, message=release.message, not_tried=True)
    if release.cause == pb.RELEASE_CAUSE_INVALID_ARGUMENTS and task.attempt >= _MAX_CLAIMS:
        fail.retry_after, fail.not_tried = -1, False
    elif release.cause:
        # Tasks that no worker can run must not starve the others.
        fail.retry_after = min(2 ** min(max(task.attempt - 5, 0), 10), 60)
    elif task.costs or release.used:
        # Only a failure can report usage to limits.
        fail.message = "released unfinished" if release.has_begun else "released before the handler started"
        fail.used.update({**task.costs, **release.used} if release.has_begun else {})
    else:
        update = pb.UpdateTaskRequest(**target, priority=task.priority, timeout=-1)
        # The claim has swapped the two states.
        update.new_state, update.auto_target_state = task.auto_target_state, task.current_state
        return pb.WorkAct(id=act.id, update=update)
    return pb.WorkAct(id=act.id, fail=fail)


def may_omit_failures(task: pb.Task, capabilities: Collection[str]) -> bool:
    """Whether a task needs `Probe.count_failures`."""
    return not capabilities and task.attempt > 1 and not task.failed_attempts


class Probe:
    """Finds out whether a released server has durable steps. If so, it also counts failures and takes further tasks."""

    def __init__(self, call: Callable[..., Awaitable[object]]) -> None:
        self.takes_further_tasks = False
        self._call = call
        self._has_steps = False
        self._due = 0.0
        self._lock = asyncio.Lock()

    async def supports(self, name: str, capabilities: Collection[str]) -> bool:
        """Whether the server supports `steps` or `further_tasks`."""
        if name == "further_tasks" and self.takes_further_tasks:
            return True
        if capabilities:
            return name in capabilities
        async with self._lock:
            if not self._has_steps and time.monotonic() >= self._due:
                try:
                    await self._call("GetSteps", GetStepsRequest(uuid=str(uuid4())), GetStepsResponse, changes=False)
                    self._has_steps = True
                except Exception as error:
                    if getattr(error, "_code", None) is not Code.UNIMPLEMENTED:
                        raise
                self._due = time.monotonic() + _PROBE_INTERVAL_S
        return self._has_steps

    async def state_after_failure(self, task: pb.Task) -> str:
        """Reads the state, which a released server's stream doesn't report. Empty if the task was claimed again."""
        request = pb.GetTaskStateByIDRequest(uuid=task.uuid)
        answer = await self._call("GetTaskStateByID", request, pb.GetTaskStateByIDResponse, changes=False)
        assert isinstance(answer, pb.GetTaskStateByIDResponse)
        return answer.task.current_state if answer.task.attempt == task.attempt else ""

    async def count_failures(self, task: pb.Task, capabilities: Collection[str], is_batched: bool) -> None:
        """Estimates `failed_attempts` if the server doesn't report it. A batch's crash leaves no error."""
        is_unclear = may_omit_failures(task, capabilities) and (task.last_error or is_batched)
        if is_unclear and not await self.supports("steps", capabilities):
            task.failed_attempts = task.attempt - 1
