"""Follows "Erasure" in docs/operations/security.md, and searches all files of all nodes.

Nodes and backups compress nothing, so the search needs no decoding. The test shows that by finding each text first.
"""

import base64
import json
import shutil
import subprocess
import threading
import urllib.request
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any

import pytest
from polling import until
from servers import BINARY, PATIENCE, Cluster, environment, metric

NODES = range(3)
FIELDS = ["payload", "metadata", "key", "step", "signal", "progress", "log", "error", "result", "idempotency"]
# Values of 1 KiB or more are stored in segment files.
REPEATS = {"small": 1, "large": 300}
SECRETS = {f"erase-{size}-{field}" for size in REPEATS for field in FIELDS}
SHORT_RETENTIONS = ["--result-retention", "2s", "--idempotency-window", "2s"]
SNAPSHOT_EVERY = 200
SURVIVOR = "keep-this-payload" * 300


def encoded(text: str) -> str:
    return base64.b64encode(text.encode()).decode()


def call(address: str, method: str, idempotency_key: str = "", **fields: Any) -> Any:
    headers = {"content-type": "application/json"} | ({"idempotency-key": idempotency_key} if idempotency_key else {})
    url = f"http://{address}/corndogs.v1alpha1.CorndogsService/{method}"
    with urllib.request.urlopen(urllib.request.Request(url, json.dumps(fields).encode(), headers), timeout=PATIENCE) as response:
        return json.load(response)


def corndogs(addresses: list[str], *arguments: str) -> str:
    ran = subprocess.run([BINARY, *arguments, "-a", ",".join(addresses)], capture_output=True, text=True, env=environment(), check=False)
    assert ran.returncode == 0, ran.stderr
    return ran.stdout


def secrets_in(path: Path) -> set[str]:
    found = set()
    for file in [path, *path.rglob("*")]:
        with suppress(IsADirectoryError, FileNotFoundError):
            content = file.read_bytes()
            found |= {secret for secret in SECRETS if secret.encode() in content}
    return found


def start_task(address: str, size: str) -> str:
    """Returns the uuid of a running task that has a secret in every field but its result."""
    secret = {field: f"erase-{size}-{field}" for field in FIELDS}
    value = {field: encoded(text * REPEATS[size]) for field, text in secret.items()}
    task = {"payload": value["payload"], "metadata": {"customer": secret["metadata"]}, "uniqueKey": secret["key"]}
    uuid = call(address, "SubmitTask", queue="people", keepResult=True, **task)["task"]["uuid"]
    call(address, "GetNextTask", secret["idempotency"], queue="people")
    call(address, "SaveStep", uuid=uuid, attempt=1, name="lookup", value=value["step"])
    call(address, "SignalTask", uuid=uuid, name="approval", value=value["signal"])
    call(address, "ExtendTask", uuid=uuid, attempt=1, progress={"text": secret["progress"]})
    writes = [{"uuid": uuid, "attempt": 1, "text": secret["log"] * min(REPEATS[size], 100)}]
    until(lambda: "dropped" not in call(address, "WriteTaskLogs", writes=writes))
    call(address, "FailTask", uuid=uuid, attempt=1, message=secret["error"])
    call(address, "GetNextTask", queue="people", waitMs=10_000)
    return uuid


def back_up(cluster: Cluster, node: int) -> Path:
    file = cluster.home / "check.backup"
    corndogs([cluster.addresses[node]], "backup", "--out", str(file))
    return file


def back_up_each(cluster: Cluster) -> None:
    for node in NODES:
        assert not secrets_in(back_up(cluster, node))


def wait_until_safe(cluster: Cluster) -> None:
    until(lambda: json.loads(corndogs(cluster.addresses, "cluster", "status", "-o", "json"))["is_restart_safe"], "a safe restart")


def stop(cluster: Cluster, node: int) -> None:
    wait_until_safe(cluster)
    process = cluster.processes.pop(node)
    process.terminate()
    assert process.wait(PATIENCE) == 0


def replace(cluster: Cluster, node: int) -> bool:
    """Returns whether the node has received a snapshot, instead of the whole log."""
    directory = cluster.home / f"node{node}"
    stop(cluster, node)
    shutil.rmtree(directory)
    logged = len(cluster.stderr(node))
    cluster.start(node)
    until(lambda: "replace-node" in cluster.stderr(node)[logged:], "the empty node")
    corndogs([cluster.addresses[other] for other in NODES if other != node], "cluster", "replace-node", str(node + 1))
    assert cluster.wait_ready(node)
    return "snapshot received" in cluster.stderr(node)[logged:]


def snapshot_after(cluster: Cluster, node: int, index: float = 0) -> float:
    def newest() -> float:
        return metric(cluster.http_ports[node], "corndogs_raft_snapshot_index")

    until(lambda: newest() > index, "a snapshot")
    return newest()


def lead_with_short_log(cluster: Cluster, node: int) -> None:
    stop(cluster, node)
    options, cluster.options = cluster.options, (*cluster.options, "--snapshot-every", "1")
    cluster.start(node)
    cluster.options = options
    assert cluster.wait_ready(node)
    # The node purges the log of one snapshot just before it takes the next.
    snapshot_after(cluster, node, snapshot_after(cluster, node))
    wait_until_safe(cluster)
    corndogs(cluster.addresses, "cluster", "transfer-leader", str(node + 1))


@contextmanager
def submitting(cluster: Cluster) -> Iterator[list[str]]:
    """Submits tasks with a client that fails over, and collects their uuids. No submit may fail."""
    uuids: list[str] = []
    is_done = threading.Event()

    def submit() -> None:
        while not is_done.wait(0.1):
            uuids.append(json.loads(corndogs(cluster.addresses, "task", "submit", "-q", "load", "-o", "json"))["task"]["uuid"])

    with ThreadPoolExecutor(1) as pool:
        submits = pool.submit(submit)
        try:
            yield uuids
        finally:
            is_done.set()
        submits.result()


def plant_and_delete(cluster: Cluster) -> None:
    """Leaves the secrets in each node's files, but not in the cluster's state."""
    address = cluster.addresses[0]
    call(address, "SetQueue", queue="people", payloadRetention=3600)
    call(address, "SubmitTask", queue="keep", payload=encoded(SURVIVOR))
    uuids = {size: start_task(address, size) for size in REPEATS}
    for size, uuid in uuids.items():
        call(address, "CompleteTask", uuid=uuid, attempt=2, result=encoded(f"erase-{size}-result" * REPEATS[size]))
    for node in NODES:
        # A backup moves the secrets from memory to the other files.
        assert "erase-large-payload" in secrets_in(back_up(cluster, node))
        files = cluster.home / f"node{node}" / "group-0"
        assert secrets_in(files / "log") == SECRETS
        assert all(secrets_in(files / part) for part in ("checkpoint", "snapshot", "payloads"))
    corndogs(cluster.addresses, "queue", "set", "people", "--retention", "1s", "--yes")
    # Only a follower is asked, so that the leader's snapshot stays old until the procedure renews it.
    follower = (cluster.leader() + 1) % 3
    until(lambda: not secrets_in(back_up(cluster, follower)), "a backup without the secrets")


@pytest.mark.slow
@pytest.mark.parametrize("has_whole_log", [False, True], ids=["purged-log", "whole-log"])
def test_rolling_replacement_erases_deleted_tasks_from_all_files(tmp_path: Path, has_whole_log: bool) -> None:
    cluster = Cluster(tmp_path, *SHORT_RETENTIONS, *([] if has_whole_log else ["--snapshot-every", str(SNAPSHOT_EVERY)]))
    try:
        if not has_whole_log:
            for _ in range(SNAPSHOT_EVERY):
                call(cluster.addresses[0], "SubmitTask", queue="earlier")
            for node in NODES:
                snapshot_after(cluster, node)
        plant_and_delete(cluster)

        with submitting(cluster) as uuids:
            back_up_each(cluster)
            leader = cluster.leader()
            followers = [node for node in NODES if node != leader]
            if has_whole_log:
                assert not replace(cluster, followers[0])
                assert secrets_in(tmp_path / f"node{followers[0]}") == SECRETS
                lead_with_short_log(cluster, leader)
                back_up_each(cluster)
            for node in [*followers, leader]:
                assert replace(cluster, node)

        listed = corndogs(cluster.addresses, "task", "list", "-q", "load", "--all", "-o", "json")
        assert uuids and sorted(json.loads(line)["task"]["uuid"] for line in listed.splitlines()) == sorted(uuids)
        assert call(cluster.addresses[0], "GetNextTask", queue="keep")["task"]["payload"] == encoded(SURVIVOR)
    finally:
        cluster.stop()
    # This includes the nodes' own output, and the last backup.
    assert not secrets_in(tmp_path)
