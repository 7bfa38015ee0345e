"""The ways in which a task hands work to other threads."""

import multiprocessing
import threading
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from typing import Any

_shared_pool = ThreadPoolExecutor(1)


def call_in_threads(function: Callable[[], Any]) -> list[Any]:
    """Returns the four results of a thread, a subclass, a timer and a pool that outlives the task."""
    results = []

    def call() -> None:
        results.append(function())

    class Subclass(threading.Thread):
        def run(self) -> None:
            call()

    for thread in (threading.Thread(target=call), Subclass(), threading.Timer(0, call)):
        thread.start()
        thread.join()
    _shared_pool.submit(call).result()
    return results


def use_process_pool() -> None:
    """The pool depends on three threads."""
    with multiprocessing.Pool(1) as pool:
        assert pool.apply(abs, [-1]) == 1
