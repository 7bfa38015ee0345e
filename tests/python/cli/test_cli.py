"""Every command of the command line, as scripts use it: results, exit codes, streams."""

import base64
import json
import subprocess
import urllib.request

import pytest
from servers import BINARY, PATIENCE, environment, free_ports

DONE, FAILED, USAGE = 0, 1, 2
UNKNOWN = "0192f5e0-1234-7abc-8def-0123456789ab"


class Cli:
    """Runs commands against one server."""

    def __init__(self, port):
        self.address = ["--address", f"127.0.0.1:{port}"]

    def run(self, *arguments, code=DONE, stdin=b"", address=None, **variables):
        command = [BINARY, *arguments, *(self.address if address is None else address)]
        ran = subprocess.run(
            command, input=stdin, capture_output=True, timeout=120, env=environment(**variables), check=False
        )
        assert ran.returncode == code, f"{command}: {ran}"
        if code == DONE:
            assert ran.stdout, f"{command} has no result"
        else:
            assert ran.stderr, f"{command} does not say why"
        return ran

    def json(self, *arguments, **rest):
        return json.loads(self.run(*arguments, "--format", "json", **rest).stdout)

    def task(self, *arguments, **rest):
        return self.json(*arguments, **rest)["task"]

    def call(self, method, headers=None, **body):
        """A call over HTTP, for staging a situation: it takes a tenth of a command's CPU time."""
        url = f"http://{self.address[1]}/corndogs.v1alpha1.CorndogsService/{method}"
        request = urllib.request.Request(url, json.dumps(body).encode(), {"content-type": "application/json", **(headers or {})})
        with urllib.request.urlopen(request, timeout=PATIENCE) as response:
            return json.load(response)


@pytest.fixture
def cli(server):
    return Cli(server.port)


@pytest.fixture
def offline():
    """For commands that must end before they connect."""
    return Cli(free_ports(1)[0])


def target(task):
    return ["--uuid", task["uuid"], "--queue", task["queue"], "--current-state", task["current_state"]]


def test_a_task_from_submit_to_complete(cli):
    submitted = cli.task("task", "submit", "-q", "work", "--payload", "hello", "--priority", "4", "--timeout", "60")
    # The timeout begins with the claim.
    assert (submitted["queue"], submitted["priority"], submitted["timeout"]) == ("work", 4, 0)
    assert base64.b64decode(submitted["payload"]) == b"hello"
    assert cli.task("task", "get", "--uuid", submitted["uuid"]) == submitted

    claimed = cli.task("task", "claim", "-q", "work", "--worker", "me", "--override-timeout", "90")
    assert (claimed["uuid"], claimed["worker"], claimed["attempt"]) == (submitted["uuid"], "me", 1)
    assert (claimed["current_state"], claimed["timeout"]) == ("submitted-working", 90)

    updated = cli.task("task", "update", *target(claimed), "--new-state", "half", "--priority", "1")
    assert (updated["current_state"], updated["auto_target_state"]) == ("half", "half-working")
    assert base64.b64decode(updated["payload"]) == b"hello"

    following = json.dumps({"queue": "after", "payload": base64.b64encode(b"next").decode()})
    done = cli.json("task", "complete", *target(updated), "--attempt", "1", "--next-task", following)
    assert done["task"]["current_state"] == "completed"
    assert done["next_task"]["queue"] == "after"
    assert base64.b64decode(done["next_task"]["payload"]) == b"next"
    assert cli.task("task", "get", "--uuid", submitted["uuid"]) == done["task"]


def test_cancel(cli):
    task = cli.task("task", "submit")
    assert cli.task("task", "cancel", *target(task))["current_state"] == "canceled"
    cli.run("task", "cancel", *target(task), code=FAILED)


def test_nothing_to_claim_is_done_and_no_match_is_not(cli):
    ran = subprocess.run([BINARY, "task", "claim", *cli.address], capture_output=True, check=False, env=environment())
    assert ran.returncode == DONE, ran
    empty = cli.json("task", "claim")
    assert empty.get("task") is None
    task = cli.task("task", "submit", "-q", "q")
    other = {**task, "queue": "other"}
    for verb in ["update", "complete", "cancel"]:
        assert b"nothing was done: the task is in queue q, not other" in cli.run("task", verb, *target(other), code=FAILED).stderr
    cli.run("task", "get", "--uuid", UNKNOWN, code=FAILED)
    assert cli.task("task", "get", "--uuid", task["uuid"]) == task


def test_fencing(cli):
    cli.task("task", "submit")
    claimed = cli.task("task", "claim", "--worker", "me")
    stale = cli.run("task", "complete", *target(claimed), "--attempt", "7", code=FAILED)
    assert b"me" in stale.stderr
    cli.run("task", "complete", *target(claimed), "--attempt", "1")


def test_timeout(start):
    cli = Cli(start("--timeout-sweep", "off").port)
    task = cli.task("submit-task", "-q", "q", "--timeout", "30", "--auto-target-state", "dead")
    assert cli.json("timeout")["timed_out"] == 0
    later = str(task["expires_at"] + 1)
    assert cli.json("timeout", "--at", later, "--queue", "other")["timed_out"] == 0
    assert cli.json("timeout", "--at", later)["timed_out"] == 1
    assert cli.task("task", "get", "--uuid", task["uuid"])["current_state"] == "dead"


def test_counts(cli):
    for queue in ["a", "b", "b"]:
        cli.run("task", "submit", "-q", queue)
    queues = cli.json("queue", "names")
    assert (sorted(queues["queues"]), queues["total_task_count"]) == (["a", "b"], 3)
    counts = cli.json("queue", "counts")
    assert (counts["queue_counts"], counts["total_task_count"]) == ({"a": 1, "b": 2}, 3)
    states = cli.json("queue", "counts", "-q", "b")
    assert states == {"queue": "b", "count": 2, "state_counts": {"submitted": 2}}
    everything = cli.json("queue", "counts", "--by-state")["queue_and_state_counts"]
    assert everything == {"a": {"queue": "a", "count": 1, "state_counts": {"submitted": 1}}, "b": states}


def lines(*items):
    return "".join(json.dumps(item) + "\n" for item in items).encode()


def test_batches_are_lines_of_json(cli):
    submitted = cli.json("task", "submit-many", stdin=lines({"queue": "a"}, {"queue": "b", "priority": 2}))["tasks"]
    assert [(task["queue"], task["priority"]) for task in submitted] == [("a", 0), ("b", 2)]
    claimed = cli.json("task", "claim-many", "--queues", "a", "--queues", "b", "--max-tasks", "5")["tasks"]
    assert [task["uuid"] for task in claimed] == [submitted[1]["uuid"], submitted[0]["uuid"]]
    completions = [{key: task[key] for key in ["uuid", "queue", "current_state", "attempt"]} for task in claimed]
    completions[1]["attempt"] = 7
    completed = cli.json("task", "complete-many", stdin=lines(*completions), code=FAILED)["results"]
    assert completed[0]["task"]["current_state"] == "completed"
    assert not completed[1].get("task")
    assert cli.json("queue", "names")["queues"] == ["a"]
    cli.run("task", "submit-many", stdin=lines({"queue": "a"}, {"queue": "b\n"}), code=FAILED)
    assert cli.json("queue", "names")["total_task_count"] == 1


def test_a_lease_is_extended(cli):
    cli.run("task", "submit", "--timeout", "300")
    claimed = cli.task("task", "claim", "--worker", "me")
    extended = cli.task("task", "extend", *target(claimed), "--attempt", "1", "--timeout", "600")
    assert extended["timeout"] == 600
    assert int(extended["expires_at"]) > int(claimed["expires_at"])
    stale = cli.run("task", "extend", *target(claimed), "--attempt", "9", "--timeout", "600", code=FAILED)
    assert b"me" in stale.stderr


def test_what_a_task_may_carry(cli):
    flags = ["--unique-key", "k", "--metadata", "tenant=a b", "--max-attempts", "3", "--not-before", "2100-01-01T00:00:00Z"]
    task = cli.task("task", "submit", *flags)
    assert (task["unique_key"], task["metadata"], task["max_attempts"]) == ("k", {"tenant": "a b"}, 3)
    assert cli.task("task", "submit", *flags)["uuid"] == task["uuid"]
    assert not cli.json("task", "claim", "--wait-ms", "50").get("task")


def test_dead_tasks_of_a_cause(cli):
    for message in ["disk full", "order 1 has no address", "order 2 has no address", ""]:
        cli.call("SubmitTask", queue="mail", maxAttempts=1)
        task = cli.task("task", "claim", "-q", "mail")
        cli.run("task", "fail", *target(task), "--attempt", str(task["attempt"]), "--message", message)
    causes = cli.json("dead", "causes", "-q", "mail")["causes"]
    assert [(one["cause"], one["tasks"]) for one in causes] == [("order * has no address", 2), ("", 1), ("disk full", 1)]

    # A script's empty variable must not mean all causes: it means the tasks that died without an error.
    listed = cli.run("dead", "list", "--cause", "").stdout.decode()
    assert task["uuid"] in listed
    assert "disk full" not in listed
    assert cli.json("dead", "purge", "-q", "mail", "--cause", "", "--dry-run")["changed"] == 1
    assert cli.json("dead", "purge", "-q", "mail", "--cause", "")["changed"] == 1

    assert cli.json("dead", "requeue", "--cause", causes[0]["cause"], "--dry-run")["changed"] == 2
    assert cli.json("dead", "requeue", "--cause", causes[0]["cause"])["changed"] == 2
    assert "disk full" in cli.run("dead", "list").stdout.decode()
    assert cli.json("dead", "purge", "-q", "mail", "--cause", "disk full")["changed"] == 1


def test_a_mistyped_name_is_told(cli):
    cli.run("task", "submit", "-q", "mail")
    assert not cli.run("queue", "pause", "mail").stderr
    assert b"queue mial has no tasks" in cli.run("queue", "pause", "mial").stderr
    ran = cli.run("runs", "get", "nosuch", code=FAILED)
    assert (ran.stdout, ran.stderr.count(b"run not found")) == (b"", 1)


def test_cluster_status(cli):
    status = cli.json("cluster", "status")
    assert status["leader"] == 1
    assert [(node["id"], node["role"]) for node in status["nodes"]] == [(1, "leader")]


def test_a_backup_restores(start, tmp_path):
    first = start()
    cli = Cli(first.port)
    live = cli.task("task", "submit", "-q", "kept", "--payload", "x", "--timeout", "3600")
    ended = cli.task("task", "cancel", *target(cli.task("task", "submit")))
    file = tmp_path / "backup"
    cli.run("backup", "--out", str(file))
    cli.run("task", "submit", "-q", "after-the-backup")

    home = tmp_path / "restored"
    restore = ["restore", str(file), "--data-dir", str(home / "data")]
    subprocess.run([BINARY, *restore], check=True, env=environment())
    again = subprocess.run([BINARY, *restore], check=False, env=environment(), capture_output=True)
    assert again.returncode == FAILED, again
    restored = Cli(start(home=home).port)
    assert restored.json("queue", "names") == {"queues": ["kept"], "total_task_count": 1}
    for task in [live, ended]:
        assert restored.task("task", "get", "--uuid", task["uuid"]) == task


def test_addresses(server, cli):
    port = str(server.port)
    spellings = [["-a", f"127.0.0.1:{port}"], ["-a", "127.0.0.1", "-p", port], ["-a", "localhost", "--port", port], ["-p", port]]
    for address in spellings:
        cli.run("queue", "names", address=address)
    cli.run("queue", "names", address=[], CORNDOGS_ADDRESS=f"127.0.0.1:{port}")
    nobody = free_ports(1)[0]
    ran = cli.run("queue", "names", address=["-a", f"127.0.0.1:{nobody}"], code=FAILED)
    assert f"127.0.0.1:{nobody}".encode() in ran.stderr
    assert not ran.stdout


@pytest.mark.parametrize(
    "arguments",
    [
        ["no-such-command"],
        ["task", "submit", "--no-such-flag"],
        ["task", "submit", "--priority", "high"],
        ["task", "submit", "--payload-base64", "???"],
        ["task", "complete", "--queue", "q"],
        ["task", "complete", "--uuid", UNKNOWN, "--queue", "q", "--current-state", "s", "--next-task", "{"],
        ["timeout", "--at", "tomorrow"],
        ["queue", "names", "--format", "xml"],
        ["queue", "names", "--address", "host:port:port"],
    ],
)
def test_usage(offline, arguments):
    ran = offline.run(*arguments, code=USAGE, address=[] if "--address" in arguments else None)
    assert not ran.stdout


def test_refusals_name_the_field(cli):
    ran = cli.run("task", "submit", "-q", "x" * 256, code=FAILED)
    assert b"queue" in ran.stderr and b"x" * 200 not in ran.stderr
    ran = cli.run("task", "get", "--uuid", "nonsense", code=FAILED)
    assert b"uuid" in ran.stderr


def test_people_read_lines(cli):
    task = cli.task("task", "submit", "--payload", "readable")
    text = cli.run("task", "get", "--uuid", task["uuid"]).stdout.decode()
    assert task["uuid"] in text and " waiting\n" in text
    assert not text.startswith("{")
    assert b"total_task_count" in cli.run("queue", "names").stdout


def test_help_and_version(offline):
    commands = offline.run("--help", address=[]).stdout
    assert b"\n  task " in commands and b"submit-task" not in commands
    assert b"\n  submit " in offline.run("task", "--help", address=[]).stdout
    assert b"Usage: corndogs task submit " in offline.run("submit-task", "--help", address=[]).stdout
    assert offline.run("--version", address=[]).stdout.startswith(b"corndogs ")
