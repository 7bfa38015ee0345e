"""gRPC's status codes, and the failure of one try. Both transports use them, so that HTTP doesn't need grpc."""

from enum import IntEnum


class Code(IntEnum):
    """The names and numbers of grpc.StatusCode."""

    OK = 0
    CANCELLED = 1
    UNKNOWN = 2
    INVALID_ARGUMENT = 3
    DEADLINE_EXCEEDED = 4
    NOT_FOUND = 5
    ALREADY_EXISTS = 6
    PERMISSION_DENIED = 7
    RESOURCE_EXHAUSTED = 8
    FAILED_PRECONDITION = 9
    ABORTED = 10
    OUT_OF_RANGE = 11
    UNIMPLEMENTED = 12
    INTERNAL = 13
    UNAVAILABLE = 14
    DATA_LOSS = 15
    UNAUTHENTICATED = 16

    @classmethod
    def _missing_(cls, value: object) -> "Code":
        return cls.UNKNOWN


class TryFailed(Exception):
    """One try of a call failed on one node. `retry_after` is the response's Retry-After header."""

    def __init__(self, code: Code, details: str, retry_after: str | None = None, reason: str = "") -> None:
        super().__init__(details or code.name)
        self.code = code
        self.details = details
        self.retry_after = retry_after
        self.reason = reason
        """Empty if the failure comes from the network."""


class TransportFailed(TryFailed):
    """The failure comes from the network or from a gateway, not from the server. Only a gateway's has a reason."""
