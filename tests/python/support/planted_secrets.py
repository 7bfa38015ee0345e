"""Fills a server with tasks that have a distinct secret in every field of content, and finds those secrets in responses."""

import base64
import functools
import hashlib
import json
import urllib.error
import urllib.request
from pathlib import Path
from typing import Any

from polling import until
from servers import Server, ServerClock

Json = dict[str, Any]

# Every secret starts with this. Secrets consist of letters, because a cause replaces words with digits by asterisks.
MARKER = "hush"
# A caller's token is its name.
CALLERS = {
    "root": {"admin": "*"},
    "reader": {"read": "*"},
    "watcher": {"monitor": "*"},
    "mixed": {"read": "mail", "monitor": "*"},
}
SERVICES = {"PutSchedule": "Schedule", "RunSchedule": "Schedule", "WriteRecords": "Record"}
LEASE_S = 7 * 86400
# The kinds of incidents that `PlantedServer` causes.
INCIDENTS = {"failing", "dead", "late", "stuck", "poison", "paused", "schedule", "vanished"}


def encode(text: str) -> str:
    return base64.b64encode(text.encode()).decode()


def spellings(secret: str) -> set[bytes]:
    """A secret as raw bytes, in hexadecimal, and in Base64 at each alignment."""
    raw = secret.encode()
    found = {raw, raw.hex().encode(), raw.hex().upper().encode()}
    for skipped in range(3):
        whole = raw[skipped:][: (len(raw) - skipped) // 3 * 3]
        found |= {base64.b64encode(whole), base64.urlsafe_b64encode(whole)}
    return found


@functools.cache
def spellings_by_prefix(secrets: tuple[str, ...]) -> dict[bytes, list[tuple[bytes, str]]]:
    """All secrets start alike, so a search for a few prefixes rules out most spellings."""
    groups: dict[bytes, list[tuple[bytes, str]]] = {}
    for secret in secrets:
        for form in spellings(secret):
            groups.setdefault(form[:4], []).append((form, secret))
    return groups


def post(server: Server, path: str, request: Json | None, token: str) -> tuple[int, bytes]:
    """The status and body of a JSON call, or of a GET if there is no request."""
    headers = {"content-type": "application/json", "authorization": f"Bearer {token}"}
    body = None if request is None else json.dumps(request).encode()
    url = f"http://127.0.0.1:{server.port}{path}"
    try:
        response = urllib.request.urlopen(urllib.request.Request(url, body, headers), timeout=60)
    except urllib.error.HTTPError as error:
        response = error
    with response:
        return response.status, response.read()


def access_file() -> str:
    def caller(name: str, grants: dict[str, str]) -> str:
        may = ", ".join(f'{{ roles = ["{role}"], queues = ["{queue}"] }}' for role, queue in grants.items())
        return f'[[caller]]\nname = "{name}"\ntokens = ["sha256:{hashlib.sha256(name.encode()).hexdigest()}"]\nmay = [{may}]\n'

    return "".join(caller(name, grants) for name, grants in CALLERS.items())


class PlantedServer:
    """A server with tasks in every stage of their life, schedules, records and open incidents."""

    def __init__(self, home: Path) -> None:
        (home / "access.toml").write_text(access_file(), encoding="utf-8")
        self.clock = ServerClock(home)
        self.server = Server(home, "--access", str(home / "access.toml"), "--payload-retention", "1d", clock=self.clock)
        # Each secret with the queue that it is in. Uuids count, because `submit` and `work` may read a task by its uuid.
        self.secrets: dict[str, str] = {}
        # The calls that planted them, and the values by which a request can select something.
        self.requests: list[tuple[str, Json]] = []
        self.subjects: list[Json] = []
        self._queue = ""

    def plant(self) -> None:
        # After a day, dead tasks have an incident of their own, and a silent worker is missing.
        self._mail("old")
        self._use_queue("abandoned")
        self._submit("held")
        self._claim(worker="bob")
        self.clock.advance(26 * 3600)
        self.clock.start_minute()
        self._mail("new")
        self._finished()
        self._running()
        self._steps()
        self._failures()
        self._workflow()
        self._backlog()
        self._limits()
        self._schedule()
        self._poison()
        self._use_queue("declined")
        self._submit("odd")
        for _ in range(2):
            self.call("ReleaseTask", **self._claim(), cause="RELEASE_CAUSE_UNKNOWN_FUNCTION", message=self._secret("why"))
            self.clock.advance(75)
        until(lambda: INCIDENTS <= {one["kind"] for one in self.incidents("root") if one.get("id")}, "stored incidents")

    def call(self, method: str, token: str = "root", **request: Any) -> Json:
        status, body = post(self.server, f"/corndogs.v1alpha1.{SERVICES.get(method, 'Corndogs')}Service/{method}", request, token)
        assert status == 200, (method, body)
        self.requests.append((method, request))
        return json.loads(body)

    def incidents(self, token: str) -> list[Json]:
        return self.call("GetOverview", token, withIncidents=True, withHistory=True).get("incidents", [])

    def find(self, response: bytes, request: bytes = b"") -> set[str]:
        """The secrets in a response, except those that it may have copied from the request."""
        groups = (group for prefix, group in spellings_by_prefix(tuple(self.secrets)).items() if prefix in response)
        found = (secret for group in groups for form, secret in group if form in response)
        return {secret for secret in found if secret.encode() not in request}

    def _secret(self, what: str) -> str:
        # The suffix keeps one secret from being a part of another, even in Base64, which loses up to two letters.
        secret = f"{MARKER}{what}{self._queue}end"
        self.secrets[secret] = self._queue
        return secret

    def _bytes(self, what: str) -> str:
        return encode(self._secret(what))

    def _use_queue(self, queue: str) -> None:
        self._queue = queue
        self.subjects += [{"queue": queue}, {"scalerMetadata": {"queue": queue}}]

    def _content(self, name: str, **fields: Any) -> Json:
        """A submit with a secret in every field of content. Fields that are None are left out."""
        content = {
            "payload": lambda: self._bytes(f"{name}payload"),
            "uniqueKey": lambda: self._secret(f"{name}key"),
            "run": lambda: self._secret(f"{name}run"),
            "metadata": lambda: {"function": "send", self._secret(f"{name}label"): self._secret(f"{name}value")},
            "costs": lambda: {self._secret(f"{name}unit"): 1},
        }
        task = {"queue": self._queue, **{field: make() for field, make in content.items() if field not in fields}, **fields}
        task = {field: value for field, value in task.items() if value is not None}
        self.subjects += [{"queue": self._queue, "unique_key": task.get("uniqueKey", "")}, {"run": task.get("run", "")}]
        return task

    def _note(self, task: Json) -> str:
        self.secrets[task["uuid"]] = self._queue
        self.subjects.append({"uuid": task["uuid"]})
        return task["uuid"]

    def _submit(self, name: str, **fields: Any) -> str:
        return self._note(self.call("SubmitTask", **self._content(name, **fields))["task"])

    def _claim(self, timeout: int = LEASE_S, worker: str = "ann") -> Json:
        task = self.call("GetNextTask", queue=self._queue, worker=worker, overrideTimeout=timeout, waitMs=10_000)["task"]
        return {"uuid": task["uuid"], "attempt": task["attempt"]}

    def _start(self, name: str, **fields: Any) -> Json:
        self._submit(name, **fields)
        return self._claim()

    def _mail(self, name: str) -> None:
        """The only queue that the caller `mixed` may read. Its dead task has the same cause as one in another queue."""
        for queue in ["mail", "bills"]:
            self._use_queue(queue)
            details = {"errorType": "Refused", "location": f"{name}.py"}
            self.call("FailTask", **self._start(name), retryAfter=-1, message=self._secret(f"{name}error"), errorDetails=details)

    def _finished(self) -> None:
        self._use_queue("finished")
        lease = self._start("done", keepResult=True)
        self.call("CompleteTask", **lease, result=self._bytes("result"), used={self._secret("used"): 1})
        self.call("CompleteTask", **self._start("lost", keepResult=True), resultMissing=self._secret("missing"))
        self.call("CancelTask", uuid=self._submit("canceled"))
        self.call("UpdateTask", **self._start("moved", payload=None), newState="checked", payload=self._bytes("update"))
        writes = [{"key": self._secret("record"), "entry": self._secret("entry"), "value": self._bytes("stored"), "ttl": LEASE_S}]
        self.call("WriteRecords", namespace="results", writes=writes)
        self.subjects.append({"namespace": "results", "key": writes[0]["key"]})

    def _running(self) -> None:
        self._use_queue("running")
        lease = self._start("busy")
        self.call("ExtendTask", **lease, progress={"done": 1, "text": self._secret("progress")}, onlyProgress=True)
        self.call("WriteTaskLogs", writes=[{**lease, "text": self._secret("log") + "\n"}])

    def _steps(self) -> None:
        self._use_queue("steps")
        lease = self._start("flow")
        self.call("BeginStep", **lease, name=self._secret("step"))
        self.call("SaveStep", **lease, name=self._secret("step"), value=self._bytes("saved"))
        failure = {"errorType": self._secret("steptype"), "message": self._secret("steperror")}
        self.call("SaveStep", **lease, name=self._secret("failedstep"), failure=failure, retry={"maxAttempts": 1})
        self.call("SignalTask", uuid=lease["uuid"], name=self._secret("signal"), value=self._bytes("signaled"))
        self.call("SendMessage", uuid=lease["uuid"], topic=self._secret("topic"), value=self._bytes("message"))
        waits = [{"name": self._secret("received"), "topic": self._secret("topic")}, {"name": self._secret("wait")}]
        self.call("SuspendTask", **lease, waits=waits, waitForAll=True)

    def _failures(self) -> None:
        """Enough failures for an incident, whose text quotes their cause and the metadata that they share."""
        self._use_queue("failing")
        details = {field: self._secret(field.lower()) for field in ["errorType", "location", "stackTrace"]}
        lease = self._start("retried", payload=None)
        failure = {"message": self._secret("error"), "errorDetails": details, "payload": self._bytes("retry")}
        self.call("FailTask", **lease, retryAfter=LEASE_S, **failure)
        for _ in range(24):
            self.call("SubmitTask", queue="failing", metadata={"function": "send", "customer": self._secret("customer")})
            self.call("FailTask", **self._claim(), retryAfter=LEASE_S, message=f"cannot reach {self._secret('cause')}")

    def _workflow(self) -> None:
        self._use_queue("joins")
        lease = self._start("part")
        self._submit("join", after=[lease["uuid"]], ifPartFails="IF_PART_FAILS_WAIT")
        self.call("FailTask", **lease, retryAfter=-1, message=self._secret("error"))

    def _backlog(self) -> None:
        """The incident of a backlog names the metadata value that most of its tasks have."""
        self._use_queue("late")
        self.call("SetQueue", queue="late", groupBy="tenant", orderBy=["tenant", "order"])
        self._submit("waiting")
        metadata = {"tenant": self._secret("tenant"), "order": self._secret("order")}
        self.call("SubmitTasks", tasks=[{"queue": "late", "metadata": metadata}] * 20)

    def _limits(self) -> None:
        """A worker's error becomes the reason of a pause, and limits name the tasks that they block or cannot count."""
        self._use_queue("limited")
        self.call("SetLimit", limit={"name": "api", "queues": ["limited"], "by": ["org"], "amount": 1})
        self._start("keyless")
        lease = self._start("throttled", metadata={"org": "acme"})
        self._submit("blocked", metadata={"org": "acme"})
        self.call("FailTask", **lease, retryAfter=LEASE_S, pauseLimits=["api"], message=self._secret("error"))
        self._use_queue("costly")
        self.call("SetLimit", limit={"name": "llm", "queues": ["costly"], "unit": "tokens", "amount": 10})
        self._submit("oversized", costs={"tokens": 10})
        self.call("SetLimit", limit={"name": "llm", "amount": 5})
        self._use_queue("runs")
        self.call("SetLimit", limit={"name": "runs", "queues": ["runs"], "by": ["run"], "amount": 1})
        run = self._secret("limitkey")
        lease = self._start("first", run=run)
        self._submit("second", run=run)
        self.call("FailTask", **lease, retryAfter=LEASE_S, pauseLimits=["runs"], message="busy")
        self.subjects += [{"name": "runs"}, {"name": "api"}, {"name": "api", "key": "acme"}, {"name": "llm"}]

    def _schedule(self) -> None:
        for queue, name in [("reports", "nightly"), ("mail", "digest")]:
            self._use_queue(queue)
            self.call("PutSchedule", name=name, cron="@yearly", task=self._content("tick"))
            self.subjects.append({"name": name})
        self._queue = "reports"
        self._note(self.call("RunSchedule", name="nightly")["task"])
        self.call("FailTask", **self._claim(), retryAfter=-1, message=self._secret("error"))

    def _poison(self) -> None:
        self._use_queue("poison")
        uuid = self._submit("crash")
        for _ in range(3):
            self._claim(timeout=1)
            self.clock.advance(2)
            until(lambda: self.call("GetTask", uuid=uuid)["task"]["currentState"] == "submitted", "the lease's expiry")
