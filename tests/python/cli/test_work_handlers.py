"""Handlers that outlive their leases, as an operator sees them."""

import signal
import subprocess

import pytest
from servers import BINARY, environment
from test_cli_incidents import until
from test_on_call import Node


@pytest.fixture
def node(start, clock):
    node = Node(start(clock=clock).port)
    until(lambda: node.json("cluster", "status")["cluster_version"] >= 7)
    return node


def test_handler_that_never_ends_is_an_incident_until_its_hold_expires(node, clock):
    node.call("SetQueue", queue="q", maxInFlight=1)
    uuid = node.submit("q", 2)
    claim = {"queue": "q", "worker": "w1", "overrideTimeout": 3600}
    node.call("GetNextTasks", {"corndogs-reports": "handlers"}, next=claim, maxTasks=1)
    node.call("ExtendTask", uuid=uuid, attempt=1, handler={"state": "HANDLER_STATE_STARTING"})
    node.call("CancelTask", uuid=uuid)
    clock.advance(60)
    until(lambda: f"the handler of task {uuid} is still running on worker w1" in node.text("overview"))
    assert not node.claim("q")
    clock.advance(600)
    until(lambda: node.claim("q"))


def test_program_that_finishes_while_its_worker_is_paused_completes_its_task(node):
    def state():
        return node.call("GetTask", uuid=uuid)["task"]["currentState"]

    uuid = node.submit("q", maxAttempts=1)
    command = [BINARY, "work", *node.address, "-q", "q", "--lease", "3s", "--", "sh", "-c", "kill -STOP $PPID"]
    with subprocess.Popen(command, env=environment()) as worker:
        try:
            until(lambda: state() == "dead")
            worker.send_signal(signal.SIGCONT)
            until(lambda: state() == "completed")
        finally:
            worker.kill()
