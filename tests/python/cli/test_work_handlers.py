"""Handlers that outlive their leases, as an operator sees them."""

import signal
import subprocess

import pytest
from servers import BINARY, environment
from test_cli import Cli
from test_cli_incidents import until
from test_limits import work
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


def test_graceful_shutdown_resends_a_success_that_is_still_rejected_after_its_lease(server):
    node = Node(server.port)
    node.call("SetQueue", queue="mail", maxWaiting=1)
    blocker, uuid = node.submit("mail"), node.submit("q", maxAttempts=1)
    script = """echo '{"next_task": {"queue": "mail"}}' > "$CORNDOGS_TASK_REPORT" """
    with work(Cli(server.port), "q", script, "--lease", "2s") as worker:
        assert any(b"retrying operations that were rejected" in line for line in worker.stderr)
        worker.send_signal(signal.SIGSTOP)
        until(lambda: node.call("GetTask", uuid=uuid)["task"]["currentState"] == "dead")
        worker.terminate()
        worker.send_signal(signal.SIGCONT)
        with pytest.raises(subprocess.TimeoutExpired):
            worker.wait(1)
        node.call("CancelTask", uuid=blocker)
        assert b"stopped: 1 completed, 0 failed" in worker.stderr.read()
    assert node.call("GetTask", uuid=uuid)["task"]["currentState"] == "completed"
