"""`around` and `lifespan`, with async and ordinary managers and functions."""

import asyncio
import functools
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import asynccontextmanager, contextmanager, nullcontext, suppress
from contextvars import ContextVar
from unittest import mock

import pytest
from driving import SECOND, address, eventually, result
from servers import PATIENCE

from corndogs_client import App, Dead, Suspended, TaskFailed, current_job
from corndogs_client._runtime.warn_once import warn_once

session = ContextVar("session")


def app_with_pool(name, server_address, log, is_async):
    @contextmanager
    def pool():
        log.append("open")
        yield "pool"
        log.append("close")

    @contextmanager
    def around():
        session.set(f"session of {app.state}")
        try:
            yield
        except Dead:
            log.append("rollback")
            raise

    def as_async(manager):
        @asynccontextmanager
        async def wrapped():
            await asyncio.sleep(0)
            with manager() as value:
                yield value

        return wrapped if is_async else manager

    app = App(name, server_address, lifespan=as_async(pool), around=as_async(around))

    @app.task(keep_result=True)
    def ordinary(fails: bool = False) -> str:
        if fails:
            raise Dead("no")
        return session.get()

    @app.task(keep_result=True)
    async def coroutine(fails: bool = False) -> str:
        return ordinary(fails)

    return app, ordinary, coroutine


@pytest.mark.parametrize("is_async", [True, False])
def test_a_worker_opens_the_lifespan_once_and_surrounds_each_attempt(app, shared_server, is_async):
    log = []
    app, *functions = app_with_pool(app.name, address(shared_server), log, is_async)
    with app.working():
        for function in functions:
            assert result(app, function.submit()) == "session of pool"
            with pytest.raises(TaskFailed):
                result(app, function.submit(fails=True))
    assert log == ["open", "rollback", "rollback", "close"]
    with pytest.raises(RuntimeError, match="lifespan"):
        _ = app.state


@pytest.mark.parametrize("is_async", [True, False])
def test_in_place_opens_the_lifespan_unless_it_is_open(is_async):
    log = []
    app, *functions = app_with_pool("shop", None, log, is_async)
    with app.in_place():
        assert [app.result(function.submit()) for function in functions] == ["session of pool"] * 2
    assert log == ["open", "close"] * 2

    async def web():
        async with app.lifespan():
            with app.in_place():
                return [await app.aresult(await function.asubmit()) for function in functions]

    assert asyncio.run(web()) == ["session of pool"] * 2
    assert log == ["open", "close"] * 3


def test_a_worker_whose_lifespan_fails_claims_nothing(app, shared_server):
    @asynccontextmanager
    async def pool():
        raise ConnectionError("no database")
        yield

    app = App(app.name, address(shared_server), lifespan=pool)
    task = app.task(name="work")(lambda: None).submit()
    with pytest.raises(ConnectionError):
        asyncio.run(app.worker().run(handle_signals=False))
    assert app.client.get(task).attempt == 0


def test_stop_interrupts_a_lifespan_that_hangs(app, shared_server):
    @asynccontextmanager
    async def pool():
        asyncio.get_running_loop().call_soon(worker.stop)
        await asyncio.Future()
        yield

    app = App(app.name, address(shared_server), lifespan=pool)
    app.task(name="work")(lambda: None)
    worker = app.worker()
    asyncio.run(asyncio.wait_for(worker.run(handle_signals=False), PATIENCE))


def test_a_thread_runs_tasks_in_place_in_the_loop_of_the_open_lifespan():
    @asynccontextmanager
    async def pool():
        yield asyncio.get_running_loop()

    app = App("shop", lifespan=pool)

    @app.task(keep_result=True)
    async def is_in_pools_loop() -> bool:
        return app.state is asyncio.get_running_loop()

    async def web():
        async with app.lifespan():
            with app.in_place():
                return await asyncio.to_thread(lambda: app.result(is_in_pools_loop.submit()))

    assert asyncio.run(web())


def test_a_wrapper_may_run_its_own_event_loop_or_return_the_coroutine(app):
    async def double(number: int) -> int:
        return 2 * number

    runs = functools.wraps(double)(lambda **arguments: asyncio.run(double(**arguments)))
    returns = functools.wraps(double)(lambda **arguments: double(**arguments))
    functions = [app.task(name=f"f{at}", keep_result=True)(each) for at, each in enumerate([runs, returns])]
    with app.working():
        assert [result(app, function.submit(2)) for function in functions] == [4, 4]


def test_a_wrapper_that_uses_the_running_loop_stays_in_the_workers_loop(app):
    loops = []

    async def record() -> None:
        loops.append(asyncio.get_running_loop())

    @functools.wraps(record)
    def either():
        try:
            asyncio.get_running_loop()
        except RuntimeError:
            return asyncio.run(record())
        return record()

    function = app.task(keep_result=True)(either)
    with app.working():
        for _ in range(2):
            result(app, function.submit())
    assert loops[0] is loops[1]


@pytest.mark.parametrize("kind", [StopIteration, TimeoutError, SystemExit, Suspended])
def test_an_async_around_sees_the_error_of_an_ordinary_function(app, shared_server, kind):
    seen, raised = [], []

    @asynccontextmanager
    async def around():
        try:
            yield
        except BaseException as error:
            seen.append(error)
            raise

    app = App(app.name, address(shared_server), around=around)

    @app.task(max_attempts=1)
    def fail() -> None:
        try:
            if kind is Suspended:
                current_job().sleep("nap", 3600 * SECOND)
            raise kind
        except kind as error:
            raised.append(error)
            raise

    with app.working():
        task = fail.submit()
        eventually(lambda: seen and app.client.get(task).status in ("dead", "suspended"))
    assert seen == raised


def test_a_task_runs_in_place_while_the_loop_of_the_open_lifespan_is_idle():
    """An async fixture leaves its loop like this during an ordinary test."""
    app, _, coroutine = app_with_pool("shop", None, [], is_async=True)
    loop, lifespan, results = asyncio.new_event_loop(), app.lifespan(), []
    loop.run_until_complete(lifespan.__aenter__())
    with app.in_place():
        thread = threading.Thread(target=lambda: results.append(app.result(coroutine.submit())), daemon=True)
        thread.start()
        thread.join(PATIENCE)
    assert results == ["session of pool"]
    loop.run_until_complete(lifespan.__aexit__(None, None, None))
    loop.close()


def test_threads_do_not_share_a_lifespan_that_ends_with_one_submit():
    app, *_ = app_with_pool("shop", None, [], is_async=True)
    has_started = threading.Event()

    @app.task
    async def nap(seconds: float) -> None:
        has_started.set()
        await asyncio.sleep(seconds)

    with app.in_place(), ThreadPoolExecutor() as pool:
        first = pool.submit(nap.submit, 0.1)
        has_started.wait(PATIENCE)
        nap.submit(0.2)
        first.result()


@pytest.mark.parametrize("is_batch", [False, True])
@pytest.mark.parametrize("waits", ["in the loop", "despite a cancellation", "in the thread"])
def test_an_ordinary_function_does_not_start_after_its_attempt_has_ended_in_around(app, waits, is_batch):
    log = []

    @asynccontextmanager
    async def in_the_loop():
        log.append("waiting")
        try:
            with nullcontext() if waits == "in the loop" else suppress(asyncio.CancelledError):
                await asyncio.sleep(PATIENCE * 2)
            yield
        finally:
            log.append("left")

    @contextmanager
    def in_the_thread():
        log.append("waiting")
        eventually(lambda: current_job().cancelled)
        try:
            yield
        finally:
            log.append("left")

    def mail(items: list[int]) -> None:
        log.append("mail")

    app.around = in_the_thread if waits == "in the thread" else in_the_loop
    task = app.batch(size=1)(mail).submit(7) if is_batch else app.task(mail).submit([7])
    with app.working():
        eventually(lambda: log)
        app.cancel(task)
        eventually(lambda: "left" in log)
    assert log == ["waiting", "left"]


@pytest.mark.parametrize("is_async", [True, False])
@pytest.mark.parametrize("is_in_place", [True, False])
def test_a_suspension_that_leaves_around_after_a_step_warns_once(app, shared_server, caplog, is_async, is_in_place):
    warn_once.cache_clear()
    app, *_ = app_with_pool(app.name, address(shared_server), [], is_async)

    @app.task(keep_result=True)
    def order(has_step: bool) -> None:
        if has_step:
            current_job().step("insert", lambda: None)
        current_job().wait("paid")

    with app.in_place(signals={"paid": None}) if is_in_place else app.working():
        for has_step, warnings in (False, 0), (True, 1), (True, 1):
            task = order.submit(has_step)
            if not is_in_place:
                eventually(lambda task=task: app.client.get(task).status == "suspended")
                app.signal(task, "paid")
            result(app, task)
            assert caplog.text.count("commit inside each step") == warnings


def test_a_program_can_assign_its_own_state():
    app = App("shop")
    assert not hasattr(app, "state")
    app.state = "own"
    assert app.state == "own"

    app, ordinary, _ = app_with_pool("shop", None, [], is_async=True)
    with app.in_place():
        with mock.patch.object(app, "state", "fake", create=True):
            assert app.result(ordinary.submit()) == "session of fake"
        assert app.result(ordinary.submit()) == "session of pool"
