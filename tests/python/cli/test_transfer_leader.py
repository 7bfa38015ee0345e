"""The exit status of `corndogs cluster transfer-leader`."""

import os
import signal
from concurrent.futures import ThreadPoolExecutor

import pytest
from servers import Cluster
from test_cli_incidents import until
from test_notifications import run
from test_on_call import Node


@pytest.mark.slow
def test_transfer_to_a_lagging_node_succeeds_only_if_that_node_is_elected(tmp_path):
    payload = tmp_path / "payload"
    payload.write_bytes(os.urandom(1_000_000))
    cluster = Cluster(tmp_path, "--election-timeout", "2s")
    try:
        leader = cluster.leader()
        node, target = Node(cluster.ports[leader]), (leader + 1) % 3
        cluster.kill(target)
        for _ in range(40):
            run("task", "submit", "-q", "q", "--payload-file", payload, *node.address)
        # With the default timeout, the target declines the transfer well before the next election.
        cluster.options = ()
        cluster.start(target)
        with ThreadPoolExecutor() as pool:
            transfer = pool.submit(transfer_once_responding, node, target + 1)
            until(lambda: transfer.done() or "log is not flushed" in cluster.stderr(leader))
            if not transfer.done():
                sit_out_election(cluster, leader)
        ran = transfer.result()
        assert ran.returncode or ran.stdout.endswith(f"leader: {target + 1}\n"), ran
    finally:
        cluster.stop()


def sit_out_election(cluster, leader):
    """The old leader would usually win it."""
    cluster.processes[leader].send_signal(signal.SIGSTOP)
    try:
        until(lambda: any("this node is the leader" in cluster.stderr(other) for other in {0, 1, 2} - {leader}))
    finally:
        cluster.processes[leader].send_signal(signal.SIGCONT)


def transfer_once_responding(node, target):
    tries = []

    def responds():
        tries.append(run("cluster", "transfer-leader", str(target), *node.address))
        return "not responding" not in tries[-1].stderr

    until(responds)
    return tries[-1]
