"""Generates sagas with branches, and loops around races. Times are those of the test modes' virtual clock."""

import math
from dataclasses import dataclass, field

from step_model.generator import CANCEL_HANDLER, NEVER_S, Generator, Program, value_of

DEADLINE_S = 2


@dataclass
class BranchProgram(Program):
    keeps_order: bool = True
    forward: dict = field(default_factory=dict)
    """For each effect that a cancellation must prevent: the name of its step or child, and its earliest time."""
    pushes: dict = field(default_factory=dict)
    """For each item of the shared list, the name whose value precedes it."""
    state: str | None = "completed"
    """How it ends without a cancellation, if it does."""
    inputs: dict = field(default_factory=dict)
    """What is sent during an effect: the inputs of a test mode, in their order."""
    stalls_at: str | None = None
    """The effect during which the deadline passes."""
    events: list | None = None
    """For a loop: its signals, its messages and its deadline, in the order in which they happen."""


def generate(seed, keeps_order=True):
    program = BranchProgram(seed, 3, keeps_order=keeps_order)
    steps = (Loop if seed % 4 == 3 else Saga)(program).steps()
    program.steps = [{"do": "shared", "steps": steps}]
    return program


def listed(steps):
    return {"do": "list", "steps": steps}


def uncancelable(steps):
    return {"do": "uncancelable", "steps": steps}


class Saga(Generator):
    """Each `work-N` or `signal-N` is compensated by `undo-N`, in its own branch or after all of them."""

    def steps(self):
        program = self.program
        program.function = CANCEL_HANDLER
        self.is_local = self.chance(0.35)
        together = {"do": "together"} | self.random.choice([{"settles": True}, {"settles": True}, {"group": True}, {}])
        # Otherwise, the handler would compensate while a branch is still at work.
        self.may_defer = self.is_local or "settles" in together
        count = self.random.randint(2, 4)
        limit = self.random.choice([1, 2, count])
        branches, ends = [], []
        for index in range(count):
            self.time = 0 if index < limit else min(ends)
            branches.append(listed(self.branch(self.random.randint(1, 3))))
            ends.append(self.time)
        together |= {"steps": branches} | ({"limit": limit} if limit < count else {})
        if self.is_local:
            program.state = None
            return [{"do": "try", "steps": [together], "catch": {"canceled": self.late_work()}, "rethrow": True}]

        self.time, fails = max(ends) + 1, self.chance(0.6)
        pay = self.effect("pay", math.inf if fails else 0, has_policy=True)
        program.forward[pay["tag"]], program.state = (pay["name"], self.time), "dead" if fails else "completed"
        undo = {"do": "undo", "name": "undo", "tag": "undo", "by_item": not program.keeps_order}
        catch = [self.shown({"do": "pushed"}), uncancelable([undo])]
        steps = [together, self.shown({"do": "pushed"}), self.sleep(1), pay]
        catches = {"canceled": catch + self.late_work(), "step": catch}
        return [{"do": "try", "steps": steps, "catch": catches, "rethrow": True}]

    def late_work(self):
        """A step after the compensation, which must never start."""
        late = self.effect("late")
        self.program.forward[late["tag"]] = late["name"], math.inf
        return [late]

    def caught_failure(self):
        """A step that always fails, after which its branch continues."""
        flop = self.effect("flop", math.inf, has_policy=self.chance(0.6))
        self.program.forward[flop["tag"]] = flop["name"], self.time
        return {"do": "try", "steps": [flop], "catch": {"step": [{"do": "pushed"}]}}

    def branch(self, length, is_first=True):
        if not length:
            self.time += NEVER_S * self.is_local
            return [self.sleep(NEVER_S)] * self.is_local
        caught = [self.caught_failure()] if self.chance(0.3) else []
        steps, name, item = self.stage(is_first)
        if caught and not self.is_local:
            # A failure without a policy has no place in the order of events, on which the shared list depends.
            caught[0]["steps"][0].setdefault("max_attempts", 1)
        steps[:0] = caught
        self.program.failures[f"undo-{item}"] = int(self.chance(0.2))
        self.program.pushes[item] = name
        rest = self.branch(length - 1, False)
        if not self.is_local:
            return [*steps, {"do": "push", "value": item}, *rest]
        undo = [{"do": "effect", "name": f"undo-{item}", "tag": f"undo-{item}", "max_attempts": 3}]
        undo[:0] = [self.sleep(1)] * self.chance(0.2)
        return [*steps, {"do": "try", "steps": rest, "catch": {"canceled": [uncancelable(undo)]}, "rethrow": True}]

    def stage(self, is_first):
        """Returns its steps, the name of the last one, and the item to compensate."""
        program, kind = self.program, self.random.choice(["step", "step", "flaky"] + ["sleep", "child", "signal", "deferred"] * (not is_first))
        if kind == "signal":
            name, at_s = self.name("signal"), self.random.randrange(3)
            trigger = self.random.choice(list(program.forward))
            program.inputs.setdefault(trigger, []).append({"at_s": at_s, "signal": name, "value": value_of(name)})
            self.time = max(self.time, at_s)
            return [{"do": "wait_signal", "name": name}], name, value_of(name)
        work = self.effect("work", int(kind == "flaky"), kind == "flaky")
        last = self.call([work]) if kind == "child" else work
        steps = [self.sleep(1), last] if kind in ("sleep", "deferred") else [last]
        self.time += len(steps) - 1
        if kind == "deferred" and self.may_defer:
            steps = [uncancelable(steps)]
        else:
            program.forward[work["tag"]] = last["name"], self.time
        self.time += kind == "flaky"
        return steps, last["name"], value_of(work["name"])


class Loop(Generator):
    """The first round is won by a reminder. The deadline then passes while the task is busy, between its inputs."""

    def steps(self):
        program, pause = self.program, self.random.choice(["step", "sleep", "backoff"])
        program.early_messages = int(self.chance(0.4))
        events = self.random.sample(["approved-1", "rejected-2", "chat", "chat"], self.random.randint(1, 3))
        events.insert(self.random.randint(0, len(events)), "deadline")
        before, after = self.effect("remind"), self.effect("remind")
        busy = self.sleep(DEADLINE_S + 1)
        if pause == "backoff":
            busy = self.effect("remind", 1, has_policy=True) | {"backoff_s": 2 * DEADLINE_S + 1}
        program.stalls_at = before["tag"] if pause == "step" else None

        for index, event in enumerate(events):
            is_late = "deadline" in events[:index]
            given = {"topic": "chat", "value": 7} if event == "chat" else {"signal": event, "value": 7}
            if event != "deadline":
                at_s = (DEADLINE_S if is_late else 1) + (index + 1) / 10
                program.inputs.setdefault((after if is_late else before)["tag"], []).append({"at_s": at_s, **given})
        program.events = events
        return [self.race(0, [before, busy, after, self.race(1, [self.race(2, [self.race(3, [])])])])]

    def race(self, number, next_round):
        signals = [{"do": "wait_signal", "name": name} for name in ("approved-1", "rejected-2")]
        continuing = [
            {"do": "receive", "name": f"chat-{number}", "topic": "chat"},
            {"do": "sleep", "name": f"timer-{number}", "s": 1},
        ]
        alternatives = [*signals, *continuing, {"do": "sleep", "name": "deadline", "s": DEADLINE_S}]
        self.random.shuffle(alternatives)
        then = {each["name"]: next_round for each in continuing}
        return {"do": "race", "name": f"round-{number}", "of": alternatives, "then": then}
