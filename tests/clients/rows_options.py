"""Rows about options that two functions, or a function and its defaults, would otherwise silently spoil."""

import re

import pytest
from features import needs
from harness import Refused, until

newest = needs("library", "strict_cancel")
COLLISION = r"the functions \W*act\W* and \W*other\W* used the same unique key"


def submit(trial, adapter, **options):
    return adapter.do("submit", function="act", arguments={"steps": []}, queue=trial.queue, **options)


@newest
def row_96_a_submit_gets_no_result_of_another_function(trial):
    holder, adapter = trial.submit(function="other", uniqueKey="k"), trial.adapter()
    assert submit(trial, adapter, unique_key="k", shares_key=True) == holder
    assert "unique key" not in adapter.log()

    assert submit(trial, adapter, unique_key="k") == holder
    with pytest.raises(Refused, match=r"missing: .*\bact\b.*\bother\b"):
        submit(trial, adapter, unique_key="k", result_timeout_s=5)
    adapter.logs(COLLISION)
    assert len(re.findall(COLLISION, adapter.log())) == 1


@newest
def row_96_a_replacement_of_another_function_is_a_new_task(trial):
    holder, adapter = trial.submit(function="other", uniqueKey="k"), trial.adapter()
    uuid = submit(trial, adapter, unique_key="k", unique_mode="replace")
    adapter.logs(COLLISION)
    assert trial.task(uuid)["task"]["metadata"]["function"] == "act"
    assert trial.state(holder) == "canceled"


@newest
def row_96_a_worker_warns_about_the_keys_that_its_handlers_use(trial):
    worker, elsewhere = trial.worker(), f"{trial.queue}-next"
    trial.submit(function="other", uniqueKey="k", queue=elsewhere)
    trial.ends(trial.submit({"do": "continue", "queue": elsewhere, "unique_key": "k", "steps": []}))
    worker.logs(COLLISION)

    trial.ends(trial.submit({"do": "submit", "queue": trial.queue, "unique_key": "own"}, uniqueKey="own"))
    until(lambda: "its own task's unique key" in worker.log(), "a warning about the handler's own key")


@newest
def row_97_a_first_retry_delay_keeps_the_default_cap_and_jitter(trial):
    adapter = trial.adapter()
    for initial_s, cap_s in (10, 3600), (7200, 7200):
        task = trial.task(submit(trial, adapter, backoff_s=initial_s))["task"]
        backoff = task["retryBackoff"]
        assert (int(task["maxAttempts"]), int(backoff["cap"]), int(backoff["jitterPercent"])) == (25, cap_s, 20)
