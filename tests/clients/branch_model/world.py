"""Plays the outside world of programs with branches, with a server or in a test mode."""

import random
import time
from collections import Counter

from seeds import SEED
from step_model import in_process
from step_model.driver import Driver, encode
from step_model.generator import NEVER_S

from .generator import DEADLINE_S


class BranchDriver(Driver):
    """Ends concurrent effects in a random order."""

    def __init__(self, trial, runs):
        super().__init__(trial, runs)
        self._random = random.Random(SEED)
        self._delayed = []
        self._suspensions = Counter()

    def on_prompt(self, run, prompt):
        if run.boundary == (prompt["tag"], 0):
            self.reach_boundary(run)
        run.prompts.append(prompt)
        self.send_inputs(run, prompt["tag"])
        delay_s = DEADLINE_S if prompt["tag"] == run.program.stalls_at else self._random.choice([0, 0, 0.03, 0.1])
        self._delayed.append((time.monotonic() + delay_s * ("key" in prompt), prompt, run.response(prompt)))

    def read_events(self):
        for each in [each for each in self._delayed if each[0] <= time.monotonic()]:
            self._delayed.remove(each)
            self.respond(*each[1:])
        return super().read_events()

    def send_inputs(self, run, tag):
        for given in () if tag in run.sent else run.program.inputs.get(tag, ()):
            if "signal" in given:
                self.trial.call("SignalTask", uuid=run.uuid, name=given["signal"], value=encode(given["value"]))
            else:
                self.send(run)
            if run.program.events and given["at_s"] < DEADLINE_S:
                waits = self.trial.call("GetSteps", uuid=run.uuid).get("waits", [])
                deadlines = [int(wait["deadline"]) for wait in waits if wait["name"] == "deadline"]
                run.possibly_late += max(deadlines, default=0) < time.time_ns()
        run.sent.add(tag)

    def reach_boundary(self, run):
        if not run.has_struck:
            super().reach_boundary(run)
            found = self.trial.call("GetSteps", uuid=run.uuid)
            rows = found.get("steps", []) + found.get("waits", [])
            run.begun = {row["name"] for row in rows}

    def send_awaited(self, run):
        waits = [wait for wait in self.trial.call("GetSteps", uuid=run.uuid).get("waits", []) if wait.get("isAwaited")]
        is_endless = waits and all(int(wait.get("deadline", 0)) > time.time_ns() + NEVER_S * 10**8 for wait in waits)
        if run.cancels and (is_endless or run.boundary == ("suspension", self._suspensions[run])):
            self.reach_boundary(run)
        self._suspensions[run] += 1

    def on_end(self, run):
        super().on_end(run)
        run.saved = [step["name"] for step in self.trial.call("GetSteps", uuid=run.uuid).get("steps", [])]


def execute_in_process(adapter, run, cancel_at_s, replay):
    program = run.program
    inputs = [{"at_s": 0, "topic": "chat", "value": 0}] * program.early_messages
    inputs += [given for each in program.inputs.values() for given in each]
    if cancel_at_s:
        inputs.append({"at_s": cancel_at_s, "cancel": True})
        run.cancels, run.boundary = True, (f"{cancel_at_s} s", replay)
        run.begun = {name for name, at_s in program.forward.values() if at_s < cancel_at_s}
    return in_process.execute(adapter, run, replay, sorted(inputs, key=lambda given: given["at_s"]))
