"""Joins on the command line: failed parts, and absent results."""

import pytest
from polling import until
from test_guesses import Shell


@pytest.fixture
def sh(server):
    return Shell(server.port)


def status(sh, uuid):
    return sh(f"task get {uuid}")["status"]


def test_a_join_waits_until_its_dead_part_has_completed(sh):
    charge = sh.failed("declined", -1)
    shipment, report = sh.submit(f"--after {charge}"), sh.submit(f"--after {charge} --if-part-fails run")
    assert [status(sh, shipment), status(sh, report)] == ["blocked", "waiting"]
    sh(f"task requeue {charge}")
    sh(f"task complete {charge}")
    assert status(sh, shipment) == "waiting"


def test_an_approval_that_expires_starts_no_refund(sh):
    approval = sh.submit("--keep-result --expires-in 1s")
    refund = sh.submit(f"--after {approval}")
    until(lambda: status(sh, refund) != "blocked")
    assert status(sh, refund) == "dead"
    assert f"{approval} is expired" in sh(f"task get {refund}")["task"]["last_error"]


def test_parts_explain_results_that_were_not_kept_or_have_expired(start):
    sh = Shell(start("--result-retention", "1s").port)
    expired, not_kept, empty = sh.submit("--keep-result"), sh.submit(), sh.submit("--keep-result")
    for part in expired, not_kept:
        sh(f"task complete {part} --result 7")

    def missing():
        join = sh.submit(f"--after {expired},{not_kept},{empty}")
        reasons = [part["result_missing"] for part in sh(f"task parts {join}")["parts"]]
        if not reasons[0]:
            # A live join retains the result.
            sh(f"task cancel {join}")
        return reasons[0] and join

    until(lambda: sh(f"task get {expired}").get("result") is None)
    join = until(missing)
    sh(f"task complete {empty}")
    reasons = [part["result_missing"] for part in sh(f"task parts {join}")["parts"]]
    assert ["expired" in reasons[0], "keep_result" in reasons[1], reasons[2]] == [True, True, ""]
