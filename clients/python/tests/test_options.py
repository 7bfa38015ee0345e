"""Options that two functions share, or that act differently in place, cause a warning."""

import asyncio
import logging
import sys
import time
from contextlib import nullcontext
from datetime import datetime, timedelta, timezone

import pytest
from driving import eventually, result

from corndogs_client import CancelAt, Canceled, InvalidArgument, ResultMissing, RetryBackoff, current_job
from corndogs_client._runtime.warn_once import warn_once


@pytest.fixture(autouse=True)
def forget_warnings():
    warn_once.cache_clear()


def define(app, name, **options):
    def function(order: int) -> str:
        return f"{name} {order}"

    return app.task(name=name, keep_result=True, **options)(function)


def test_equal_key_templates_warn_at_startup(app, caplog):
    define(app, "charge", unique="order-{order}")
    define(app, "mail", unique="order-{order}", queue="other")
    define(app, "refund", unique="order-{order}", shares_key=True)
    assert not caplog.text
    define(app, "reserve", unique="order-{order}")
    assert "charge and reserve have the same unique keys" in caplog.text


@pytest.mark.parametrize("shares_key", [False, True])
@pytest.mark.parametrize("is_in_place", [False, True])
def test_a_colliding_submit_names_both_functions(app, caplog, is_in_place, shares_key):
    charge = define(app, "charge", unique=lambda order: f"order-{order}")
    reserve = define(app, "reserve", unique=lambda order: f"order-{order}", shares_key=shares_key)
    with app.in_place() if is_in_place else nullcontext():
        charge.submit(7)
        second = reserve.submit(7)
    assert ("charge" in caplog.text and "reserve" in caplog.text) != shares_key
    if not is_in_place:
        with app.working(), nullcontext() if shares_key else pytest.raises(ResultMissing):
            assert result(app, second) == "charge 7"


@pytest.mark.parametrize("is_in_place", [False, True])
def test_a_handler_that_submits_its_own_key_creates_no_task(app, caplog, is_in_place):
    @app.task(unique="poll-{order}", keep_result=True)
    def poll(order: int) -> bool:
        return poll.submit(order).existing

    with app.in_place() if is_in_place else app.working():
        assert result(app, poll.submit(7))
    assert "poll submitted poll with its own task's unique key" in caplog.text


def test_concurrent_submits_of_one_key_have_results_in_place(app):
    @app.task(unique="report", keep_result=True)
    async def report() -> int:
        await asyncio.sleep(0)
        return 7

    async def request():
        return await app.aresult(await report.asubmit())

    async def requests():
        return await asyncio.gather(request(), request())

    with app.in_place():
        assert asyncio.run(requests()) == [7, 7]


def test_a_child_in_place_does_not_inherit_shares_key(app, caplog):
    charge, reserve = (define(app, name, unique=lambda order: f"order-{order}") for name in ("charge", "reserve"))

    @app.task(unique="checkout", shares_key=True)
    def checkout() -> None:
        current_job().call_all("parts", [charge.task(7), reserve.task(7)])

    with app.in_place():
        checkout.submit()
    assert "used the same unique key" in caplog.text


@pytest.mark.parametrize(
    ("options", "warning"),
    [
        ({"unique_mode": "replace"}, "has no effect without `unique`"),
        ({"unique_mode": "debounce", "unique": "sync-{order}"}, "needs a delay"),
    ],
)
def test_a_unique_mode_without_an_effect_warns(app, caplog, options, warning):
    define(app, "sync", **options).task(7)
    assert warning in caplog.text


def test_in_place_reports_an_exceeded_time_limit(app, caplog):
    slow = app.task(name="slow", time_limit=timedelta(milliseconds=1))(lambda: time.sleep(0.01))
    with app.in_place():
        slow.submit()
    assert "slow exceeded its time limit" in caplog.text


def test_a_task_in_place_has_the_same_times_and_backoff(app):
    mail = define(app, "mail", expires_in=timedelta(hours=1)).using(
        not_before=datetime(2100, 1, 1, tzinfo=timezone.utc)
    )
    with app.in_place():
        local = mail.submit(7)
    remote = mail.submit(7)
    assert (local.not_before, local.start_by) == (remote.not_before, remote.start_by)
    assert local.retry_backoff.cap == remote.retry_backoff.cap


def test_a_large_batch_is_split_only_on_request(app, caplog):
    tasks = [define(app, "mail").task(7)] * 1001
    with pytest.raises(InvalidArgument, match="atomic=False"):
        app.client.submit_many(tasks)
    batches = [app.client.submit_many(tasks, atomic=False, idempotency_key=app.name) for _ in range(2)]
    assert len({task.uuid for batch in batches for task in batch}) == 1001
    with app.in_place():
        app.client.submit_many(tasks)
    assert "atomic=False" in caplog.text


@pytest.mark.parametrize(
    ("seconds", "options", "cap"), [(10, {}, 3600), (7200, {}, 7200), (10, {"max_attempts": 25}, 3600)]
)
def test_a_first_delay_alone_keeps_the_default_cap(app, seconds, options, cap):
    task = define(app, "mail", backoff=RetryBackoff(timedelta(seconds=seconds)), **options).submit(7)
    assert (app.client.get(task).retry_backoff.cap or timedelta(days=365)) == timedelta(seconds=cap)


@pytest.mark.parametrize(
    ("field", "valid", "invalid"),
    [
        ("initial", [timedelta(milliseconds=1), timedelta(days=365)], [timedelta(0), timedelta(days=366)]),
        ("cap", [None, timedelta(days=365)], [timedelta(seconds=-1), timedelta(days=366)]),
        ("factor_percent", [100, 10_000], [2, 10_001]),
        ("jitter_percent", [0, 100], [-1, 101]),
    ],
)
def test_a_definition_rejects_a_backoff_that_the_server_would_reject(app, field, valid, invalid):
    def backoff(value):
        return RetryBackoff(**{"initial": timedelta(seconds=1), field: value})

    for value in invalid:
        with pytest.raises(ValueError, match=f"backoff.{field}: must"):
            define(app, "mail", backoff=backoff(value))
    for number, value in enumerate(valid):
        define(app, f"mail{number}", backoff=backoff(value)).submit(7)


def test_a_function_that_shares_its_key_with_all_still_lists_its_aliases(app):
    mail = define(app, "mail", unique="order-{order}", aliases=["send"], shares_key=True)
    assert mail.task(7).metadata["corndogs.shared_key"] == "*,send"


def test_a_submit_in_place_does_not_merge_into_a_canceled_task(app):
    drafts = []

    @app.task(unique="document", handles_cancel="strict")
    def publish(version: int) -> None:
        current_job().step("draft", drafts.append, version)
        try:
            current_job().sleep("review", timedelta(hours=2))
        except Canceled:
            with current_job().uncancelable():
                current_job().step("restart", lambda: publish.submit(2).uuid)

    with app.in_place(inputs=[CancelAt(timedelta(hours=1))]):
        publish.submit(1)
    assert drafts == [1, 2]


@pytest.mark.skipif(sys.version_info < (3, 11), reason="optional: TaskGroup requires Python 3.11")
@pytest.mark.parametrize("compensates", [False, True])
def test_a_cancellation_that_passes_except_in_a_group_warns(app, caplog, compensates):
    caught = Exception if compensates else Canceled

    @app.task(handles_cancel="strict")
    async def trip() -> None:
        job = current_job()
        try:
            async with asyncio.TaskGroup() as group:
                group.create_task(job.await_("paid"))
        except caught:
            with job.uncancelable():
                await job.astep("undo", lambda: None)
            raise

    with app.in_place(inputs=[CancelAt(timedelta(hours=1))]):
        trip.submit()
    assert ("except* Canceled" in caplog.text) != compensates


@pytest.mark.parametrize("value", [True, "Strict"])
def test_handles_cancel_rejects_other_values_and_names_the_remedy(app, value):
    with pytest.raises(ValueError, match=r'uncancelable.*handles_cancel="strict"'):
        app.task(handles_cancel=value)


def test_a_handler_that_raises_canceled_without_a_cancellation_warns(app, caplog):
    @app.task(handles_cancel="strict", max_attempts=1)
    def refund() -> None:
        raise Canceled

    with app.working():
        task = refund.submit()
        eventually(lambda: app.client.get(task).status == "dead")
    assert "raise Dead" in caplog.text


def test_the_task_fields_of_the_log_exist_outside_a_worker(app, caplog):
    log, formatter = logging.getLogger("shop"), logging.Formatter("%(corndogs_function)s|%(corndogs_task)s|%(message)s")
    log.warning("web")
    log.warning("submitted", extra={"corndogs_task": "own"})
    with app.in_place():
        task = app.task(name="mail")(lambda: log.warning("sent")).submit()
    assert list(map(formatter.format, caplog.records)) == ["||web", "|own|submitted", f"mail|{task.uuid}|sent"]
