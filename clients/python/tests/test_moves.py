"""Pipelines of task functions. The client contract covers what all libraries have in common."""

from collections.abc import Callable
from contextlib import AbstractContextManager
from datetime import timedelta
from typing import Any

import pytest
from servers import PATIENCE

from corndogs_client import App, Move, current_job
from corndogs_client.function import TaskFunction


def define_pipeline(app: App) -> TaskFunction[[int], Move]:
    @app.task(state="new", keep_result=True)
    def charge(order: int) -> Move:
        return Move("paid", order)

    @app.batch(state="paid", linger=timedelta(0))
    def pack(items: list[int]) -> list[Move]:
        return [Move("packed", {"parcel": f"P-{item}", "weight": 2}, priority=3) for item in items]

    @app.task(state="packed")
    async def ship(parcel: str, **others: Any) -> list[Any]:
        return [parcel, current_job().task.stage, current_job().task.priority]

    return charge


@pytest.mark.parametrize("mode", [App.in_place, App.working])
def test_test_modes_run_all_stages(app: App, mode: Callable[[App], AbstractContextManager[Any]]) -> None:
    charge = define_pipeline(app)
    with mode(app):
        assert app.result(charge.submit(7), timeout=timedelta(seconds=PATIENCE)) == ["P-7", "packed", 3]


@pytest.mark.parametrize("mode", [App.in_place, App.working])
def test_max_attempts_of_a_stages_function_apply_after_a_move(
    app: App, mode: Callable[[App], AbstractContextManager[Any]]
) -> None:
    charge = app.task(name="charge", state="new", max_attempts=5, keep_result=True)(lambda: Move("paid"))
    app.task(name="pack", state="paid", max_attempts=1)(lambda: current_job().is_last_attempt)
    with mode(app):
        assert app.result(charge.submit(), timeout=timedelta(seconds=PATIENCE)) is True


def test_worker_for_several_named_states_requires_one(app: App) -> None:
    define_pipeline(app)
    with pytest.raises(ValueError, match="new, packed, paid; select one with --state"):
        app.worker()


def test_function_does_not_handle_another_stage(app: App) -> None:
    charge = define_pipeline(app)
    with app.in_place(), pytest.raises(LookupError, match="no function charge for the stage returned"):
        charge.using(state="returned").submit(7)
