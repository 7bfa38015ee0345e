"""Writes `crashes/`: the data directories of a node and of a three-node cluster after `kill -9`.

Usage: python tests/formats/write_crashes.py RELEASED_BINARY CLUSTER_VERSION

Each archive has a directory per node, and `tasks.json` with the acknowledged state of every task. The logs contain
commands whose rules later cluster versions changed. The requests are those of 0.2.0 to 0.7.0.
"""

import json
import socket
import subprocess
import sys
import tarfile
import tempfile
import time
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import Any
from urllib.error import HTTPError
from urllib.request import ProxyHandler, Request, build_opener

YEAR_S = 365 * 86_400
# Long enough for a submit and a kill, but shorter than the downtime.
EXPIRY_S = 10
HTTP = build_opener(ProxyHandler({}))

Json = dict[str, Any]


def until(condition: Callable[[], object]) -> None:
    deadline = time.monotonic() + 120
    while time.monotonic() < deadline:
        with suppress(OSError):
            if condition():
                return
        time.sleep(0.1)
    raise TimeoutError(condition)


def free_address() -> str:
    with socket.create_server(("127.0.0.1", 0)) as listener:
        return f"127.0.0.1:{listener.getsockname()[1]}"


class Node:
    def __init__(self, binary: str, home: Path, number: int) -> None:
        self.binary, self.number, self.data = binary, number, home / str(number)
        self.address, self.http, self.peer = (free_address(), free_address(), free_address())
        self.options = ["--data-dir", str(self.data), "--listen", self.address, "--http-listen", self.http]
        self.process: subprocess.Popen[bytes] | None = None

    def start(self) -> None:
        self.process = subprocess.Popen([self.binary, "run", *self.options], env={"LOGLEVEL": "error"})

    def wait_until_ready(self) -> None:
        until(lambda: HTTP.open(f"http://{self.http}/readyz"))

    def kill(self) -> None:
        if self.process:
            self.process.kill()
            self.process.wait()

    def call(self, method: str, service: str = "v1alpha1.CorndogsService", wait_s: float = 60, **fields: Any) -> Json:
        url = f"http://{self.address}/corndogs.{service}/{method}"
        request = Request(url, json.dumps(fields).encode(), {"content-type": "application/json"})
        try:
            response: Json = json.load(HTTP.open(request, timeout=wait_s))
        except HTTPError as error:
            error.add_note(error.read().decode())
            raise
        return response

    def status(self) -> Json:
        return self.call("Status", "cluster.v1alpha1.ClusterService")

    def tasks(self) -> Json:
        listed = self.call("ListTasks", filter={"or_archived": True}, page_size=1000)["tasks"]
        fields = {"queue": "", "currentState": "", "attempt": "0", "priority": "0", "lastError": ""}
        return {it["task"]["uuid"]: " ".join(it["task"].get(*field) for field in fields.items()) for it in listed}


class Scenario:
    """One copy of the commands, in queues that begin with `prefix`."""

    def __init__(self, node: Node, prefix: str) -> None:
        self.node, self.prefix, self.call = node, prefix, node.call

    def queue(self, name: str) -> str:
        return f"{self.prefix}-{name}"

    def submit(self, queue: str, **fields: Any) -> str:
        fields = {"current_state": "new", "claim_timeout": YEAR_S, "priority": 9, **fields}
        return str(self.call("SubmitTask", queue=self.queue(queue), **fields)["task"]["uuid"])

    def claim(self, queue: str) -> Json | None:
        return self.call("GetNextTask", queue=self.queue(queue), current_state="new", worker="worker").get("task")

    def start(self, queue: str, **fields: Any) -> str:
        uuid = self.submit(queue, **fields)
        assert self.claim(queue)
        return uuid

    def wait_for(self, uuid: str, state: str) -> None:
        until(lambda: self.call("GetTaskStateByID", uuid=uuid)["task"]["currentState"] == state)

    def write(self) -> None:
        self.time_out_waiting_tasks()
        self.fail_parts()
        self.report_without_lease()
        self.name_wrong_states()
        self.omit_fields()
        self.omit_limit_key()
        self.fail_with_secret()

    def time_out_waiting_tasks(self) -> None:
        for target in ["new-working", "late", "dead"]:
            fields = {"auto_target_state": target, "timeout": 1}
            submitted, updated, bulk = (self.submit("timeouts", **fields), self.start(target), self.submit("timeouts"))
            self.call("UpdateTask", uuid=updated, new_state="paid", **fields)
            self.call("UpdateTasks", target={"filter": {"uuids": [bulk]}}, new_state="paid", **fields)
            for uuid in [submitted, updated, bulk]:
                self.wait_for(uuid, target)

    def fail_parts(self) -> None:
        """One join is submitted before its part dies, one after, and the part of a third is canceled."""
        part, canceled = self.start("part", max_attempts=1), self.submit("part")
        self.submit("join", after=[part])
        self.submit("join", after=[canceled])
        self.call("FailTask", uuid=part, attempt=1, message="declined")
        self.call("CancelTask", uuid=canceled)
        self.submit("join", after=[part])
        assert all(self.claim("join") for _ in range(3))

    def report_without_lease(self) -> None:
        reports: dict[str, Json] = {
            "CompleteTask": {},
            "UpdateTask": {"new_state": "paid"},
            "ExtendTask": {"timeout": YEAR_S},
        }
        for method, fields in reports.items():
            held, bulk = self.start("held"), self.start("held")
            self.call("UpdateTask", uuid=held, new_state="on-hold")
            self.call(
                "UpdateTasks", target={"filter": {"uuids": [bulk]}, "include_in_flight": True}, new_state="on-hold"
            )
            expired = self.start(f"expired-{method}", claim_timeout=1)
            self.wait_for(expired, "new")
            for uuid in [held, bulk, expired]:
                assert self.call(method, uuid=uuid, attempt=1, **fields)["task"]

    def name_wrong_states(self) -> None:
        uuid = self.start("wrong-state")
        assert not self.call("CompleteTask", uuid=uuid, current_state="new", next_task={"queue": self.queue("next")})
        assert not self.call("CompleteTask", uuid=uuid, queue="other")
        for method in ["UpdateTask", "ExtendTask", "FailTask", "CancelTask"]:
            assert not self.call(method, uuid=uuid, current_state="other")

    def omit_fields(self) -> None:
        for fence in [{}, {"attempt": 1}]:
            for fields in [{"payload": "bmV3"}, {"new_state": "paid"}, {"new_state": "completed"}]:
                assert self.call("UpdateTask", uuid=self.start("omitted"), **fence, **fields)["task"]
        self.call("UpdateTasks", target={"filter": {"uuids": [self.submit("omitted")]}}, new_state="completed")

    def omit_limit_key(self) -> None:
        self.call(
            "SetLimit",
            limit={"name": self.queue("limit"), "queues": [self.queue("limit")], "by": ["customer"], "amount": 1},
        )
        self.call("SetQueue", queue=self.queue("group"), group_by="customer", max_in_flight_per_group=1)
        for queue in ["limit", "group"]:
            for metadata in [{"Customer": "acme"}, {"Customer": "acme"}, {}, {"customer": "acme"}]:
                self.submit(queue, metadata=metadata)
                self.claim(queue)

    def fail_with_secret(self) -> None:
        version = self.node.status()["clusterVersion"]
        for selector in ["uuid", "queue"]:
            uuid = self.start(f"secret-{selector}", max_attempts=1)
            if version >= 9:
                self.call("WriteTaskLogs", writes=[{"uuid": uuid, "attempt": 1, "text": "password=example\n"}])
            self.call(
                "FailTask",
                uuid=uuid,
                attempt=1,
                message="password=example",
                error_details={"stack_trace": "password=example"},
            )
            if version >= 10:
                request: Json = {selector: uuid if selector == "uuid" else self.queue("secret-queue")}
                assert self.call("DeleteTaskLogs", **request)["deleted"] == "1"

    def submit_expiring(self) -> list[str]:
        return [self.submit("expiring", expires_in=EXPIRY_S) for _ in range(2)]

    def claim_after_downtime(self, expiring: list[str]) -> None:
        """Both deadlines have passed by the wall clock. One task starts nevertheless, and the other expires later."""
        assert self.claim("expiring")
        self.wait_for(expiring[1], "expired")


def start_all(nodes: list[Node]) -> Node:
    """Returns the leader."""
    for node in nodes:
        node.start()
    for node in nodes:
        node.wait_until_ready()
    until(lambda: nodes[0].status()["clusterVersion"] > 1)
    leader = int(nodes[0].status()["leader"])
    return next(node for node in nodes if node.number == leader)


def crash(leader: Node, nodes: list[Node], queue: str) -> None:
    """Kills the nodes. In a cluster, the leader's log then ends with a submit that no other node has."""
    for follower in set(nodes) - {leader}:
        follower.kill()
    if len(nodes) > 1:
        with suppress(OSError):
            leader.call("SubmitTask", wait_s=1, queue=queue)
    leader.kill()


def run(nodes: list[Node]) -> Json:
    """Returns the acknowledged tasks. A single node has a snapshot; in a cluster, the first leader misses the second half."""
    leader = start_all(nodes)
    if len(nodes) == 1:
        Scenario(leader, "snapshot").write()
        subprocess.run(
            [leader.binary, "backup", "--out", leader.data.with_name("unused"), "-a", leader.address], check=True
        )
    Scenario(leader, "first").write()
    expiring = Scenario(leader, "first").submit_expiring()
    crash(leader, nodes, "overwritten")
    time.sleep(EXPIRY_S + 1)
    nodes = [node for node in nodes if node is not leader] or nodes
    leader = start_all(nodes)
    Scenario(leader, "first").claim_after_downtime(expiring)
    Scenario(leader, "second").write()
    tasks = leader.tasks()
    crash(leader, nodes, "unacknowledged")
    return tasks


def trim(member: tarfile.TarInfo) -> tarfile.TarInfo | None:
    """Omits the owner, and the random bytes that only reserve disk space."""
    if "/spare" in member.name:
        return None
    return member.replace(uid=0, gid=0, uname="", gname="", mtime=0, deep=False)


def write(binary: str, name: str, size: int) -> None:
    with tempfile.TemporaryDirectory() as directory:
        home = Path(directory)
        nodes = [Node(binary, home, number) for number in range(1, size + 1)]
        members = ",".join(f"{node.number}={node.peer}" for node in nodes)
        for node in nodes if size > 1 else []:
            node.options += [
                "--node-id",
                str(node.number),
                "--peer-listen",
                node.peer,
                "--members",
                members,
                "--election-timeout",
                "3s",
            ]
        try:
            tasks = run(nodes)
            nodes[0].data.with_name("tasks.json").write_text(json.dumps(tasks, indent=2), encoding="utf-8")
        finally:
            for node in nodes:
                node.kill()
        with tarfile.open(Path(__file__).with_name("crashes") / f"{name}.tar.gz", "w:gz") as archive:
            for path in [home / "tasks.json", *(node.data for node in nodes)]:
                archive.add(path, path.name, filter=trim)


if __name__ == "__main__":
    if len(sys.argv) != 3:
        sys.exit(__doc__)
    write(sys.argv[1], f"{sys.argv[2]}-node", 1)
    write(sys.argv[1], f"{sys.argv[2]}-cluster", 3)
