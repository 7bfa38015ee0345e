"""The status codes of the API, and the rejections of the state machine."""

import re

from tools.manual.reference import markup, source
from tools.manual.reference.source import STRING, SourceError

_STATUS = "api/wire/status.rs"
_DOC = r"(?: *///.*\n)+"
_VARIANT = (
    rf"(?P<doc>{_DOC})(?: *#\[serde.*\n)? *#\[error\(\s*(?P<message>{STRING})(?P<arguments>(?s:.*?))\)\]\n"
    r" *(?P<name>\w+)(?: \{\n(?s:.*?)\n    \})?,"
)
_ARM = r"((?:\|?\s*Rejection::\w+(?: \{ \.\. \})?\s*)+)=> \{?\s*Code::(\w+)"

# The codes that the server returns: when each occurs, and whether a retry is safe.
_CODES = {
    "CANCELLED": ("The client canceled the call.", "Only with the same idempotency key."),
    "UNKNOWN": ("The node cannot tell whether the change was made.", "Only with the same idempotency key."),
    "INVALID_ARGUMENT": (
        "A field is invalid or exceeds a [limit](limits.md), or an idempotency key was used for a different request.",
        "No: correct the request.",
    ),
    "DEADLINE_EXCEEDED": (
        "The call's deadline passed, and the change may have been made.",
        "Only with the same idempotency key.",
    ),
    "NOT_FOUND": (
        "A task named in `after` does not exist, or an operation on a worker stream matched no task.",
        "No: correct the request.",
    ),
    "ALREADY_EXISTS": (
        "A different request has used this `uuid`, or the `uuid` and the `unique_key` belong to different tasks.",
        "No: choose another uuid or key.",
    ),
    "PERMISSION_DENIED": ("The caller lacks the required role on the queue.", "No: grant the role first."),
    "RESOURCE_EXHAUSTED": (
        "The queue is full (tasks or bytes), the caller or the cluster has reached a limit, or the message is too large.",
        "Yes if it has a [reason](#error-reasons), once capacity is available; a message that is too large fails again.",
    ),
    "FAILED_PRECONDITION": (
        "The lease was lost to a later attempt, or the state of the task or the cluster does not allow the change.",
        "No: a worker must drop the task.",
    ),
    "ABORTED": (
        "Another worker stream has taken over the session, or the node's state was replaced.",
        "Yes: open a new stream.",
    ),
    "UNIMPLEMENTED": ("The server does not support the call, its HTTP method or its compression.", "No."),
    "INTERNAL": ("The server cannot read or encode data, or has a bug.", "Only with the same idempotency key."),
    "UNAVAILABLE": (
        "The cluster has no quorum, the disk or memory is full, the node is shutting down or overloaded, or the connection was lost.",
        'Yes if the message contains "nothing was done"; otherwise only with the same idempotency key.',
    ),
    "UNAUTHENTICATED": ("The caller's credentials are missing or invalid.", "No: use valid credentials."),
}
_NEVER_RETURNED = {"OK", "OUT_OF_RANGE", "DATA_LOSS"}


def http_statuses() -> dict[str, int]:
    """Returns the HTTP status of each gRPC code, in the order of the codes' numbers."""
    names = re.findall(r'"(\w+)"', source.find(_STATUS, r"const CODE_NAMES: [^=]+= \[(.*?)\];"))
    statuses = re.findall(r"\d+", source.find("api/connect/errors.rs", r"const HTTP_STATUS_BY_CODE: [^=]+= \[(.*?)\];"))
    if set(names) != _CODES.keys() | _NEVER_RETURNED:
        raise SourceError(f"the server's status codes differ from those in {__name__}")
    return dict(zip(names, map(int, statuses), strict=True))


def parts() -> dict[str, str]:
    """Returns the generated parts of the page."""
    rows = [
        (f"`{name}` ({number})", str(status), *_CODES[name])
        for number, (name, status) in enumerate(http_statuses().items())
        if name in _CODES
    ]
    return {
        "codes": markup.table(["gRPC code", "HTTP status", "Cause", "Is a retry safe?"], rows),
        "rejections": markup.table(["gRPC code", "Cause", "Message"], sorted(_rejections())),
    }


def _rejections() -> list[tuple[str, str, str]]:
    codes = {
        variant: re.sub(r"\B([A-Z])", r"_\1", code).upper()
        for variants, code in re.findall(_ARM, source.block(_STATUS, "impl GrpcError for Rejection"))
        for variant in re.findall(r"Rejection::(\w+)", variants)
    }
    enum = source.block("queue/base/rejection.rs", "pub enum Rejection")
    variants = source.parse_all(_VARIANT, enum, "the rejections")
    if unmatched := codes.keys() ^ {variant["name"] for variant in variants}:
        raise SourceError(f"cannot find both the message and the status code of these rejections: {sorted(unmatched)}")
    rows = []
    for variant in variants:
        # Later sentences of a comment are about the implementation.
        cause = markup.sentence(variant["doc"].replace("///", "")).split(". ")[0].removesuffix(".") + "."
        message = re.sub(r"\{(\w*)(:\?)?\}", _placeholder, source.unquote(variant["message"]))
        rows.append((markup.code(codes[variant["name"]]), cause, markup.code(" ".join(message.split()))))
    return rows


def _placeholder(field: re.Match[str]) -> str:
    name = field[1].upper() or "…"
    return f'"{name}"' if field[2] else name
