"""The adapter of the Python client: see ../README.md. Its worker is `corndogs-worker`, as people run it."""

import asyncio
import json
import logging
import os
import queue
import sys
import threading
import time
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import dataclass
from datetime import date, datetime, timedelta, timezone
from decimal import Decimal
from enum import Enum
from typing import Any
from uuid import UUID

from corndogs_client import (
    AlreadyExists,
    App,
    Client,
    InvalidArgument,
    Move,
    ResourceExhausted,
    ResultMissing,
    Retry,
    RetryBackoff,
    Task,
    TaskFailed,
    TaskFilter,
    Unavailable,
    current_batch,
    current_job,
)
from corndogs_client._command import worker
from python_steps import DurableSteps, StepCalls

KINDS = {
    InvalidArgument: "invalid",
    AlreadyExists: "exists",
    ResourceExhausted: "full",
    Unavailable: "unavailable",
    TaskFailed: "failed",
    ResultMissing: "missing",
    TypeError: "arguments",
}
FLAGS = {"prefetch": "--prefetch", "max_abandoned": "--max-abandoned", "default_time_limit_s": "--time-limit", "state": "--state"}

lock = threading.Lock()
go = threading.Event()
lease = timedelta(seconds=30)


def say(**said: Any) -> None:
    with lock:
        os.write(1, json.dumps(said).encode() + b"\n")


class ShortLeases(App):
    """The command has no option for them."""

    def worker(self, *queues: str, **options: Any) -> Any:
        return super().worker(*queues, **{**options, "lease": lease})


app = ShortLeases("contract")


class Color(Enum):
    RED = "red"


@app.task(keep_result=True)
async def values(
    integer: int,
    number: float,
    text: str,
    truth: bool,
    day: date,
    moment: datetime,
    price: Decimal,
    key: UUID,
    color: Color,
    days: list[date],
    keys: dict[str, UUID],
    nothing: str | None,
) -> dict[str, Any]:
    """Says each value by its own type's means."""
    return {
        "integer": str(integer),
        "number": number * 2,
        "text": text.upper(),
        "truth": not truth,
        "day": day.isoformat(),
        "moment": moment.astimezone(timezone.utc).strftime("%Y-%m-%dT%H:%M:%SZ"),
        "price": str(price),
        "key": str(key),
        "color": color.value,
        "days": [each.isoformat() for each in days],
        "keys": {name: str(each) for name, each in keys.items()},
        "nothing": nothing,
    }


def moment_of(text: str) -> datetime:
    return datetime.fromisoformat(text.replace("Z", "+00:00"))


MADE: dict[str, Any] = {
    "day": date.fromisoformat,
    "moment": moment_of,
    "price": Decimal,
    "key": UUID,
    "color": Color,
    "days": lambda days: [date.fromisoformat(each) for each in days],
    "keys": lambda keys: {name: UUID(each) for name, each in keys.items()},
}
"""How the arguments of `values` are made: as a program has them."""


@app.task(keep_result=True)
async def act(steps: list[dict[str, Any]]) -> Any:
    """Does what a test wants of a handler."""
    task = current_job().task
    say(event="begun", task=task.uuid, attempt=task.attempt, last=current_job().is_last_attempt)
    result = None
    for step in steps:
        result = await STEPS[step["do"]](step)
    say(event="ended", task=task.uuid)
    return result


def declare_strict(**options: Any) -> None:
    app.task(name="strict", keep_result=True, handles_cancel="strict", **options)(act.function)


async def block(_: dict[str, Any]) -> None:
    go.wait()


async def spin(step: dict[str, Any]) -> None:
    end = time.monotonic() + step["s"]
    while time.monotonic() < end:
        pass


async def wait(_: dict[str, Any]) -> None:
    try:
        while not go.is_set():
            await asyncio.sleep(0.02)
    except asyncio.CancelledError:
        say(event="cancelled", task=current_job().task.uuid)
        raise


async def stay(_: dict[str, Any]) -> None:
    while not go.is_set():
        try:
            await asyncio.sleep(0.02)
        except asyncio.CancelledError:
            say(event="cancelled", task=current_job().task.uuid)


@asynccontextmanager
async def around() -> AsyncIterator[None]:
    say(event="around", task=current_job().task.uuid)
    try:
        await stay({})
        yield
    finally:
        say(event="left", task=current_job().task.uuid)


def on_dead(task: Task, _: TaskFailed) -> None:
    say(event="on_dead", task=task.uuid)
    go.wait()
    say(event="left", task=task.uuid)


async def work(step: dict[str, Any], jobs: Any = None) -> None:
    def write(event: str) -> None:
        for task in (job.task for job in jobs or [current_job()]):
            say(event=event, task=task.uuid, attempt=task.attempt, at=time.time(), finished=not cancellation)

    seconds = step["s"] if current_job().task.failed_attempts else step.get("first_s", step["s"])
    end, cancellation = time.monotonic() + seconds, None
    write("start")
    if step["mode"] == "crash":
        os._exit(9)
    while time.monotonic() < end and not (cancellation and step["mode"] == "cooperative"):
        try:
            await asyncio.sleep(end - time.monotonic())
        except asyncio.CancelledError as error:
            cancellation = error
    write("stop")
    if cancellation:
        raise cancellation


async def child(step: dict[str, Any]) -> None:
    pid = os.fork()
    if pid == 0:
        time.sleep(step["s"])  # noqa: ASYNC251
        os._exit(0)
    say(event="child", pid=pid)


async def report(step: dict[str, Any]) -> None:
    for number in range(step["times"]):
        current_job().report(number + 1, step["times"], "rows")
        await asyncio.sleep(step["s"] / step["times"])


async def log(step: dict[str, Any]) -> None:
    for number in range(step.get("times", 1)):
        # Only between lines, so that a cancellation cannot end the handler between one line and a following `stay`.
        if number:
            await asyncio.sleep(0)
        logging.getLogger("contract").info("%s %d", step["text"], number)


class MaskingFormatter(logging.Formatter):
    def format(self, record: logging.LogRecord) -> str:
        fields = getattr(record, "fields", {})
        masked = {name: "***" if name == "password" else value for name, value in fields.items()}
        return json.dumps({"level": record.levelname, "message": record.getMessage(), **masked})


class Forwarder(logging.Handler):
    """Accepts every level, and leaves the decision to another handler, as loguru's bridge does."""

    def __init__(self) -> None:
        super().__init__()
        self.console = logging.StreamHandler()
        self.console.setFormatter(MaskingFormatter())

    def emit(self, record: logging.LogRecord) -> None:
        if record.levelno >= logging.INFO:
            self.console.handle(record)


class Unprintable:
    def __str__(self) -> str:
        raise ValueError("no text")


RECORDS: dict[str, tuple[Any, ...]] = {
    "suppressed": (logging.DEBUG, {}, "hidden"),
    "masked": (logging.INFO, {"password": "hunter2"}, "signed in"),
    "fields": (logging.ERROR, {"order": 4711, "code": "card_expired"}, "payment declined"),
    "unprintable": (logging.INFO, {}, "odd value %s", Unprintable()),
}
# It isn't registered, so the worker still configures the root logger.
structured = logging.Logger("structured", logging.DEBUG)
structured.addHandler(Forwarder())


async def log_record(step: dict[str, Any]) -> None:
    level, fields, *message = RECORDS[step["case"]]
    logger = logging.getLogger("contract") if step["case"] == "unprintable" else structured
    logger.log(level, *message, extra={"fields": fields})


async def bar(step: dict[str, Any]) -> None:
    for number in range(step["times"]):
        sys.stderr.write(f"\rimporting {number + 1}/{step['times']}".ljust(80))
    sys.stderr.write("\n")


async def submit_more(step: dict[str, Any]) -> None:
    await act.using(queue=step["queue"], unique_key=step.get("unique_key", "")).asubmit([])


async def follow(step: dict[str, Any]) -> Any:
    metadata = {f"key{number}": "value" for number in range(step.get("times", 0))}
    return act.using(queue=step["queue"], state=step.get("state", ""), metadata=metadata).task([])


async def move(step: dict[str, Any]) -> Move:
    return Move(step["state"], {"steps": step["steps"]} if "steps" in step else None, step.get("priority"))


async def fail(step: dict[str, Any]) -> None:
    try:
        raise ValueError(step["cause"])
    except ValueError as error:
        raise RuntimeError(step["text"]) from error


async def fail_first(step: dict[str, Any]) -> None:
    if current_job().task.attempt <= step["times"]:
        raise RuntimeError("not yet")


async def use(step: dict[str, Any]) -> None:
    current_job().used(tokens=step["tokens"])


async def refuse(step: dict[str, Any]) -> None:
    if current_job().task.attempt <= step["times"]:
        raise Retry(timedelta(seconds=step["s"]), "too many requests", pause=step["limit"], counts=False)


async def parts(_: dict[str, Any]) -> list[Any]:
    return [part.result async for part in app.aclient.parts(current_job().task)]


async def give(step: dict[str, Any]) -> Any:
    return step["value"]


async def give_long(step: dict[str, Any]) -> str:
    return "x" * int(step["bytes"])


@dataclass
class Item:
    n: int
    mode: str


async def bulk(items: list[Item]) -> list[int | Move | Exception]:
    say(event="batch", items=[item.n for item in items])
    if items[0].mode == "work":
        await work({"s": items[0].n / 1000, "mode": "stubborn"}, current_batch())
    results: list[int | Move | Exception] = []
    for item, job in zip(items, current_batch(), strict=True):
        job.used(tokens=item.n)
        if item.mode == "raise":
            raise RuntimeError("bad batch")
        if item.mode == "wait":
            await wait({})
        failures = {"error": ValueError(f"bad item {item.n}"), "retry": Retry(timedelta(seconds=100))}
        results.append(Move("paid") if item.mode == "move" else failures.get(item.mode, 2 * item.n))
    return results


STEPS = {
    "work": work,
    "block": block,
    "spin": spin,
    "wait": wait,
    "stay": stay,
    "child": child,
    "report": report,
    "log": log,
    "log_record": log_record,
    "bar": bar,
    "submit": submit_more,
    "next": follow,
    "move": move,
    "fail": fail,
    "fail_first": fail_first,
    "use": use,
    "refuse": refuse,
    "parts": parts,
    "return": give,
    "return_long": give_long,
}
durable = DurableSteps(act, STEPS, say)
STEPS |= durable.handlers()


def filter_of(statuses: list[str] | None = None, **others: Any) -> TaskFilter:
    return TaskFilter(status=statuses, **others)


def summary(task: Task | None) -> dict[str, Any] | None:
    if task is None:
        return None
    return {"uuid": task.uuid, "status": task.status, "stage": task.stage, "arguments": json.loads(task.payload or "null")}


class Calls(StepCalls):
    """Requests that one client serves."""

    def __init__(self) -> None:
        self.client = Client()
        self.durable = durable

    async def open(self, addresses: list[str] | None = None) -> list[str]:
        await self.client.close()
        self.client = Client(addresses)
        return list(self.client.addresses)

    async def submit(self, function: str, arguments: dict[str, Any], queue: str, **options: Any) -> str:
        timeout_s, result_timeout_s = options.pop("timeout_s", None), options.pop("result_timeout_s", None)
        spans = {name[:-2]: options.pop(name) for name in list(options) if name.endswith("_s")}
        if "backoff" in spans:
            options["retry_backoff"] = RetryBackoff(timedelta(seconds=spans.pop("backoff")))
        options |= {name: timedelta(seconds=span) for name, span in spans.items()}
        if function == "values":
            arguments = {name: MADE.get(name, lambda same: same)(value) for name, value in arguments.items()}
        known = {"act": act, "values": values}[function]
        task = known.using(queue=queue, **options).task(**arguments)
        try:
            submitted = await asyncio.wait_for(self.client.submit(task), timeout_s)
        except asyncio.TimeoutError:
            raise Unavailable("the caller's deadline has passed") from None
        if result_timeout_s:
            await self.client.result(submitted, timeout=timedelta(seconds=result_timeout_s))
        return submitted.uuid

    async def submit_concurrently(self, submits: list[dict[str, Any]]) -> list[dict[str, Any]]:
        return await asyncio.gather(*(self.outcome("submit", each) for each in submits))

    async def result(self, uuid: str, timeout_s: float) -> Any:
        return await self.client.result(uuid, timeout=timedelta(seconds=timeout_s))

    async def signal(self, name: str, value: int, uuid: str = "", queue: str = "", unique_key: str = "") -> bool:
        return await self.client.signal(uuid or (queue, unique_key), name, value)

    async def get(self, uuid: str = "", queue: str = "", unique_key: str = "") -> Any:
        return summary(await self.client.get(uuid or (queue, unique_key)))

    async def cancel_all(self, everything: bool = False, **wanted: Any) -> int:
        return await self.client.tasks.cancel(filter_of(**wanted), everything=everything)

    async def requeue(self, everything: bool = False, **wanted: Any) -> int:
        return await self.client.tasks.requeue(filter_of(**wanted), everything=everything)

    async def run_now(self, everything: bool = False, **wanted: Any) -> int:
        return await self.client.tasks.run_now(filter_of(**wanted), everything=everything)

    async def rerun(self, uuid: str, arguments: Any = None) -> str:
        return (await self.client.rerun(uuid, arguments)).uuid

    async def keep_payloads(self, queue: str, value: int) -> None:
        await self.client.queues.set(queue, payload_retention=timedelta(seconds=value))

    async def list(self, order: Any = "uuid", newest_first: bool = False, **wanted: Any) -> Any:
        found = self.client.tasks.list(filter_of(**wanted), order=order, newest_first=newest_first, with_payload=True)
        return [summary(each.task) async for each in found]

    async def in_place(self, function: str, **options: Any) -> dict[str, Any]:
        declare_strict()
        app.task(name="staged", state="paid")(act.function)
        return await self.run_in_place(app, function, **options)

    async def serve(self, number: int, do: str, arguments: dict[str, Any]) -> None:
        say(id=number, **await self.outcome(do, arguments))

    async def outcome(self, do: str, arguments: dict[str, Any]) -> dict[str, Any]:
        try:
            return {"ok": await getattr(self, do)(**arguments)}
        except Exception as error:
            kind = next((name for kind, name in KINDS.items() if isinstance(error, kind)), "other")
            return {"error": {"kind": kind, "message": str(error), "reason": getattr(error, "reason", "")}}


def listen(works: "queue.Queue[dict[str, Any]]", loop: asyncio.AbstractEventLoop) -> None:
    """Reads requests until the test has ended."""
    calls = None
    # Without a buffer: its lock would be held when the interpreter ends.
    with open(0, "rb", buffering=0, closefd=False) as requests:
        while line := requests.readline():
            request = json.loads(line)
            number, do = request.pop("id"), request.pop("do")
            if do == "go":
                go.set()
                say(id=number, ok=None)
            elif do == "work":
                works.put(request)
                say(id=number, ok=None)
            else:
                calls = calls or Calls()
                asyncio.run_coroutine_threadsafe(calls.serve(number, do, request), loop)
    os._exit(0)


def main() -> None:
    global lease
    works: queue.Queue[dict[str, Any]] = queue.Queue()
    loop = asyncio.new_event_loop()
    threading.Thread(target=loop.run_forever, daemon=True).start()
    threading.Thread(target=listen, args=[works, loop], daemon=True).start()
    wanted = works.get()
    lease = timedelta(seconds=wanted["lease_s"])
    for name in set(app.functions) - set(wanted.get("functions", app.functions)):
        del app.functions[name]
    options = {"max_attempts": wanted.get("max_attempts")}
    if "time_limit_s" in wanted:
        options["time_limit"] = timedelta(seconds=wanted["time_limit_s"])
    if "act" in app.functions:
        app.task(keep_result=True, **options)(act.function)
    if "strict" in wanted.get("functions", ()):
        declare_strict(**options)
    if "batch_size" in wanted:
        app.functions.clear()
        app.batch(size=wanted["batch_size"], linger=timedelta(seconds=wanted["linger_s"]))(bulk)
    if "stage" in wanted:
        app.functions.clear()
        app.task(name="staged", queue=wanted["queue"], state=wanted["stage"], **options)(act.function)
    for name in wanted.get("hooks", ()):
        setattr(app, name, {"around": around, "on_dead": on_dead}[name])
    sys.modules["contract"] = sys.modules["__main__"]
    command = ["corndogs-worker", "contract:app", "-q", wanted["queue"]]
    sys.argv = [*command, "-c", str(wanted["concurrency"]), "--grace", str(wanted["grace_s"])]
    sys.argv += [f"{flag}={wanted[name]}" for name, flag in FLAGS.items() if name in wanted]
    for name, weight in wanted.get("queue_weights", {}).items():
        sys.argv += ["--queue-weight", f"{name}={weight}"]
    worker()


if __name__ == "__main__":
    main()
