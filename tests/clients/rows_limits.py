"""Rows of the contract about limits: what workers take of them, and what comes back."""

import time

from features import needs, server_rule
from harness import until

S = 10**9
WAIT = {"do": "wait"}


def limit(trial, name, **fields):
    """Sets a limit of the row's queue. Returns its name, which is the row's own."""
    name = f"{trial.queue}-{name}"
    trial.call("SetLimit", limit={"name": name, "queues": [trial.queue], **fields})
    return name


def use(trial, name, key=""):
    """What a key has taken of a limit."""
    uses = trial.call("GetLimits", name=name, maxKeys=100).get("uses", [])
    found = next((each for each in uses if each.get("key", "") == key and "queue" not in each), {})
    return {field: int(found.get(field, 0)) for field in ("reserved", "spent", "waiting", "pausedUntil")}


def of(customer, **fields):
    """What a task's submit says of a customer."""
    return {"metadata": {"customer": customer}, **fields}


def claims(trial, tasks):
    """When tasks were claimed, in order."""
    found = [trial.call("GetTaskHistory", uuid=uuid)["transitions"] for uuid in tasks]
    return sorted(int(each["time"]) for one in found for each in one if each["kind"] == "claimed")


@needs()
@server_rule()
def row_28_each_customer_has_30_a_minute(trial):
    calls = limit(trial, "calls", by=["customer"], amount=30, per=60)
    for customer in ("acme", "zoo"):
        for _ in range(33):
            trial.submit(**of(customer))
    small = [trial.submit(**of("small")) for _ in range(3)]
    trial.worker(concurrency=8)
    for uuid in small:
        trial.ends(uuid)
    for customer in ("acme", "zoo"):
        until(lambda customer=customer: use(trial, calls, customer)["spent"] == 30, f"30 claims of {customer}")
        assert use(trial, calls, customer)["waiting"] == 3


@server_rule()
def row_28_no_time_of_that_length_has_more(trial):
    limit(trial, "calls", by=["customer"], amount=4, per=2)
    tasks = [trial.submit(**of("acme")) for _ in range(12)]
    trial.worker(concurrency=8)
    for uuid in tasks:
        trial.ends(uuid)
    times = claims(trial, tasks)
    assert len(times) == 12
    assert all(later - earlier >= 2 * S for earlier, later in zip(times, times[4:], strict=False))


@needs("usage")
def row_29_what_was_used_counts_in_place_of_the_costs(trial):
    tokens = limit(trial, "tokens", by=["customer"], unit="tokens", amount=10_000, per=3600)
    spends = [{"do": "use", "tokens": 400}, {"do": "use", "tokens": 600}]
    for _ in range(12):
        trial.submit(*spends, **of("acme", costs={"tokens": 4000}))
    trial.worker(concurrency=4)
    # With 6,000 spent, there is room for one more that may cost 4,000.
    until(
        lambda: use(trial, tokens, "acme") == {"reserved": 0, "spent": 7000, "waiting": 5, "pausedUntil": 0}, "7 tasks"
    )


@needs("usage")
def row_29_what_a_failure_used_counts_too(trial):
    tokens = limit(trial, "tokens", unit="tokens", amount=10_000, per=3600)
    fail = {"do": "fail", "text": "no", "cause": "reason"}
    trial.submit({"do": "use", "tokens": 700}, fail, costs={"tokens": 4000}, maxAttempts=1)
    trial.submit(fail, costs={"tokens": 4000}, maxAttempts=1)
    trial.worker()
    until(lambda: use(trial, tokens)["spent"] == 4700, "what both have cost")


@needs("lifecycle", "usage")
def row_29_a_stopped_worker_says_what_was_used(trial):
    tokens = limit(trial, "tokens", unit="tokens", amount=100_000, per=3600)
    worker = trial.worker(concurrency=2)
    for step in ({"do": "use", "tokens": 700}, {"do": "report", "times": 1, "s": 0}):
        worker.wait("begun", trial.submit(step, WAIT, costs={"tokens": 4000}, maxAttempts=1))
    worker.process.terminate()
    assert worker.ended() == 0
    taken = use(trial, tokens)
    assert (taken["reserved"], taken["spent"]) == (0, 4700)
    trial.worker().do("go")
    until(lambda: use(trial, tokens)["spent"] == 4700 + 4700, "the same again")


@needs("throttle")
def row_30_a_refusal_pauses_one_key_and_no_other(trial):
    provider = limit(trial, "provider", by=["customer"])
    refuse = {"do": "refuse", "limit": provider, "s": 600, "times": 1}
    refused = trial.submit(refuse, **of("acme", maxAttempts=1))
    trial.worker(concurrency=2)
    until(lambda: trial.task(refused)["task"].get("lastError"), "the refusal")
    waits, other = trial.submit(**of("acme")), trial.submit(**of("zoo"))
    trial.ends(other)
    assert not claims(trial, [waits])
    task = trial.task(refused)["task"]
    # It would be dead if its only attempt had counted.
    assert task["currentState"] == "submitted"
    assert use(trial, provider, "acme")["pausedUntil"] == int(task["notBefore"]) == int(task["updateTime"]) + 600 * S


@needs()
@server_rule()
def row_31_a_killed_worker_holds_no_units(trial):
    at_once = limit(trial, "at-once", by=["customer"], amount=2)
    tokens = limit(trial, "tokens", by=["customer"], unit="tokens", amount=100_000, per=3600)
    tasks = [trial.submit(WAIT, **of("acme", costs={"tokens": 1000})) for _ in range(4)]
    killed = trial.worker(concurrency=4, lease_s=600)
    until(lambda: len(killed.of("begun")) == 2, "two handlers")
    assert use(trial, at_once, "acme")["reserved"] == 2
    killed.kill()
    trial.worker(concurrency=4, lease_s=3600).do("go")
    trial.call("CleanUpTimedOut", queue=trial.queue, atTime=str(time.time_ns() + 1200 * S))
    for uuid in tasks:
        trial.ends(uuid)
    assert use(trial, at_once, "acme")["reserved"] == 0
    # Nobody knows what the first two attempts did cost.
    assert use(trial, tokens, "acme")["spent"] == 6000


# Sidekiq runs neither row 29 nor 30, and has its own retries, which must keep the order.
@needs()
@server_rule("sidekiq")
def row_32_an_account_has_one_at_a_time_in_order(trial):
    trial.call("SetQueue", queue=trial.queue, orderBy=["account"])
    fails = {"do": "fail_first", "times": 1}
    tasks = {
        account: [
            trial.submit(*([fails] if number == 1 else []), metadata={"account": account}, retryBackoff={"initial": 1})
            for number in range(5)
        ]
        for account in ("a", "b", "c")
    }
    worker = trial.worker(concurrency=8)
    for account in tasks.values():
        for uuid in account:
            trial.ends(uuid)
        worker.wait("ended", account[-1])
        told = [(one["event"], account.index(one["task"])) for one in worker.events if one["task"] in account]
        steps = [
            ("begun", 0),
            ("ended", 0),
            ("begun", 1),
            *((event, n) for n in range(1, 5) for event in ("begun", "ended")),
        ]
        assert told == steps
