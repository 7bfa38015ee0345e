"""Executes many runs concurrently on one worker, as their outside world and their operator."""

import base64
import json
import time
from contextlib import suppress
from urllib.error import HTTPError

from harness import PATIENCE_S

from .generator import value_of, walk
from .run import STALE

POLL_S = 0.2


def encode(value):
    return base64.b64encode(json.dumps(value).encode()).decode()


def decode(text):
    return json.loads(base64.b64decode(text or "") or "null")


def attempt_of(event):
    return event["task"], int(event["attempt"])


class Driver:
    """Its only faults are cancellations. Subclasses add interruptions."""

    worker_options = {}
    uses_attempt = False

    def __init__(self, trial, runs):
        self.trial = trial
        self.runs = runs
        self.child_queue = trial.queue
        self.held = {}
        """The prompt at which each run waits for its interruption."""
        self.latest = {}
        """The last `begun` event of each task."""
        self._served = set()
        self._read = {}
        """The number of each worker's events that were handled."""

    def execute(self):
        for queue in {self.trial.queue, self.child_queue}:
            self.trial.call("SetQueue", queue=queue, defaultRetryBackoff={"initial": 1, "cap": 1})
        self.submit_all()
        self.start_worker()
        # A new worker could hide that a run is stuck.
        if self.drive(lambda: all(run.state or run in self.held for run in self.runs)):
            self.interrupt_all()
            self.drive(lambda: all(run.state for run in self.runs))
        for worker in self._read:
            worker.kill()
        for run in self.runs:
            if not run.state:
                task = self.trial.task(run.uuid)
                run.state, run.error = f"stuck ({task['task']['currentState']})", str(task.get("waiting"))
        return self.runs

    def strike(self, run, prompt):
        """Called when a run has reached its boundary."""
        self.respond(prompt, run.response(prompt))

    def interrupt_all(self):
        """Called when all runs have reached their boundaries or ended."""

    def submit_all(self):
        for run in self.runs:
            self.submit(run)

    def submit(self, run, prefix=(), labels=(), **fields):
        number, program = self.runs.index(run), run.program
        fields |= {"maxAttempts": program.max_attempts, "metadata": {"number": str(number), **dict(labels)}}
        run.uuid = self.trial.submit(*prefix, *run.steps(number, self.child_queue), function=program.function, **fields)
        for name in program.early_signals:
            self.signal(run, name)
        for _ in range(program.early_messages):
            self.send(run)

    def signal(self, run, name):
        self.trial.call("SignalTask", uuid=run.uuid, name=name, value=encode(value_of(name)))

    def send(self, run):
        run.messages += 1
        self.trial.call("SendMessage", uuid=run.uuid, topic="chat", value=encode(run.messages))

    def functions(self):
        children = {step.get("function", "act") for run in self.runs for step in walk(run.program.steps)}
        return children | {run.program.function for run in self.runs}

    def start_worker(self):
        options = {"functions": sorted(self.functions()), **self.worker_options}
        self.worker = self.trial.worker(concurrency=2 * len(self.runs) + 8, lease_s=600, **options)
        self._read[self.worker] = 0

    def drive(self, is_done):
        """Returns false if nothing happens any more."""
        active = polled = time.monotonic()
        while not is_done() and time.monotonic() - active < PATIENCE_S:
            if self.read_events():
                active = time.monotonic()
            else:
                time.sleep(0.01)
            if (now := time.monotonic()) - polled > POLL_S:
                self.poll()
                polled = time.monotonic()
                # Handlers wait for their responses during a poll, which is slow on a busy machine.
                active += polled - now
        return is_done()

    def read_events(self):
        return [event for worker in self._read for event in self.read_events_of(worker)]

    def read_events_of(self, worker):
        events = worker.events[self._read[worker] :]
        self._read[worker] += len(events)
        for event in events:
            if event["event"] == "begun":
                self.on_begun(event)
            elif event["event"] == "prompt":
                number, tag = event["tag"].split(":")
                self.on_prompt(self.runs[int(number)], {**event, "tag": tag, "worker": worker})
        return events

    def on_begun(self, event):
        assert event["attempt"] < 100, f"task {event['task']} runs endlessly:\n{self.worker.log()[-2000:]}"
        self.latest[event["task"]] = event
        for run, prompt in list(self.held.items()):
            if prompt["task"] == event["task"]:
                self.respond(self.held.pop(run), {"value": STALE})

    def on_prompt(self, run, prompt):
        begun = self.latest[prompt["task"]]
        if prompt["attempt"] < begun["attempt"]:
            return self.respond(prompt, {"value": STALE})
        is_boundary = run.boundary == (prompt["tag"], len(run.of(prompt["tag"])))
        run.prompts.append(prompt)
        if prompt["tag"] == "end":
            self.read_values(run)
        # The property excludes faults that exhaust a task's attempts.
        if not is_boundary or (self.uses_attempt and begun["last"]):
            return self.respond(prompt, run.response(prompt))
        self.reach_boundary(run)
        return self.strike(run, prompt)

    def reach_boundary(self, run):
        run.has_struck = True
        if run.cancels:
            self.trial.call("CancelTask", uuid=run.uuid, queue=self.trial.queue)

    def respond(self, prompt, response):
        with suppress(BrokenPipeError):
            prompt["worker"].begin("respond", prompt=prompt["prompt"], **response)

    def read_values(self, run):
        steps = self.trial.call("GetSteps", uuid=run.uuid).get("steps", [])
        successes = [step for step in steps if step["source"] not in ("pending", "failure", "canceled")]
        run.values = {step["name"]: decode(step.get("value")) for step in successes}

    def tasks(self, **conditions):
        for queue in {self.trial.queue, self.child_queue}:
            request = {"filter": {"queue": queue, **conditions}, "pageSize": 1000}
            while request.get("pageToken") != "":
                page = self.trial.call("ListTasks", **request)
                yield from page.get("tasks", [])
                request["pageToken"] = page.get("nextPageToken", "")

    def run_of(self, task):
        return self.runs[int(task["metadata"]["number"])]

    def expire_lease(self, task):
        # The attempt may have ended since it was read.
        with suppress(HTTPError):
            self.trial.call("ExtendTask", timeout=1, **{name: task[name] for name in ("uuid", "queue", "currentState", "attempt")})

    def poll(self):
        busy = set()
        for listed in self.tasks():
            task = listed["task"]
            run, attempt = self.run_of(task), (task["uuid"], task.get("attempt"))
            if task["currentState"] != "dead":
                busy.add(run)
            if listed.get("isSuspended") and task["uuid"] == run.uuid and attempt not in self._served:
                self._served.add(attempt)
                self.send_awaited(run)
        for run in self.runs:
            if run.uuid and not run.state and run not in busy:
                self.on_end(run)

    def send_awaited(self, run):
        for wait in self.trial.call("GetSteps", uuid=run.uuid).get("waits", []):
            name = wait["name"]
            if not wait.get("isAwaited"):
                continue
            if run.boundary == (name, 0) and not run.has_struck:
                self.reach_boundary(run)
            elif name in run.program.late_signals:
                self.signal(run, name)
            elif wait.get("topic") == "chat":
                self.send(run)

    def on_end(self, run):
        found = self.trial.task(run.uuid)
        state, run.error = found["task"]["currentState"], found["task"].get("lastError", "")
        if state == "dead":
            self.read_values(run)
            if run.requeues and not run.was_dead:
                return self.requeue(run)
            run.was_dead = True
        run.state, run.result = state, decode(found.get("result"))

    def requeue(self, run):
        """Requeues the task alone, before the child that failed, or after it."""
        run.repair()
        parent = [(self.trial.queue, run.uuid)]
        child = [(self.child_queue, call["task"]) for call in run.of(run.program.fatal)[:1]]
        for queue, uuid in [parent, parent + child, child + parent][self.runs.index(run) % 3]:
            self.trial.call("RequeueTasks", target={"filter": {"queue": queue, "uuids": [uuid], "currentState": "dead"}})
