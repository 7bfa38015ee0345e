"""What threads do for a task belongs to it."""

import gc
import threading
import time
import weakref
from concurrent.futures import ThreadPoolExecutor
from datetime import timedelta
from multiprocessing.pool import ThreadPool

from driving import eventually

from corndogs_client import App, Progress, current_job
from pytest_corndogs import corndogs

__all__ = ["corndogs"]

WAIT = timedelta(seconds=60)


def test_finished_thread_is_freed_without_the_garbage_collector():
    app = App("threads")

    @app.task
    def work() -> None:
        thread = threading.Thread()
        thread.start()
        thread.join()
        reference = weakref.ref(thread)
        del thread
        eventually(lambda: reference() is None)

    gc.disable()
    try:
        with app.in_place():
            work.submit()
    finally:
        gc.enable()


def test_threads_belong_to_the_task_that_uses_them(corndogs, caplog):
    """Also those of a pool that several tasks share; and those that can't be reached are told."""
    app = App("threads")
    shared, earlier = ThreadPoolExecutor(2), ThreadPool(1)
    both = threading.Barrier(2)

    @app.task
    def part() -> None: ...

    def step(_=None):
        current_job().report(0.5, 1)
        return part.using(delay=WAIT).submit().run

    @app.task(keep_result=True)
    def spread() -> list:
        both.wait()
        with ThreadPoolExecutor() as own:
            runs = [*own.map(step, range(3)), *shared.map(step, range(3))]
        thread = threading.Thread(target=lambda: runs.append(step()))
        thread.start()
        thread.join()
        until = time.monotonic() + WAIT.total_seconds()
        while app.client.get(current_job().task).progress is None and time.monotonic() < until:
            time.sleep(0.05)
        assert app.client.get(current_job().task).progress == Progress(50, 100)
        assert "copy_context" not in caplog.text
        both.wait()
        earlier.apply(current_job)
        earlier.apply(current_job)
        return runs

    with app.working():
        tasks = {run: spread.using(run=run).submit() for run in ("a", "b")}
        assert {run: app.result(task, timeout=WAIT) for run, task in tasks.items()} == {"a": ["a"] * 7, "b": ["b"] * 7}
    assert caplog.text.count("copy_context") == 1
    # A thread that was started for a task works for nobody else's.
    assert shared.submit(lambda: current_job().task.uuid).result() == ""
    shared.shutdown()
    earlier.terminate()
