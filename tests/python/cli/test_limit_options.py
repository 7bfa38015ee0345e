"""Tiers, pauses of keys, and the reports about limits that have no effect or can never admit a task."""

import json

import pytest
from test_cli import FAILED, USAGE, Cli
from test_limits import claim, said, submit, uses


@pytest.fixture
def cli(server) -> Cli:
    return Cli(server.port)


def run(cli: Cli, command: str, code: int = 0) -> str:
    """Returns the command's stderr."""
    return cli.run(*command.split(), code=code).stderr.decode()


def test_oversized_task_is_reported_and_overtaken(cli: Cli) -> None:
    run(cli, "limit set tokens -q chat --unit tokens --amount 10000 --per 1m")
    large, small = (
        submit(cli, "chat", "--cost", f"tokens={cost}") for cost in (8000, 10)
    )
    run(cli, "limit set tokens --amount 5000")
    assert claim(cli, "chat") == small
    assert (
        "can never fit in `tokens`: it needs 8,000 tokens, but the whole amount is 5,000"
        in said(cli, "task", "get", large)
    )
    assert f"task {large} needs 8,000 and can never fit: raise the amount" in said(
        cli, "limit", "list"
    )


def test_ending_an_outage_keeps_the_pauses_of_keys(cli: Cli) -> None:
    run(cli, "limit set calls -q mail --by customer --amount 30 --per 1m")
    acme, globex = (submit(cli, "mail", customer=name) for name in ("acme", "globex"))
    run(cli, "limit pause calls --key acme --indefinitely --reason unpaid")
    run(cli, "limit pause calls --for 10m")
    run(cli, "limit resume calls")
    assert (claim(cli, "mail"), claim(cli, "mail")) == (globex, None)
    assert "paused indefinitely: unpaid" in said(cli, "limit", "list")
    run(cli, "limit resume calls --all-keys")
    assert claim(cli, "mail") == acme


def test_misspellings_are_reported(cli: Cli) -> None:
    run(cli, "limit set tokens --by org --unit tokens --amount 100 --per 1m")
    for cost, key in [("token", "org"), ("tokens", "organisation"), ("tokens", "org")]:
        submit(cli, "chat", "--cost", f"{cost}=5", **{key: "acme"})
    no_unit, no_key, correct = (claim(cli, "chat") for _ in range(3))
    assert (
        "uncounted claims: 1 without the metadata org, 1 without a cost in tokens"
        in said(cli, "limit", "list")
    )
    batch = json.dumps({"uuid": no_unit, "used": {"tokens": 5}}).encode()
    assert cli.json("task", "complete-many", stdin=batch)["results"][0]["warnings"] == [
        'no limit of queue "chat" counts the unit "token"',
        'limit "tokens" can be exceeded: a task in queue "chat" used "tokens" without declaring it in its costs',
    ]
    pauses = [
        "--retry-after",
        "1h",
        "--pause-limit",
        "tokns",
        "--pause-limit",
        "tokens",
    ]
    assert cli.json("task", "fail", no_key, *pauses)["warnings"][:2] == [
        'limit "tokns" was not paused: no limit with this name applies to queue "chat"',
        'limit "tokens" was not paused: a task in queue "chat" lacks the metadata "org"',
    ]
    assert not cli.json("task", "complete", correct)["warnings"]


def test_exact_key_is_listed_first(cli: Cli) -> None:
    run(cli, "limit set calls -q mail --by customer --amount 30")
    for customer in ("10", "10", "1"):
        submit(cli, "mail", customer=customer)
    rows = said(cli, "limit", "list", "calls", "--key", "1", "--max", "1").splitlines()[
        2:
    ]
    assert [row.split() for row in rows] == [
        ["1", "30", "0", "0", "1", "not", "blocking"]
    ]


def test_options_are_shown_and_mistakes_are_reported(cli: Cli) -> None:
    run(
        cli,
        "limit set calls -q a,b --by customer,plan --amount 1 --per 1d --tier */paid=3 --smooth --count-from-end",
    )
    _, second = (submit(cli, "a", customer="acme", plan="paid") for _ in range(2))
    claim(cli, "a")
    assert uses(cli, "calls")["acme/paid"]["amount"] == 3
    assert (
        "; smooth; counted from the end of each attempt; 3 per 1d for */paid"
        in said(cli, "limit", "list")
    )
    assert "spreads claims evenly" in said(cli, "task", "get", second)
    assert "use --tier" in run(cli, "limit set calls --for */paid=5")
    assert "limit pause" in run(cli, "limit set calls --for acme/free=0", USAGE)
    assert "no longer applies to b" in run(cli, "limit set calls -q a")
    assert "whole values" in run(cli, "limit set calls --tier ac*/paid=5", FAILED)
    assert "customer/plan" in run(cli, "limit set calls --tier *=5", FAILED)
    assert "no effect without `per`" in run(
        cli, "limit set slots -q c --amount 1 --smooth", FAILED
    )
    assert "no effect without `group_by`" in run(
        cli, "queue set c --max-waiting-per-group 1", FAILED
    )


def test_counts_exclude_delayed_tasks_and_show_their_cap(cli: Cli) -> None:
    cli.run("task", "submit-many", stdin=b'{"queue": "q"}\n' * 1000)
    delayed = submit(cli, "q", "--delay", "1h")
    assert "at least 1000 tasks are ahead" in said(cli, "task", "get", delayed)
    assert "waiting:   1000\n" in said(cli, "queue", "get", "q")


def test_empty_key_does_not_select_the_whole_limit(cli: Cli) -> None:
    run(cli, "limit set calls -q mail --by customer --amount 30 --per 1m")
    task = submit(cli, "mail", customer="acme")
    run(cli, "limit pause calls --key= --indefinitely", code=USAGE)
    run(cli, "limit resume calls --key=", code=USAGE)
    assert claim(cli, "mail") == task
