"""The Corndogs client: submits and processes tasks, with automatic failover between nodes."""

from . import _fork  # noqa: F401  # Before grpc.
from ._runtime.job_context import current_batch, current_job
from .app import App
from .batch import BatchFunction
from .client import Client
from .codec import JSON, RAW, Codec, Dataclass, Pydantic
from .errors import (
    AlreadyExists,
    ChildFailed,
    CorndogsError,
    FailedPrecondition,
    InvalidArgument,
    LeaseLost,
    PermissionDenied,
    ResourceExhausted,
    ResultMissing,
    StepError,
    Suspended,
    TaskFailed,
    Unauthenticated,
    Unavailable,
    WaitTimeout,
)
from .function import TaskFunction
from .job import Dead, Done, Gather, Job, Next, Result, Retry, gather
from .looking import TaskFilter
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
from .steps import Child, Signal, Sleep, Winner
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
    "Child",
    "ChildFailed",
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
    "InvalidArgument",
    "Job",
    "LeaseLost",
    "Next",
    "Part",
    "PermissionDenied",
    "Progress",
    "Pydantic",
    "QueueCounts",
    "RateLimit",
    "ResourceExhausted",
    "Result",
    "ResultMissing",
    "Retry",
    "RetryBackoff",
    "Row",
    "Run",
    "Signal",
    "Sleep",
    "StepError",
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
