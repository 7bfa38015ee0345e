"""The claim that a completion or an update makes in the same commit, as a worker with generated stubs uses it."""

import contextlib
import functools
import hashlib
import os
import shutil
import signal
import subprocess
import sys
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import grpc
import pytest
from google.protobuf.message_factory import GetMessageClass
from polling import PATIENCE, until
from servers import ROOT, Cluster, Server, metric

sys.path.append(str(ROOT / "clients" / "python"))

from corndogs_client._proto import corndogs_pb2 as pb
from corndogs_client._proto import frameworks_pb2

Code = grpc.StatusCode
SERVICES = [pb.DESCRIPTOR.services_by_name["CorndogsService"], frameworks_pb2.DESCRIPTOR.services_by_name["FrameworkService"]]
METHODS = {method.name: method for service in SERVICES for method in service.methods}
both_calls = pytest.mark.parametrize("method", ["CompleteTask", "UpdateTask"])


class Api:
    """A worker of one queue, whose tasks wait in `new` and are held in `charging`."""

    def __init__(self, port: int, queue: str = "orders", token: str = "") -> None:
        self.port, self.queue = port, queue
        self.channel = grpc.insecure_channel(f"127.0.0.1:{port}")
        self.metadata = [("authorization", f"Bearer {token}")] if token else []

    def call(self, name: str, key: str = "", deadline: float = PATIENCE, **fields: Any) -> Any:
        method = METHODS[name]
        request, response = GetMessageClass(method.input_type), GetMessageClass(method.output_type)
        path = f"/corndogs.v1alpha1.{method.containing_service.name}/{name}"
        call = self.channel.unary_unary(path, request.SerializeToString, response.FromString)
        metadata = self.metadata + ([("idempotency-key", key)] if key else [])
        return call(request(**fields), metadata=metadata, timeout=deadline)

    def new_task(self, **fields: Any) -> dict[str, Any]:
        return {"queue": self.queue, "current_state": "new", "claim_timeout": 600, **fields}

    def submit(self, **fields: Any) -> str:
        return self.call("SubmitTask", **self.new_task(**fields)).task.uuid

    def claim(self, **fields: Any) -> dict[str, Any]:
        return {"queue": self.queue, "current_state": "new", "override_current_state": "charging", **fields}

    def running(self, **fields: Any) -> pb.Task:
        uuid = self.submit(**fields)
        task = self.call("GetNextTask", **self.claim()).task
        assert task.uuid == uuid
        return task

    def finish(self, method: str, task: pb.Task, **fields: Any) -> Any:
        """Completes the task, or moves it to `paid`, with a claim."""
        request = {"uuid": task.uuid, "attempt": task.attempt, "claim_next": self.claim()}
        return self.call(method, **request | ({"new_state": "paid"} if method == "UpdateTask" else {}) | fields)

    def get(self, uuid: str) -> pb.Task:
        return self.call("GetTask", uuid=uuid).task

    def counts(self) -> dict[str, int]:
        return dict(self.call("GetTaskStateCounts", queue=self.queue).state_counts)


@contextlib.contextmanager
def rejected(code: grpc.StatusCode, words: str = "") -> Iterator[None]:
    with pytest.raises(grpc.RpcError) as raised:
        yield
    assert (raised.value.code(), words in raised.value.details()) == (code, True), raised.value.details()


@pytest.fixture(scope="module")
def shared(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Server]:
    server = Server(tmp_path_factory.mktemp("server"), "--max-payload", "3MiB")
    try:
        yield server
    finally:
        assert server.stop() == 0


@pytest.fixture
def api(shared: Server, request: pytest.FixtureRequest) -> Api:
    return Api(shared.port, hashlib.sha256(request.node.name.encode()).hexdigest()[:16])


@both_calls
def test_call_finishes_its_task_and_leases_the_next_by_priority(api: Api, method: str) -> None:
    task = api.running()
    api.submit()
    api.submit(current_state="other", priority=9)
    urgent = api.submit(priority=5, payload=b"urgent")
    response = api.finish(method, task, claim_next=api.claim(worker="ann", override_timeout=77))
    assert (response.task.uuid, response.task.current_state) == (task.uuid, "paid" if method == "UpdateTask" else "completed")
    claimed = response.claimed_task
    assert (claimed.uuid, claimed.current_state, claimed.attempt, claimed.payload) == (urgent, "charging", 1, b"urgent")
    assert (claimed.worker, claimed.timeout) == ("ann", 77)
    assert api.call("FailTask", uuid=urgent, attempt=1).task.current_state == "new"


@both_calls
def test_call_takes_one_log_entry_instead_of_two(api: Api, shared: Server, method: str) -> None:
    def entries(key: str, is_combined: bool) -> float:
        task = api.running()
        api.submit()
        before = metric(shared.http_port, "corndogs_raft_last_log_index")
        response = api.finish(method, task, key=key, claim_next=api.claim() if is_combined else None)
        assert (response.claimed_task if is_combined else api.call("GetNextTask", **api.claim()).task).uuid
        return metric(shared.http_port, "corndogs_raft_last_log_index") - before

    assert entries(api.queue, is_combined=False) >= 2
    # The server also writes entries of its own.
    assert any(entries(f"{api.queue}{number}", is_combined=True) == 1 for number in range(10))


@both_calls
def test_claim_never_waits_and_its_retry_stays_empty(api: Api, method: str) -> None:
    task, fields = api.running(), {"key": api.queue, "claim_next": api.claim(wait_ms=60_000), "deadline": 30}
    first = api.finish(method, task, **fields)
    assert first.HasField("task") and not first.HasField("claimed_task")
    api.submit()
    assert api.finish(method, task, **fields) == first


@both_calls
def test_call_that_is_rejected_or_matches_no_task_claims_nothing(api: Api, method: str) -> None:
    replaced = api.running(queue_retry_backoff=False)
    api.call("FailTask", uuid=replaced.uuid, attempt=1)
    current = api.call("GetNextTask", **api.claim()).task
    waiting = api.submit()
    with rejected(Code.FAILED_PRECONDITION):
        api.finish(method, replaced)
    with rejected(Code.FAILED_PRECONDITION):
        api.finish(method, current, current_state="packing")
    api.call("CancelTask", uuid=current.uuid)
    assert api.finish(method, current, key=api.queue).ListFields() == []
    assert api.get(waiting).attempt == 0


@both_calls
@pytest.mark.parametrize("invalid", [{"queue": "a\nb"}, {"wait_ms": -1}, {"queue_weights": {"unrequested": 1001}}])
def test_invalid_claim_fails_the_whole_call(api: Api, method: str, invalid: dict[str, Any]) -> None:
    task = api.running()
    api.submit()
    with rejected(Code.INVALID_ARGUMENT, "claim_next"):
        api.finish(method, task, key=api.queue, claim_next=api.claim(**invalid))
    assert api.counts() == {"charging": 1, "new": 1}
    assert api.finish(method, task, key=api.queue).HasField("claimed_task")


def test_claim_sees_the_next_task_and_the_new_state(api: Api) -> None:
    completed = api.finish("CompleteTask", api.running(), next_task=api.new_task(payload=b"next"))
    assert (completed.claimed_task.uuid, completed.claimed_task.payload) == (completed.next_task.uuid, b"next")
    claim = api.claim(current_state="paid", override_current_state="packing")
    moved = api.finish("UpdateTask", completed.claimed_task, claim_next=claim).claimed_task
    assert (moved.uuid, moved.current_state, moved.attempt) == (completed.next_task.uuid, "packing", 2)


@both_calls
def test_concurrency_limit_leaves_the_freed_slot_to_a_separate_claim(api: Api, method: str) -> None:
    task = api.running()
    api.call("SetQueue", queue=api.queue, max_in_flight=1)
    waiting = api.submit()
    assert not api.finish(method, task).HasField("claimed_task")
    assert api.call("GetNextTask", **api.claim()).task.uuid == waiting


@pytest.mark.parametrize("setting", [{"paused": True}, {"rate_limit": {"amount": 1, "per": 3600}}], ids=["pause", "rate"])
def test_pause_or_rate_limit_blocks_only_the_claim(api: Api, setting: dict[str, Any]) -> None:
    api.call("SetQueue", queue=api.queue, rate_limit=setting.get("rate_limit"), paused=False)
    task = api.running()
    api.submit()
    api.call("SetQueue", queue=api.queue, paused=setting.get("paused"))
    assert not api.finish("CompleteTask", task).HasField("claimed_task")
    assert api.counts() == {"new": 1}


def test_claim_takes_only_a_task_whose_ordering_key_is_free(api: Api) -> None:
    api.call("SetQueue", queue=api.queue, order_by=["customer"])
    ann, _ = (api.running(metadata={"customer": name}) for name in ("ann", "bob"))
    api.submit(metadata={"customer": "bob"}, priority=9)
    following = api.submit(metadata={"customer": "ann"})
    claimed = api.finish("CompleteTask", ann).claimed_task
    assert claimed.uuid == following
    assert not api.finish("CompleteTask", claimed).HasField("claimed_task")


@contextlib.contextmanager
def waiting_claim(api: Api, server: Server, **fields: Any) -> Iterator[Callable[[], pb.Task]]:
    with ThreadPoolExecutor() as threads:
        response = threads.submit(api.call, "GetNextTask", **api.claim(wait_ms=30_000, **fields))
        until(lambda: metric(server.http_port, "corndogs_waiting_claims") == 1, "a waiting claim")
        yield lambda: response.result().task


def test_waiting_claim_goes_first_but_a_retry_still_gets_its_task(api: Api, shared: Server) -> None:
    task = api.running()
    api.submit()
    first = api.finish("CompleteTask", task, key=api.queue)
    with waiting_claim(api, shared) as received:
        assert api.finish("CompleteTask", task, key=api.queue) == first
        second = api.finish("CompleteTask", first.claimed_task, next_task=api.new_task())
        assert not second.HasField("claimed_task")
        assert received().uuid == second.next_task.uuid


def test_busy_worker_does_not_keep_a_concurrency_slot_from_another_stage(api: Api, shared: Server) -> None:
    api.call("SetQueue", queue=api.queue, max_in_flight=1)
    task, paid = api.running(), api.submit(current_state="paid", priority=9)
    api.call("SubmitTasks", tasks=[api.new_task()] * 10)
    with waiting_claim(api, shared, current_state="paid", override_current_state="packing") as received:
        while task.uuid:
            task = api.finish("CompleteTask", task).claimed_task
        assert received().uuid == paid
    assert "new" in api.counts(), "the waiting claim was served only after the other stage's whole backlog"


@both_calls
def test_oversized_response_keeps_the_claimed_task_whole(api: Api, method: str) -> None:
    payload = bytes(range(256)) * 9000
    # A completed task has no payload, but its next task does.
    task = api.running(payload=payload if method == "UpdateTask" else b"")
    fields = {"next_task": api.new_task(current_state="other", payload=payload)} if method == "CompleteTask" else {}
    waiting = api.submit(payload=payload, metadata={"customer": "ann"})
    for _ in ("call", "retry"):
        response = api.finish(method, task, key=api.queue, **fields)
        claimed = response.claimed_task
        assert (response.task.uuid, claimed.uuid, claimed.metadata) == (task.uuid, waiting, {"customer": "ann"})
        assert claimed.payload == payload


def test_batches_frameworks_and_streams_reject_the_field(api: Api) -> None:
    task = api.running()
    api.submit()
    request = {"uuid": task.uuid, "attempt": 1, "claim_next": api.claim()}
    with rejected(Code.INVALID_ARGUMENT, "claim_next"):
        api.call("CompleteTasks", tasks=[request])
    with rejected(Code.INVALID_ARGUMENT, "claim_next"):
        api.call("FinishAttempt", complete=request)

    work = api.channel.stream_stream(
        "/corndogs.v1alpha1.CorndogsService/Work", pb.WorkRequest.SerializeToString, pb.WorkResponse.FromString
    )
    acts = [{"id": 1, "complete": request}, {"id": 2, "update": request | {"new_state": "paid"}}]
    responses = work(iter([pb.WorkRequest(hello={}, acts=acts)]), timeout=PATIENCE)
    answers = [(answer.code, "claim_next" in answer.message) for response in responses for answer in response.answers]
    assert answers == [(Code.INVALID_ARGUMENT.value[0], True)] * 2
    assert api.counts() == {"charging": 1, "new": 1}


@pytest.fixture
def small_disk(tmp_path: Path) -> Iterator[Path]:
    if subprocess.run(["mount", "-t", "tmpfs", "-o", "size=400m", "corndogs-test", tmp_path], check=False).returncode:
        pytest.skip("optional: needs permission to mount")
    yield tmp_path
    subprocess.run(["umount", "--lazy", tmp_path], check=True)


def test_almost_full_disk_skips_only_the_claim(small_disk: Path, start: Callable[..., Server]) -> None:
    server = start(home=small_disk)
    api = Api(server.port)
    task = api.running()
    api.call("SubmitTasks", tasks=[api.new_task()] * 2)
    first = api.finish("CompleteTask", task, key="first")
    # With 32 MiB, the server delays claims, but still accepts completions.
    with open(small_disk / "filler", "wb") as filler:
        os.posix_fallocate(filler.fileno(), 0, shutil.disk_usage(small_disk).free - (32 << 20))
    # The incident can begin while the file is still growing.
    until(lambda: metric(server.http_port, "corndogs_disk_free_bytes") < 33 << 20, "the check of the filled disk")
    until(lambda: "disk" in [it.kind for it in api.call("GetOverview", with_incidents=True).incidents], "the incident")
    assert api.finish("CompleteTask", task, key="first") == first
    assert not api.finish("CompleteTask", first.claimed_task, key="second").HasField("claimed_task")
    assert api.counts() == {"new": 1}
    (small_disk / "filler").unlink()


@pytest.fixture(scope="module")
def secured(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Server]:
    """Each caller's name is also its token, and the only queue in which it has `work`. The admin has all."""
    home, rules = tmp_path_factory.mktemp("secured"), ""
    limited = [("slow", "claims_per_s = 1"), ("trickle", "claims_per_s = 10")]
    for name, limits in [("admin", ""), ("CompleteTask", ""), ("UpdateTask", ""), *limited]:
        role, queue = ("admin", "*") if name == "admin" else ("work", name)
        rules += f'[[caller]]\nname = "{name}"\ntokens = ["sha256:{hashlib.sha256(name.encode()).hexdigest()}"]\n'
        rules += f'may = [{{ roles = ["{role}"], queues = ["{queue}"] }}, {{ roles = ["submit", "read"], queues = ["*"] }}]\n'
        rules += f"limits = {{ {limits} }}\n"
    (home / "access").write_text(rules)
    server = Server(home, f"--access={home / 'access'}")
    try:
        yield server
    finally:
        assert server.stop() == 0


@both_calls
def test_caller_without_work_on_the_claims_queue_gets_and_finishes_nothing(secured: Server, method: str) -> None:
    api = Api(secured.port, queue=method, token=method)
    task, foreign = api.running(), api.submit(queue="payroll")
    own = api.submit()
    for claim in (api.claim(queue="payroll"), api.claim(queues=["payroll"]), api.claim(queue="")):
        with rejected(Code.PERMISSION_DENIED):
            api.finish(method, task, claim_next=claim)
    assert (api.counts(), api.get(foreign).attempt) == ({"charging": 1, "new": 1}, 0)
    assert api.finish(method, task).claimed_task.uuid == own


def test_callers_claim_rate_skips_the_claim_but_neither_the_completion_nor_a_retry(secured: Server) -> None:
    admin, slow = (Api(secured.port, queue="slow", token=name) for name in ("admin", "slow"))
    tasks = [admin.running() for _ in range(20)]
    admin.call("SubmitTasks", tasks=[admin.new_task()] * 20)
    responses = [slow.finish("CompleteTask", task, key=task.uuid) for task in tasks]
    claimed = sum(response.HasField("claimed_task") for response in responses)
    assert 0 < claimed < 20
    assert [slow.finish("CompleteTask", task, key=task.uuid) for task in tasks] == responses
    assert admin.counts() == {"charging": claimed, "new": 20 - claimed}


def test_empty_claims_of_completions_leave_the_callers_rate_to_its_own_claims(secured: Server) -> None:
    api = Api(secured.port, queue="trickle", token="trickle")
    for _ in range(8):
        assert not api.finish("CompleteTask", api.running()).HasField("claimed_task")


def retried(call: Callable[[], Any]) -> Any:
    def attempt() -> Any:
        try:
            return call()
        except grpc.RpcError as error:
            assert error.code() in (Code.UNAVAILABLE, Code.UNKNOWN), error.details()
            return None

    return until(attempt, "a response")


@pytest.fixture(scope="module")
def nodes(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    cluster = Cluster(tmp_path_factory.mktemp("cluster"))
    try:
        yield cluster
    finally:
        for node in list(cluster.processes):
            cluster.kill(node)


def lose_response(nodes: Cluster, queue: str, key: str) -> tuple[Api, pb.Task, str]:
    """Lets a completion's deadline pass before its commit. Returns another node, the task, and the claimed task's uuid."""
    leader = nodes.leader()
    api = Api(nodes.ports[next(node for node in nodes.processes if node != leader)], queue)
    task, waiting = api.running(), api.submit(max_attempts=1)

    def is_committed() -> bool:
        others = [process for node, process in nodes.processes.items() if nodes.ports[node] != api.port]
        for process in others:
            process.send_signal(signal.SIGSTOP)
        try:
            with pytest.raises(grpc.RpcError):
                api.finish("CompleteTask", task, key=key, deadline=0.2)
        finally:
            for process in others:
                process.send_signal(signal.SIGCONT)
        # Once a later command is applied, the completion is too, or never will be.
        retried(lambda: api.submit(queue="probe"))
        return api.get(waiting).attempt > 0

    until(is_committed, "a lost response")
    return Api(nodes.ports[leader], queue), task, waiting


def wait_for_undo(api: Api, task: pb.Task, claimed: str) -> None:
    until(lambda: api.counts() == {"new": 1}, "the undo")
    assert (api.get(task.uuid).current_state, api.get(claimed).failed_attempts) == ("completed", 0)


@pytest.mark.slow
def test_claim_of_a_caller_that_has_gone_is_undone_unless_it_retries(nodes: Cluster) -> None:
    prompt, task, kept = lose_response(nodes, "prompt", key="prompt")
    received = prompt.finish("CompleteTask", task, key="prompt").claimed_task
    late, task, undone = lose_response(nodes, "late", key="late")
    wait_for_undo(*lose_response(nodes, "keyless", key=""))
    wait_for_undo(late, task, undone)
    assert (received.uuid, received.attempt, prompt.counts()) == (kept, 1, {"charging": 1})

    response = late.finish("CompleteTask", task, key="late")
    assert (response.task.uuid, response.claimed_task.uuid, response.claimed_task.attempt) == (task.uuid, undone, 2)
    assert late.finish("CompleteTask", task, key="late") == response


@pytest.mark.slow
def test_retry_on_another_node_after_a_leader_kill_returns_the_same_task(nodes: Cluster) -> None:
    leader = nodes.leader()
    api = Api(nodes.ports[leader])
    tasks = {method: api.running() for method in ("CompleteTask", "UpdateTask")}
    api.call("SubmitTasks", tasks=[api.new_task()] * 3)
    first = {method: api.finish(method, task, key=method) for method, task in tasks.items()}
    nodes.kill(leader)
    for node, (method, task) in zip(nodes.processes, tasks.items(), strict=True):
        other = Api(nodes.ports[node])
        assert retried(functools.partial(other.finish, method, task, key=method)) == first[method]
        assert other.counts() == {"charging": 2, "new": 1, "paid": 1}
