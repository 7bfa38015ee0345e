"""Describes an exception for the dashboard, and for grouping failures by cause."""

import os
import sysconfig
import traceback

from .._proto import corndogs_pb2 as pb

_MAX_NAME_BYTES = 255
_MAX_TRACE_BYTES = 8192
# The longest part of a traceback, so that a long message can't displace the frames.
_MAX_PART = 1024
_GAP = b"\n[...]\n"
_NOT_APPLICATION = (
    "<",
    os.path.dirname(os.path.dirname(__file__)),
    *(sysconfig.get_path(name) for name in ("stdlib", "purelib", "platlib")),
)


def of(error: BaseException) -> pb.ErrorDetails:
    """Returns the type, location and traceback of an error, within the server's bounds."""
    kind = type(error)
    name = (
        kind.__qualname__ if kind.__module__ in ("builtins", "__main__") else f"{kind.__module__}.{kind.__qualname__}"
    )
    parts = (part if len(part) <= _MAX_PART else f"{part[:_MAX_PART]}…\n" for part in traceback.format_exception(error))
    return pb.ErrorDetails(
        error_type=_shortened(name, _MAX_NAME_BYTES, b"..."),
        location=_shortened(_location(error), _MAX_NAME_BYTES, b"..."),
        stack_trace=shortened_trace("".join(parts)),
    )


def shortened_trace(text: str) -> str:
    """Returns a formatted traceback within the server's bound."""
    return _shortened(text, _MAX_TRACE_BYTES, _GAP)


def _location(error: BaseException) -> str:
    """Returns the innermost application frame. The handler's own package counts even if it is installed."""
    frames = [
        (frame.f_code, str(frame.f_globals.get("__name__"))) for frame, _ in traceback.walk_tb(error.__traceback__)
    ]
    for code, module in reversed(frames):
        if module.partition(".")[0] == frames[0][1].partition(".")[0] or not code.co_filename.startswith(
            _NOT_APPLICATION
        ):
            depth = module.count(".") + 1 + code.co_filename.endswith("__init__.py")
            return f"{'/'.join(code.co_filename.split(os.sep)[-depth:])} in {code.co_name}"
    return ""


def _shortened(text: str, max_bytes: int, gap: bytes) -> str:
    """Removes the middle of a long text. Most of the end is kept, since a traceback ends with the error."""
    data = text.encode(errors="replace")
    if len(data) > max_bytes:
        head = data[: max_bytes // 4] + gap
        data = head + data[len(head) - max_bytes :]
    return data.decode(errors="ignore")
