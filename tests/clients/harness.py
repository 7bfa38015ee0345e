"""What the rows of the contract need: a server, adapters of one client, and what stands between them."""

import base64
import itertools
import json
import os
import queue
import re
import select
import shlex
import subprocess
import sys
import threading
import time
import urllib.request
from contextlib import ExitStack
from pathlib import Path

import polling
from gate import Gate
from proxy import Proxy
from servers import BINARY, ROOT, environment
from sidekiq import GEM, ruby

import corndogs_client

HERE = Path(__file__).resolve().parent
PYTHON = Path(corndogs_client.__file__).resolve().parents[1]
# Read once: pytest changes os.environ while the rows run in other threads.
ENVIRONMENT = environment(PYTHONPATH=str(PYTHON))
# No row verifies a certificate, and Node.js would parse these at every start.
ENVIRONMENT.pop("NODE_EXTRA_CA_CERTS", None)
ADAPTERS = {
    "python": [sys.executable, str(HERE / "adapters" / "python.py")],
    "rust": [os.path.join(os.path.dirname(BINARY), "examples", "contract")],
    "go": [str(ROOT / "clients" / "go" / "build" / "contract")],
    "typescript": ["node", str(ROOT / "clients" / "typescript" / "build" / "contract.js")],
}
"""The program for each client, which speaks as the README says."""
WORKERS = {
    **ADAPTERS,
    "cli": [sys.executable, str(HERE / "adapters" / "cli.py"), BINARY],
    "sidekiq": [ruby(), str(GEM / "test" / "support" / "adapter.rb")],
}
"""The same, and the adapters that are only workers."""
if EXTERNAL := os.environ.get("CORNDOGS_TEST_ADAPTER"):
    WORKERS["external"] = shlex.split(EXTERNAL)
BY_CONNECT = {"go", "typescript", "sidekiq"} | (set() if os.environ.get("CORNDOGS_TEST_GRPC") else {"external"})
"""The clients that speak JSON, and no gRPC."""

# Generous, since the machine may be busy; a test that waits for a span says so itself.
PATIENCE_S = 40


class Refused(Exception):
    """A request to an adapter that ended in an error."""

    def __init__(self, error):
        super().__init__(f"{error['kind']}: {error['message']}")
        self.kind = error["kind"]
        self.reason = error.get("reason")


def until(condition, what, patience_s=PATIENCE_S):
    """Waits for a condition, and returns what it says."""
    return polling.until(condition, what, patience_s)


class Adapter:
    """A process that uses the client under test."""

    def __init__(self, command, address, log, variables):
        self.on_event = lambda event: None
        self._events = []
        self._reading = threading.Lock()
        self._partial_line = b""
        self._log = log
        self._ids = itertools.count(1)
        self._answers = {}
        known = {**ENVIRONMENT, "CORNDOGS_ADDRESS": address, **variables}
        with open(log, "w", encoding="utf-8") as stderr:
            self.process = subprocess.Popen(
                command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=stderr, text=True, env=known
            )
        os.set_blocking(self.process.stdout.fileno(), False)
        self.listener = threading.Thread(target=self._listen, daemon=True)
        self.listener.start()

    @property
    def events(self):
        """All events that the process has written, even if the listener lags behind.

        A handler writes its events before the worker reports its outcome, so they are complete once the server has that.
        """
        self._read_available()
        return self._events

    def _listen(self):
        output = select.poll()
        output.register(self.process.stdout, select.POLLIN)
        while self._read_available():
            output.poll()

    def _read_available(self):
        """Returns whether more output can follow."""
        with self._reading:
            try:
                while data := os.read(self.process.stdout.fileno(), 1 << 16):
                    *lines, self._partial_line = (self._partial_line + data).split(b"\n")
                    for line in lines:
                        self._dispatch(json.loads(line))
            except BlockingIOError:
                return True
        return False

    def _dispatch(self, message):
        if "event" in message:
            self._events.append({**message, "time": time.monotonic()})
            self.on_event(message)
        else:
            self._answers[message["id"]].put(message)

    def begin(self, do, **arguments):
        """Sends a request, and returns a function that waits for its answer."""
        number = next(self._ids)
        answers = self._answers[number] = queue.Queue()
        self.process.stdin.write(json.dumps({"id": number, "do": do, **arguments}) + "\n")
        self.process.stdin.flush()

        def end(patience_s=PATIENCE_S):
            try:
                said = answers.get(timeout=patience_s)
            except queue.Empty:
                raise AssertionError(f"no answer to {do} within {patience_s} s:\n{self.log()}") from None
            if "error" in said:
                raise Refused(said["error"])
            return said["ok"]

        return end

    def do(self, do, **arguments):
        """Sends a request, and waits for its answer."""
        return self.begin(do, **arguments)()

    def log(self):
        """What the program has logged."""
        return self._log.read_text(encoding="utf-8")

    def logs(self, pattern, patience_s=PATIENCE_S):
        """Waits until the log matches."""
        until(lambda: re.search(pattern, self.log()), f"{pattern!r} in the log", patience_s)

    def of(self, event, uuid=None):
        """The events of a kind, of one task or all."""
        return [one for one in self.events if one["event"] == event and uuid in (None, one.get("task"))]

    def wait(self, event, uuid=None, patience_s=PATIENCE_S):
        """Waits for the first event of a kind."""
        try:
            return until(lambda: self.of(event, uuid), f"the event {event!r}", patience_s)[0]
        except AssertionError as error:
            raise AssertionError(f"{error}, and the adapter logged:\n{self.log()}") from None

    def ended(self, patience_s=PATIENCE_S):
        """Waits for the end of the process, and returns its code."""
        until(lambda: self.process.poll() is not None, "the end of the process", patience_s)
        return self.process.returncode

    def kill(self):
        """kill -9."""
        self.process.kill()
        self.process.wait()


class Trial(ExitStack):
    """One row with one client. Whatever it starts ends with it."""

    def __init__(self, client, server, home, polls=False):
        super().__init__()
        self.client = client
        self.server = server
        self.queue = home.name
        self.home = home
        self._polls = polls
        self._polling_addresses = set()
        self._count = itertools.count()

    @property
    def address(self):
        return f"127.0.0.1:{self.server.port}"

    def gate(self):
        """A proxy for calls in front of the server."""
        gate = self.enter_context(Gate(self.server.port, self.client in BY_CONNECT))
        if self._polls:
            gate.reject_streams()
            self._polling_addresses.add(gate.address)
        return gate

    def proxy(self, port=None):
        """A proxy for bytes in front of the server, or of another port."""
        return self.enter_context(Proxy(port or self.server.port))

    def adapter(self, address=None, client=None, **variables):
        """A process of the client under test, or of another one. CORNDOGS_ADDRESS names the server there."""
        log = self.home / f"log{next(self._count)}"
        command = WORKERS[client or self.client]
        started = Adapter(command, self.address if address is None else address, log, variables)
        self.callback(started.kill)
        return started

    def worker(self, address=None, client=None, variables=None, **options):
        """A process that works on the row's queue."""
        if self._polls:
            address = address or self.gate().address
            assert address in self._polling_addresses, "only a gate makes a worker poll"
        started = self.adapter(address, client, **variables or {})
        started.do("work", **{"queue": self.queue, "concurrency": 1, "lease_s": 30, "grace_s": 1, **options})
        # That may take long on a busy machine, and is nobody's fault.
        started.logs("started")
        return started

    def call(self, method, **request):
        """Calls the server itself, in JSON."""
        url = f"http://127.0.0.1:{self.server.http_port}/corndogs.v1alpha1.CorndogsService/{method}"
        asked = urllib.request.Request(url, json.dumps(request).encode(), {"content-type": "application/json"})
        with urllib.request.urlopen(asked, timeout=PATIENCE_S) as answer:
            return json.load(answer)

    def submit(self, *steps, function="act", arguments=None, queue="", **fields):
        """Submits a task whose handler does these steps. Returns its uuid."""
        payload = {"steps": steps} if arguments is None else arguments
        metadata = {"function": function, **fields.pop("metadata", {})}
        task = {
            "queue": queue or self.queue,
            "payload": base64.b64encode(json.dumps(payload).encode()).decode(),
            "metadata": metadata,
            "keepResult": True,
            **fields,
        }
        return self.call("SubmitTask", **task)["task"]["uuid"]

    def task(self, uuid):
        """What the server knows of a task: the answer to GetTask."""
        return self.call("GetTask", uuid=uuid)

    def state(self, uuid):
        return self.task(uuid)["task"]["currentState"]

    def ends(self, uuid, state="completed", patience_s=PATIENCE_S):
        """Waits for a task's end, and returns what is known of it."""

        def over():
            found = self.task(uuid)
            now = found["task"]["currentState"]
            is_over = now == state or found.get("isArchived") or now == "dead"
            return is_over and not found.get("isInFlight") and found

        found = until(over, f"a task's end as {state}: {self.task(uuid)['task']}", patience_s)
        assert found["task"]["currentState"] == state, found["task"]
        return found

    def result(self, uuid, patience_s=PATIENCE_S):
        """Waits until a task is completed, and returns its result."""
        found = self.ends(uuid, patience_s=patience_s)
        return json.loads(base64.b64decode(found.get("result", "bnVsbA==")))

    def history(self, uuid):
        """What happened to a task."""
        return [each["kind"] for each in self.call("GetTaskHistory", uuid=uuid)["transitions"]]

    def log(self, uuid: str, attempt: int = 0) -> str:
        """Returns the stored text of an attempt's log, with `[N bytes omitted]` on a line for each gap."""
        segments = self.call("ReadTaskLogs", uuid=uuid, attempt=attempt).get("segments", [])
        gaps = (f"[{each['omittedBytes']} bytes omitted]\n" if "omittedBytes" in each else "" for each in segments)
        return "".join(gap + each.get("text", "") for gap, each in zip(gaps, segments))

    def await_log(self, uuid: str, pattern: str, attempt: int = 0) -> str:
        """Returns an attempt's log once it matches."""
        return until(lambda: re.search(pattern, self.log(uuid, attempt)), f"{pattern!r} in the task's log").string

    def take_away(self, uuid, worker=""):
        """Gives a held task to another worker, as after a long pause of its holder. Returns the task as that one has it."""
        held = self.task(uuid)["task"]
        known = {name: held[name] for name in ("uuid", "queue", "currentState", "attempt")}
        # The holder looks for tasks in the old state, so it can't claim this one first.
        self.call("UpdateTask", **known, newState="taken")
        states = {"overrideCurrentState": held["currentState"], "overrideAutoTargetState": held["autoTargetState"]}
        claim = {"queue": held["queue"], "currentState": "taken", "overrideTimeout": "600", "worker": worker}
        return self.call("GetNextTask", **claim, **states)["task"]
