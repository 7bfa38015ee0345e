"""Checks what a run has done, by the calls of its effects."""

from collections import Counter
from dataclasses import dataclass, field

from step_model.driver import attempt_of
from step_model.generator import value_of
from step_model.run import Run


@dataclass(eq=False)
class BranchRun(Run):
    requeues: bool = False
    may_repeat: bool = False
    """Whether faults can interrupt its steps. The calls with one key then count as one effect."""
    begun: set | None = None
    """The names that may have begun before the cancellation."""
    saved: list | None = None
    """The names of the task's values, in the server's order."""
    possibly_late: int = 0
    """How many of the inputs before the deadline a busy machine may have sent after it."""
    sent: set = field(default_factory=set)

    def violations(self):
        if self.program.events:
            return list(self._wrong_winner())
        return [*self._wrong_state(), *self._late_work(), *self._wrong_compensation(), *self._wrong_list()]

    def _wrong_winner(self):
        winners, race = [], self.result
        while race:
            winners.append("chat" if race[0].startswith("chat") else race[0])
            race = race[2]
        events = [each for each in self.program.events if each != "deadline"]
        at, allowed = self.program.events.index("deadline"), []
        for position in range(at - self.possibly_late, at + 1):
            order = [*events[:position], "deadline"]
            allowed.append(order[: 1 + next(index for index, each in enumerate(order) if each != "chat")])
        if winners[1:] not in allowed:
            yield f"{self.state} with the wrong winners, {winners[1:]}, after {self.program.events}"

    def _wrong_state(self):
        is_too_late = self.begun is None or any(name.startswith("pay") for name in self.begun)
        if self.state not in ["canceled"] * self.has_struck + [self.program.state] * is_too_late:
            yield f"state is {self.state}"

    def _late_work(self):
        for tag, (name, _) in self.program.forward.items():
            if self.begun is not None and self.of(tag) and name not in self.begun:
                yield f"{tag} began after the cancellation"

    def _wrong_compensation(self):
        calls = [(each["key"], each["tag"]) for each in self.prompts if "key" in each and "failed" not in each]
        done = Counter(tag for _, tag in (set(calls) if self.may_repeat else calls))
        for item, name in self.program.pushes.items():
            effects = [0, 1] if name.startswith("signal") else [done[f"work-{item}"]]
            if max(effects) > 1 or done[f"undo-{item}"] not in ([0] if self.state == "completed" else effects):
                yield f"{name} was done {max(effects)} times, and compensated {done[f'undo-{item}']} times"
        keys = Counter(key for key, _ in {(each["key"], each["tag"]) for each in self.prompts if "key" in each})
        yield from (f"{key.partition('/')[2]} served several effects" for key, count in keys.items() if count > 1)

    def _wrong_list(self):
        arrange = tuple if self.program.keeps_order else frozenset
        lists = {arrange(each.get("value") or ()) for each in self._decisive_prompts() if "key" not in each}
        if len(lists) > 1:
            yield f"the runs saw different lists: {lists}"
        for items in lists if self.program.keeps_order and self.saved else ():
            # A signal may have arrived before its branch waited for it.
            names = [name for name in map(self.program.pushes.get, items) if not name.startswith("signal")]
            if names != [name for name in self.saved if name in names]:
                yield f"the list {items} differs from the server's order"

    def _decisive_prompts(self):
        """An interruption ends branches early, so the list is partial. That matters only if the attempt acts on it."""
        last_effects = {attempt_of(each): at for at, each in enumerate(self.prompts) if "key" in each}
        for at, each in enumerate(self.prompts):
            if attempt_of(each) not in self.interrupted or at < last_effects.get(attempt_of(each), 0):
                yield each


def cancel_points(program):
    """Every call of an effect, and the first suspensions."""
    return [(tag, 0) for tag in sorted(program.forward, key=value_of)] + [("suspension", n) for n in range(2)]
