"""Rows about options that two functions, or a function and its defaults, would otherwise silently spoil."""

import base64
import json
import re

import pytest
from features import server_rule
from harness import Refused, Trial, until
from rows_step_recovery import effect, respond
from rows_tasks import S

COLLISION = r"the functions \W*act\W* and \W*other\W* used the same unique key"


def submit(trial, adapter, **options):
    return adapter.do("submit", function="act", arguments={"steps": []}, queue=trial.queue, **options)


def row_96_a_submit_gets_no_result_of_another_function(trial):
    holder, adapter = trial.submit(function="other", uniqueKey="k"), trial.adapter()
    assert submit(trial, adapter, unique_key="k", shares_key=True) == holder
    assert "unique key" not in adapter.log()

    assert submit(trial, adapter, unique_key="k") == holder
    with pytest.raises(Refused, match=r"missing: .*\bact\b.*\bother\b"):
        submit(trial, adapter, unique_key="k", result_timeout_s=5)
    adapter.logs(COLLISION)
    assert len(re.findall(COLLISION, adapter.log())) == 1


def row_96_a_replacement_of_another_function_is_a_new_task(trial):
    holder, adapter = trial.submit(function="other", uniqueKey="k"), trial.adapter()
    uuid = submit(trial, adapter, unique_key="k", unique_mode="replace")
    adapter.logs(COLLISION)
    assert trial.task(uuid)["task"]["metadata"]["function"] == "act"
    assert trial.state(holder) == "canceled"


def row_96_a_worker_warns_about_the_keys_that_its_handlers_use(trial):
    worker, elsewhere = trial.worker(), f"{trial.queue}-next"
    trial.submit(function="other", uniqueKey="k", queue=elsewhere)
    trial.ends(trial.submit({"do": "continue", "queue": elsewhere, "unique_key": "k", "steps": []}))
    worker.logs(COLLISION)

    trial.ends(trial.submit({"do": "submit", "queue": trial.queue, "unique_key": "own"}, uniqueKey="own"))
    until(lambda: "its own task's unique key" in worker.log(), "a warning about the handler's own key")


@server_rule()
def row_96_a_replacement_continues_the_waiting_task_of_an_alias(trial: Trial) -> None:
    for mode in ("REPLACE", "DEBOUNCE"):
        for label in ("old", "*,old"):
            old, new = {"function": "old"}, {"function": "new", "metadata": {"corndogs.shared_key": label}}
            for first, second in (old, new), (new, old):
                key = {"uniqueKey": f"{mode}-{label}-{first['function']}", "uniqueMode": f"UNIQUE_MODE_{mode}"}
                holder = trial.submit(arguments={"n": 1}, **first, **key)
                assert trial.submit(arguments={"n": 2}, **second, **key) == holder
                assert json.loads(base64.b64decode(trial.task(holder)["task"]["payload"])) == {"n": 2}


def row_97_a_first_retry_delay_gets_the_default_cap_and_no_jitter(trial):
    adapter = trial.adapter()
    for initial_s, cap_s in (10, 3600), (7200, 7200):
        task = trial.task(submit(trial, adapter, backoff_s=initial_s))["task"]
        backoff = task["retryBackoff"]
        assert (int(task["maxAttempts"]), int(backoff["cap"]), backoff.get("jitterPercent")) == (25, cap_s, None)


@server_rule()
def row_97_a_queues_backoff_gets_no_jitter(trial: Trial) -> None:
    trial.call("SetQueue", queue=trial.queue, defaultRetryBackoff={"initial": 60})
    backoff = trial.task(submit(trial, trial.adapter()))["task"]["retryBackoff"]
    assert (backoff["initial"], backoff.get("jitterPercent")) == ("60", None)


def row_97_a_steps_first_retry_delay_gets_no_jitter(trial: Trial) -> None:
    worker = trial.worker()
    uuid = trial.submit(effect("one", backoff_s=3000))
    respond(worker, uuid, "one", error="declined")
    [wait] = until(lambda: [each for each in trial.call("GetSteps", uuid=uuid).get("waits", []) if "deadline" in each], "a backoff")
    assert int(wait["deadline"]) - int(wait["since"]) >= 3000 * S
