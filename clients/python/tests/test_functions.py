"""Functions as people write them: each works as a task, or is refused where the mistake is."""

import asyncio
import functools
import inspect
import math
import pickle
import time
from contextlib import contextmanager
from datetime import datetime, timedelta, timezone
from pathlib import Path
from uuid import UUID

import pydantic
import pytest
from driving import UNKNOWN, eventually

from corndogs_client import App, ResultMissing, Retry, Submit, SyncClient, Unavailable
from pytest_corndogs import corndogs

__all__ = ["corndogs"]

WAIT = timedelta(seconds=60)
pickled = App("pickled")


@pickled.task
def double(x: int) -> int:
    return 2 * x


class Secret(pydantic.BaseModel):
    password: pydantic.SecretStr


class Camel(pydantic.BaseModel):
    model_config = pydantic.ConfigDict(alias_generator=lambda name: name.replace("_i", "I"), strict=True)
    user_id: int = 0
    day: datetime

    @pydantic.computed_field
    @property
    def twice(self) -> int:
        return 2 * self.user_id


def logged(function):
    @functools.wraps(function)
    def run(*args, **kwargs):
        return function(*args, **kwargs)

    return run


def method():
    class Mailer:
        def send(self, to: str):
            pass

    return Mailer.send


def sends(to: str):
    yield to


@pytest.mark.parametrize(
    ("define", "said"),
    [
        (lambda app: app.task("mail"), "@app.task(queue='mail')"),
        (lambda app: app.task(functools.partial(print, 1)), "has no name"),
        (lambda app: app.task(sends), "must not be a generator"),
        (lambda app: app.task(logged(sends)), "must not be a generator"),
        (lambda app: app.task(method()), "a method cannot be a task"),
        (lambda app: app.task(aliases="old")(double.function), "aliases: must be a list, as in ['old']"),
        (lambda app: app.task(labels=["y"])(double.function), "no argument y"),
        (lambda app: app.task(unique="k-{y}")(double.function), "no argument y"),
        (lambda app: app.task(max_attempts="5")(double.function), "max_attempts: must be a int"),
        (lambda app: app.task(unique_mode="zz")(double.function), "unique_mode: must be one of"),
        (lambda app: app.every("@daily", double.function), "decorated with @app.task"),
        (lambda app: Retry(5), "must be a timedelta"),
        (lambda app: app.result(UNKNOWN, timeout=5), "timeout: must be a timedelta, as in timedelta(seconds=5), got 5"),
        (lambda app: SyncClient(retry_for=5), "retry_for: must be a timedelta"),
    ],
)
def test_mistakes_are_named_where_they_are(define, said):
    with pytest.raises((TypeError, ValueError)) as refused:
        define(App("shop"))
    assert said in str(refused.value)


def test_two_functions_never_share_a_name():
    """Also below a decorator, and out of one factory; a module that is read again is no second one."""
    app = App("shop")

    def importer(source):
        @app.task
        @logged
        def load(x: int):
            return source

        return load

    importer("ftp")
    with pytest.raises(ValueError, match="two tasks named load"):
        importer("http")
    for _ in range(2):
        app.task(double.function)


@pytest.mark.parametrize(
    ("kind", "given", "said"),
    [
        (str, b"abc", "x: a bytes would be deserialized as a different type"),
        (str, UNKNOWN, "x: a UUID would be deserialized"),
        (dict, {1: 2}, "x: a dict with keys of this type would be deserialized"),
        (float | None, math.nan, "x: a float would be deserialized"),
        (Secret, Secret(password="p"), "x: this Secret would lose data in JSON serialization"),
        (UUID | str, "a", "x: Type unions may not"),
        ("Missing", 1, "type Missing is not defined at run time"),
    ],
)
def test_nothing_arrives_changed(kind, given, said):
    app = App("shop")

    def take(x):
        pass

    take.__annotations__["x"] = kind
    with pytest.raises(TypeError) as refused:
        app.task(take).submit(given)
    assert said in str(refused.value)


@pytest.mark.parametrize(
    ("kind", "given"),
    [
        (Camel, Camel(userId=7, day=datetime(2026, 1, 2, tzinfo=timezone.utc))),
        (Path, Path("a/b")),
        (dict[int, str], {1: "a"}),
        (tuple[int, ...], (1, 2)),
        (float, 1),
        (list, (1, 2)),
        (datetime, datetime(2026, 1, 2, 3, 4, 5, tzinfo=timezone.utc)),
    ],
)
def test_what_arrives_is_what_was_given(kind, given):
    app = App("shop")
    found = []

    def take(x):
        found.append(x)

    take.__annotations__["x"] = kind
    with app.in_place():
        app.task(take).submit(given)
    assert found == [given] or found == [list(given)]


def test_it_is_still_a_function():
    assert pickle.loads(pickle.dumps(double)) is double
    app = App("shop")

    @app.task
    async def wait(x: int) -> int:
        return x

    assert inspect.iscoroutinefunction(wait.__call__)
    assert asyncio.run(wait(3)) == 3


def test_options_add_up():
    before = datetime.now(timezone.utc)
    task = double.using(delay=WAIT).using(priority=3).task(1)
    assert task.priority == 3
    assert task.not_before > before


def test_failures_of_all_kinds_are_failures(corndogs):
    """The others go on."""

    class Mute(Exception):
        def __str__(self):
            return self.missing

    app = App("shop")

    @app.task
    def fail(how: int):
        if how == 0:
            return next(iter(()))
        if how == 1:
            raise Mute
        return [double.task(1), double.task(2)]

    with app.working(concurrency=1):
        tasks = [fail.using(max_attempts=1).submit(how) for how in range(3)]
        until = time.monotonic() + WAIT.total_seconds()
        while {(found := app.client.get(task.uuid)).current_state for task in tasks} != {"dead"}:
            assert time.monotonic() < until, found
            time.sleep(0.02)
    errors = [app.client.get(task.uuid).last_error for task in tasks]
    assert "StopIteration" in errors[0]
    assert "Mute" in errors[1]
    assert "submit_many" in errors[2]


def test_who_waits_hears_what_goes_wrong(corndogs):
    app = App("shop", "127.0.0.1:1")  # The fixture's server comes first.

    @app.task(keep_result=True)
    def divide(x: int) -> int:
        return 1 // x

    with app.working():
        task = divide.submit(0)
        eventually(lambda: app.client.get(task.uuid).last_error)
        with pytest.raises(TimeoutError, match="ZeroDivisionError"):
            app.result(task, timeout=timedelta(seconds=2))
    app.client.cancel(task.uuid)
    corndogs.stop()
    began = time.monotonic()
    with SyncClient(corndogs.address, retry_for=2 * WAIT) as client, pytest.raises(Unavailable):
        client.result(task, timeout=timedelta(seconds=1))
    assert time.monotonic() - began < client._calls._nodes.retry_for_s / 2


def test_in_place_is_like_a_server():
    entered = []

    @contextmanager
    def around():
        entered.append(True)
        yield
        entered.pop()

    app = App("shop", around=around)

    @app.task(keep_result=True)
    async def inside(x: int) -> int:
        return x * len(entered)

    @app.task(keep_result=True)
    def total() -> int:
        from corndogs_client import current_job

        return sum(part.result for part in app.client.parts(current_job().task))

    with app.in_place() as ran:
        assert app.result(app.client.gather([inside.task(x) for x in (1, 2)], then=total.task())) == 3
        assert len(ran) == 3
        with pytest.raises(ResultMissing):
            app.result(inside.using(keep_result=False).submit(1))
        with pytest.raises(RuntimeError, match="`queues` requires a server"):
            app.client.queues.get("q")
        app.client.submit_many([Submit("shop", {"x": 1}, metadata={"function": "inside"})])
