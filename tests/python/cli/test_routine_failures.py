"""Notifications of queues that always have some failures, and of problems that return after a repair."""

import re
from concurrent.futures import ThreadPoolExecutor

import pytest
from test_notification_scenarios import BAD, HEALTHY, ROUTINE, Queue, Stage, Want, calls, judge
from test_notifications import serve_webhook

pytestmark = pytest.mark.slow

# The others have no worker, or act on their whole queue, so their routine failures are in another one.
IN_OWN_QUEUE = {
    "ordinary_retries",
    "deployment",
    "polling_with_retry",
    "many_more_die",
    "every_fifth_dies",
    "second_cause",
    "nightly_job_fails_every_attempt",
    "deaths_stop_without_a_requeue",
    "poison_task",
}
OTHER_WANTS = {
    # The second cause fails only a quarter of these tasks, so it looks like ordinary retries at first.
    "second_cause": [Want(2, 6, "TimeoutError"), Want(7, 11, "PermissionError")],
    # The dead-letter queue also has the routine deaths, and is one incident.
    "deaths_stop_without_a_requeue": [Want(1, 3, "40"), Want(4, 9, r"Resolved.*4\d tasks are still dead")],
    "dead_tasks_are_requeued": [Want(0, 2, "no such product")],
}
# These last as long as the acceptable wait. Its default of 15 minutes is tested in test_notification_scenarios.py.
SHORT_WAIT = ("--acceptable-wait", "4m")
WANTS_WITH_SHORT_WAIT = {
    "no_worker": [Want(4, 6, "no worker is connected")],
    "all_slots_hang": [Want(4, 6, "late|held")],
    "no_worker_has_the_function": [Want(4, 7, "decline 3 tasks; details")],
    "forgotten_pause": [Want(4, 6, "paused")],
}


def without_tenth_death(lines):
    """A count is reported again when it has grown tenfold, and so is that of the routine deaths."""
    tenth = rf"continues.*(latest: 1\d dead with “{ROUTINE}|1\d tasks are dead in \w+ \(stage routine\): “{ROUTINE})"
    return [(at, line) for at, line in lines if not re.search(tenth, line)]


def repair(stage, name):
    node = stage.node
    if name not in stage.background and name != "backup_fails":
        node.run("queue", "delete", name, "--yes")
    for schedule in node.json("schedule", "list")["schedules"]:
        node.run("schedule", "delete", schedule["name"])
    listed = node.call("ListTasks", filter={"queue": name}, pageSize=1000).get("tasks", [])
    if uuids := [one["task"]["uuid"] for one in listed if one["task"].get("lastError") != ROUTINE]:
        node.call("CancelTasks", target={"filter": {"uuids": uuids}})
    stage.play([lambda *_: Queue(stage, name).traffic()], 12 if "expire" in name else 5)


def mistakes_in_two_rounds(home, scenario, wants, is_resolved):
    name = scenario.__name__
    wants = (OTHER_WANTS | WANTS_WITH_SHORT_WAIT).get(name, wants)
    with serve_webhook() as webhook, Stage(home / name, webhook, SHORT_WAIT if name in WANTS_WITH_SHORT_WAIT else ()) as stage:
        stage.start_background(name if name in IN_OWN_QUEUE else "mail")
        first = without_tenth_death(stage.play([scenario], wants[-1].latest + 1))
        repair(stage, name)
        still_open = [one["text"] for one in stage.node.json("overview")["incidents"] if not one["until"] and one["kind"] != "dead"]
        # The resolution of a problem that has returned must last for half an hour.
        alarms = [want for want in wants if "Resolved" not in want.pattern]
        second = without_tenth_death(stage.play([scenario], alarms[-1].latest))
    return [
        judge(scenario, first, wants, is_resolved),
        still_open and f"{name} after its repair: {still_open}",
        (found := judge(scenario, second, alarms, is_resolved)) and f"second {found}",
    ]


def in_parallel(function, home, cases):
    with ThreadPoolExecutor(8) as pool:
        found = [one for some in pool.map(lambda case: function(home, *case), cases) for one in some if one]
    assert not found, "\n".join(found)


def test_ordinary_use_adds_no_message(tmp_path):
    with serve_webhook() as webhook, Stage(tmp_path / "all", webhook) as stage:
        stage.start_background(*(one.__name__ for one in HEALTHY if one.__name__ in IN_OWN_QUEUE))
        lines = stage.play(HEALTHY, 20)
    assert len(lines) <= 1 and not without_tenth_death(lines), lines


def test_each_problem_is_reported_again_after_its_repair(tmp_path):
    in_parallel(mistakes_in_two_rounds, tmp_path, sorted(BAD, key=lambda case: -case[1][-1].latest))


def mistakes_of_three_deployments(home, name, error, is_requeued, has_history):
    def mail(q, minute):
        q.submit(20, "send")
        q.work(fails=calls("send", minute < 2 and error), retryAfter=-1)
        if minute == 2 and is_requeued:
            q.node.call("RequeueTasks", target={"filter": {"queue": "mail", "metadata": {"function": "send"}, "currentState": "dead"}})

    with serve_webhook() as webhook, Stage(home / name, webhook) as stage:
        stage.play([], 1)
        stage.background = {"mail": 0}
        stage.play([], 8 * has_history)
        rounds = [stage.play([mail], minutes) for minutes in (8, 8, 2)]
    is_reported = all(any(at <= 1.5 and error in line and "Resolved" not in line for at, line in lines) for lines in rounds)
    is_resolved = any(at > 2 and "Resolved" in line for at, line in rounds[0])
    is_quiet = all(len(without_tenth_death(lines)) <= 5 for lines in rounds)
    return [not (is_reported and is_resolved and is_quiet) and f"{name}: {rounds}"]


def test_fixed_bug_is_resolved_and_each_return_is_reported(tmp_path):
    cases = [
        ("requeued", "no template", True, True),
        ("left_dead", "no template", False, True),
        ("same_error_as_the_routine", ROUTINE, True, True),
        ("new_queue", "no template", True, False),
    ]
    in_parallel(mistakes_of_three_deployments, tmp_path, cases)


def test_occasional_expiries_do_not_hide_the_next_outage(tmp_path):
    def codes(q, minute):
        q.traffic()
        if minute % 4 == 0:
            q.submit(200 if minute in (0, 12) else 1, expiresIn=10)

    with serve_webhook() as webhook, Stage(tmp_path / "codes", webhook) as stage:
        assert [at // 4 for at, _ in stage.play([codes], 14)] == [0, 3]
