"""Generates a program, and the behaviour of the world around it, from a seed."""

import itertools
import math
import random
from dataclasses import dataclass, field, replace

NEVER_S = 100_000
"""The duration of a timer that does not fire."""
CANCEL_HANDLER = "strict"
"""The function that handles cancellation."""


@dataclass
class Program:
    seed: int
    max_attempts: int
    function: str = "act"
    steps: list = field(default_factory=list)
    failures: dict = field(default_factory=dict)
    """How many calls of each effect fail."""
    fatal: str | None = None
    """The effect whose failure no handler catches."""
    early_signals: list = field(default_factory=list)
    late_signals: list = field(default_factory=list)
    """They are sent when the task is suspended on them. Signals in neither list are never sent."""
    early_messages: int = 0
    """The topic `chat` has the messages 1, 2 and so on. The remaining ones are sent like late signals."""


@dataclass(frozen=True)
class Scope:
    """What the steps at some position may do."""

    depth: int = 0
    may_be_canceled: bool = False
    is_guarded: bool = False
    """Whether a failure must be caught immediately, because an enclosing step does not expect it."""


def value_of(name):
    """The value of an effect or signal: the number in its name."""
    return int(name.rpartition("-")[2])


def walk(tree):
    """Yields all steps in a tree, including those of children."""
    if isinstance(tree, dict):
        if "do" in tree:
            yield tree
        tree = list(tree.values())
    if isinstance(tree, list):
        for branch in tree:
            yield from walk(branch)


def generate(seed, max_attempts=3):
    return Generator(Program(seed, max_attempts)).root()


class Generator:
    """The methods that take a scope return a list of steps."""

    def __init__(self, program):
        self.program = program
        self.random = random.Random(program.seed)
        self.numbers = itertools.count(1)

    def root(self):
        program = self.program
        if program.seed % 2:
            program.function = CANCEL_HANDLER
            steps = self.cancelable(Scope(may_be_canceled=True))
        else:
            steps = self.block(Scope(), self.random.randint(2, 3))
        program.steps = [{"do": "show", "tag": "end", "steps": steps}]
        program.early_messages = self.random.randrange(3)
        return program

    def name(self, kind):
        return f"{kind}-{next(self.numbers)}"

    def chance(self, probability):
        return self.random.random() < probability

    def shown(self, step):
        return {"do": "show", "tag": self.name("show"), "steps": [step]}

    def block(self, scope, length=1):
        choices = [self.work, self.work, self.timer, self.together]
        choices += [self.saga] * (not scope.is_guarded) + [self.marker]
        if scope.depth < (1 if scope.may_be_canceled else 2):
            choices += [self.children]
        if scope.depth == 0:
            choices += [self.wait, self.race, self.background, self.wait, self.race]
        if not scope.may_be_canceled and not scope.is_guarded:
            choices += [self.fatal] + [self.fatal, self.plain_saga] * (scope.depth == 0)
        elif scope.may_be_canceled and scope.depth == 0 and not scope.is_guarded:
            choices += [self.uncancelable, self.saga]
        steps = [step for _ in range(length) for step in self.random.choice(choices)(scope)]
        return [{"do": "list", "steps": [self.shown(step) for step in steps]}]

    def effect(self, kind="work", failures=0, has_policy=False):
        name = self.name(kind)
        self.program.failures[name] = failures
        step = {"do": "effect", "name": name, "tag": name, "cooperative": self.chance(0.5)}
        if has_policy:
            step["max_attempts"] = self.random.randint(1, 2) if failures == math.inf else 2
        return step

    def work(self, _scope, kind="work"):
        has_policy = self.chance(0.4)
        # A compensation has only the attempts that the work before it has left.
        can_retry = has_policy or (kind == "work" and self.program.max_attempts > 1)
        return [self.effect(kind, int(can_retry and self.chance(0.4)), has_policy)]

    def sleep(self, *durations):
        return {"do": "sleep", "name": self.name("sleep"), "s": self.random.choice(durations)}

    def timer(self, _scope):
        return [self.sleep(0, 1)]

    def marker(self, _scope):
        return [{"do": self.random.choice(["patched", "publish"]), "name": self.name("marker"), "value": 7}]

    def input(self, arrives):
        if self.chance(0.5):
            return {"do": "receive", "name": self.name("message"), "topic": "chat" if arrives else "silent"}
        name = self.name("signal")
        if arrives:
            (self.program.early_signals if self.chance(0.4) else self.program.late_signals).append(name)
        return {"do": "wait_signal", "name": name}

    def wait(self, _scope):
        if self.chance(0.25):
            return [{**self.input(arrives=False), "timeout_s": 1}]
        step = self.input(arrives=True) | ({"timeout_s": NEVER_S} if self.chance(0.3) else {})
        return [step] + [{"do": "reply", "name": step["name"], "value": 8}] * (step["do"] == "receive")

    def together(self, scope):
        choices = [self.effect, lambda: self.effect("work", 1, True), lambda: self.sleep(1)]
        if not scope.may_be_canceled:
            choices.append(lambda: self.call([self.effect()]))
        return [{"do": "together", "steps": [self.random.choice(choices)(), self.effect()]}]

    def call(self, steps, function="act"):
        fields = {"function": function, "max_attempts": self.program.max_attempts}
        return {"do": "call", "name": self.name("child"), "steps": steps, **fields}

    def call_all(self, children):
        self.random.shuffle(children)
        fields = {"children": children, "max_attempts": self.program.max_attempts}
        return {"do": "call_all", "name": self.name("children"), **fields}

    def child(self, scope, tail=()):
        scope = replace(scope, depth=scope.depth + 1)
        if scope.may_be_canceled and self.chance(0.5):
            return self.call(self.cancelable(scope, tail), CANCEL_HANDLER)
        return self.call([*self.block(scope), self.effect(), *tail])

    def children(self, scope):
        if self.chance(0.6):
            return [self.child(scope)]
        return [self.call_all([self.work(scope), self.block(replace(scope, depth=scope.depth + 1))])]

    def background(self, scope):
        cancels = self.chance(0.5)
        child = self.child(Scope(0, scope.may_be_canceled or cancels, is_guarded=True))
        end = {"do": "cancel_child", "name": child["name"]} if cancels else child
        return [{**child, "do": "start"}, self.effect(), end]

    def alternative(self, can_win):
        if self.chance(0.3):
            return self.sleep(1 if can_win else NEVER_S)
        if self.chance(0.5):
            return self.input(can_win)
        return self.child(Scope(0, may_be_canceled=True, is_guarded=True), [] if can_win else [self.sleep(NEVER_S)])

    def race(self, _scope):
        """The loser is canceled, awaited again or forgotten."""
        is_open = self.chance(0.6)
        one, other = self.alternative(True), self.alternative(is_open)
        then = {}
        for winner, loser in ((one, other), (other, one)):
            steps = then[winner["name"]] = [self.effect()]
            if is_open and self.chance(0.5):
                steps.append({"do": "race", "name": self.name("race"), "of": [loser, self.sleep(NEVER_S)]})
            elif loser["do"] == "call":
                steps.append({"do": "cancel_child", "name": loser["name"]})
        return [{"do": "race", "name": self.name("race"), "of": self.random.sample([one, other], 2), "then": then}]

    def in_child(self, step):
        return self.call([self.effect(), step]) if self.chance(0.4) else self.call_all([[step], [self.effect("sibling")]])

    def fatal(self, scope):
        if self.program.fatal:
            return self.work(scope)
        step = self.effect("fatal", math.inf, self.chance(0.5))
        self.program.fatal = step["name"]
        return [self.in_child(step) if self.chance(0.6) else step]

    def saga(self, scope):
        if scope.depth == 0 and self.chance(0.5):
            kind, ship = "child", self.in_child(self.effect("ship", math.inf, self.chance(0.5)))
        else:
            kind, ship = "step", self.effect("ship", math.inf, has_policy=True)
        undo = self.work(scope, "refund") + (self.block(replace(scope, is_guarded=True)) if self.chance(0.5) else [])
        rethrows = not scope.may_be_canceled and self.chance(0.4)
        return [{"do": "try", "steps": [ship], "catch": {kind: undo}, "rethrow": rethrows}]

    def plain_saga(self, _scope):
        ship = self.effect("ship", math.inf)
        undo = [self.effect("refund")] + ([self.sleep(1), self.effect("refund")] if self.chance(0.5) else [])
        return [{"do": "try", "steps": [ship], "catch": {"step": undo}, "rethrow": True, "if_last": True}]

    def uncancelable(self, scope):
        return [{"do": "uncancelable", "steps": self.block(replace(scope, is_guarded=True), 2)}]

    def cancelable(self, scope, tail=()):
        steps = [self.effect("charge"), *self.block(scope, 1 if scope.depth else 2), self.effect(), *tail]
        undo = self.work(scope, "cleanup") + ([self.sleep(1), self.effect("cleanup")] if self.chance(0.3) else [])
        # Whatever follows the block, or replaces it, must raise the cancellation again.
        late = self.block(replace(scope, depth=2, is_guarded=True)) if self.chance(0.4) else []
        undo = [{"do": "uncancelable", "steps": undo}] * self.chance(0.9) + late
        return [{"do": "try", "steps": steps, "catch": {"canceled": undo}, "rethrow": self.chance(0.5)}]
