"""Signatures that are common in Celery applications."""

from __future__ import annotations

from datetime import date
from typing import TYPE_CHECKING

import pytest

from corndogs_client import App

if TYPE_CHECKING:
    import decimal
    from collections.abc import Iterable
    from uuid import UUID

DAY = date(2026, 2, 3)


class Project:
    """Like an ORM model, it has no JSON form."""


def keywords(day: date = DAY, **kwargs): ...
def typed_keywords(**days: date): ...
def implicit_optional(user: int = None, count: int = 1): ...  # noqa: RUF013
def iterable(days: Iterable[date] | None): ...
def key_or_model(project: int | Project, others: list[int | Project] | None = None): ...
def only_for_checkers(day: date, key: UUID | None = None, price: decimal.Decimal = 0, either: str | UUID = ""): ...


def delivered(function, arguments):
    task = App("shop").task(function)
    return task.arguments.decode(task.task(**arguments).payload)


@pytest.mark.parametrize(
    ("function", "arguments"),
    [
        (keywords, {}),
        (keywords, {"day": DAY, "kwargs": {"a": [1]}, "not an identifier": None}),
        (typed_keywords, {"first": DAY}),
        (implicit_optional, {"user": None}),
        (iterable, {"days": [DAY]}),
        (key_or_model, {"project": 7, "others": [8]}),
        (only_for_checkers, {"day": DAY}),
        (only_for_checkers, {"day": DAY, "key": None, "either": "a"}),
    ],
)
def test_arguments_arrive_unchanged(function, arguments):
    assert delivered(function, arguments) == arguments


@pytest.mark.parametrize(
    ("function", "arguments", "message"),
    [
        (keywords, {"other": DAY}, "other: a date would be deserialized as a different type"),
        (typed_keywords, {"first": 1}, "first: Expected `date`"),
        (implicit_optional, {"count": None}, "count: expected `int`"),
        (key_or_model, {"project": Project()}, "pass an id instead"),
        (only_for_checkers, {"day": DAY, "key": "a"}, "key: type UUID is not defined at run time"),
        (only_for_checkers, {"day": DAY, "price": 1}, "price: type decimal is not defined at run time"),
        (lambda *orders: None, {}, "replace it with a list parameter"),
    ],
)
def test_arguments_that_would_change_are_rejected(function, arguments, message):
    with pytest.raises(TypeError, match=message):
        delivered(function, arguments)
