"""The queues of the rpc:// backend. Each calling thread has one, which it may never read."""

import math
from datetime import timedelta

from celery import current_app

from ._records import MAX_TTL_S

# The server doesn't monitor such queues.
SUFFIX = ".corndogs.reply"
_MIN_EXPIRY_S = 86_400


def expiry_s() -> int:
    """RabbitMQ counts `result_expires` only once the caller has left, so a short one must not delete the replies."""
    expires = current_app.conf.result_expires or MAX_TTL_S
    seconds = expires.total_seconds() if isinstance(expires, timedelta) else float(expires)
    return min(max(math.ceil(seconds), _MIN_EXPIRY_S), MAX_TTL_S)
