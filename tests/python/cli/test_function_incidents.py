"""Statistics of functions, and the incidents that concern one function or customer."""

import hashlib
import json
import re
import subprocess
import urllib.error
import urllib.request

import pytest
from servers import BINARY, PATIENCE, environment
from test_cli_incidents import until
from test_on_call import Node


class Shop(Node):
    def __init__(self, server, clock, token=None):
        super().__init__(server.port)
        self.server, self.clock = server, clock
        # Functions are complete once the cluster version records them.
        until(lambda: self.call("GetFunctions", token).get("isComplete"))

    def metrics(self):
        url, pages = f"http://127.0.0.1:{self.server.http_port}/metrics", []

        def has_statistics():
            with urllib.request.urlopen(url, timeout=PATIENCE) as response:
                pages.append(response.read().decode())
            return "corndogs_live_tasks" in pages[-1]

        until(has_statistics)
        return pages[-1]

    def annotate(self, text):
        subprocess.run([BINARY, "stats", "annotate", text, *self.address], env=environment(), check=True)

    def next_minute(self):
        self.clock.advance(61 - self.clock.now() % 60)

    def work(self, count, seconds=0, error=None, attempts=1, queue="shop", **metadata):
        """Submits tasks and runs them concurrently."""
        self.submit(queue, count, metadata=metadata, maxAttempts=attempts, priority=1)
        claim = {"queue": queue, "worker": "w1", "overrideTimeout": 10**6}
        tasks = [{"uuid": task["uuid"]} for task in self.call("GetNextTasks", next=claim, maxTasks=count)["tasks"]]
        if seconds:
            self.clock.advance(seconds)
        if error:
            for task in tasks:
                self.call("FailTask", **task, message=error, retryAfter=3600)
        else:
            self.call("CompleteTasks", tasks=tasks)

    def functions(self, **request):
        return {one["function"]: one for one in self.call("GetFunctions", **request).get("functions", [])}


@pytest.fixture
def shop(start, clock):
    return Shop(start(clock=clock), clock)


def test_slowdown_that_the_queues_median_hides_is_reported_until_it_ends(shop):
    since = int((shop.clock.now() + 3600) * 1e9)
    for seconds in [10, 120]:
        assert not shop.incidents()
        shop.clock.advance(3600)
        shop.annotate(f"deploy {seconds}")
        shop.work(6, 130, function="charge")
        shop.work(5, seconds, function="render")
    assert shop.incidents()["slower"]["text"].startswith("render in shop has become slower: its run time rose from")
    charge, render = shop.functions().values()
    assert "recentP50Us" not in charge
    assert int(render["recentP50Us"]) > 3 * int(render["earlierP50Us"]) > 0
    assert list(shop.functions(search="end")) == ["render"]
    assert shop.call("GetFunctions", maxFunctions=1)["hasMore"]

    history = shop.call("GetHistory", function="render", since=since)
    assert [step["events"] for step in history["steps"] if "workedP99Us" in step] == [{"completed": "5"}] * 2
    assert [mark["text"] for mark in history["marks"]] == ["deploy 10", "deploy 120"]
    with pytest.raises(urllib.error.HTTPError, match="400"):
        shop.call("GetHistory", function="render", currentState="submitted")

    shop.clock.advance(4 * 3600)
    assert "slower" in shop.incidents()
    shop.work(5, 10, function="render")
    assert not shop.incidents()


def test_run_time_includes_failures_and_one_outlier_does_not_move_the_median(shop):
    since = int(shop.clock.now() * 1e9)
    shop.work(9, 180, function="sync")
    shop.work(1, 25 * 3600, "timeout", function="sync")
    sync = shop.functions(since=since)["sync"]
    assert sync["events"] == {"completed": "9", "failed": "1", "dead": "1"}
    assert int(sync["runTime"]["p50Us"]) < 300e6 < 24 * 3600e6 < int(sync["runTime"]["maxUs"])


def test_recovery_from_quick_failures_is_no_slowdown(shop):
    shop.work(5, 0, "refused", function="sync")
    shop.work(5, 120, function="sync")
    assert "slower" not in shop.incidents()


def test_task_is_hung_by_its_functions_run_time_and_only_without_progress(shop):
    shop.work(600, function="ping")
    shop.work(5, 100, function="export")
    for function in ["never_finished", "export"]:
        uuid = shop.submit("shop", metadata={"function": function})
        shop.claim("shop")
    shop.clock.advance(200)
    assert not shop.incidents()
    for done, is_hung in [(1, False), (2, False), (2, True)]:
        shop.clock.advance(600)
        shop.call("ExtendTask", uuid=uuid, progress={"done": done})
        assert ("hung" in shop.incidents()) == is_hung
    assert re.search("held 1 task .*; export usually takes", shop.incidents()["hung"]["text"])
    shop.call("SaveStep", uuid=uuid, attempt=1, name="page")
    assert not shop.incidents()


@pytest.mark.parametrize("key", ["customer", "function"])
def test_label_whose_tasks_keep_failing_is_an_incident_until_they_succeed(shop, key):
    shop.submit("shop", 2, metadata={key: "broken"}, queueRetryBackoff=False)
    for _ in range(3):
        assert not shop.incidents()
        shop.next_minute()
        shop.work(24, **{key: "healthy"})
        for task in [shop.claim("shop"), shop.claim("shop")]:
            shop.call("FailTask", uuid=task["uuid"], message="bad gateway")
        shop.clock.advance(10)
    [text] = [one["text"] for one in shop.incidents().values()]
    assert text.startswith("2 tasks keep failing in shop: “bad gateway”") and f"{key} broken" in text
    shop.complete("shop", 2)
    assert not shop.incidents()


@pytest.mark.parametrize("others", [0, 1])
def test_failures_are_resolved_by_a_success_and_not_by_silence(shop, others):
    for _ in range(2):
        shop.work(5, error="no vat", function="render")
        shop.work(1, error="no vat", function="render", program="shop.tasks")
        shop.clock.advance(600)
        if others:
            shop.work(others, function="charge")
            shop.next_minute()
    # Only a stored incident stays one after its end. The marker shows when the leader has stored both periods.
    shop.submit("marker")
    shop.call("SetQueue", queue="marker", paused=True)
    until(lambda: shop.clock.advance(10) or shop.incidents()["paused"]["id"])
    shop.call("CancelTasks", target={"filter": {"queue": "marker"}, "everything": True})
    [incident] = shop.json("overview")["incidents"]
    assert (incident["until"], incident["tasks"], incident["dead"]) == (0, 12, 12)
    assert incident["text"].endswith("no success since")
    shop.work(1, function="render")
    [incident] = shop.json("overview")["incidents"]
    assert incident["until"] > 0 and incident["tasks"] == 12 and "program" not in incident["text"]


def test_trend_under_a_limit_omits_retrying_tasks(shop):
    shop.run("limit", "set", "each", "-q", "shop", "--by", "customer", "--amount", "4", "--per", "10s")
    shop.submit("shop", 100, metadata={"customer": "large"})
    for _ in range(4):
        shop.next_minute()
        for customer in ["a", "b"]:
            shop.work(4, error="bad gateway", attempts=9, customer=customer)
        shop.complete("shop", 4)
    assert shop.json("overview")["queues"][0]["trend"]["text"].startswith("shrinking by 4 a minute")


def test_new_worker_is_listed_after_the_annotation_that_preceded_it(shop):
    shop.work(1)
    shop.next_minute()
    shop.annotate("deploy")
    shop.submit("shop")
    shop.claim("shop", "w2")
    assert [mark["text"] for mark in shop.call("GetHistory")["marks"]] == ["deploy", "new worker w2"]


def test_saving_an_unchanged_setting_adds_no_annotation(shop):
    def annotations():
        return [mark["text"] for mark in shop.call("GetHistory").get("marks", [])]

    def added_by(command):
        before = annotations()
        shop.next_minute()
        shop.run(*command.split())
        # The audit log is written in order.
        shop.annotate("next")
        until(lambda: annotations().count("next") > before.count("next"))
        return len(annotations()) - len(before) - 1

    shop.submit("shop")
    for command in [
        "queue set shop --concurrency 3 --acceptable-wait 5h",
        "queue set shop --rate-limit 10/s",
        "queue pause shop",
        "limit set api -q shop --amount 5 --per 1m",
        "schedule put nightly --cron @yearly -q shop",
    ]:
        assert added_by(command) > 0 == added_by(command), command


def test_metrics_cover_a_bounded_number_of_established_functions(shop):
    for expected in [0, 100]:
        shop.clock.advance(600)
        shop.call("SubmitTasks", tasks=[{"queue": "shop", "metadata": {"function": f'f"{at}'}} for at in range(150)])
        shop.complete("shop", 150)
        shop.next_minute()
        text = shop.metrics()
        assert text.count("corndogs_function_run_seconds{") == 2 * expected
    assert 'corndogs_function_recent_events{queue="shop",function="f\\"0",event="completed"} 1' in text


def test_functions_and_their_incidents_cover_only_the_callers_queues(start, clock, tmp_path):
    (tmp_path / "access").write_text(
        '[anybody]\nmay = [{ roles = ["submit", "work"], queues = ["*"] }]\n'
        + "".join(
            f'[[caller]]\nname = "{name}"\ntokens = ["sha256:{hashlib.sha256(name.encode()).hexdigest()}"]\n'
            f'may = [{{ roles = ["read"], queues = ["{name}"] }}]\n'
            for name in ["shop", "mail"]
        )
    )
    shop = Shop(start("--access", str(tmp_path / "access"), clock=clock), clock, {"authorization": "Bearer shop"})
    for seconds in [0, 120]:
        shop.work(20, seconds, function="render")
        shop.work(3, error="no vat", customer="acme")
    for name in ["shop", "mail"]:
        token = {"authorization": f"Bearer {name}"}
        for word, response in [
            ("render", shop.call("GetFunctions", token)),
            ("completed", shop.call("GetHistory", token, function="render")),
            *((word, shop.call("GetOverview", token, withIncidents=True)) for word in ["render", "acme"]),
        ]:
            assert (word in json.dumps(response)) == (name == "shop")
    with pytest.raises(urllib.error.HTTPError, match="403"):
        shop.call("GetFunctions", token, queue="shop")
