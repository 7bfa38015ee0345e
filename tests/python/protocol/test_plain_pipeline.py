"""An order pipeline on three nodes with default settings, whose workers send only the original's fields and `attempt`.

The messages are those that grpcio-tools generates; no code of the client library runs.
"""

import contextlib
import itertools
import subprocess
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor

import grpc
import pytest
from polling import PATIENCE, pause_s, until
from servers import BINARY, ROOT, environment

sys.path.append(str(ROOT / "clients" / "python"))

from corndogs_client._proto import corndogs_pb2 as pb

STAGES = ["charge", "pack", "ship"]
WORKING = {"charge": "charging", "pack": "packing", "ship": "shipping"}
ORDERS, WAVE, TIMEOUT_S, LONG_LEASE_S = 60, 16, 2, 600
TRANSIENT = {grpc.StatusCode.UNAVAILABLE, grpc.StatusCode.DEADLINE_EXCEEDED, grpc.StatusCode.CANCELLED}


class Pipeline:
    """The application, with a ledger of what it has submitted, claimed and had acknowledged."""

    def __init__(self, cluster, channels):
        self.cluster = cluster
        self.channels = itertools.cycle(channels)
        self.priorities, self.claims, self.acknowledged, self.retries = {}, [], [], []
        self.admitted, self.stopping = threading.Semaphore(0), threading.Event()

    def call(self, method, **fields):
        """Tries the nodes in turn until one responds."""
        request, began = (getattr(pb, f"{method}Request")(**fields).SerializeToString(), time.monotonic())
        while True:
            send = next(self.channels).unary_unary(f"/corndogs.v1alpha1.CorndogsService/{method}")
            try:
                return getattr(pb, f"{method}Response").FromString(send(request, timeout=PATIENCE / 2))
            except grpc.RpcError as error:
                if error.code() not in TRANSIENT:
                    raise
                self.retries.append(method)
                time.sleep(pause_s(began, f"a response to {method}: {error}"))

    def submit(self, priority, queue="orders"):
        states = {"current_state": "charge", "auto_target_state": "charging"}
        return self.call("SubmitTask", queue=queue, **states, timeout=TIMEOUT_S, payload=b"order", priority=priority).task.uuid

    def get(self, uuid):
        return self.call("GetTaskStateByID", uuid=uuid).task

    def counts(self):
        return dict(self.call("GetTaskStateCounts", queue="orders").state_counts)

    def claim(self, stage, lease_s=0):
        response = self.call("GetNextTask", queue="orders", current_state=stage, override_timeout=lease_s)
        if not response.HasField("task"):
            return None
        self.claims.append((stage, response.task))
        return response.task

    def finish(self, stage, task, names_state=True):
        """Moves the order to its next stage, or completes it. Returns whether the server accepted that."""
        fields = {"uuid": task.uuid, "attempt": task.attempt}
        if names_state:
            fields |= {"queue": task.queue, "current_state": task.current_state}
        try:
            if stage == STAGES[-1]:
                response = self.call("CompleteTask", **fields)
            else:
                following = STAGES[STAGES.index(stage) + 1]
                fields |= {"new_state": following, "auto_target_state": WORKING[following], "timeout": TIMEOUT_S}
                response = self.call("UpdateTask", **fields, payload=task.payload + b" " + stage.encode())
        except grpc.RpcError as error:
            if error.code() != grpc.StatusCode.FAILED_PRECONDITION:
                raise
            return False
        if response.HasField("task"):
            self.acknowledged.append((task.uuid, stage, task.attempt))
        return response.HasField("task")

    def is_fenced(self, stage, task):
        """Whether a worker's calls are rejected, with and without a state, and change nothing."""
        before = self.get(task.uuid)
        return not self.finish(stage, task) and not self.finish(stage, task, names_state=False) and self.get(task.uuid) == before

    def work(self, stage, names_state):
        """The first stage claims only as many orders as were admitted, so that each fault meets unfinished orders."""
        is_first = stage == STAGES[0]
        while not self.stopping.is_set():
            if is_first and not self.admitted.acquire(timeout=0.1):
                continue
            if task := self.claim(stage):
                self.finish(stage, task, names_state)
                continue
            if is_first:
                self.admitted.release()
            self.stopping.wait(0.1)

    @contextlib.contextmanager
    def workers(self):
        with ThreadPoolExecutor(2 * len(STAGES)) as pool:
            running = [pool.submit(self.work, stage, names_state) for stage in STAGES for names_state in (True, False)]
            try:
                yield
            finally:
                self.stopping.set()
                for worker in running:
                    worker.result()

    def start_wave(self):
        """Returns while the wave's orders are passing the stages."""
        target = len(self.claims) + WAVE // 2
        self.admitted.release(WAVE)
        until(lambda: len(self.claims) >= target, "the workers to claim orders")

    def operate(self, *arguments):
        command = [BINARY, "task", *arguments, "-a", ",".join(self.cluster.addresses)]
        ran = subprocess.run(command, capture_output=True, text=True, env=environment(), check=False, timeout=PATIENCE)
        assert ran.returncode == 0, ran.stderr


@pytest.fixture
def pipeline(cluster):
    options = [("grpc.initial_reconnect_backoff_ms", 100), ("grpc.max_reconnect_backoff_ms", 500)]
    with contextlib.ExitStack() as stack:
        yield Pipeline(cluster, [stack.enter_context(grpc.insecure_channel(address, options)) for address in cluster.addresses])


def outlast_timeout(pipeline):
    """A lease that starts after the last submit shows by its expiry that the server has seen the timeout pass."""
    probe = pipeline.submit(0, queue="probe")
    pipeline.call("GetNextTask", queue="probe", current_state="charge")
    until(lambda: pipeline.get(probe).current_state == "charge", "the probe's lease to expire")
    assert pipeline.counts() == {"charge": ORDERS}, "the backlog has stranded orders"


def overtake_slow_worker(pipeline):
    slow = pipeline.claim("charge")
    until(lambda: pipeline.get(slow.uuid).current_state == "charge", "the slow worker's lease to expire")
    successor = pipeline.claim("charge", LONG_LEASE_S)
    assert successor.uuid == slow.uuid
    assert pipeline.is_fenced("charge", slow), "a worker has moved an order that another worker had claimed"
    assert pipeline.finish("charge", successor)
    return slow


def hold_orders(pipeline):
    """Holds a running and a waiting order of each stage. Returns each held order's stage, and the interrupted claims."""
    for stage, count in (("charge", 3), ("pack", 2)):
        for _ in range(count):
            assert pipeline.finish(stage, pipeline.claim(stage, LONG_LEASE_S))
    running = [(stage, pipeline.claim(stage, LONG_LEASE_S)) for stage in STAGES]
    waiting = {pipeline.get(uuid).current_state: uuid for uuid in pipeline.priorities}
    held = {task.uuid: stage for stage, task in running} | {waiting[stage]: stage for stage in STAGES}
    pipeline.operate("update-many", "--new-state", "held", "--include-in-flight", *(f"--uuid={uuid}" for uuid in held))
    return held, running


def check_ledger(pipeline):
    claims = {uuid: [] for uuid in pipeline.priorities}
    for stage, task in pipeline.claims:
        claims[task.uuid].append((task.attempt, stage))
        assert task.priority == pipeline.priorities[task.uuid], "an order has lost its priority"
        assert task.payload.decode().split() == ["order", *STAGES[: STAGES.index(stage)]], "a stage was skipped or repeated"
    for uuid, priority in pipeline.priorities.items():
        task = pipeline.get(uuid)
        assert (task.current_state, task.priority) == ("completed", priority)
        assert len(dict(claims[uuid])) == len(claims[uuid]), "an attempt was delivered twice"
        assert [stage for stage, _ in itertools.groupby(stage for _, stage in sorted(claims[uuid]))] == STAGES
    for uuid, stage, attempt in pipeline.acknowledged:
        assert attempt == max(number for number, claimed in claims[uuid] if claimed == stage), "a finished stage ran again"
    assert sorted(uuid for uuid, stage, _ in pipeline.acknowledged if stage == STAGES[-1]) == sorted(pipeline.priorities)


@pytest.mark.slow
def test_orders_survive_backlog_slow_worker_hold_leader_kill_and_restart(cluster, pipeline):
    for priority in itertools.islice(itertools.cycle(range(1, 6)), ORDERS):
        pipeline.priorities[pipeline.submit(priority)] = priority
    outlast_timeout(pipeline)
    slow = overtake_slow_worker(pipeline)
    held, interrupted = hold_orders(pipeline)
    claims_before_hold = len(pipeline.claims)
    assert all(pipeline.is_fenced(*claim) for claim in interrupted), "a worker has overridden the hold"

    with pipeline.workers():
        leader = cluster.leader()
        pipeline.start_wave()
        cluster.kill(leader)
        pipeline.start_wave()
        cluster.start(leader)
        assert cluster.wait_ready(leader)

        pipeline.start_wave()
        for node in range(3):
            cluster.kill(node)
        for node in range(3):
            cluster.start(node)
        assert cluster.wait_ready(*range(3))

        pipeline.admitted.release(100 * ORDERS)
        until(lambda: pipeline.counts() == {"held": len(held)}, "all orders that aren't held to complete")
        assert all(pipeline.is_fenced(*claim) for claim in interrupted), "a worker has overridden the hold after a restart"
        assert {pipeline.get(uuid).current_state for uuid in held} == {"held"}
        assert held.keys().isdisjoint(task.uuid for _, task in pipeline.claims[claims_before_hold:])

        for stage in STAGES:
            pipeline.operate("update-many", "--new-state", stage, *(f"--uuid={uuid}" for uuid in held if held[uuid] == stage))
        until(lambda: not pipeline.counts(), "the released orders to complete")

    assert pipeline.is_fenced("charge", slow), "a worker has revived a completed order"
    check_ledger(pipeline)
    print(f"claims: {len(pipeline.claims)}, acknowledged: {len(pipeline.acknowledged)}, retries: {len(pipeline.retries)}")
