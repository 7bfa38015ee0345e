"""Joins on the command line: failed parts, and absent results."""

import time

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
    sh("task requeue-many -q mail --state dead")
    assert status(sh, refund) == "dead"
    sh(f"task requeue {refund}")
    assert status(sh, refund) == "waiting"


def missing(sh, join):
    return [part["result_missing"] for part in sh(f"task parts {join}")["parts"]]


def test_parts_explain_a_result_that_was_not_kept(sh):
    not_kept, empty = sh.submit(), sh.submit("--keep-result")
    join = sh.submit(f"--after {not_kept},{empty}")
    sh(f"task complete {not_kept} --result 7")
    sh(f"task complete {empty}")
    assert missing(sh, join) == ["it was submitted without keep_result", ""]


def test_parts_explain_a_result_that_has_expired(start):
    sh = Shell(start("--result-retention", "1s").port)

    def reason():
        # Only a join reveals whether an expired result is deleted yet, and then retains it. Each try thus needs a new part.
        part = sh.submit("--keep-result")
        sh(f"task complete {part} --result 7")
        time.sleep(2.5)
        return missing(sh, sh.submit(f"--after {part}"))[0]

    assert "expired" in until(reason)
