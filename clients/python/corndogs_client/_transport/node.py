"""The interface between the retry logic and the transports, gRPC and HTTP."""

from typing import Protocol, TypeVar

from .token_file import Metadata

Answer = TypeVar("Answer", covariant=True)

# The path of a method is part of the protocol, whatever package the messages are generated into.
_PACKAGE = "/corndogs.v1alpha1."
REASON_HEADER = "corndogs-reason"
TIMED_OUT = "the server did not respond in time"


class StaleConnection(Exception):
    """A reused connection was dead. The node may be healthy, so the try is repeated on a new one."""


def path(method: str) -> str:
    """Returns a method's path. Methods of other services include the service name: `ScheduleService/PutSchedule`."""
    return _PACKAGE + (method if "/" in method else f"CorndogsService/{method}")


class Message(Protocol):
    """The subset of a protobuf message that the transports use."""

    def SerializeToString(self) -> bytes:
        """Serializes the message."""
        ...


class MessageType(Protocol[Answer]):
    """A protobuf message class."""

    def FromString(self, data: bytes, /) -> Answer:
        """Parses a message."""
        ...


class Node(Protocol):
    """The transport to one node address."""

    address: str
    closed_by: object

    def has_idle_connection(self) -> bool:
        """Whether a call could be sent immediately, from any thread or event loop."""
        ...

    async def call(self, method: str, request: bytes, metadata: Metadata, timeout_s: float, wait_s: float = 0) -> bytes:
        """Makes a call, which the server may hold for `wait_s`. Raises TryFailed or StaleConnection."""
        ...

    def open(self, method: str, metadata: Metadata) -> "Connection | None":
        """Opens a stream. Returns None if the transport has no streams."""
        ...

    async def close(self, by: object) -> None:
        """Closes the connections, on behalf of an event loop."""
        ...


class Connection(Protocol):
    """A bidirectional stream to one node."""

    address: str

    async def write(self, message: Message) -> None:
        """Sends a message. Raises TryFailed."""
        ...

    async def close_writing(self) -> None:
        """Tells the node that no more messages follow. Reading reports any error."""
        ...

    async def read(self) -> bytes | None:
        """Returns the next message, or None at the end. Raises TryFailed if the node ends the stream with an error."""
        ...

    def cancel(self, why: str = ...) -> None:
        """Ends the stream. The reader receives UNAVAILABLE with the reason."""
        ...
