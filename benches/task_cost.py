"""Accounts for the work that an otherwise idle node does for one task.

python benches/task_cost.py BINARY [--tasks N] [--only WORKLOAD ...] [--profiles DIR]

It needs Linux, valgrind, and perf with permission to read tracepoints. Instructions, wakeups and system calls are counts,
so they are comparable between runs on a noisy machine. CPU time is comparable only on an idle one. The counts include
periodic work, of which each task has a larger share while valgrind slows the node down.
"""

import argparse
import asyncio
import contextlib
import os
import re
import signal
import subprocess
import sys
import tempfile
import time
from collections import Counter
from collections.abc import Awaitable, Callable, Iterator
from pathlib import Path

import grpc
from corndogs_client import Client, Job, Submit, SyncClient, Worker
from corndogs_client._proto import corndogs_pb2 as pb
from google.protobuf.message import Message

sys.path.insert(0, str(Path(__file__).resolve().parents[1] / "tests/python/support"))
from servers import environment, free_ports, is_ready

WARM_UP_TASKS = 300
PAYLOAD = "x" * 128
LAYERS = {
    "HTTP and gRPC": r"hyper\w*|h2|http\w*|tonic\w*|tower\w*|axum\w*",
    "API": r"corndogs_(server|net)",
    "protobuf": r"prost\w*|corndogs_protocol",
    "node": r"corndogs_(cluster|clock|log)",
    "openraft": r"openraft\w*",
    "state machine and store": r"corndogs_engine|sled|bincode",
    "tokio": r"tokio\w*|mio|futures\w*",
    "allocator": r"_?mi_\w+|__rust\w*",
}
OTHER_LAYER = "standard library and others"
TASK_POLL = "tokio::runtime::task::raw::poll"

Workload = Callable[[SyncClient, int], Callable[[], None]]
"""Prepares so many tasks, and returns the part to be measured."""


def serial_submits(client: SyncClient, tasks: int) -> Callable[[], None]:
    def run() -> None:
        for _ in range(tasks):
            client.submit(Submit(queue="submits", payload=PAYLOAD))

    return run


def serial_deliveries(client: SyncClient, tasks: int) -> Callable[[], None]:
    """One slot drains a backlog, so each log entry has one completion and the next claim."""
    for _ in range(tasks):
        client.submit(Submit(queue="deliveries", payload=PAYLOAD))

    async def drain() -> None:
        left = tasks

        async def handle(_: Job[str]) -> None:
            nonlocal left
            left -= 1
            if not left:
                worker.stop()

        async with Client(client.addresses) as connection:
            worker: Worker[str] = Worker(connection, "deliveries", handle, concurrency=1)
            await worker.run(handle_signals=False)

    return lambda: asyncio.run(drain())


def unary_lifecycles(client: SyncClient, tasks: int) -> Callable[[], None]:
    """64 clients of a generated stub each submit, claim and complete one task at a time."""

    async def repeat(channel: grpc.aio.Channel, numbers: Iterator[int]) -> None:
        def call(name: str, request: Message) -> Awaitable[bytes]:
            return channel.unary_unary(f"/corndogs.v1alpha1.CorndogsService/{name}")(request.SerializeToString())

        for _ in numbers:
            await call("SubmitTask", pb.SubmitTaskRequest(queue="unary", payload=PAYLOAD.encode()))
            task = pb.GetNextTaskResponse.FromString(await call("GetNextTask", pb.GetNextTaskRequest(queue="unary"))).task
            await call("CompleteTask", pb.CompleteTaskRequest(uuid=task.uuid, attempt=task.attempt))

    async def run() -> None:
        numbers = iter(range(tasks))
        async with grpc.aio.insecure_channel(client.addresses[0]) as channel:
            await asyncio.gather(*(repeat(channel, numbers) for _ in range(64)))

    return lambda: asyncio.run(run())


WORKLOADS = {"submit": serial_submits, "delivery": serial_deliveries, "unary": unary_lifecycles}
TITLES = {"submit": "Submit", "delivery": "Delivery and completion", "unary": "Three calls, 64 clients"}


@contextlib.contextmanager
def node(command: list[str], workload: Workload) -> Iterator[tuple[int, SyncClient]]:
    """A new node that has warmed up: its process id, and a client."""
    port, http_port = free_ports(2)
    with tempfile.TemporaryDirectory() as data:
        options = ["run", "--data-dir", data, "--listen", f"127.0.0.1:{port}", "--http-listen", f"127.0.0.1:{http_port}"]
        with subprocess.Popen([*command, *options], env=environment(), stderr=subprocess.DEVNULL) as process:
            try:
                assert is_ready(process, http_port), "the node did not start"
                with SyncClient(f"127.0.0.1:{port}") as client:
                    workload(client, WARM_UP_TASKS)()
                    yield process.pid, client
            finally:
                process.kill()


def instructions(binary: str, workload: Workload, tasks: int, profile: Path) -> Counter[str]:
    valgrind = ["valgrind", "--tool=callgrind", "--instr-atstart=no", "--compress-strings=no", f"--callgrind-out-file={profile}"]
    with node([*valgrind, binary], workload) as (pid, client):
        run = workload(client, tasks)
        subprocess.run(["callgrind_control", "--instr=on", str(pid)], check=True, capture_output=True)
        run()
        subprocess.run(["callgrind_control", "--dump", str(pid)], check=True, capture_output=True)
    return read_profile(Path(f"{profile}.1"))


def read_profile(profile: Path) -> Counter[str]:
    """Attributes each function's own instructions to the crate that defines it."""
    counts: Counter[str] = Counter()
    layer = callee = ""
    lines = iter(profile.read_text(errors="replace").splitlines())
    for line in lines:
        key, _, value = line.partition("=")
        if key == "fn":
            layer = next((name for name, crates in LAYERS.items() if re.match(rf"[<&]*({crates})\b", value)), OTHER_LAYER)
        elif key == "cfn":
            callee = value
        elif key == "calls":
            counts["task wakeups"] += int(value.split()[0]) if callee.startswith(TASK_POLL) else 0
            # The next line is the callee's cost.
            next(lines)
        elif cost := re.fullmatch(r"[\d+*-]+ (\d+)", line):
            counts["instructions"] += int(cost[1])
            counts[f"instructions: {layer}"] += int(cost[1])
    return counts


def thread_times(pid: int) -> Counter[str]:
    times: Counter[str] = Counter()
    for thread in Path(f"/proc/{pid}/task").iterdir():
        with contextlib.suppress(OSError):
            name = (thread / "comm").read_text().strip()
            role = "node thread" if thread.name == str(pid) else "log thread" if name == "log" else "other threads"
            times[f"CPU µs: {role}"] += int((thread / "schedstat").read_text().split()[0]) // 1000
            switches = re.search(r"^voluntary_ctxt_switches:\s+(\d+)", (thread / "status").read_text(), re.M)
            times["thread wakeups"] += int(switches[1]) if switches else 0
    times["CPU µs"] = sum(count for name, count in times.items() if name.startswith("CPU"))
    return times


def cpu_time(binary: str, workload: Workload, tasks: int) -> Counter[str]:
    with node([binary], workload) as (pid, client):
        run = workload(client, tasks)
        before = thread_times(pid)
        run()
        return thread_times(pid) - before


def system_calls(binary: str, workload: Workload, tasks: int, report: Path) -> Counter[str]:
    with node([binary], workload) as (pid, client):
        run = workload(client, tasks)
        with subprocess.Popen(["perf", "trace", "--summary", "--pid", str(pid), "--output", report]) as perf:
            while not any("perf_event" in os.readlink(fd) for fd in Path(f"/proc/{perf.pid}/fd").iterdir() if fd.exists()):
                assert perf.poll() is None, "perf cannot trace system calls"
                time.sleep(0.1)
            time.sleep(1)
            run()
            perf.send_signal(signal.SIGINT)
    counts: Counter[str] = Counter()
    for name, calls in re.findall(r"^\s+([a-z]\w+)\s+(\d+)\s+\d+\s+[\d.]+ ", report.read_text(), re.M):
        counts["system calls"] += int(calls)
        counts[f"system calls: {name}"] += int(calls)
    return counts


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binary")
    parser.add_argument("--tasks", type=int, default=1000)
    parser.add_argument("--profiles", type=Path, metavar="DIR", help="keep the profiles here, for callgrind_annotate")
    parser.add_argument("--only", nargs="+", choices=WORKLOADS, default=list(WORKLOADS))
    options = parser.parse_args()
    columns = []
    with tempfile.TemporaryDirectory() as scratch:
        for name in options.only:
            run, file = (options.binary, WORKLOADS[name], options.tasks), (options.profiles or Path(scratch)) / name
            columns.append(cpu_time(*run) + instructions(*run, file) + system_calls(*run, file.with_suffix(".trace")))
    print(f"| For each task | {' | '.join(TITLES[name] for name in options.only)} |\n|---|{'--:|' * len(columns)}")
    for row in sorted(set().union(*columns)):
        means = [column[row] / options.tasks for column in columns]
        if max(means) >= 0.1:
            print(f"| {row} | {' | '.join(f'{mean:,.{1 if mean < 100 else 0}f}' for mean in means)} |")


if __name__ == "__main__":
    main()
