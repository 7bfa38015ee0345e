"""Task logs, which the pool captures and sends."""

import re
from pathlib import Path

import pytest
from celery_harness import Shop, until
from harness import Trial
from servers import Server

OUTPUT = ["row 7 ***", "WARNING from the task logger", "WARNING password ***"]


def lines(trial: Trial, uuid: str, last: str) -> list[str]:
    return re.findall(r"^\S+Z (.*)", trial.await_log(uuid, last), re.MULTILINE)


@pytest.mark.slow
@pytest.mark.parametrize("pool", ["prefork", "threads", "solo"])
def test_failed_attempt_keeps_each_line_once_and_redacted(shared_server: Server, tmp_path: Path, pool: str) -> None:
    shop = Shop(shared_server, broker_transport_options={"logs": "failed"})
    trial = Trial("celery", shared_server, tmp_path)
    with shop.worker(pool):
        failed = shop.task(shop.send("talk", "raise"), "dead").uuid
        *printed, error = lines(trial, failed, "KeyError: 'sold out'")
        assert printed == OUTPUT
        assert error.startswith("ERROR Task talk")

        running = shop.task(shop.send("talk", str(tmp_path / "go")), "submitted-working").uuid
        assert lines(trial, running, "password") == OUTPUT
        (tmp_path / "go").touch()
        until(lambda: not trial.log(running))

        if pool == "prefork":
            check_bar_is_condensed_and_subprocess_is_captured(shop, trial)


def check_bar_is_condensed_and_subprocess_is_captured(shop: Shop, trial: Trial) -> None:
    found = lines(trial, shop.task(shop.send("talk", "subprocess"), "dead").uuid, "CalledProcessError")
    assert found[-3:-1] == ["100%", "no space left"]
    assert len(found) < 10


@pytest.mark.slow
def test_recycled_pool_process_sends_its_log_before_it_exits(shared_server: Server, tmp_path: Path) -> None:
    settings = {"broker_transport_options": {"logs": "all"}, "worker_max_tasks_per_child": 1}
    shop, trial = Shop(shared_server, **settings), Trial("celery", shared_server, tmp_path)
    with shop.worker("prefork"):
        assert lines(trial, shop.task(shop.send("talk", ""), "completed").uuid, "password") == OUTPUT
