"""The things that users can make many of, and how to fill a server with each."""

import contextlib
import threading
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field

from nodes import BATCH, CallError, Connection, Json, Node, batches

CONNECTIONS = 16
QUEUES_PER_POLL = 100
KEYS_PER_QUEUE = 500


def nothing(_node: Node, _count: int) -> None:
    pass


@dataclass(frozen=True)
class Subject:
    title: str
    usual: int
    # The task with a given number. The server gets one for each item, and the measured submits continue the sequence.
    task: Callable[[int], Json]
    before_submits: Callable[[Node, int], None] = nothing
    after_submits: Callable[[Node, int], None] = nothing
    # Creates the state that a restart loses.
    after_restart: Callable[[Node, int], None] = nothing
    # Calls that concern this subject, by their label, which starts with the method.
    reads: dict[str, Json] = field(default_factory=dict)
    maximum: int | None = None
    has_backlog: bool = True


def for_each(node: Node, count: int, action: Callable[[Connection, int], object]) -> None:
    """Runs calls that have no batch form concurrently, so that they share log entries."""

    def run_share(first: int) -> None:
        call = node.connect()
        for number in range(first, count, CONNECTIONS):
            action(call, number)

    with ThreadPoolExecutor(CONNECTIONS) as pool:
        list(pool.map(run_share, range(CONNECTIONS)))


def submit(node: Node, count: int, task: Callable[[int], Json]) -> None:
    call = node.connect()
    for tasks in batches(count, task):
        call.post("SubmitTasks", {"tasks": tasks})


def claim(node: Node, count: int) -> list[str]:
    call = node.connect()
    uuids: list[str] = []
    while len(uuids) < count:
        response = call("GetNextTasks", next={"queue": "q", "waitMs": 60_000}, maxTasks=min(BATCH, count - len(uuids)))
        uuids += [task["uuid"] for task in response["tasks"]]
    return uuids


def word(number: int) -> str:
    """A distinct word, because errors that differ only in numbers have the same cause."""
    return "".join(chr(ord("k") + int(digit)) for digit in str(number))


def keyed(number: int) -> Json:
    return {"queue": "q", "metadata": {"key": f"{number:08}"}}


def in_own_state(number: int) -> Json:
    return {"queue": "q", "currentState": f"awaiting-{number:08}"}


def in_own_queue(number: int) -> Json:
    return {"queue": f"q{number or ''}"}


def keyed_in_queues(number: int) -> Json:
    return keyed(number) | in_own_queue(number // KEYS_PER_QUEUE)


def with_function(number: int) -> Json:
    return {"queue": "q", "metadata": {"function": f"jobs.{word(number)}"}}


def setting(method: str, **request: object) -> Callable[[Node, int], None]:
    def apply(node: Node, _count: int) -> None:
        node.connect()(method, **request)

    return apply


def configure_queues(node: Node, count: int) -> None:
    for_each(node, count, lambda call, number: call("SetQueue", **in_own_queue(number), maxInFlight=10))


def order_queues(node: Node, count: int) -> None:
    for_each(node, count // KEYS_PER_QUEUE + 1, lambda call, number: call("SetQueue", **in_own_queue(number), orderBy=["key"]))


def limit_queues(node: Node, count: int) -> None:
    def set_limit(call: Connection, number: int) -> None:
        call("SetLimit", limit={"name": f"limit-{number}", "queues": [in_own_queue(number)["queue"]], "amount": 10})

    for_each(node, count, set_limit)


def complete_all(node: Node, count: int) -> None:
    call = node.connect()
    for first in range(0, count, BATCH):
        call.post("CompleteTasks", {"tasks": [{"uuid": uuid} for uuid in claim(node, min(BATCH, count - first))]})


def complete_and_refill(node: Node, count: int) -> None:
    complete_all(node, count)
    submit(node, count, with_function)


def fail_all(node: Node, count: int) -> None:
    uuids = claim(node, count)
    for_each(node, count, lambda call, number: call("FailTask", uuid=uuids[number], message=f"column {word(number)} is missing"))


def suspend_all(node: Node, count: int) -> None:
    # Only this subject needs gRPC, because only a worker stream suspends tasks in batches.
    import grpc
    from suspended_tasks import suspend

    with grpc.insecure_channel(f"127.0.0.1:{node.port}") as channel:
        suspend(channel, "q", count)


def occupy_workers(node: Node, count: int) -> None:
    for_each(node, count, lambda call, number: call("GetNextTask", queue="q", worker=f"worker-{number}")["task"])


def start_long_polls(node: Node, count: int) -> None:
    def poll(queues: list[str]) -> None:
        call = node.connect()
        with contextlib.suppress(CallError):
            while True:
                call("GetNextTask", queue=queues[0], queues=queues[1:], waitMs=60_000)

    idle = [f"idle-{number}" for number in range(count)]
    for first in range(0, count, QUEUES_PER_POLL):
        threading.Thread(target=poll, args=[idle[first : first + QUEUES_PER_POLL]], daemon=True).start()


ORDERED = setting("SetQueue", queue="q", orderBy=["key"])
GROUP_READS: dict[str, Json] = {
    "GetQueue, groups": {"queue": "q", "maxGroups": 100},
    "GetQueue, largest groups": {"queue": "q", "maxGroups": 100, "largestFirst": True},
}
LIMIT_READS: dict[str, Json] = {
    "GetLimits": {},
    "GetLimits, keys": {"name": "each", "maxKeys": 100},
    "GetLimits, search": {"name": "each", "maxKeys": 100, "find": "absent"},
}
COUNT_READS: dict[str, Json] = {"GetQueueAndStateCounts": {}, "GetQueueFigures": {}, "GetHistory": {}}

SUBJECTS = {
    "tasks": Subject("Tasks with 100 ordering keys", 10_000, lambda number: keyed(number % 100), ORDERED, reads=GROUP_READS),
    "ordering-keys": Subject("Ordering keys", 10_000, keyed, ORDERED, reads=GROUP_READS),
    "ordered-queues": Subject(f"Ordering keys, {KEYS_PER_QUEUE} in each queue", 10_000, keyed_in_queues, order_queues),
    "limit-keys": Subject(
        "Keys of a concurrency limit",
        10_000,
        keyed,
        setting("SetLimit", limit={"name": "each", "by": ["key"], "amount": 1}),
        reads=LIMIT_READS,
    ),
    "rate-keys": Subject(
        "Used keys of a rate limit",
        5_000,
        keyed,
        setting("SetLimit", limit={"name": "each", "by": ["key"], "amount": 10, "per": 86_400}),
        complete_all,
        reads=LIMIT_READS,
    ),
    "fair-keys": Subject(
        "Keys of fair scheduling", 10_000, keyed, setting("SetQueue", queue="q", groupBy="key", fair=True), reads=GROUP_READS
    ),
    "states": Subject("States", 10_000, in_own_state, reads={**COUNT_READS, "GetTaskStateCounts": {"queue": "q"}}),
    "queues": Subject(
        "Queues",
        5_000,
        in_own_queue,
        reads={**COUNT_READS, "GetQueues": {}, "GetQueueTaskCounts": {}, "GetOverview, search": {"search": "absent"}},
    ),
    "settings": Subject("Queues with settings", 1_000, in_own_queue, configure_queues, reads={"ListQueueSettings": {}}, maximum=10_000),
    "runs": Subject(
        "Runs",
        10_000,
        lambda number: {"queue": "q", "run": f"import-{number:08}"},
        reads={"ListRuns": {}, "ListRuns, search": {"search": "absent"}, "GetRun": {"run": "import-00000000"}},
    ),
    "workers": Subject(
        "Workers with a task",
        500,
        lambda _: {"queue": "q"},
        after_restart=occupy_workers,
        reads={"ListConnectedWorkers": {}, "GetWorkers": {}},
        maximum=20_000,
    ),
    "functions": Subject(
        "Functions", 1_000, with_function, after_submits=complete_and_refill, reads={"GetFunctions": {}, "GetHistory": {}}
    ),
    "causes": Subject(
        "Causes of dead tasks",
        1_000,
        lambda _: {"queue": "q", "maxAttempts": 1},
        after_submits=fail_all,
        reads={"ListCauses": {}, "ListDeadCauses": {"queue": "q"}},
    ),
    "limits": Subject("Limits", 100, in_own_queue, limit_queues, reads={"GetLimits": {}}, maximum=1_000),
    "suspended": Subject("Suspended tasks", 5_000, lambda _: {"queue": "q"}, after_submits=suspend_all),
    "long-polls": Subject(
        "Polled idle queues under a limit",
        500,
        lambda _: {"queue": "q"},
        setting("SetLimit", limit={"name": "database", "amount": 50}),
        after_restart=start_long_polls,
        reads={"GetLimits": {}, "ListConnectedWorkers": {}},
        has_backlog=False,
    ),
}
