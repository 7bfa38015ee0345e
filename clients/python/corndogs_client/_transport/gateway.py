"""The meaning of an HTTP status that comes from a gateway, not from the server."""

from .._status import Code, TransportFailed

_CODES = {
    401: Code.UNAUTHENTICATED,
    403: Code.PERMISSION_DENIED,
    **dict.fromkeys((404, 405, 501, 505), Code.UNIMPLEMENTED),
    **dict.fromkeys((408, 425, 429), Code.UNAVAILABLE),
    **dict.fromkeys((413, 431), Code.RESOURCE_EXHAUSTED),
}


def failure(status: int, details: str, retry_after: str | None = None) -> TransportFailed:
    """Returns the failure for a status. Only UNAVAILABLE is retried."""
    code = _CODES.get(status, Code.INVALID_ARGUMENT if 300 <= status < 500 else Code.UNAVAILABLE)
    reason = "message_too_large" if code is Code.RESOURCE_EXHAUSTED else "gateway"
    return TransportFailed(code, details, retry_after, reason)
