"""Connected workers, causes, filters, trends and durable steps, as an operator sees them."""

import base64
import hashlib
import json
import re
import subprocess
import urllib.error

import pytest
from servers import BINARY, environment
from test_cli import FAILED, USAGE, Cli
from test_cli_incidents import until


class Node(Cli):
    """Stages situations over HTTP, and inspects them with the command line."""

    def text(self, *command):
        return self.run(*command).stdout.decode()

    def submit(self, queue, count=1, payload="", **fields):
        task = {
            "queue": queue,
            "payload": base64.b64encode(payload.encode()).decode(),
            **fields,
        }
        return self.call("SubmitTasks", tasks=[task] * count)["tasks"][0]["uuid"]

    def claim(self, queue, worker="w1", headers=None, lease=3600):
        return self.call(
            "GetNextTask", headers, queue=queue, worker=worker, overrideTimeout=lease
        ).get("task")

    def complete(self, queue, count):
        tasks = self.call(
            "GetNextTasks", next={"queue": queue, "worker": "w1"}, maxTasks=count
        )["tasks"]
        self.call("CompleteTasks", tasks=[{"uuid": task["uuid"]} for task in tasks])

    def fail(self, queue, message="", **fields):
        self.call("FailTask", uuid=self.claim(queue)["uuid"], message=message, **fields)

    def incidents(self):
        return {one["kind"]: one for one in self.json("overview")["incidents"]}

    def workers(self, *flags):
        return self.json("worker", "list", *flags)["workers"]


@pytest.fixture
def node(start, clock):
    return Node(start(clock=clock).port)


def test_worker_on_a_misspelt_queue_is_listed_and_explains_the_backlog(node, clock):
    node.claim("receipts", "old")
    node.submit("receipts")
    clock.advance(70)
    node.claim(
        "reciepts", "new", {"corndogs-client": "python/0.2.0", "corndogs-slots": "4"}
    )
    assert re.search(
        r"new +polling +reciepts +0/4 +python/0.2.0",
        node.text("worker", "list", "-q", "reciepts"),
    )
    assert [one["status"] for one in node.workers("--all")] == [
        "connected",
        "disconnected",
    ]
    assert "no worker is connected to receipts; one listens to reciepts" in node.text(
        "overview"
    )


def test_namesakes_are_paged_separately_and_bad_headers_are_harmless(node):
    for instance in ["a", "b", "c" * 500]:
        node.claim(
            "mail", headers={"corndogs-instance": instance, "corndogs-slots": "-1"}
        )
    first = node.json("worker", "list", "--limit", "2")
    rest = node.workers("--page-token", first["next_page_token"])
    assert first["connected"] == 3
    assert [one["instance"] for one in first["workers"] + rest] == ["a", "b", "c" * 64]
    node.run("worker", "list", "--page-token", "nonsense", code=FAILED)


def test_worker_list_and_payload_search_cover_only_the_callers_queues(start, tmp_path):
    (tmp_path / "access").write_text(
        '[anybody]\nmay = [{ roles = ["submit", "work"], queues = ["*"] }]\n'
        f'[[caller]]\nname = "ann"\ntokens = ["sha256:{hashlib.sha256(b"ann").hexdigest()}"]\n'
        'may = [{ roles = ["read"], queues = ["mail"] }]\n'
    )
    node, ann = (
        Node(start("--access", str(tmp_path / "access")).port),
        {"authorization": "Bearer ann"},
    )
    node.submit("secret", payload="needle")
    node.call("GetNextTask", queues=["mail", "secret"], worker="both")
    node.claim("secret", "secret-only")
    listed = node.call("ListConnectedWorkers", ann)
    assert [one["name"] for one in listed["workers"]] == ["both"]
    assert "secret" not in json.dumps(listed)
    assert not node.call("ListTasks", ann, payloadPart="needle").get("tasks")
    with pytest.raises(urllib.error.HTTPError, match="403"):
        node.call("ListConnectedWorkers", ann, queue="secret")


@pytest.mark.slow
def test_workers_and_outages_are_gathered_from_all_nodes(cluster):
    nodes = [Node(port) for port in cluster.ports]
    with subprocess.Popen(
        [BINARY, "work", "-q", "idle", *nodes[1].address, "--", "true"],
        env=environment(),
    ) as worker:
        try:
            until(nodes[0].workers)
            assert [(one["node_id"], one["queues"]) for one in nodes[2].workers()] == [
                (2, ["idle"])
            ]
        finally:
            worker.terminate()
    cluster.kill(2)
    until(lambda: cluster.leader() != 2)
    until(lambda: "node 3 became unreachable" in nodes[0].text("stats", "history"))
    assert re.match(r"since .*: Node 3 is unreachable", nodes[0].text("overview"))
    assert nodes[0].json("worker", "list")["missing_nodes"] == [3]


@pytest.mark.parametrize("backlog", [0, 3])
def test_hung_worker_is_one_incident_with_or_without_a_backlog(node, clock, backlog):
    node.submit("exports", 6 + backlog)
    node.complete("exports", 5)
    uuid = node.claim("exports")["uuid"]
    clock.advance(1200)
    node.call("ExtendTask", uuid=uuid, timeout=3600)
    [incident] = node.incidents().values()
    assert (incident["kind"], incident["subject"]) == ("hung", "w1")
    assert (
        "worker w1 has held 1 task for 20 min; a task usually takes" in incident["text"]
    )
    assert re.search(
        rf"{uuid}.* 20 min \(usually", node.text("worker", "list", "--tasks")
    )
    assert "run_time" in node.text("task", "list", "--in-flight")


def test_task_that_outlives_its_workers_is_named(node, clock):
    uuid = node.submit("thumbnails", maxAttempts=2)
    bystander = node.submit("thumbnails", maxAttempts=2)
    for worker in ["first", "second"]:
        assert "poison" not in node.incidents()
        node.claim("thumbnails", worker, lease=60)
        node.claim("thumbnails", worker, lease=60)
        clock.advance(61)
        node.call("CleanUpTimedOut", atTime=int(clock.now() * 1e9))
    assert f"{uuid} and {bystander}" in node.incidents()["poison"]["text"]
    assert "lease expired" in node.text("dead", "causes")
    assert "lost: leases of first expired" in node.text("stats", "history")
    assert node.workers() == []


@pytest.mark.parametrize("in_first_minute", [3, 7, 12])
def test_headline_names_shared_labels_and_counts_requeued_tasks_once(node, clock, in_first_minute):
    clock.start_minute()
    node.submit(
        "billing", 6, maxAttempts=1, metadata={"customer": "c042", "function": "render"}
    )
    for failures in (range(1, 7), range(7, 13)):
        for number in failures:
            node.fail("billing", "no vat\u202e")
            if number == in_first_minute:
                clock.start_minute()
        assert re.match(
            "6 tasks are failing .* all with customer c042, function render",
            node.incidents()["failing"]["text"],
        )
        assert "\u202e" not in node.text("overview") + node.text(
            "dead", "list"
        ) + node.text("dead", "causes")
        node.run("dead", "requeue", "-q", "billing")
    node.complete("billing", 6)
    assert re.fullmatch(
        "6 tasks failed .*c042.* ago, none left", node.incidents()["failing"]["text"]
    )


def test_all_commands_share_the_filters(node):
    details = {
        "errorType": "KeyError",
        "location": "shop.py in render",
        "stackTrace": "Traceback\n  line 7",
    }
    for customer, error in [
        ("a", "KeyError: 'vat_id'"),
        ("b", "KeyError: 'vat_id'"),
        ("b", "KeyError: 'zip'"),
    ]:
        uuid = node.submit(
            "billing",
            payload=f"order-{customer}",
            maxAttempts=1,
            run=customer,
            metadata={"customer": customer},
        )
        node.fail("billing", error, errorDetails=details)
    assert "stack_trace:\n  Traceback\n    line 7" in node.text(
        "task", "get", uuid[:-1]
    )
    for flags, count in [
        (["--cause", "KeyError at shop.py in render"], 3),
        (["--cause", "KeyError: 'vat_id'", "--metadata", "customer=b"], 1),
        (["--payload-contains", "order-a"], 1),
        (["--run", "b", "--worker", "w1", "--submitted-from", "1h"], 2),
    ]:
        for noun, verb in [("task", "requeue-many"), ("dead", "requeue")]:
            assert node.text(noun, "list", *flags).count("customer=") == count
            assert node.json(noun, verb, "--dry-run", *flags)["changed"] == count
    for flag in ["--run", "--payload-contains"]:
        node.run("dead", "purge", "--all", flag, "", code=USAGE)
    assert (
        node.json("task", "cancel-many", "--payload-contains", "order-a")["changed"]
        == 1
    )


def test_trend_has_a_fixed_start_and_follows_the_rate(node, clock):
    node.run("schedule", "create", "feeder", "--cron", "@yearly", "-q", "sms")
    trends = []
    clock.advance(61 - clock.now() % 60)
    for finished in [6, 6, 6, 6, 85, 85]:
        node.submit("sms", 60)
        node.complete("sms", finished)
        clock.advance(62)
        trends.append(node.json("overview")["queues"][0]["trend"])
    assert trends[3]["text"] == "growing by 54 a minute"
    assert trends[5]["text"].startswith("shrinking by 25 a minute, empty in about")
    assert abs(trends[5]["since"] - trends[3]["since"]) < 60e9
    # It has never submitted a task.
    assert "feeder" not in node.text("overview")
    sizes = [
        step["unfinished"]
        for step in node.json("stats", "history", "-q", "sms")["steps"]
    ]
    assert list(dict.fromkeys(sizes)) == [0, 54, 108, 162, 216, 191, 166]


def test_history_shows_only_the_queues_changes_with_old_values(node):
    node.run("limit", "set", "provider", "-q", "sms", "--amount", "600", "--per", "1m")
    node.run("limit", "set", "provider", "--amount", "6")
    created = node.run(
        "schedule",
        "set",
        "rep",
        "--cron",
        "@yearly",
        "-q",
        "reports",
        "--function",
        "rollup",
    )
    assert b"created" in created.stderr and b"rollup" in created.stdout
    assert (
        b"queue reports, function rollup"
        in node.run("schedule", "set", "rep", "--cron", "@yearly").stderr
    )
    marks = {
        queue: node.call("GetHistory", queue=queue).get("marks", [])
        for queue in ["sms", "reports", "exports"]
    }
    assert [len(found) for found in marks.values()] == [2, 2, 0]
    assert marks["sms"][1]["text"] == "limit provider: amount 600 → 6"
    assert '"queue":"reports"' in node.text("audit")


def test_released_task_is_throttled_and_not_failing(node):
    node.submit("chat")
    node.fail("chat", "429", notTried=True, retryAfter=600)
    overview = node.json("overview")
    assert (overview["events"]["throttled"], overview["events"]["failed"]) == (1, 0)
    assert (overview["incidents"], overview["queues"][0]["needs"]) == ([], [])


@pytest.mark.parametrize("is_canceled", [False, True])
def test_run_is_stuck_on_a_dead_task_of_another_run(node, is_canceled):
    part = node.submit("pages", run="tuesday", maxAttempts=1)
    join = node.submit(
        "days", run="tuesday", after=[part], ifPartFails="IF_PART_FAILS_WAIT"
    )
    node.submit("months", run="month", after=[join], ifPartFails="IF_PART_FAILS_WAIT")
    assert node.text("task", "list", "--state", "blocked").count(" blocked") == 2
    assert node.json("runs", "get", "month")["stuck"] == ""
    if is_canceled:
        node.call("CancelTask", uuid=part)
    else:
        node.fail("pages")
    assert re.search(
        f"stuck: .*{join if is_canceled else part}", node.text("runs", "get", "month")
    )
    assert node.text("runs", "cancel", "month") == "tasks: 1\n"


def test_suspended_task_is_counted_apart_signaled_and_rewound(node, clock):
    uuid = node.submit("refunds", uniqueKey="refund-7", run="r")
    node.submit(
        "refunds", currentState="later", notBefore=int((clock.now() + 9999) * 1e9)
    )
    node.claim("refunds")
    node.call("SaveStep", uuid=uuid, attempt=1, name="assess")
    node.call("SuspendTask", uuid=uuid, attempt=1, waits=[{"name": "approved"}])
    clock.advance(600)
    overview = node.json("overview")
    assert [
        overview[key] for key in ["waiting", "delayed", "suspended", "incidents"]
    ] == [0, 1, 1, []]
    lines = (
        node.json("stats", "queues")["lines"][:2]
        + node.json("runs", "get", "r")["lines"]
    )
    assert [(line["delayed"], line["suspended"]) for line in lines] == [
        (1, 0),
        (0, 1),
        (0, 1),
    ]
    assert uuid in node.text("task", "list", "--state", "suspended")
    assert uuid not in node.text("task", "list", "--state", "delayed")
    assert "approved" in node.text("task", "get", uuid)
    assert re.search(
        r"assess .* worker\napproved .* waiting for a signal",
        node.text("task", "steps", uuid),
    )

    node.run("task", "signal", uuid, "approved", "--value", "yes", code=USAGE)
    node.run("task", "signal", uuid, "approved", "--value", "true")
    late = node.run(
        "task",
        "signal",
        "-q",
        "refunds",
        "--unique-key",
        "refund-7",
        "approved",
        code=FAILED,
    )
    assert b"already has a value" in late.stderr

    node.fail("refunds", retryAfter=-1)
    assert (
        b"did you mean approved"
        in node.run(
            "task", "requeue", uuid, "--from-step", "aproved", code=FAILED
        ).stderr
    )
    node.run("task", "requeue", uuid, "--from-step", "approved")
    assert [step["name"] for step in node.json("task", "steps", uuid)["steps"]] == [
        "assess"
    ]
    node.run("task", "cancel", uuid)
    assert (
        b"has finished"
        in node.run("task", "signal", uuid, "approved", code=FAILED).stderr
    )
