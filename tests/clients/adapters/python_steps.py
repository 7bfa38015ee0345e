"""The Python adapter's durable steps: see ../programs.md. It looks names up at use, so that it runs on released clients."""

import asyncio
import itertools
from collections.abc import Callable
from concurrent.futures import Future
from contextlib import nullcontext
from contextvars import ContextVar
from dataclasses import replace
from datetime import timedelta
from typing import Any

import corndogs_client as corndogs
from corndogs_client import current_job

Step = dict[str, Any]
shared: ContextVar[list[int]] = ContextVar("shared")


class EffectError(Exception):
    """An error that the suite has asked for."""


class Throttled(corndogs.Retry, EffectError):
    """The same, of an effect with `throttles`."""


def seconds(number: float | None) -> timedelta | None:
    return None if number is None else timedelta(seconds=number)


def kind_of(error: Exception) -> str | None:
    kinds = {"Canceled": "canceled", "ChildFailed": "child", "StepFailed": "step", "EffectError": "step"}
    return next((kinds[each.__name__] for each in type(error).__mro__ if each.__name__ in kinds), None)


class DurableSteps:
    """Has a method `do_NAME` for each step."""

    def __init__(self, act: Any, all_steps: dict[str, Any], say: Callable[..., None]) -> None:
        self.act = act
        self.all_steps = all_steps
        self.say = say
        self.prompts: dict[int, Future[int]] = {}
        self.numbers = itertools.count(1)

    def handlers(self) -> dict[str, Any]:
        return {name.removeprefix("do_"): getattr(self, name) for name in dir(self) if name.startswith("do_")}

    async def run(self, steps: list[Step] | None) -> Any:
        return (await self.do_list({"steps": steps}))[-1] if steps else None

    async def prompt(self, step: Step, **fields: Any) -> int:
        task, number = current_job().task, next(self.numbers)
        response = self.prompts[number] = Future()
        self.say(event="prompt", prompt=number, task=task.uuid, attempt=task.attempt, tag=step["tag"], **fields)
        return await asyncio.wrap_future(response)

    def child(self, step: Step, steps: list[Step]) -> Any:
        task = self.act.using(queue=step["queue"], max_attempts=step.get("max_attempts", 1)).task(steps)
        return replace(task, metadata={"function": step.get("function", "act")})

    def alternative(self, step: Step) -> Any:
        match step["do"]:
            case "wait_signal":
                return corndogs.Signal(step["name"], int)
            case "sleep":
                return corndogs.Sleep(step["name"], seconds(step["s"]))
            case "receive":
                return corndogs.Message(step["name"], step["topic"], int)
        return corndogs.Child(step["name"], self.child(step, step["steps"]))

    async def do_step(self, step: Step) -> Any:
        job = current_job()

        async def run() -> Any:
            self.say(event="step", task=job.task.uuid, name=step["name"], key=job.step_key)
            await asyncio.sleep(step.get("s", 0))
            return step["value"]

        return await job.astep(step["name"], run)

    async def do_effect(self, step: Step) -> int:
        job = current_job()

        async def run() -> int:
            try:
                value = await self.prompt(step, key=job.step_key)
            except asyncio.CancelledError:
                if step.get("cooperative"):
                    return -1
                raise
            except EffectError as error:
                raise Throttled(seconds(600), str(error), counts=False) if step.get("throttles") else error from None
            while step.get("until_cancel") and not job.cancel_requested:
                await asyncio.sleep(0.02)
            return value

        if "max_attempts" not in step and "backoff_s" not in step:
            return await job.astep(step["name"], run)
        backoff = corndogs.RetryBackoff(seconds(step.get("backoff_s", 1)))
        timeout = {"timeout": seconds(step["timeout_s"])} if "timeout_s" in step else {}
        attempts = {"max_attempts": step["max_attempts"]} if "max_attempts" in step else {}
        return await job.retrying(backoff=backoff, **attempts, **timeout).astep(step["name"], run)

    async def do_show(self, step: Step) -> Any:
        value = await self.run(step.get("steps"))
        await self.prompt(step, value=value)
        return value

    async def do_list(self, step: Step) -> list[Any]:
        return [await self.all_steps[each["do"]](each) for each in step.get("steps", ())]

    async def do_together(self, step: Step) -> Any:
        semaphore = asyncio.Semaphore(step["limit"]) if step.get("limit") else nullcontext()

        async def branch(each: Step) -> Any:
            async with semaphore:
                return await self.run([each])

        branches = map(branch, step["steps"])
        if step.get("group") and hasattr(asyncio, "TaskGroup"):
            try:
                async with asyncio.TaskGroup() as group:
                    tasks = list(map(group.create_task, branches))
            except Exception as errors:
                raise errors.exceptions[0] from None
            return [task.result() for task in tasks]
        outcomes = await asyncio.gather(*branches, return_exceptions=step.get("settles", False))
        if errors := [each for each in outcomes if isinstance(each, BaseException)]:
            raise min(errors, key=lambda error: isinstance(error, Exception))
        return outcomes

    async def do_shared(self, step: Step) -> Any:
        shared.set([])
        return await self.run(step["steps"])

    async def do_push(self, step: Step) -> None:
        shared.get().append(step["value"])

    async def do_pushed(self, _: Step) -> list[int]:
        return list(shared.get())

    async def do_undo(self, step: Step) -> None:
        for position, item in enumerate(shared.get()[::-1]):
            name = f"{step['name']}-{item if step.get('by_item') else position}"
            await self.do_effect({"name": name, "tag": f"{step['tag']}-{item}", "max_attempts": 3})

    async def do_try(self, step: Step) -> Any:
        try:
            return await self.run(step.get("steps"))
        except Exception as error:
            if kind_of(error) not in step["catch"] or (step.get("if_last") and not current_job().is_last_attempt):
                raise
            value = await self.run(step["catch"][kind_of(error)])
            if step.get("rethrow"):
                raise
            return value

    async def do_wait_signal(self, step: Step) -> Any:
        await asyncio.sleep(step.get("after_s", 0))
        try:
            return await current_job().await_(step["name"], int, timeout=seconds(step.get("timeout_s")), default="timeout")
        except BaseException:
            if not step.get("swallow"):
                raise

    async def do_sleep(self, step: Step) -> None:
        await current_job().asleep(step["name"], seconds(step["s"]))

    async def do_call(self, step: Step) -> Any:
        return await current_job().acall(step["name"], self.child(step, step["steps"]))

    async def do_call_all(self, step: Step) -> Any:
        return await current_job().acall_all(step["name"], [self.child(step, each) for each in step["children"]])

    async def do_first(self, step: Step) -> Any:
        return (await current_job().afirst(step["name"], *(corndogs.Signal(name, int) for name in step["signals"])))._asdict()

    async def do_race(self, step: Step) -> list[Any]:
        winner = await current_job().afirst(step["name"], *map(self.alternative, step["of"]))
        return [*winner, await self.run(step.get("then", {}).get(winner.name))]

    async def do_start(self, step: Step) -> None:
        await current_job().astart(step["name"], self.child(step, step["steps"]))

    async def do_cancel_child(self, step: Step) -> bool:
        return await current_job().acancel_child(step["name"])

    async def do_uncancelable(self, step: Step) -> Any:
        with current_job().uncancelable():
            return await self.run(step.get("steps"))

    async def do_receive(self, step: Step) -> Any:
        timeout = seconds(step.get("timeout_s"))
        return await current_job().areceive(step["name"], step["topic"], int, timeout=timeout, default="timeout")

    async def do_reply(self, step: Step) -> None:
        await current_job().areply(step["name"], step["value"])

    async def do_publish(self, step: Step) -> None:
        await current_job().apublish(step["name"], step["value"])

    async def do_patched(self, step: Step) -> bool:
        return await current_job().apatched(step["name"])

    async def do_continue(self, step: Step) -> Any:
        return self.act.using(queue=step["queue"], unique_key=step["unique_key"]).task(step["steps"])


def target(uuid: str = "", queue: str = "", unique_key: str = "") -> Any:
    return uuid or (queue, unique_key)


def virtual_input(given: dict[str, Any]) -> Any:
    at = seconds(given["at_s"])
    if "signal" in given:
        return corndogs.SignalAt(at, given["signal"], given["value"])
    return corndogs.MessageAt(at, given["topic"], given["value"]) if "topic" in given else corndogs.CancelAt(at)


class StepCalls:
    """The requests about durable steps."""

    client: corndogs.Client
    durable: DurableSteps

    async def respond(self, prompt: int, value: int = 0, error: str | None = None) -> None:
        response = self.durable.prompts.pop(prompt, None)
        if response is None or not response.set_running_or_notify_cancel():
            return
        if error is None:
            response.set_result(value)
        else:
            response.set_exception(EffectError(error))

    async def send(
        self, topic: str, value: int, steps: Any = None, timeout_s: Any = None, idempotency_key: Any = None, **task: str
    ) -> dict[str, Any]:
        to = target(**task) if steps is None else self.durable.act.using(**task).task(steps)
        receipt = await self.client.send(to, topic, value, idempotency_key=idempotency_key)
        reply = None if timeout_s is None else await self.client.reply(receipt, int, timeout=seconds(timeout_s))
        return {"uuid": receipt.uuid, "reply": reply}

    async def value(self, name: str, timeout_s: float = 0, prefix: bool = False, **task: str) -> int:
        return await self.client.value(target(**task), name, int, timeout=seconds(timeout_s), prefix=prefix)

    async def steps(self, uuid: str) -> list[dict[str, str]]:
        return [{"name": step.name, "source": step.source} for step in await self.client.steps(uuid)]

    async def cancel(self, uuid: str, **options: bool) -> None:
        await self.client.cancel(uuid, **options)

    async def run_in_place(
        self, app: corndogs.App, function: str, steps: list[Step], inputs: Any = (), replay: bool = False
    ) -> dict[str, Any]:
        with app.in_place(inputs=list(map(virtual_input, inputs)), replay=replay):
            try:
                task = await app.functions[function].using(max_attempts=1).asubmit(steps)
                if task.current_state != "completed":
                    return {"state": task.current_state}
                return {"state": "completed", "result": await app.aresult(task)}
            except corndogs.TaskFailed as error:
                return {"state": error.state}
            except Exception as error:
                return {"state": "dead", "error": str(error)}
