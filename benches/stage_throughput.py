"""Measures how fast workers drain a backlog through one stage and through two, with and without limits.

python benches/stage_throughput.py [NAME=]BINARY ...

Each measurement starts a new node. Ratios are computed round by round, relative to the first binary. The workers are
one Python process, which can limit the rate, so the table also has the server's CPU time.
"""

import argparse
import asyncio
import itertools
import os
import statistics
import sys
import tempfile
import time
import uuid
from pathlib import Path
from typing import Any

import grpc
import psutil
from corndogs_client._proto import corndogs_pb2 as pb
from corndogs_client._proto.queues_pb2 import SetQueueRequest

sys.path.append(str(Path(__file__).with_name("cloud")))
from servers import free_ports, node_command, running, wait_until_succeeds

SERVICE = "/corndogs.v1alpha1.CorndogsService/"
STREAM_SLOTS, PLAIN_WORKERS, ACCOUNTS = 64, 8, 200
# The last state is where tasks rest; an empty one completes them.
PIPELINES = {"one stage": ["new", ""], "two stages": ["new", "paid", ""], "two, and a resting state": ["new", "paid", "shipped"]}
ORDERED = {"order_by": ["account"], "stage": {"stage": "shipped", "releases_key": True}}
LIMITS: dict[str, dict[str, Any]] = {"none": {}, "concurrency": {"max_in_flight": 32}, "ordering key": ORDERED}


class Trial:
    def __init__(self, channel: grpc.aio.Channel, states: list[str], tasks: int) -> None:
        self.channel, self.states, self.left = channel, states, tasks
        self.drained = asyncio.Event()

    async def call(self, method: str, request: Any, response: Any = None) -> Any:
        parse = response.FromString if response else None
        return await self.channel.unary_unary(SERVICE + method, type(request).SerializeToString, parse)(request)

    def end_stage(self, task: pb.Task, stage: int) -> pb.UpdateTaskRequest | pb.CompleteTaskRequest:
        self.left -= stage == len(self.states) - 2
        if self.left == 0:
            self.drained.set()
        if state := self.states[stage + 1]:
            return pb.UpdateTaskRequest(uuid=task.uuid, attempt=task.attempt, new_state=state)
        return pb.CompleteTaskRequest(uuid=task.uuid, attempt=task.attempt)

    async def stream(self, stage: int) -> None:
        work = self.channel.stream_stream(SERVICE + "Work", pb.WorkRequest.SerializeToString, pb.WorkResponse.FromString)()
        claim = pb.GetNextTaskRequest(queue="orders", current_state=self.states[stage])
        await work.write(pb.WorkRequest(hello=pb.WorkHello(claim=claim, session=str(uuid.uuid4())), credit=STREAM_SLOTS))
        done, field = 0, "update" if self.states[stage + 1] else "complete"
        async for response in work:
            acts = [pb.WorkAct(id=done + n + 1, **{field: self.end_stage(task, stage)}) for n, task in enumerate(response.tasks)]
            done += len(acts)
            if acts:
                await work.write(pb.WorkRequest(acts=acts, credit=STREAM_SLOTS + done))

    async def claim_next(self, stage: int) -> None:
        claim = pb.GetNextTaskRequest(queue="orders", current_state=self.states[stage], wait_ms=5000)
        method, response = ("UpdateTask", pb.UpdateTaskResponse) if self.states[stage + 1] else ("CompleteTask", pb.CompleteTaskResponse)
        while True:
            task = (await self.call("GetNextTask", claim, pb.GetNextTaskResponse)).task
            while task.uuid:
                request = self.end_stage(task, stage)
                request.claim_next.CopyFrom(claim)
                task = (await self.call(method, request, response)).claimed_task

    async def fill(self, limit: str) -> None:
        await self.call("SetQueue", SetQueueRequest(queue="orders", **LIMITS[limit]))
        tasks = [pb.SubmitTaskRequest(queue="orders", current_state="new", metadata={"account": str(n % ACCOUNTS)}) for n in range(self.left)]
        for start in range(0, len(tasks), 1000):
            await self.call("SubmitTasks", pb.SubmitTasksRequest(tasks=tasks[start : start + 1000]))


async def measure(binary: str, way: str, pipeline: str, limit: str, tasks: int) -> tuple[float, float]:
    """Returns the tasks per second, and the server's CPU time per task in microseconds."""
    port, http_port = free_ports(2)
    with tempfile.TemporaryDirectory() as folder, running(node_command(binary, Path(folder, "data"), port, http_port), Path(folder, "log")) as pid:
        wait_until_succeeds(binary, "task", "submit", "-a", f"127.0.0.1:{port}", "-q", "warm-up")
        async with grpc.aio.insecure_channel(f"127.0.0.1:{port}", [("grpc.enable_http_proxy", 0)]) as channel:
            trial, server = Trial(channel, PIPELINES[pipeline], tasks), psutil.Process(pid)
            await trial.fill(limit)
            start, cpu = time.monotonic(), sum(server.cpu_times()[:2])
            stages = list(range(len(trial.states) - 1)) * (1 if way == "stream" else PLAIN_WORKERS)
            workers = [asyncio.create_task(getattr(trial, way)(stage)) for stage in stages]
            await asyncio.wait_for(trial.drained.wait(), 300)
            result = tasks / (time.monotonic() - start), (sum(server.cpu_times()[:2]) - cpu) / tasks * 1e6
            for worker in workers:
                worker.cancel()
            return result


async def main(binaries: dict[str, str], rounds: int, tasks: int) -> None:
    print("| workers | pipeline | limit | binary | tasks/s | ratio (min-max) | server's CPU per task, µs |\n|---|---|---|---|--:|--:|--:|")
    for way, pipeline, limit in itertools.product(("stream", "claim_next"), PIPELINES, LIMITS):
        results: dict[str, list[tuple[float, float]]] = {name: [] for name in binaries}
        for _, name in itertools.product(range(rounds), binaries):
            results[name].append(await measure(binaries[name], way, pipeline, limit, tasks if way == "stream" else tasks // 10))
        for name, values in results.items():
            ratios = [rate / base for (rate, _), (base, _) in zip(values, next(iter(results.values())), strict=True)]
            rate, cpu = map(statistics.median, zip(*values, strict=True))
            ratio = f"{statistics.median(ratios):.2f} ({min(ratios):.2f}-{max(ratios):.2f})"
            print(f"| {way} | {pipeline} | {limit} | {name} | {rate:,.0f} | {ratio} | {cpu:.0f} |", flush=True)


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("binaries", nargs="+", metavar="[NAME=]BINARY")
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--tasks", type=int, default=20_000, help="the backlog for streams; plain workers get a tenth")
    options = parser.parse_args()
    named = {text.split("=", 1)[0]: os.path.abspath(text.split("=", 1)[-1]) for text in options.binaries}
    asyncio.run(main(named, options.rounds, options.tasks))
