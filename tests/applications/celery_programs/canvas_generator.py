"""Seeded Celery programs. A step's name is PROGRAM.STEP."""

import itertools
import random
import time
from datetime import datetime, timezone
from typing import Any

from canvas_tasks import MAX_RETRIES, inline_errback, step
from celery import chain, chord, group
from celery.canvas import Signature

LONGEST_ETA_S = 10


class Generator:
    def __init__(self, seed: int, number: int) -> None:
        self.chance = random.Random(f"{seed}/{number}")
        self.names = (f"{number}.{index}" for index in itertools.count())
        # At most one step fails: with two, the outcome would depend on their order.
        self.may_fail = self.chance.random() < 0.3

    def program(self) -> Signature:
        """The last step's result depends on those of all steps except links and error callbacks."""
        return chain(self.canvas(self.chance.choice([1, 1, 2, 2, 3])), self.with_errback(self.plain()))

    def canvas(self, depth: int) -> Signature:
        kind = self.chance.choice(["chain", "group", "chord", "chord", "replace"])
        if depth == 0:
            return self.leaf()
        if kind == "replace":
            return self.plain(replace=self.canvas(depth - 1))
        depths = [depth - 1, self.chance.randrange(depth), 0][: self.chance.randint(2, 3)]
        parts = [self.canvas(each) for each in self.chance.sample(depths, len(depths))]
        if kind == "chord":
            if self.chance.random() < 0.3:
                # If a fault hits the first of these parts, its redelivery finds the chord still open.
                parts += [self.plain(is_target=True), self.scheduled(LONGEST_ETA_S)]
            return chord(parts, self.with_errback(self.leaf()))
        return chain(*parts) if kind == "chain" else group(parts)

    def leaf(self) -> Signature:
        if self.may_fail and self.chance.random() < 0.3:
            self.may_fail = False
            failure = self.chance.choice(["fail", "retry", "autoretry"])
            return self.with_errback(self.plain(**{failure: MAX_RETRIES + 1}))
        match kind := self.chance.choice(["retry", "autoretry", "eta", "countdown", "link", *["plain"] * 7]):
            case "retry" | "autoretry":
                return self.plain(**{kind: self.chance.randint(1, MAX_RETRIES)})
            case "eta":
                return self.scheduled(2)
            case "countdown":
                return self.plain(due=time.time() + 1).set(countdown=1)
            case "link":
                return self.plain().set(link=[self.plain()])
        return self.plain()

    def plain(self, **plan: Any) -> Signature:
        plan.setdefault("is_target", self.chance.random() < (0.3 if plan else 0.15))
        return step.s(name=next(self.names), **plan)

    def scheduled(self, delay_s: float) -> Signature:
        due = time.time() + delay_s
        return self.plain(due=due).set(eta=datetime.fromtimestamp(due, timezone.utc).isoformat())

    def with_errback(self, signature: Signature) -> Signature:
        errback = self.chance.choice([step.si, inline_errback.s, None])
        return signature.on_error(errback(name=f"{next(self.names)}-errback")) if errback else signature
