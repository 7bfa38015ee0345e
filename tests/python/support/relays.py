"""Relays and importers as processes, the outbox's rows, and what comes of them in a server."""

import base64
import json
import subprocess
import tempfile
import urllib.request
import uuid
from pathlib import Path

import psycopg
import pytest
from databases import sql, value
from polling import until
from servers import BINARY, PATIENCE, Server, environment, free_ports, metric

INSERT = "INSERT INTO corndogs_outbox (uuid, task) VALUES (%s, %s)"
INSERT_AT = "INSERT INTO corndogs_outbox (uuid, task, at) VALUES (%s, %s, %s)"


def call(port, method, token=None, **request):
    """A call by HTTP and JSON."""
    url = f"http://127.0.0.1:{port}/corndogs.v1alpha1.CorndogsService/{method}"
    headers = {"content-type": "application/json", **({"authorization": f"Bearer {token}"} if token else {})}
    asked = urllib.request.Request(url, json.dumps(request).encode(), headers)
    with urllib.request.urlopen(asked, timeout=PATIENCE) as answer:
        return json.load(answer)


def payload(task):
    return base64.b64decode(task.get("payload", ""))


def uuids(tasks):
    return [task["uuid"] for task in tasks]


def claim_all(server, queue, state=""):
    """Claims all that waits in a queue; the tasks come in the order in which workers get them."""
    claimed, request = [], {"queue": queue, "currentState": state}
    while tasks := call(server.port, "GetNextTasks", next=request, maxTasks=1000).get("tasks"):
        claimed += tasks
    return claimed


def task_of(server, name):
    """The task with this uuid, if there is one."""
    return call(server.port, "GetTask", uuid=name).get("task")


def fill_up(server, queue):
    """Makes a queue full, with one task."""
    call(server.port, "SetQueue", queue=queue, maxWaiting=1)
    return call(server.port, "SubmitTask", queue=queue)["task"]["uuid"]


def create_table(url):
    command = [BINARY, "relay", "--postgres", url, "--create-table"]
    ran = subprocess.run(command, capture_output=True, text=True, env=environment(), check=False, timeout=PATIENCE)
    assert ran.returncode == 0, ran.stderr
    return url


def insert(url, *tasks):
    """Commits a row for each task, which may be JSON already, and returns their uuids."""
    rows = [(str(uuid.uuid4()), task if isinstance(task, str) else json.dumps(task)) for task in tasks]
    with psycopg.connect(url) as link:
        link.cursor().executemany(INSERT, rows)
    return [name for name, _ in rows]


def waiting_rows(url):
    return value(url, "SELECT count(*) FROM corndogs_outbox WHERE refused IS NULL")


def refused_rows(url):
    """The reasons, by uuid."""
    return dict(sql(url, "SELECT uuid::text, refused FROM corndogs_outbox WHERE refused IS NOT NULL"))


class Program:
    """`corndogs relay` or `corndogs import`, between a database and the server at a port."""

    def __init__(self, home, command, url, port, *options, **variables):
        words = [BINARY, command, "--address", f"127.0.0.1:{port}", *(["--postgres", url] if url else []), *options]
        if command == "relay":
            [self.http_port] = free_ports(1)
            words += ["--http-listen", f"127.0.0.1:{self.http_port}"]
        with tempfile.NamedTemporaryFile(dir=home, prefix=command, delete=False) as output:
            self.output = Path(output.name)
            self.process = subprocess.Popen(words, stdout=output, stderr=output, env=environment(**variables))

    def said(self):
        return self.output.read_text(encoding="utf-8")

    def runs(self):
        return self.process.poll() is None

    def until(self, condition):
        """Waits until a condition holds; the program must not end before."""

        def holds():
            has_run = self.runs()
            found = condition()
            assert found or has_run, f"it has ended with {self.process.returncode}:\n{self.said()}"
            return found

        return until(holds)

    def empties(self, url):
        """Waits until no row of the outbox waits."""
        self.until(lambda: waiting_rows(url) == 0)

    def metric(self, name):
        """Not a number while the relay doesn't have it."""
        try:
            return metric(self.http_port, f"corndogs_relay_{name}")
        except OSError:
            return float("nan")

    def until_metric(self, name, expected):
        self.until(lambda: self.metric(name) == expected)

    def exit_code(self):
        return self.process.wait(PATIENCE)

    def kill(self):
        self.process.kill()
        self.process.wait()

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.kill()


@pytest.fixture
def launch(tmp_path):
    """Starts relays and importers. They are killed after the test, and what they said is shown if it fails."""
    programs = []

    def launch_program(*words, **variables):
        programs.append(Program(tmp_path, *words, **variables))
        return programs[-1]

    yield launch_program
    for program in programs:
        program.kill()
        print(program.said())
    assert not [program for program in programs if "panicked" in program.said()]


@pytest.fixture(scope="module")
def shared(tmp_path_factory):
    """One server for the tests of a file, each of which has its own queues."""
    server = Server(tmp_path_factory.mktemp("shared"))
    yield server
    assert server.stop() == 0


@pytest.fixture
def queue():
    """The name of a new queue."""
    return f"mail-{uuid.uuid4().hex[:8]}"
