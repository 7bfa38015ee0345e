"""What the handlers wrote, what the suite did, and what the server displayed. Times are seconds since 1970."""

import math
from dataclasses import dataclass, field

# JavaScript's clock has whole milliseconds.
CLOCK_S = 0.002


@dataclass(eq=False)
class Process:
    """The lifetime of a worker."""

    name: str
    ready_at: float = math.inf
    stopped_at: float = math.inf
    """When it got SIGTERM or SIGKILL."""
    exited_at: float = math.inf
    is_killed: bool = False


@dataclass
class Run:
    """One call of a handler, for one task."""

    task: str
    attempt: int
    worker: Process
    start: float
    stop: float = math.inf
    finished: bool = False
    """Whether it had its effect: it ran to its end without noticing a cancellation."""

    def __str__(self) -> str:
        return f"{self.task}/{self.attempt} on {self.worker.name} from {self.start % 1000:.3f} to {self.stop % 1000:.3f}"


@dataclass
class Task:
    submitted_at: float
    key: str = ""
    """Tasks with the same key share a limit."""
    canceled_at: float = math.inf
    cancel_latency_s: float = 0
    forced_at: float = math.inf


@dataclass
class Operation:
    """A `purge`, `cancel`, `move` or `replace` of those of the tasks that are not running."""

    kind: str
    began: float
    ended: float
    tasks: list[str]


@dataclass
class Slots:
    """A line of `corndogs worker list`."""

    total: int
    running: int = 0
    abandoned: int = 0
    occupied: int = 0


@dataclass
class Display:
    """The statuses by task, and the slots by worker. A task in another queue has the status `moved`."""

    began: float
    ended: float
    statuses: dict[str, str]
    workers: dict[str, Slots]


@dataclass
class Settings:
    slots: int
    lease_s: float = 5
    grace_s: float = 1
    backoff_s: float = 1
    time_limit_s: float = math.inf
    notice_s: float = 0
    """How long a worker may take to learn of a cancellation."""
    max_abandoned: int = 1000
    prefetch: int | str = 0
    tasks_per_key: int = 1
    is_ordered: bool = False
    kills_handlers: bool = False
    """A handler that its runtime kills writes no end."""
    has_few_attempts: bool = False
    """A task may then die, or run apart as a suspect, so only a first run that took place is known to have been due."""


@dataclass
class Ledger:
    settings: Settings
    workers: list[Process] = field(default_factory=list)
    tasks: dict[str, Task] = field(default_factory=dict)
    """In the order of their submission."""
    runs: list[Run] = field(default_factory=list)
    """In the order of their starts."""
    operations: list[Operation] = field(default_factory=list)
    displays: list[Display] = field(default_factory=list)
    replicas: list[int] = field(default_factory=list)
    """The scaler's responses while one worker was busy, if any number of waiting tasks needs one more."""
    disturbances: list[tuple[float, float]] = field(default_factory=list)
    """The periods in which no progress is expected."""
    probes: list[float] = field(default_factory=list)
    """When each of the suite's consecutive writes ended. They show how fast the machine was."""
    closed_at: float = math.inf
