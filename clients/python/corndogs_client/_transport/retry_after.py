"""The Retry-After header of a gateway's 429 or 503 response (RFC 9110, section 10.2.3)."""

import time
from email.utils import mktime_tz, parsedate_tz

import grpc.aio

HEADER = "retry-after"
# A misconfigured gateway must not stop a worker for hours.
_MAX_S = 300.0


def delay_s(error: grpc.aio.AioRpcError) -> float:
    """Returns the delay that a response asks for, or 0."""
    for name, value in (*(error.initial_metadata() or ()), *(error.trailing_metadata() or ())):
        if name == HEADER:
            return min(max(_parse(str(value).strip()), 0), _MAX_S)
    return 0


def _parse(value: str) -> float:
    if value.isdecimal():
        return float(value)
    try:
        date = parsedate_tz(value)
        return 0 if date is None else mktime_tz(date) - time.time()
    except (ValueError, OverflowError):
        return 0
