"""Tasks as rows of the outbox."""

import json
import subprocess
import time
from dataclasses import replace
from datetime import datetime, timedelta, timezone
from uuid import UUID

import pytest
from servers import BINARY, PATIENCE, environment

from corndogs_client import NO_TIMEOUT, RAW, App, RetryBackoff, Row, Submit, SyncClient
from pytest_corndogs import corndogs

__all__ = ["corndogs"]

OWN = "0192f5e0-1234-7abc-8def-0123456789ab"
TRACE = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01"
EVERYTHING = Submit(
    "mail",
    {"to": "Zoë"},
    current_state="new",
    auto_target_state="taken",
    timeout=NO_TIMEOUT,
    claim_timeout=timedelta(minutes=2),
    priority=2**63 - 1,
    not_before=datetime(2100, 1, 1, microsecond=1, tzinfo=timezone.utc),
    unique_key="order-7",
    unique_mode="replace",
    metadata={"byWhom": "Zoë 🌭", "path": "\\u0000"},
    max_attempts=-1,
    retry_backoff=RetryBackoff(timedelta(seconds=10), timedelta(minutes=1), 150, 10),
    keep_result=True,
    expires_in=timedelta(hours=1),
    run="night",
    costs={"tokens": 2**40},
)


def relay(row, server):
    line = json.dumps({**json.loads(row.task), "uuid": row.uuid})
    variables = environment(CORNDOGS_ADDRESS=server.address)
    subprocess.run([BINARY, "task", "submit-many"], input=line, text=True, env=variables, check=True, timeout=PATIENCE)


def shop():
    app = App("shop")

    @app.task(keep_result=True)
    def greet(name: str) -> str:
        return f"hello {name}"

    return app, greet


@pytest.mark.parametrize(
    "task",
    [Submit(), Submit("mail", {"order": 7}), Submit("mail", bytes(range(256)), codec=RAW), EVERYTHING],
    ids=["empty", "defaults", "bytes", "everything"],
)
def test_a_row_makes_the_task_that_a_submit_makes(corndogs, task):
    with SyncClient() as client:
        client.queues.set("mail", default_max_attempts=3)
        direct = client.submit(task)
        client.cancel(direct)
        row = task.row()
        relay(row, corndogs)
        found = client.get(row.uuid)
    assert replace(found, uuid=direct.uuid, submit_time=direct.submit_time, update_time=direct.update_time) == direct


def test_a_worker_runs_rows_and_their_uuids_give_the_results(corndogs):
    app, greet = shop()
    first = greet.task("Ada").row()
    second = greet.using(after=[first.uuid], if_part_fails="cancel").task("Zoë\0").row()
    relay(first, corndogs)
    relay(second, corndogs)
    assert [part.uuid for part in app.client.parts(second.uuid)] == [first.uuid]
    with app.working():
        results = [app.result(row.uuid, timeout=timedelta(seconds=PATIENCE)) for row in (first, second)]
    assert results == ["hello Ada", "hello Zoë\0"]


@pytest.mark.parametrize(
    ("payload", "written"),
    [(b" ~", {"payload_text": " ~"}), (b"a\n", {"payload_base64": "YQo="}), (b"\x7f", {"payload_base64": "fw=="})],
)
def test_only_a_printable_payload_is_a_text(payload, written):
    task = json.loads(Submit("mail", payload, codec=RAW, uuid=OWN).row().task)
    assert {name: value for name, value in task.items() if name.startswith(("payload", "uuid"))} == written


def test_the_uuid_is_its_own_or_a_new_one():
    task = Submit("mail")
    first, second = task.row(), task.row()
    assert isinstance(first, Row)
    assert first.uuid != second.uuid
    assert UUID(first.uuid).version == 7
    assert (UUID(first.uuid).int >> 80) / 1000 == pytest.approx(time.time(), abs=PATIENCE)
    assert {replace(task, uuid=own).row().uuid for own in (UUID(OWN), f"urn:uuid:{OWN.upper()}")} == {OWN}


def test_a_delay_becomes_a_time():
    _, greet = shop()
    task = json.loads(greet.using(delay=timedelta(hours=1)).task("Ada").row().task)
    assert int(task["not_before"]) / 1e9 == pytest.approx(time.time() + 3600, abs=PATIENCE)


def test_a_row_has_the_run_and_the_trace_of_its_handler_and_is_not_run_in_place():
    app, greet = shop()

    @app.task(keep_result=True)
    def plan() -> str:
        return greet.task("Ada").row().task

    with app.in_place() as ran:
        task = json.loads(app.result(plan.using(run="night", metadata={"traceparent": TRACE}).submit()))
    assert len(ran) == 1
    assert (task["run"], task["metadata"]["traceparent"][:35]) == ("night", TRACE[:35])


@pytest.mark.parametrize("text", ["a\0", "a\ud800"], ids=["nul", "surrogate"])
def test_what_would_abort_the_transaction_is_refused(text):
    wrong = [(name, text) for name in ("queue", "unique_key", "run")]
    wrong += [("metadata", {"by": text}), ("metadata", {text: "ann"}), ("after", ["a\0"]), ("uuid", "order-7")]
    for name, value in wrong:
        with pytest.raises(ValueError, match=rf"^{name}: "):
            Submit(**{name: value}).row()
