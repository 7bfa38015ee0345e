"""The Corndogs client: submits and processes tasks, with automatic failover between nodes."""

from . import _fork  # noqa: F401  # Before grpc.
from ._app.timeline import CancelAt, MessageAt, SignalAt
from ._runtime.job_context import current_batch, current_job
from ._worker.health import Health
from .app import App
from .batch import BatchFunction
from .client import Client
from .codec import JSON, RAW, Codec, Dataclass, Pydantic
from .errors import (
    AlreadyExists,
    Canceled,
    ChildFailed,
    ChildResultMissing,
    CorndogsError,
    FailedPrecondition,
    InvalidArgument,
    LeaseLost,
    PermissionDenied,
    ResourceExhausted,
    ResultMissing,
    StepError,
    StepFailed,
    Suspended,
    TaskFailed,
    Unauthenticated,
    Unavailable,
    WaitTimeout,
)
from .function import TaskFunction
from .job import Dead, Done, Gather, Job, Move, Next, Result, Retry, gather
from .looking import TaskFilter
from .messaging import Receipt, SavedStep
from .model import (
    DEFAULT_BACKOFF,
    NO_TIMEOUT,
    Claim,
    Completion,
    Part,
    Progress,
    QueueCounts,
    RateLimit,
    RetryBackoff,
    Row,
    Run,
    Submit,
    Task,
)
from .steps import Child, Message, Signal, Sleep, Winner
from .sync import SyncClient
from .worker import Worker, backoff, run_workers

__all__ = [
    "DEFAULT_BACKOFF",
    "JSON",
    "NO_TIMEOUT",
    "RAW",
    "AlreadyExists",
    "App",
    "BatchFunction",
    "CancelAt",
    "Canceled",
    "Child",
    "ChildFailed",
    "ChildResultMissing",
    "Claim",
    "Client",
    "Codec",
    "Completion",
    "CorndogsError",
    "Dataclass",
    "Dead",
    "Done",
    "FailedPrecondition",
    "Gather",
    "Health",
    "InvalidArgument",
    "Job",
    "LeaseLost",
    "Message",
    "MessageAt",
    "Move",
    "Next",
    "Part",
    "PermissionDenied",
    "Progress",
    "Pydantic",
    "QueueCounts",
    "RateLimit",
    "Receipt",
    "ResourceExhausted",
    "Result",
    "ResultMissing",
    "Retry",
    "RetryBackoff",
    "Row",
    "Run",
    "SavedStep",
    "Signal",
    "SignalAt",
    "Sleep",
    "StepError",
    "StepFailed",
    "Submit",
    "Suspended",
    "SyncClient",
    "Task",
    "TaskFailed",
    "TaskFilter",
    "TaskFunction",
    "Unauthenticated",
    "Unavailable",
    "WaitTimeout",
    "Winner",
    "Worker",
    "backoff",
    "current_batch",
    "current_job",
    "gather",
    "run_workers",
]
