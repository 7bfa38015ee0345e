"""The specification: executes a program once from top to bottom, without storage, replays or interruptions.

Where timing decides, as in a race, the oracle tries every choice.
"""

import itertools
from collections import Counter
from dataclasses import dataclass, field
from enum import IntEnum

from .generator import CANCEL_HANDLER, NEVER_S, value_of, walk


@dataclass
class Outcome:
    """One uninterrupted run."""

    state: str = ""
    result: object = None
    was_dead: bool = False
    calls: Counter = field(default_factory=Counter)
    shown: dict = field(default_factory=dict)
    values: dict = field(default_factory=dict)
    """The saved values of the root task."""
    after: dict = field(default_factory=dict)
    """For each tag, the tags that precede it."""
    abandoned: set = field(default_factory=set)
    """The tags in children that were still live when their parent was canceled."""


class Answer(IntEnum):
    """Three-valued logic, in which `min` means "and"."""

    NO = 0
    MAYBE = 1
    YES = 2


NO, MAYBE, YES = Answer


class Raised(Exception):
    def __init__(self, kind):
        self.kind = kind


class Impossible(Exception):
    """The choices so far contradict each other, or wait indefinitely."""


def outcomes(program, cancel_at=None, requeues=True, time_limit_at=None):
    """Yields every allowed outcome. The task is canceled at the tag or late signal `cancel_at`."""
    untried = [[]]
    while untried:
        world = World(program, cancel_at, requeues, time_limit_at, untried)
        outcome = world.outcome
        try:
            outcome.state, outcome.result = world.root.run(program.steps)
        except Impossible:
            continue
        outcome.was_dead |= outcome.state == "dead"
        outcome.values = world.root.values
        if cancel_at is None or world.is_canceled or cancel_at in outcome.abandoned:
            yield outcome


def tags(tree):
    return {step["tag"] for step in walk(tree) if "tag" in step}


class World:
    def __init__(self, program, cancel_at, requeues, time_limit_at, untried):
        self.program = program
        self.cancel_at = cancel_at
        self.time_limit_at = time_limit_at
        self.is_canceled = False
        self.requeues = requeues
        self.outcome = Outcome()
        self.messages = itertools.count(1)
        self.root = Task(self, program.function, frozenset())
        self._untried = untried
        self._planned = iter(untried.pop())
        self._made = []

    def choose(self, options):
        index = next(self._planned, None)
        if index is None:
            index = 0
            self._untried += [[*self._made, other] for other in range(1, len(options))]
        self._made.append(index)
        return options[index]

    def decide(self, answer):
        return self.choose([False, True]) if answer is MAYBE else answer is YES


class Task:
    """Each method `do_X` executes the step X."""

    def __init__(self, world, function, past, requested=NO):
        self.world = world
        self.handles_cancel = function == CANCEL_HANDLER
        self.past = past
        self.requested = requested
        """Whether a cancellation has been requested."""
        self.was_told = False
        self.is_deferring = False
        self.certainty = YES
        """MAYBE in concurrent branches, any of which can receive the cancellation."""
        self.values = {}
        self.started = {}
        self.raced = set()

    def run(self, steps):
        try:
            result = self.block(steps)
        except Raised as error:
            if error.kind != "canceled":
                return "dead", None
        if not self.was_told:
            return "completed", result
        self.world.outcome.abandoned |= tags([child for child, _ in self.started.values()])
        return "canceled", None

    def block(self, steps):
        return [None, *map(self.execute, steps)][-1]

    def execute(self, step):
        return getattr(self, f"do_{step['do']}")(step)

    def save(self, name, value):
        self.values[name] = value
        return value

    def reach(self, tag):
        self.world.outcome.after.setdefault(tag, self.past)
        self.past |= {tag}
        self.request_cancel_at(tag)
        # An exception to the property: the time limit is a failure, so a canceled child is not retried after it,
        # and neither is its step.
        if tag == self.world.time_limit_at:
            self.cancel_point(MAYBE)

    def request_cancel_at(self, boundary):
        if boundary == self.world.cancel_at and not self.world.is_canceled:
            self.world.is_canceled = True
            self.world.root.requested = YES

    def fork(self, tree):
        """The steps in `tree` run concurrently with this task's next ones."""
        if self is self.world.root and self.world.cancel_at in tags(tree):
            self.requested = max(self.requested, MAYBE)

    def accepts_cancel(self):
        return NO if self.handles_cancel and self.is_deferring else self.certainty

    def cancel_point(self, applies=YES):
        if self.world.decide(min(self.requested, self.accepts_cancel(), applies)):
            self.raise_canceled()

    def raise_canceled(self):
        self.was_told = True
        if self.handles_cancel:
            self.requested = YES
        raise Raised("canceled")

    def do_effect(self, step):
        world, tag = self.world, step["tag"]
        for failures in range(step.get("max_attempts", world.program.max_attempts)):
            if self.handles_cancel or failures:
                self.cancel_point()
            world.outcome.calls[tag] += 1
            self.reach(tag)
            if failures >= world.program.failures[tag]:
                return self.save(tag, value_of(tag))
        if tag == world.program.fatal and world.requeues:
            world.outcome.was_dead = True
            world.outcome.calls[tag] += 1
            return self.save(tag, value_of(tag))
        if not self.handles_cancel:
            self.cancel_point(MAYBE)
        raise Raised("step")

    def do_show(self, step):
        value = self.world.outcome.shown[step["tag"]] = self.block(step["steps"])
        self.reach(step["tag"])
        return value

    def do_list(self, step):
        return [self.execute(each) for each in step["steps"]]

    def do_try(self, step):
        try:
            return self.block(step["steps"])
        except Raised as error:
            if error.kind not in step["catch"]:
                raise
            value = self.block(step["catch"][error.kind])
            if step["rethrow"]:
                raise
            return value

    def do_uncancelable(self, step):
        before, self.is_deferring = self.is_deferring, True
        value = self.block(step["steps"])
        self.is_deferring = before
        return value

    def do_together(self, step):
        must_cancel = self.handles_cancel and min(self.requested, self.accepts_cancel()) is YES
        self.fork(step)
        start, was_told, values, pasts = self.past, self.was_told, [], []
        self.certainty = YES if must_cancel else MAYBE
        for branch in step["steps"]:
            self.past, self.was_told = start, was_told
            try:
                values.append(self.execute(branch))
            except Raised:
                pass
            pasts.append(self.past)
        self.past, self.certainty = start.union(*pasts), YES
        if len(values) < len(pasts):
            self.raise_canceled()
        if must_cancel:
            raise Impossible
        return values

    def do_patched(self, _step):
        return True

    def do_publish(self, step):
        self.cancel_point(YES if self.handles_cancel else NO)
        self.save(step["name"], step["value"])

    def do_reply(self, step):
        self.do_publish({**step, "name": f"{step['name']}/reply"})

    def may_be_ready(self, step):
        return step["name"] in self.raced or step["name"] in self.world.program.early_signals or step.get("s") == 0

    def do_wait_signal(self, step):
        self.request_cancel_at(step["name"])
        is_early = step["name"] in self.world.program.early_signals
        self.cancel_point(NO if is_early else MAYBE if self.may_be_ready(step) else YES)
        return self.awaited_value(step)

    do_sleep = do_receive = do_wait_signal

    def awaited_value(self, step):
        name, program = step["name"], self.world.program
        if name in program.early_signals + program.late_signals:
            return self.save(name, value_of(name))
        if step.get("topic") == "chat":
            return self.save(name, next(self.world.messages))
        if step.get("s", step.get("timeout_s", NEVER_S)) == NEVER_S:
            raise Impossible
        if step["do"] == "sleep":
            return None
        return "timeout"

    def do_race(self, step):
        suspends = MAYBE if any(map(self.may_be_ready, step["of"])) else YES
        children = [each for each in step["of"] if each["do"] == "call"]
        for child in children:
            self.start(child)
        self.cancel_point(MAYBE if children else suspends)
        self.raced |= {each["name"] for each in step["of"]}
        early = [each for name in self.world.program.early_signals for each in step["of"] if each["name"] == name]
        winner = self.world.choose(early[:1] or step["of"])
        value = self.results([winner["name"]])[0] if winner in children else self.awaited_value(winner)
        self.save(step["name"], winner["name"])
        return [winner["name"], value, self.block(step.get("then", {}).get(winner["name"], []))]

    def start(self, child):
        self.started.setdefault(child["name"], (child, self.past))
        self.fork(child)

    def join(self, name, requested):
        """Executes a started child, and returns its state and result."""
        step, past = self.started.pop(name)
        if self.world.decide(requested):
            return "canceled", None
        child = Task(self.world, step.get("function"), past, requested)
        ending = child.run(step["steps"])
        self.past |= child.past
        return ending

    def results(self, names):
        """A cancellation passes to awaited children after some time, and the parent waits for their end."""
        requested = min(self.requested, self.accepts_cancel(), MAYBE)
        endings = [self.join(name, requested) for name in names]
        self.values |= {name: result for name, (state, result) in zip(names, endings) if state == "completed"}
        if failures := sorted({state for state, _ in endings} - {"completed"}):
            if failures[0] == "canceled":
                self.raise_canceled()
            raise Raised("child")
        return [result for _, result in endings]

    def do_start(self, step):
        self.cancel_point()
        self.start(step)

    def do_call(self, step):
        if step["name"] not in self.started:
            self.do_start(step)
        return self.results([step["name"]])[0]

    def do_call_all(self, step):
        self.cancel_point()
        names = [f"{step['name']}/{index}" for index in range(len(step["children"]))]
        for name, steps in zip(names, step["children"]):
            self.start({"name": name, "steps": steps})
        return self.results(names)

    def do_cancel_child(self, step):
        return self.join(step["name"], MAYBE)[0] != "completed"
