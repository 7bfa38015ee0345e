"""The deliveries whose attempts have ended, in memory that a worker shares with its pool processes.

Celery cannot take a task back from its pool, where it may still wait for a process or a hook.
"""

import itertools
import mmap
import os

_SLOTS = 65_536
# A slot holds the whole number, so an ended delivery is never mistaken for another one.
_table = memoryview(mmap.mmap(-1, 8 * _SLOTS)).cast("Q")
_time_limits = memoryview(mmap.mmap(-1, 8 * _SLOTS)).cast("Q")
_counter = itertools.count()


def new_number() -> int:
    """Includes the process id, because several workers may be forked from one process."""
    return os.getpid() << 32 | next(_counter) % 2**32


def add(number: int, time_limit_s: int = 0) -> None:
    _time_limits[number % _SLOTS] = time_limit_s or exceeded_time_limit(number)
    _table[number % _SLOTS] = number


def includes(number: int) -> bool:
    return _table[number % _SLOTS] == number


def exceeded_time_limit(number: int) -> int:
    """Returns the queue's time limit in seconds, if that has ended the delivery's attempt, and otherwise 0."""
    return _time_limits[number % _SLOTS] if includes(number) else 0
