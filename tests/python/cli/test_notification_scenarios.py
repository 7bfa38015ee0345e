"""What happens in a queue, and which messages the person on call wants by when. The clock is simulated.

A scenario is a function that is called every half minute, with its queue and the minute.
"""

import json
import re
import shutil
import time
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field

import pytest
from polling import PATIENCE, until
from servers import Server, ServerClock, metric
from test_cli import FAILED
from test_notifications import history, serve_webhook
from test_on_call import Node


class Queue:
    def __init__(self, stage, name):
        self.stage, self.node, self.name, self.held = stage, stage.node, name, []

    def submit(self, count=1, function=None, **fields):
        self.node.submit(self.name, count, metadata={"function": function} if function else {}, **fields)

    def set(self, *flags):
        self.node.run("queue", "set", self.name, *flags)

    def claim(self, most=1000, lease=3600):
        request = {"queue": self.name, "worker": "w1", "overrideTimeout": lease}
        return self.node.call("GetNextTasks", next=request, maxTasks=most).get("tasks", [])

    def work(self, most=1000, fails=lambda task: None, **failure):
        """Completes tasks, except those for which `fails` returns an error message."""
        tasks = self.claim(most)
        for task in filter(fails, tasks):
            self.node.call("FailTask", uuid=task["uuid"], message=fails(task), **failure)
        self.complete([task for task in tasks if not fails(task)])

    def complete(self, tasks):
        if tasks:
            self.node.call("CompleteTasks", tasks=[{"uuid": task["uuid"]} for task in tasks])

    def traffic(self, count=10):
        self.submit(count)
        self.work()

    def kill(self, count, error):
        self.submit(count, "doomed")
        self.work(fails=calls("doomed", error), retryAfter=-1)


def calls(function, error):
    return lambda task: task.get("metadata", {}).get("function") == function and error


HEALTHY, BAD = [], []
ROUTINE = "mailbox unavailable"
# The leader checks for incidents every 10 s of its clock, which it reads four times per real second.
CHECK_INTERVAL_S, CLOCK_POLL_S = 10, 0.25


def healthy(scenario):
    HEALTHY.append(scenario)


@dataclass
class Want:
    """A message that matches `pattern` arrives between these minutes."""

    earliest: float
    latest: float
    pattern: str


def bad(*wants, is_resolved=False):
    return lambda scenario: BAD.append((scenario, wants, is_resolved))


@healthy
def ordinary_retries(q, minute):
    q.submit(9)
    q.submit(1, "flaky")
    q.work(fails=lambda task: task["attempt"] == "1" and calls("flaky", "timeout")(task), retryAfter=5)


@healthy
def deployment(q, minute):
    q.submit(5)
    if not 3 <= minute < 6:
        q.work()


@healthy
def scale_from_zero(q, minute):
    if minute == 0:
        q.submit(3)
    if minute >= 8:
        q.work()


@healthy
def drained_every_five_minutes(q, minute):
    q.submit(2)
    if minute % 5 == 0:
        q.work()


@healthy
def batch_faster_than_its_workers(q, minute):
    if minute < 7:
        q.submit(27)
    q.work(15)


@healthy
def nightly_batch_with_a_setting(q, minute):
    if minute == 0:
        q.set("--acceptable-wait", "6h")
        q.submit(1000)
    q.work(5)


@healthy
def unattended_with_a_setting(q, minute):
    if minute == 0:
        q.set("--acceptable-wait", "off")
        q.submit(5)
    q.submit(expiresIn=60)


@healthy
def hourly_rate_limit(q, minute):
    if minute == 0:
        q.set("--rate-limit", "100/h")
        q.submit(150)
    q.work()


@healthy
def steady_rate_limit(q, minute):
    if minute == 0:
        q.set("--rate-limit", "10/min")
        q.submit(1000)
    q.work()


@healthy
def timed_pause(q, minute):
    if minute == 0:
        q.node.run("queue", "pause", q.name, "--for", "1h")
        q.submit(20)
    q.work()


@healthy
def approval(q, minute):
    if minute == 0:
        q.submit(keepResult=True, expiresIn=2 * 86_400)


@healthy
def unanswered_approval(q, minute):
    if minute == 0:
        q.submit(keepResult=True, expiresIn=120)


@healthy
def custom_state(q, minute):
    q.submit()
    for task in q.claim():
        q.node.call("UpdateTask", uuid=task["uuid"], queue=q.name, currentState=task["currentState"], newState="review")


@healthy
def long_valid_lease(q, minute):
    if minute == 0:
        q.submit()
        q.claim()


@healthy
def one_large_report(q, minute):
    q.submit(10, "report")
    tasks = q.claim()
    if minute == 3:
        q.held.append(tasks.pop())
    q.complete(tasks + (q.held if minute == 13 else []))


@healthy
def polling_with_retry(q, minute):
    if minute == 0:
        q.submit(20, "poll")
    q.work(fails=calls("poll", "the export is not ready"), retryAfter=20, errorDetails={"errorType": "Retry"})


@healthy
def delayed_reminders(q, minute):
    q.submit(notBefore=str(int((q.stage.clock.now() + 86_400) * 1e9)))


@healthy
def overlapping_schedule(q, minute):
    if minute == 0:
        q.node.run("schedule", "create", "sync", "--every", "1m", "-q", q.name, "--unique-key", "sync")
    if minute % 1.5 == 0:
        q.complete(q.held)
        q.held = q.claim()


@bad(Want(0, 2, "the bank refused"), Want(5, 7, r"\d\d (are )?dead"))
def many_more_die(q, minute):
    q.traffic()
    if minute in (0, 5):
        q.kill(50 if minute else 1, "the bank refused")


@bad(Want(1, 3, "no such product"), Want(4, 8, r"\d\d"))
def every_fifth_dies(q, minute):
    q.traffic(12)
    if minute == 1 or minute > 3:
        q.kill(1 if minute == 1 else 3, "no such product")


@bad(Want(2, 6, "TimeoutError"), Want(7, 9, "PermissionError"))
def second_cause(q, minute):
    q.submit(10, "bill" if minute >= 7 else None)
    if minute == 2:
        q.submit(3, "slow")
    q.work(fails=lambda task: calls("slow", "TimeoutError")(task) or calls("bill", "PermissionError")(task), retryAfter=20)


@bad(Want(1, 5, "no database"))
def nightly_job_fails_every_attempt(q, minute):
    q.submit(20)
    if minute == 1:
        q.node.run("schedule", "create", "billing", "--cron", "0 3 29 2 *", "-q", q.name, "--function", "bill")
        q.node.run("schedule", "run", "billing")
    q.work(fails=calls("bill", "no database"), retryAfter=20)


@bad(Want(1, 3, "40"), Want(4, 9, "Resolved.*40 tasks are still dead"))
def deaths_stop_without_a_requeue(q, minute):
    q.submit(10, "doomed")
    q.work()
    if minute == 1:
        q.kill(40, "no such product")


@bad(Want(0, 2, "no such product"), Want(3, 8, "Resolved(?!.*still dead)"), is_resolved=True)
def dead_tasks_are_requeued(q, minute):
    if minute == 0:
        q.kill(3, "no such product")
    if minute == 3:
        q.node.run("dead", "requeue", "-q", q.name)
    q.traffic()


@bad(Want(1, 4, "expired"))
def tasks_expire_without_workers(q, minute):
    q.submit(5, expiresIn=60)


@bad(Want(15, 17, "no worker is connected"))
def no_worker(q, minute):
    q.submit()


@bad(Want(2, 4, "no worker is connected"), Want(6, 8, "Resolved"), is_resolved=True)
def urgent_queue_recovers(q, minute):
    if minute == 0:
        q.set("--acceptable-wait", "2m")
    q.submit()
    if minute >= 6:
        q.work()


@bad(Want(2, 6, "late"), Want(7, 10, "without a worker"))
def worker_of_a_late_queue_dies(q, minute):
    if minute == 0:
        q.set("--acceptable-wait", "2m")
    q.submit(15)
    if minute < 7:
        q.work(5)
        q.complete(q.held)
        q.held = q.claim(1, lease=45)


@bad(Want(15, 17, "late|held"))
def all_slots_hang(q, minute):
    if minute == 0:
        q.submit(50)
        q.held = q.claim(2)
    for task in q.held:
        q.node.call("ExtendTask", uuid=task["uuid"], timeout=60)


@bad(Want(15, 18, "decline 3 tasks; details"))
def no_worker_has_the_function(q, minute):
    if minute == 0:
        q.submit(3, "renamed")
    for task in q.claim():
        q.node.call("ReleaseTask", uuid=task["uuid"], attempt=task["attempt"], cause="RELEASE_CAUSE_UNKNOWN_FUNCTION", message="no function")


@bad(Want(3, 5, "late by [34] min"), Want(7, 10, "Resolved.*late by [34] min"), is_resolved=True)
def draining_batch_exceeds_its_wait(q, minute):
    if minute == 0:
        q.set("--acceptable-wait", "3m")
        q.submit(150)
    q.work(10)


@bad(Want(15, 17, "paused"))
def forgotten_pause(q, minute):
    if minute == 0:
        q.node.run("queue", "pause", q.name)
    q.traffic()


@bad(Want(5, 7, "limit"))
def rate_limit_exceeds_the_queues_own_wait(q, minute):
    if minute == 0:
        q.set("--rate-limit", "100/h", "--acceptable-wait", "5m")
        q.submit(150)
    q.work()


@bad(Want(1, 5, "lease"))
def poison_task(q, minute):
    q.traffic() if minute == 0 else q.claim(lease=20)
    if minute == 0:
        q.submit()


@bad(Want(0, 2, "backup"), Want(3, 5, "Resolved.*backup"), is_resolved=True)
def backup_fails(q, minute):
    place = q.stage.home / "backups"
    if minute == 0:
        shutil.rmtree(place, ignore_errors=True)
        place.touch()
        q.node.run("backup", "--to", f"{place}/", code=FAILED)
    if minute == 3:
        place.unlink()
        place.mkdir()
        q.node.run("backup", "--to", f"{place}/")


@dataclass
class Stage:
    home: object
    webhook: object
    options: tuple = ()
    background: dict = field(default_factory=dict)

    def __enter__(self):
        self.home.mkdir()
        self.clock = ServerClock(self.home)
        self.server = Server(self.home, "--notify-url", self.webhook.url, "--timeout-sweep", "50ms", *self.options, clock=self.clock)
        self.node = Node(self.server.port)
        self.last_count, self.advanced_to, self.is_confirmed = 0, 0, False
        while not self.checks():
            self.clock.advance(CHECK_INTERVAL_S)
            time.sleep(CLOCK_POLL_S)
        self.clock.start_minute()
        return self

    def __exit__(self, *_):
        self.server.stop()

    def checks(self):
        count = metric(self.server.http_port, "corndogs_incident_checks_total")
        return count if count > 0 else 0

    def advance_and_await_check(self, seconds):
        """A scrape costs more than a check, so the last count is reused once it is confirmed, until another check can be due."""
        is_recent = self.clock.now() - self.advanced_to < CHECK_INTERVAL_S / 2
        before = self.last_count if is_recent and self.is_confirmed else self.checks()
        self.is_confirmed = is_recent and before == self.last_count
        self.advanced_to = self.clock.now() + seconds
        self.clock.advance(seconds)
        time.sleep(0.8 * CLOCK_POLL_S)
        patience = time.monotonic() + PATIENCE
        while (count := self.checks()) <= before:
            assert time.monotonic() < patience
            time.sleep(0.3 * CLOCK_POLL_S)
        self.last_count = count

    def routine_work(self, queue):
        """One task a second, in a state of its own. Every 97th fails all three attempts."""
        lane, done = {"queue": queue, "currentState": "routine"}, self.background[queue]
        self.background[queue] += 30
        self.node.call("SubmitTasks", tasks=[{**lane, "maxAttempts": 3, "queueRetryBackoff": False}] * 30)
        tasks = self.node.call("GetNextTasks", next={**lane, "worker": "w2"}, maxTasks=30)["tasks"]
        if done % 97 + 30 >= 97:
            unlucky = tasks.pop()
            while unlucky:
                self.node.call("FailTask", uuid=unlucky["uuid"], message=ROUTINE)
                unlucky = self.node.call("GetNextTask", **lane, worker="w2").get("task")
        Queue(self, queue).complete(tasks)

    def start_background(self, *queues):
        """Returns once the first routine deaths have been reported."""
        self.background = dict.fromkeys(queues, 0)
        assert self.play([], 4)

    def play(self, scenarios, minutes):
        """Returns the lines of the messages, each with its minute."""
        queues, lines = {scenario: Queue(self, scenario.__name__) for scenario in scenarios}, []
        # The server may have restarted since the last call.
        self.is_confirmed = False
        for half in range(int(2 * minutes)):
            for scenario, queue in queues.items():
                scenario(queue, half / 2)
            began = time.monotonic()
            for queue in self.background:
                self.routine_work(queue)
            self.advance_and_await_check(max(CHECK_INTERVAL_S, 30 - (time.monotonic() - began)))
            until(lambda: not self.node.call("ListTasks", filter={"queue": "corndogs.notifications"}).get("tasks"))
            for uuid in list(self.webhook.accepted):
                text = json.loads(self.webhook.accepted.pop(uuid)[1])["text"]
                lines += [((half + 1) / 2, self.with_causes(line)) for line in text.splitlines()]
        return lines

    def with_causes(self, line):
        """A message quotes no cause, so this inserts those that an operator finds by following its link."""

        def latest(part):
            field = "dead" if part[2] == "dead" else "retried"
            causes = self.node.call("ListCauses", queue=part[3]).get("causes", [])
            named = " or ".join(f"“{one.get('cause')}”" for one in causes if one.get(field) == part[1])
            return f"{part[1]} {part[2]} with {named} in {part[3]}"

        line = re.sub(r"(\d+) (dead|failing) with one cause in (\w+)", latest, line)
        linked = [one for one in history(self.node) if f"incident={one.get('id')}" in line and one.get("causes")]
        if not linked:
            return line
        first = f"“{linked[0]['causes'][0].get('cause')}”"
        named, count = re.subn(r"\b1 cause\b", lambda _: first, line)
        return named if count else f"{line} most often {first}"


def small_incident(q, minute):
    if minute == 0:
        q.kill(1, "not an image")


def mistakes(home, scenario, wants, is_resolved, has_incident):
    with serve_webhook() as webhook, Stage(home / scenario.__name__, webhook) as stage:
        if has_incident:
            assert stage.play([small_incident], 2)
        lines = stage.play([scenario], wants[-1].latest + 1)
    # The other incident's own messages are not this scenario's.
    lines = [(at, line) for at, line in lines if not re.search("Resolved.*small_incident", line)]
    return judge(scenario, lines, wants, is_resolved)


def judge(scenario, lines, wants, is_resolved):
    found = [f"missed {want}" for want in wants if not any(want.earliest <= at <= want.latest and re.search(want.pattern, line) for at, line in lines)]
    found += ["too early"] * any(at < wants[0].earliest for at, _ in lines)
    found += ["falsely resolved"] * (not is_resolved and any(re.search("Resolved(?!.*still dead)", line) for _, line in lines))
    found += ["too many messages"] * (len(lines) > len(wants) + 2)
    return found and "\n".join([f"{scenario.__name__}: {found}", *(f"  {at} {line}" for at, line in lines)])


@pytest.mark.slow
def test_ordinary_use_sends_nothing(tmp_path):
    with serve_webhook() as webhook, Stage(tmp_path / "all", webhook) as stage:
        assert stage.play(HEALTHY, 25) == []
        # A real worker would not leave the refilled limit unused. After a whole period, it cannot refill during the check.
        stage.clock.advance(70)
        Queue(stage, "steady_rate_limit").work()
        stage.node.run("overview", "--check")


# Failures could be merged into another queue's incident. Other problems only share its messages' throttle, so one is enough
# here, and test_routine_failures.py plays the rest beside another queue's failures.
BESIDE_AN_INCIDENT = {
    "many_more_die",
    "every_fifth_dies",
    "second_cause",
    "nightly_job_fails_every_attempt",
    "deaths_stop_without_a_requeue",
    "dead_tasks_are_requeued",
    "poison_task",
    "urgent_queue_recovers",
}


@pytest.mark.slow
@pytest.mark.parametrize("has_incident", [False, True], ids=["alone", "beside_a_small_incident"])
def test_problems_are_reported_in_time(tmp_path, has_incident):
    cases = [case for case in BAD if not has_incident or case[0].__name__ in BESIDE_AN_INCIDENT]
    assert len(cases) == len(BESIDE_AN_INCIDENT if has_incident else BAD)
    # Each has its own server, so that the messages of one don't throttle those of another. They mostly wait.
    with ThreadPoolExecutor(8) as pool:
        found = list(filter(None, pool.map(lambda case: mistakes(tmp_path, *case, has_incident), cases)))
    assert not found, "\n".join(found)
