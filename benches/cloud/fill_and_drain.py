"""Fills ext4 volumes with a backlog, drains it, and waits until submits are accepted again. Needs root."""

import argparse
import asyncio
import contextlib
import itertools
import os
import shutil
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import grpc
from corndogs_client import RAW, Client, Job, Worker
from corndogs_client._proto import corndogs_pb2 as pb
from corndogs_client._proto.looking_pb2 import ListTasksRequest
from servers import free_ports, node_command, running, wait_until_succeeds

BACKLOG, KEPT = "backlog", "kept"
BATCH_BYTES = 1_000_000
RETRY_SECONDS = 0.2
RETURNED_SHARE = 0.5


@dataclass
class _Node:
    volume: Path
    address: str
    pid: int

    def free_mib(self) -> int:
        return shutil.disk_usage(self.volume).free >> 20

    def peak_rss_mib(self) -> int:
        return int(Path(f"/proc/{self.pid}/status").read_text().split("VmHWM:")[1].split()[0]) >> 10

    def usage(self) -> str:
        du = subprocess.run("du -sk *", shell=True, cwd=self.volume / "data/group-0", capture_output=True, text=True)
        sizes = [(name, int(kib) >> 10) for kib, name in map(str.split, du.stdout.splitlines())]
        return "".join(f"{name} {mib}, " for name, mib in sizes if mib) + f"free {self.free_mib()}"


@contextlib.contextmanager
def _cluster(options: argparse.Namespace, folder: Path) -> Iterator[list[_Node]]:
    ports, nodes = free_ports(3 * options.nodes), []
    public, http, peers = (ports[i::3] for i in range(3))
    members = ",".join(f"{n + 1}=127.0.0.1:{port}" for n, port in enumerate(peers))
    with contextlib.ExitStack() as stack:
        for n in range(options.nodes):
            volume, image, log = (folder / f"node-{n + 1}{suffix}" for suffix in ("", ".img", ".log"))
            volume.mkdir()
            subprocess.check_output(["mkfs.ext4", "-q", "-m", "0", "-b", "4096", image, f"{options.volume_mib}M"])
            subprocess.check_call(["mount", "-o", "loop", image, volume])
            stack.callback(subprocess.check_call, ["umount", volume])
            command = node_command(options.binary, volume / "data", public[n], http[n])
            if options.nodes > 1:
                command += ["--node-id", n + 1, "--peer-listen", f"127.0.0.1:{peers[n]}", "--members", members]
            nodes.append(_Node(volume, f"127.0.0.1:{public[n]}", stack.enter_context(running(command, log))))
        try:
            for node in nodes:
                wait_until_succeeds(options.binary, "task", "submit", "-a", node.address, "-q", "probe")
            yield nodes
        except BaseException:
            for node in nodes:
                print(*node.volume.with_suffix(".log").read_text().splitlines()[-15:], sep="\n", file=sys.stderr)
                with contextlib.suppress(OSError):
                    print(f"{node.volume.name}, MiB: {node.usage()}\n", file=sys.stderr)
            raise


class _Trial:
    def __init__(self, options: argparse.Namespace, nodes: list[_Node]) -> None:
        self.options, self.nodes = options, nodes
        settings = [("grpc.max_receive_message_length", -1), ("grpc.enable_http_proxy", 0)]
        self.channels = itertools.cycle([grpc.aio.insecure_channel(node.address, settings) for node in nodes])
        self.batch = max(1, min(1000, BATCH_BYTES // options.payload_bytes))
        self.numbers, self.noise = itertools.count(), os.urandom(BATCH_BYTES + options.payload_bytes)
        self.missing: set[int] = set()
        self.kept: set[int] = set()
        self.progress_at, self.error, self.least_free = time.monotonic(), "", options.volume_mib

    def payload(self, number: int) -> bytes:
        start = number % BATCH_BYTES
        return number.to_bytes(8, "big") + self.noise[start : start + self.options.payload_bytes - 8]

    def receive(self, payload: bytes) -> None:
        """A task that returns with a wrong payload stays missing."""
        number = int.from_bytes(payload[:8], "big")
        if number in self.missing and payload == self.payload(number):
            self.missing.remove(number)
            self.progress_at = time.monotonic()

    async def call_once(self, request: Any, key: str = "", channel: grpc.aio.Channel | None = None) -> Any:
        """Returns None after an error."""
        name = type(request).__name__.removesuffix("Request")
        method: Any = (channel or next(self.channels)).unary_unary(f"/corndogs.v1alpha1.CorndogsService/{name}")
        try:
            response = await method(request.SerializeToString(), metadata=[("idempotency-key", key)] if key else [])
            return getattr(pb, f"{name}Response").FromString(response)
        except grpc.aio.AioRpcError as error:
            self.error = f"{name}: {error.details()}"
            await asyncio.sleep(RETRY_SECONDS)
            return None

    async def call(self, request: Any, channel: grpc.aio.Channel | None = None) -> Any:
        key = os.urandom(16).hex()
        while True:
            if response := await self.call_once(request, key, channel):
                return response

    async def count(self) -> int:
        return int((await self.call(pb.GetTaskStateCountsRequest(queue=BACKLOG))).count)

    async def produce(self) -> None:
        while time.monotonic() - self.progress_at < self.options.full_seconds:
            numbers, request = list(itertools.islice(self.numbers, self.batch)), pb.SubmitTasksRequest()
            kept = {number for number in numbers if self.options.keep and number % 100 == 0}
            for number in numbers:
                request.tasks.add(queue=KEPT if number in kept else BACKLOG, payload=self.payload(number))
            if await self.call_once(request):
                self.missing.update(numbers)
                self.kept |= kept
                self.progress_at = time.monotonic()

    async def read(self, queue: str) -> None:
        request = ListTasksRequest(filter={"queue": queue}, page_size=self.batch, with_payload=True)
        while True:
            page = await self.call(request)
            for listed in page.tasks:
                self.receive(listed.task.payload)
            if not page.next_page_token:
                return
            request.page_token = page.next_page_token

    async def consume(self) -> None:
        claim = pb.GetNextTaskRequest(queue=BACKLOG, override_timeout=2 * self.options.timeout)
        while tasks := (await self.call(pb.GetNextTasksRequest(next=claim, max_tasks=self.batch))).tasks:
            for task in tasks:
                self.receive(task.payload)
            leases = [{"uuid": task.uuid, "attempt": task.attempt} for task in tasks]
            if self.options.drain == "dead":
                failure: dict[str, Any] = {"retry_after": -1, "error_details": {"stack_trace": "frame\n" * 500}}
                await asyncio.gather(*(self.call(pb.FailTaskRequest(**lease, **failure)) for lease in leases))
            else:
                await self.call(pb.CompleteTasksRequest(tasks=leases))

    async def work(self) -> None:
        async def handle(job: Job[bytes]) -> None:
            self.receive(job.payload)

        async with Client([node.address for node in self.nodes], codec=RAW) as client:
            worker = Worker(client, BACKLOG, handle, concurrency=32, codec=RAW)
            run = asyncio.create_task(worker.run())
            while not run.done() and await self.count():
                await asyncio.wait([run], timeout=RETRY_SECONDS)
            worker.stop()
            await run

    async def purge(self, *arguments: str) -> None:
        command = [self.options.binary, *arguments, "--yes", "-a", self.nodes[0].address]
        process = await asyncio.create_subprocess_exec(*command, stdout=subprocess.DEVNULL)
        try:
            left = await self.count()
            while process.returncode is None:
                await asyncio.sleep(RETRY_SECONDS)
                if left > (left := await self.count()):
                    self.progress_at = time.monotonic()
        finally:
            if process.returncode is None:
                process.kill()
        assert process.returncode == 0, "the purge failed"

    async def drain(self) -> None:
        if self.options.drain == "worker":
            await self.work()
        elif self.options.drain == "purge":
            await self.purge("queue", "purge", BACKLOG)
        else:
            await asyncio.gather(*(self.consume() for _ in range(self.options.consumers)))
        if self.options.drain == "dead":
            await self.purge("dead", "purge", "-q", BACKLOG)
        assert await self.count() == 0, "tasks remain after the drain"

    async def wait_for_space(self) -> None:
        """Stored claims keep their payloads for a minute, and a fill that began before then would add few tasks."""
        while min(node.free_mib() for node in self.nodes) < self.options.volume_mib * RETURNED_SHARE:  # noqa: ASYNC110
            await asyncio.sleep(RETRY_SECONDS)

    async def phase(self, name: str, *work: Any) -> float:
        """Returns the duration of the coroutines, and fails if they stop making progress."""
        start = self.progress_at = time.monotonic()
        future = asyncio.gather(*work)
        while not future.done():
            await asyncio.wait([future], timeout=0.02)
            self.least_free = min(self.least_free, *(node.free_mib() for node in self.nodes))
            if time.monotonic() - self.progress_at > self.options.timeout:
                future.cancel()
                await asyncio.gather(future, return_exceptions=True)
                raise AssertionError(
                    f"{name} is stuck, with {len(self.missing)} tasks unread; last error: {self.error}"
                )
        future.result()
        return time.monotonic() - start

    async def cycle(self, number: int) -> None:
        options = self.options
        self.missing, self.least_free = set(self.kept), options.volume_mib
        for node in self.nodes:
            Path(f"/proc/{node.pid}/clear_refs").write_text("5")  # noqa: ASYNC240 (resets the peak RSS)
        await self.phase("the fill", *(self.produce() for _ in range(options.producers)))
        assert self.missing - self.kept, f"no submit was accepted: {self.error}"
        share = len(self.missing) * options.payload_bytes / (options.volume_mib << 20)
        print(f"cycle {number}: {len(self.missing)} tasks, {share:.1%} of the volume in payloads\n  {self.error}")
        print("  full, MiB:", " | ".join(node.usage() for node in self.nodes), flush=True)
        if options.drain == "purge":
            await self.phase("listing the backlog", self.read(BACKLOG))
        drained = await self.phase("the drain", self.drain())
        probe = pb.SubmitTaskRequest(queue="probe")
        resumed = await self.phase("the next submit", *(self.call(probe, next(self.channels)) for _ in self.nodes))
        await self.phase("the return of the space", self.wait_for_space())
        print("  afterwards, MiB:", " | ".join(node.usage() for node in self.nodes))
        await self.phase("listing the kept tasks", self.read(KEPT))
        assert not self.missing, f"{len(self.missing)} acknowledged tasks are lost or have a wrong payload"
        memory = max(node.peak_rss_mib() for node in self.nodes)
        print(f"  least free {self.least_free} MiB, drain {drained:.1f} s, ", end="")
        print(f"submits resume after {resumed:.1f} s, peak RSS {memory} MiB", flush=True)


def _parse_options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.ArgumentDefaultsHelpFormatter)
    add = parser.add_argument
    add("binary", type=os.path.abspath)
    add("--volume-mib", type=int, default=256, help="size of each volume")
    add("--payload-bytes", type=int, default=10_000, help="size of each payload, at least 8")
    add("--nodes", type=int, choices=[1, 3], default=1, help="number of nodes")
    add("--cycles", type=int, default=5, help="number of fills and drains")
    add("--producers", type=int, default=4, help="concurrent batches of submits")
    add("--consumers", type=int, default=4, help="concurrent batches of claims")
    add("--drain", choices=["claims", "worker", "purge", "dead"], default="claims", help="how tasks finish")
    add("--keep", action="store_true", help="leave one task in a hundred")
    add("--full-seconds", type=int, default=10, help="seconds of rejected submits that end a fill")
    add("--timeout", type=int, default=180, help="seconds without progress that fail the run")
    options = parser.parse_args()
    if options.payload_bytes < 8:
        parser.error("--payload-bytes must be at least 8")
    return options


async def _run(options: argparse.Namespace, nodes: list[_Node]) -> None:
    trial = _Trial(options, nodes)
    for number in range(options.cycles):
        await trial.cycle(number + 1)


if __name__ == "__main__":
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    arguments = _parse_options()
    try:
        with tempfile.TemporaryDirectory() as scratch, _cluster(arguments, Path(scratch)) as cluster:
            asyncio.run(_run(arguments, cluster))
    except AssertionError as failure:
        sys.exit(f"error: {failure}")
