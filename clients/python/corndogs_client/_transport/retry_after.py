"""The Retry-After header of a gateway's 429 or 503 response (RFC 9110, section 10.2.3)."""

import time
from email.utils import mktime_tz, parsedate_tz

from .._status import TryFailed

HEADER = "retry-after"
# A misconfigured gateway must not stop a worker for hours.
_MAX_S = 300.0
# gRPC discards the headers of an HTTP error response, and reports only its status.
_HIDDEN = ("http2 header with status: 429", "http2 header with status: 503")
_ASSUMED_S = 5.0


def delay_s(error: TryFailed, max_assumed_s: float = _ASSUMED_S) -> float:
    """Returns the delay that a response asks for, an assumed one if its headers are hidden, or 0."""
    if error.retry_after is not None:
        return min(max(_parse(error.retry_after.strip()), 0), _MAX_S)
    return min(_ASSUMED_S, max_assumed_s) if any(text in error.details for text in _HIDDEN) else 0


def _parse(value: str) -> float:
    if value.isdecimal():
        return float(value)
    try:
        date = parsedate_tz(value)
        return 0 if date is None else mktime_tz(date) - time.time()
    except (ValueError, OverflowError):
        return 0
