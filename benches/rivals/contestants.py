"""Who competes, on which server, and how its worker is started."""

from collections.abc import Callable
from dataclasses import dataclass, replace
from typing import Literal

BLOCKING, ASYNCIO, NODE = "Python, blocking", "Python, asyncio", "Node.js"
SLOTS = (1, 16, 100)
FULL = 20_000
# The size of graphile-worker's local queue.
PREFETCH = 500


@dataclass(frozen=True)
class Contestant:
    name: str
    group: str
    server: Literal["corndogs", "always", "everysec", "postgres"]
    library: str
    """Its file in python/ or node/."""
    worker: Callable[[int], str]
    """The command for so many slots."""
    jobs: tuple[int, int, int]
    """How many it drains with each number of slots: 20,000, or as many as take it about two seconds."""
    prepare: str = ""
    """A command that creates its tables."""


def _celery(slots: int) -> str:
    pool = "solo" if slots == 1 else "threads"
    alone = "--without-gossip --without-mingle --without-heartbeat"
    return f"celery -A with_celery worker --pool {pool} --concurrency {slots} --loglevel WARNING {alone}"


def _dramatiq(slots: int) -> str:
    return f"env dramatiq_queue_prefetch=1000 dramatiq with_dramatiq --processes 1 --threads {slots}"


def _taskiq(slots: int) -> str:
    return f"taskiq worker with_taskiq:broker --workers 1 --max-async-tasks {slots} --max-prefetch 100 --log-level WARNING"


def _pgqueuer(slots: int) -> str:
    # It wants at least twice as many slots as a batch has jobs, so it has 2 in place of 1.
    return f"python with_pgqueuer.py {max(slots // 2, 1)}"


def _corndogs(module: str) -> Callable[[int], str]:
    return lambda slots: f"corndogs-worker {module}:app --concurrency {slots}"


def _node(file: str) -> Callable[[int], str]:
    return lambda slots: f"node worker.mjs {file} {slots}"


def _with_prefetch(contestant: Contestant, option: str = "--prefetch") -> list[Contestant]:
    """Corndogs with its defaults, with automatic prefetch, and with a fixed buffer."""

    def variant(name: str, value: int | str) -> Contestant:
        return replace(contestant, name=f"{contestant.name}-{name}", worker=lambda slots: f"{contestant.worker(slots)} {option} {value}")

    return [contestant, variant("auto", "auto"), variant("prefetch", PREFETCH)]


def _on_redis(contestant: Contestant) -> list[Contestant]:
    return [
        replace(contestant, name=f"{contestant.name}-always", server="always"),
        replace(contestant, name=f"{contestant.name}-everysec", server="everysec"),
    ]


# Corndogs is the first of each group: the others are compared with it.
ALL = [
    *_with_prefetch(
        Contestant("corndogs-sync", BLOCKING, "corndogs", "with_corndogs", _corndogs("with_corndogs"), (10_000, FULL, FULL)),
    ),
    Contestant("celery-corndogs", BLOCKING, "corndogs", "with_celery", _celery, (2000, 2000, 3000)),
    *_on_redis(Contestant("celery", BLOCKING, "always", "with_celery", _celery, (2000, 2000, 3000))),
    *_on_redis(Contestant("dramatiq", BLOCKING, "always", "with_dramatiq", _dramatiq, (3000, 5000, 5000))),
    *_with_prefetch(
        Contestant("corndogs-async", ASYNCIO, "corndogs", "with_corndogs_async", _corndogs("with_corndogs_async"), (10_000, FULL, FULL)),
    ),
    *_on_redis(Contestant("taskiq", ASYNCIO, "always", "with_taskiq", _taskiq, (3000, 5000, 5000))),
    Contestant("pgqueuer", ASYNCIO, "postgres", "with_pgqueuer", _pgqueuer, (2000, 5000, 10_000), "python with_pgqueuer.py"),
    *_with_prefetch(
        Contestant("corndogs-node", NODE, "corndogs", "with-corndogs", _node("with-corndogs"), (FULL, FULL, FULL)),
        option="",
    ),
    *_on_redis(Contestant("bullmq", NODE, "always", "with-bullmq", _node("with-bullmq"), (3000, FULL, FULL))),
    Contestant("graphile", NODE, "postgres", "with-graphile", _node("with-graphile"), (FULL, FULL, FULL), "node migrate.mjs"),
]
