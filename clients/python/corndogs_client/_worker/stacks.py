"""Finds where a function is executing or waiting, from another thread."""

import os
import sys
import traceback
from types import FrameType, TracebackType
from typing import Any

_WORKER_DIR = os.path.dirname(__file__) + os.sep


def of_thread(thread_id: int) -> TracebackType | None:
    """Returns a thread's stack, from the worker's call of the function."""
    innermost = sys._current_frames().get(thread_id)
    frames = [frame for frame, _ in traceback.walk_stack(innermost)] if innermost else []
    while frames and not frames[-1].f_code.co_filename.startswith(_WORKER_DIR):
        frames.pop()
    return _traceback(frames)


def of_callee(thread_id: int, caller: FrameType, end: FrameType | None = None) -> TracebackType | None:
    """Returns a thread's stack below `caller`, down to `end` or the innermost frame."""
    innermost = end or sys._current_frames().get(thread_id)
    frames = [frame for frame, _ in traceback.walk_stack(innermost)] if innermost else []
    return _traceback(frames[: frames.index(caller)]) if caller in frames else None


def of_coroutine(coroutine: Any, loop_thread_id: int) -> TracebackType | None:
    """Returns the chain of awaits, or the event loop's stack if the coroutine blocks it."""
    if getattr(coroutine, "cr_running", False):
        return of_thread(loop_thread_id)
    frames = []
    while frame := getattr(coroutine, "cr_frame", None) or getattr(coroutine, "gi_frame", None):
        frames.append(frame)
        coroutine = getattr(coroutine, "cr_await", None) or getattr(coroutine, "gi_yieldfrom", None)
    return _traceback(frames[::-1])


def _traceback(innermost_first: list[FrameType]) -> TracebackType | None:
    result = None
    for frame in innermost_first:
        result = TracebackType(result, frame, frame.f_lasti, frame.f_lineno or 0)
    return result
