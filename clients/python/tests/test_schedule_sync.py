"""The dry run of `corndogs-schedules`, and how it marks its schedules."""

from dataclasses import replace
from datetime import timedelta

import pytest

from corndogs_client import App, InvalidArgument, RateLimit, RetryBackoff
from corndogs_client._app.schedule_sync import put
from corndogs_client.looking import StageSettings
from pytest_corndogs import corndogs

__all__ = ["corndogs"]


def make(cron="@yearly"):
    app = App("shop")
    app.every(cron, app.task(name="report")(lambda: None))
    backoff = RetryBackoff(timedelta(seconds=5))
    app.queue("shop", max_in_flight=10, default_retry_backoff=backoff, order_by="customer", retention=timedelta(0))
    return app


def test_dry_run_only_reads_and_shows_what_it_would_undo(corndogs, monkeypatch):
    app, calls = make(), []
    nodes = app.client.schedules._calls._nodes
    call = nodes.call

    def recorded(method, *args, **options):
        calls.append(method.rpartition("/")[2])
        return call(method, *args, **options)

    def dry_run():
        calls.clear()
        lines = list(put(app, is_tried=True))
        assert set(calls) == {"ListSchedules", "CheckSchedule", "GetSchedule", "GetQueue"}
        return lines

    monkeypatch.setattr(nodes, "call", recorded)
    assert dry_run()[1] == "would add shop.report: @yearly UTC"
    list(put(app))
    assert "DeleteSchedule" not in calls
    assert dry_run() == ["unchanged queue shop", "unchanged shop.report"]
    app.client.queues.set("shop", max_in_flight=2)
    app.client.schedules.put("shop.report", "@daily", replace(app.schedules["report"].task, priority=3), paused=True)
    assert dry_run() == [
        "would set queue shop: max_in_flight=10 (now 2)",
        "would replace shop.report: cron='@yearly' (now '@daily'), priority=unset (now 3)",
    ]


def test_declared_stages_are_previewed_and_set(corndogs):
    app, day = App("docs"), timedelta(days=1)
    settings = {
        "max_attempts": 20,
        "retry_backoff": RetryBackoff(timedelta(seconds=5), cap=day),
        "claim_timeout": timedelta(seconds=30),
        "time_limit": timedelta(seconds=10),
        "max_in_flight": 3,
        "rate_limit": RateLimit(5),
        "acceptable_wait": day,
        "max_wait": 7 * day,
        "after_max_wait": "lapsed",
        "releases_key": True,
    }
    queues = app.client.queues
    queues.set("docs", order_by="account")
    app.stage("docs", "review", **settings)
    [preview] = put(app, is_tried=True)
    assert preview.startswith("would set stage review of queue docs: max_attempts=20 (now unset), ")
    list(put(app))
    assert queues.get("docs").settings.stages == (StageSettings(stage="review", **settings),)
    assert list(put(app, is_tried=True)) == ["unchanged stage review of queue docs"]
    queues.set_stage("docs", "review", max_attempts=-1)
    assert list(put(app, is_tried=True)) == ["would set stage review of queue docs: max_attempts=20 (now unset)"]
    assert queues.set_stage("docs", "review", clear=True).stages == ()
    with pytest.raises(TypeError, match="group_by"):
        queues.set_stage("docs", "review", group_by="account")
    assert app.client.limits.set("api", 5, per=day, queues="docs", stage="review").stage == "review"


def test_dry_run_uses_the_servers_reading_of_the_expression(corndogs):
    with pytest.raises(InvalidArgument, match=r"schedule shop\.report: .*cron"):
        list(put(make("@every 0s"), is_tried=True))
    list(put(make("@every 90m")))
    assert "unchanged shop.report" in put(make("@every 5400s"), is_tried=True)


def test_program_label_is_still_recognized_but_no_longer_reaches_tasks(corndogs):
    app = make()
    task, schedules = app.schedules["report"].task, app.client.schedules
    for name, module in [("report", app.module), ("removed", app.module), ("foreign", "other")]:
        metadata = {**task.metadata, "program": f"{module} report"}
        schedules.put(f"shop.{name}", "@yearly", replace(task, metadata=metadata))
    list(put(app))
    assert [schedule.name for schedule in schedules.list()] == ["shop.foreign", "shop.report"]
    assert set(schedules.run("shop.report").metadata) == {"app", "function", "corndogs.schedule", "corndogs.tick"}
