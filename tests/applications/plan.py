"""What a seed does to one runtime: its features, its fault, its tasks and the operator's actions."""

import math
import random
from dataclasses import dataclass, field

from ledger import Settings

RUNTIMES = ["python", "go", "typescript", "rust", "cli", "celery", "django", "sidekiq"]
WORKER_FAULTS = ["none", "kill", "freeze-idle", "poison", "pause", "deploy", "long-cut", "long-freeze", "cut"]
SERVER_FAULTS = ["long-outage", "failover", "no-quorum", "outage"]
# A lease survives these, or the server doesn't count their time. They must repeat nothing.
HARMLESS_FAULTS = {"none", "pause", "cut", *SERVER_FAULTS}
# Celery and Sidekiq own their pools, so a handler that never returns keeps its slot.
UNSUPPORTED = {
    "cli": {"batches", "prefetch", "auto-prefetch", "next", "unknown-function", "max-abandoned"},
    "celery": {"batches", "time-limit", "auto-prefetch", "next", "unknown-function", "abandons", "grace-period"},
    "django": {"batches", "next"},
    "sidekiq": {"batches", "time-limit", "next", "prefetch", "polling", "abandons"},
}
TIME_LIMIT_S = 1
CONCURRENCY_LIMIT = 2


@dataclass
class Plan:
    runtime: str
    fault: str
    features: set[str]
    chance: random.Random
    actions: list[str] = field(default_factory=list)

    @property
    def lease_s(self) -> int:
        """A pause outlasts the time in which a worker must respond to a delivery, but not its lease."""
        return 12 if self.fault in ("pause", "cut") else 3 if self.fault == "poison" else 5

    @property
    def slots(self) -> int:
        return {"freeze-idle": 50, "poison": 8}.get(self.fault, 2)

    @property
    def max_attempts(self) -> int:
        return 1 if "one-attempt" in self.features else 2

    def worker_options(self) -> dict[str, object]:
        options = {
            "prefetch": {"prefetch": 6},
            "auto-prefetch": {"prefetch": "auto"},
            "max-abandoned": {"max_abandoned": 2},
            "long-time-limit": {"time_limit_s": 4},
            "time-limit": {"time_limit_s": TIME_LIMIT_S},
            "batches": {"batch_size": 3, "linger_s": 0.2},
            "acks-early": {"acks_early": True},
        }
        chosen = {name: value for feature in self.features for name, value in options.get(feature, {}).items()}
        return {"concurrency": self.slots, "lease_s": self.lease_s, "grace_s": 1, **chosen}

    def settings(self) -> Settings:
        options, features = self.worker_options(), self.features
        return Settings(
            slots=self.slots,
            lease_s=self.lease_s,
            grace_s=options["grace_s"],
            backoff_s=600 if "long-backoff" in features else 1,
            time_limit_s=options.get("time_limit_s", math.inf),
            notice_s=self.lease_s / 3 if "polling" in features or self.runtime == "sidekiq" else 0,
            max_abandoned=0 if "abandons" in UNSUPPORTED.get(self.runtime, ()) else options.get("max_abandoned", 1000),
            prefetch=options.get("prefetch", 0),
            tasks_per_key=CONCURRENCY_LIMIT if "concurrency" in features else 1,
            is_ordered=bool(features & {"order", "unique"}),
            kills_handlers=self.runtime in ("cli", "rust"),
            has_few_attempts=self.max_attempts <= 2,
        )

    def work(self) -> tuple[float, str]:
        """A task's duration, and how it reacts to a cancellation."""
        return self.chance.choice([0.02, 0.1, 0.3, 0.7, 2.2]), self.chance.choice(["stubborn", "stubborn", "cooperative"])

    def __str__(self) -> str:
        return " ".join([self.runtime, self.fault, *sorted(self.features), *self.actions])


def server_fault(seed: int) -> str | None:
    """Every third seed disturbs the cluster, which all runtimes share."""
    return SERVER_FAULTS[seed // 3 % len(SERVER_FAULTS)] if seed % 3 == 0 else None


def make_plan(seed: int, runtime: str) -> Plan:
    chance = random.Random(f"{seed} {runtime}")
    fault = server_fault(seed) or WORKER_FAULTS[(seed - seed // 3 + RUNTIMES.index(runtime)) % len(WORKER_FAULTS)]
    optional = ["rate-limit", "time-limit", "one-attempt", "prefetch", "batches", "next", "polling"]
    features = {name for name in optional if chance.random() < 0.3}
    features |= set(chance.choice([[], [], ["concurrency"], ["keyed-concurrency"], ["order"], ["unique"]]))
    if "rate-limit" in features:
        features.add("unknown-function")
    features -= UNSUPPORTED.get(runtime, set())
    if "batches" in features:
        features -= {"time-limit", "next", "unknown-function"}
    if runtime == "celery" and chance.random() < 0.25:
        features = {"acks-early", "prefetch"}
    # Only such workers and tasks get automatic prefetch.
    if runtime not in ("cli", "celery") and random.Random(f"{seed} {runtime} backlog").random() < 0.3:
        features = features & {"time-limit", "next"} | {"backlog", "auto-prefetch"}
    if fault == "poison":
        return Plan(runtime, fault, features & {"prefetch", "polling", "backlog", "auto-prefetch"}, chance)
    actions = [name for name in ("cancel", "requeue", "run-now", "pause-queue") if chance.random() < 0.4]
    return Plan(runtime, fault, features, chance, actions)
