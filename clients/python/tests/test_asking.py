"""Questions that people answer, and what else an app says in code."""

import enum
import subprocess
import time
from datetime import date, timedelta
from typing import Literal

import pytest
from servers import BINARY, environment

from corndogs_client import App, RetryBackoff, Submit, TaskFailed, Unavailable, current_job
from corndogs_client._app.schedule_sync import put
from pytest_corndogs import corndogs

__all__ = ["corndogs"]

WAIT = timedelta(seconds=60)


def make():
    app = App("shop")

    @app.question(answer=bool, expires_in=timedelta(days=2))
    def may_refund(order: int) -> str:
        return f"May I refund order {order}?"

    @app.task(keep_result=True)
    def refund(order: int) -> str:
        [asked] = app.client.parts(current_job().task)
        return f"refunded {order}" if may_refund.answer(asked) else "refused"

    return app, may_refund, refund


def say(corndogs, task, answer):
    """As a person does."""
    command = [BINARY, "task", "complete", task.uuid, "--result", answer]
    subprocess.run(command, env=environment(CORNDOGS_ADDRESS=corndogs.address), check=True, stdout=subprocess.DEVNULL)


def test_a_task_begins_once_somebody_has_answered(corndogs):
    app, may_refund, refund = make()
    with app.working():
        task = app.client.gather([may_refund.task(42)], then=refund.task(42))
        [asked] = app.client.parts(task)
        assert app.client.get(asked.uuid).payload == b"May I refund order 42?"
        # Nobody is missed who takes such tasks.
        assert not any(queue.needs for queue in app.client.queues.overview())
        say(corndogs, app.client.get(asked.uuid), "yes")
        assert app.result(task, timeout=WAIT) == "refunded 42"


@pytest.mark.parametrize(
    ("kind", "typed", "meant"),
    [
        (bool, "No", False),
        (bool, "true", True),
        (int, "7", 7),
        (str, "7", "7"),
        (str, '"yes"', "yes"),
        (str, "not today", "not today"),
        (date, "2026-12-24", date(2026, 12, 24)),
        (Literal["a", "b"], "a", "a"),
    ],
)
def test_answers_have_the_type_that_was_asked_for(corndogs, kind, typed, meant):
    app = App("shop")
    question = app.question(answer=kind)(lambda: "What?")
    task = question.submit()
    say(corndogs, task, typed)
    assert question.answer(task, timeout=WAIT) == app.result(task) == meant


def test_what_is_no_answer(corndogs):
    app, may_refund, _ = make()
    task = may_refund.submit(1)
    say(corndogs, task, "perhaps")
    with pytest.raises(ValueError, match="invalid answer 'perhaps'"):
        may_refund.answer(task)
    late = app.question(expires_in=timedelta(seconds=1))(lambda: "Now?")
    with pytest.raises(TaskFailed, match="expired"):
        late.answer(late.submit(), timeout=WAIT)


def test_answers_in_tests():
    app, may_refund, refund = make()
    with app.in_place(answers={"may_refund": True}):
        assert may_refund.answer(may_refund.submit(1)) is True
        assert app.result(app.client.gather([may_refund.task(1)], then=refund.task(1))) == "refunded 1"


def test_calls_are_tried_for_as_long_as_the_app_says():
    app = App("shop", "127.0.0.1:1", retry_for=timedelta(seconds=1))
    task = app.task(lambda: None)
    began = time.monotonic()
    with pytest.raises(Unavailable):
        task.submit()
    assert time.monotonic() - began < 20


def test_labels_show_parts_of_arguments():
    app = App("shop")

    @app.task(
        labels={"customer": lambda order: order["customer"], "size": lambda copies, order: copies * order["size"]}
    )
    def print_order(order: dict, copies: int = 2) -> None: ...

    assert print_order.task({"customer": "ann", "size": 3}).metadata == {
        "customer": "ann",
        "size": "6",
        "function": "print_order",
    }

    class Plan(str, enum.Enum):
        GOLD = "gold"

    @app.task(labels=["plan"])
    def bill(plan: Plan) -> None: ...

    assert bill.task(Plan.GOLD).metadata["plan"] == "gold"
    with pytest.raises(ValueError, match="no argument who"):
        app.task(labels={"customer": lambda who: who})(lambda order: None)


def test_queues_in_code(corndogs, caplog):
    """Workers take them, and their settings are put with the schedules."""
    app = App("shop")

    @app.task(keep_result=True)
    def double(x: int) -> int:
        return 2 * x

    double.using(queue="forgotten").task(1)
    double.using(queue="forgotten").task(1)
    assert [record.args[1] for record in caplog.records] == ["forgotten"]
    app.queue("slow", max_in_flight=3, default_retry_backoff=RetryBackoff(timedelta(seconds=5)))
    assert next(put(app, is_tried=True)).startswith("would set queue slow: max_in_flight=3")
    assert app.client.queues.get("slow").settings.max_in_flight == 0
    list(put(app))
    assert app.client.queues.get("slow").settings.max_in_flight == 3
    with app.working():
        assert app.result(double.using(queue="slow").submit(4), timeout=WAIT) == 8


def program(*functions):
    """One of several programs that give their apps the same name."""
    app = App("shop")
    for name in functions:
        app.every("@daily", app.task(name=name)(lambda: None))
    return app


def test_two_programs_leave_each_others_schedules_alone(corndogs):
    bills, mails = program("bill", "remind", "dun"), program("mail")
    list(put(bills))
    assert list(put(mails, is_tried=True))[1:] == [
        f"skipped shop.{name}, which appears to belong to another app; if it belongs to this app, run: "
        "corndogs-schedules test_asking --take-over"
        for name in ("bill", "dun", "remind")
    ]
    assert len(list(put(mails))) == 4
    # A function that goes takes its schedule with it.
    assert "deleted shop.dun" in list(put(program("bill", "remind", "new")))
    with pytest.raises(
        ValueError, match=r"owns the schedules shop.bill; .* corndogs-schedules test_asking --take-over"
    ):
        list(put(program("bill", "other")))
    schedules = bills.client.schedules
    assert [schedule.name for schedule in schedules.list()] == ["shop.bill", "shop.mail", "shop.new", "shop.remind"]
    list(put(mails, takes_over=True))
    assert [schedule.name for schedule in schedules.list()] == ["shop.mail"]


def test_schedules_of_earlier_versions_are_still_their_programs(corndogs):
    """They don't tell the program, but the function."""
    app = program("bill", "mail")
    for name in ("bill", "mail", "others"):
        task = Submit("shop", {}, metadata={"function": name, "app": "shop"})
        app.client.schedules.put(f"shop.{name}", "@daily", task)
    del app.schedules["mail"]
    lines = list(put(app))
    assert lines[0].startswith("shop.bill: @daily")
    assert lines[1] == "deleted shop.mail"
    assert lines[2].startswith("skipped shop.others")
