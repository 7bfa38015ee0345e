"""Synchronizes the server's schedules and queue settings with those that an app declares."""

from binascii import crc32
from collections.abc import Iterator, Mapping
from dataclasses import replace
from typing import Any

from .._proto import schedules_pb2 as pb
from .._protocol.wire import FUNCTION
from .._runtime.event_loops import run_blocking
from ..app import OWNER, App, Every
from ..errors import InvalidArgument
from ..looking import QueueSettings, Schedule, StageSettings
from ..model import Submit
from .differences import PROGRAM, RELEASED_PROGRAM, queue_differences, schedule_differences

_NAMED = 8


def put(app: App, *, is_tried: bool = False, takes_over: bool = False) -> Iterator[str]:
    """Applies the app's schedules and queue settings, and deletes its schedules that it no longer declares. Yields a
    description of each change. With `is_tried` (a dry run), nothing is changed.

    Nothing changes if the server rejects one of the schedules. A schedule that an operator has paused stays paused.
    Schedules of another program whose app has the same name are left unchanged, unless `takes_over` is set. Raises
    ValueError if both programs have a schedule with the same name.
    """
    there = {
        schedule.name: schedule
        for schedule in app.client.schedules.list()
        if schedule.name.startswith(f"{app.name}.") and schedule.task.metadata.get(OWNER) == app.name
    }
    command = f"corndogs-schedules {app.module} --take-over"
    others = {name for name, schedule in there.items() if not takes_over and not _is_own(app, schedule)}
    if taken := others & {every.name for every in app.schedules.values()}:
        raise ValueError(
            f"another app named {app.name} owns the schedules {', '.join(sorted(taken))}; rename this app, or take "
            f"them over with: {command}"
        )
    checked = _check(app)
    yield from _put_queues(app, is_tried)
    yield from _put_stages(app, is_tried)
    for every in app.schedules.values():
        there.pop(every.name, None)
        zone = every.time_zone or "UTC"
        if is_tried:
            yield _preview(app, every, checked[every.name])
            continue
        done = _put(app, every)
        following = f"next {done.next_tick:%Y-%m-%d %H:%M} UTC" if done.next_tick else "never"
        yield f"{every.name}: {every.cron} {zone}, {'paused' if done.paused else following}"
    for name in there:
        if name in others:
            yield f"skipped {name}, which appears to belong to another app; if it belongs to this app, run: {command}"
            continue
        if not is_tried:
            app.client.schedules.delete(name)
        yield f"{'would delete' if is_tried else 'deleted'} {name}"


def _put_queues(app: App, is_tried: bool) -> Iterator[str]:
    for queue, settings in app.queues.items():
        if settings and is_tried:
            yield _preview_settings(f"queue {queue}", app.client.queues.get(queue).settings, settings)
        elif settings:
            app.client.queues.set(queue, **settings)
            yield _describe_settings(f"queue {queue}", settings)


def _put_stages(app: App, is_tried: bool) -> Iterator[str]:
    for (queue, stage), settings in app.stages.items():
        subject = f"stage {stage} of queue {queue}"
        if settings and is_tried:
            current = {each.stage: each for each in app.client.queues.get(queue).settings.stages}
            yield _preview_settings(subject, current.get(stage, StageSettings(stage=stage)), settings)
        elif settings:
            app.client.queues.set_stage(queue, stage, **settings)
            yield _describe_settings(subject, settings)


def _preview_settings(subject: str, current: QueueSettings | StageSettings, declared: Mapping[str, Any]) -> str:
    changes = ", ".join(queue_differences(current, declared))
    return f"would set {subject}: {changes}" if changes else f"unchanged {subject}"


def _describe_settings(subject: str, declared: Mapping[str, Any]) -> str:
    return f"{subject}: " + ", ".join(f"{name}={value}" for name, value in declared.items())


def _preview(app: App, every: Every, wanted: pb.Schedule) -> str:
    current = _read(app, "GetSchedule", pb.GetScheduleRequest(name=every.name), pb.GetScheduleResponse)
    if not current.name:
        return f"would add {every.name}: {every.cron} {every.time_zone or 'UTC'}"
    changes = ", ".join(schedule_differences(current, wanted))
    return f"would replace {every.name}: {changes}" if changes else f"unchanged {every.name}"


def _read(app: App, method: str, request: Any, response: Any) -> pb.Schedule:
    """Returns a schedule's message, which has all options of its task, unlike `Schedule`."""
    call = app.client.schedules._calls._nodes.call(f"ScheduleService/{method}", request, response, changes=False)
    schedule: pb.Schedule = run_blocking(call).schedule
    return schedule


def _request(app: App, every: Every) -> pb.PutScheduleRequest:
    task = _template(app, every)
    return app.client.schedules._calls._request(every.name, every.cron, task, every.time_zone, False, every.missed)


def _check(app: App) -> dict[str, pb.Schedule]:
    """Returns the schedules as the server would save them."""
    checked = {}
    for every in app.schedules.values():
        request = pb.CheckScheduleRequest(schedule=_request(app, every))
        try:
            checked[every.name] = _read(app, "CheckSchedule", request, pb.CheckScheduleResponse)
        except InvalidArgument as error:
            raise InvalidArgument(f"schedule {every.name}: {error}", error._code) from None
    return checked


def _template(app: App, every: Every) -> Submit:
    # A sample of function names identifies the program. Sorting by hash keeps the sample mostly stable as functions are
    # added and removed.
    functions = sorted(app.functions, key=lambda function: crc32(function.encode()))[:_NAMED]
    program = " ".join([app.module, *functions])
    return replace(every.task, metadata={**every.task.metadata, PROGRAM: program})


def _put(app: App, every: Every) -> Schedule:
    task = _template(app, every)
    return app.client.schedules.put(every.name, every.cron, task, time_zone=every.time_zone, missed=every.missed)


def _is_own(app: App, schedule: Schedule) -> bool:
    """Whether this program created a schedule: it came from the same module, with mostly the same functions."""
    metadata: Mapping[str, str] = schedule.task.metadata
    if (program := metadata.get(PROGRAM, metadata.get(RELEASED_PROGRAM))) is None:
        # Schedules that earlier versions stored name no program.
        return (
            schedule.name in {every.name for every in app.schedules.values()} or metadata.get(FUNCTION) in app.functions
        )
    module, *functions = program.split(" ")
    return module == app.module and 2 * len(app.functions.keys() & set(functions)) >= len(functions)
