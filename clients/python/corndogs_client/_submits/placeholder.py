"""Asks the server to return a random placeholder instead of the large payloads that a call submits."""

import os

from .._proto import corndogs_pb2 as pb
from .._transport.token_file import Metadata

# The server returns smaller payloads in any case.
_MIN_REPLACED_BYTES = 1 << 10


def headers(request_bytes: int | None = None) -> Metadata:
    """Returns the header with a new placeholder, or none if the request is known to be small."""
    if request_bytes is not None and request_bytes < _MIN_REPLACED_BYTES:
        return ()
    return (("corndogs-payload-placeholder", os.urandom(16).hex()),)


def payload(task: pb.Task, request: pb.SubmitTaskRequest, sent: Metadata) -> bytes:
    """Returns the payload of a task in a response. `sent` is the result of `headers`."""
    returned = task.payload
    return request.payload if sent and returned == sent[0][1].encode() else returned
