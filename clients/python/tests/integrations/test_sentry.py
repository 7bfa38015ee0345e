"""Sentry with its default integrations and its real transport."""

import gzip
import itertools
import threading
from http.server import BaseHTTPRequestHandler, HTTPServer

import pytest
from celery import Celery
from driving import address, eventually
from programs import start_python, worker
from sentry_sdk.envelope import Envelope
from servers import PATIENCE

import corndogs_client.celery  # noqa: F401
from corndogs_client import Submit


class Ingest(BaseHTTPRequestHandler):
    def do_POST(self):
        body = self.rfile.read(int(self.headers["content-length"]))
        if event := Envelope.deserialize(gzip.decompress(body)).get_event():
            error = event["exception"]["values"][-1]["type"] if "exception" in event else event.get("logentry")
            self.server.events.append((event.get("transaction"), error, event.get("user", {}).get("id")))
        self.send_response(200)
        self.end_headers()


@pytest.fixture
def events(monkeypatch):
    """The transaction, the exception and the user of each event that the test's processes send."""
    with HTTPServer(("127.0.0.1", 0), Ingest) as sentry:
        sentry.events = []
        monkeypatch.setenv("SENTRY_DSN", f"http://key@127.0.0.1:{sentry.server_port}/1")
        threading.Thread(target=sentry.serve_forever, args=[0.05], daemon=True).start()
        yield sentry.events
        sentry.shutdown()


def submit(app, function, max_attempts=1):
    app.client.submit(Submit(app.name, {}, metadata={"function": function}, max_attempts=max_attempts))


@pytest.mark.parametrize(
    "options", ["-c1", *(pytest.param(each, marks=pytest.mark.slow) for each in ("-p2", "-p1 -c1"))]
)
def test_threads_run_and_each_failure_is_one_isolated_event(app, shared_server, events, options):
    with worker(f"corndogs_client monitored_app {options}", address(shared_server), app.name):
        submit(app, "threads")
        submit(app, "coroutine", max_attempts=3)
        submit(app, "batch")
        submit(app, "exhausted")
        submit(app, "slow")
        eventually(lambda: len(events) >= 5)
    assert sorted(events, key=str) == [
        ("batch", "ValueError", "cid"),
        ("coroutine", "Dead", "bob"),
        ("exhausted", "OSError", None),
        ("slow", "TimeoutError", None),
        ("threads", "KeyError", "ann"),
    ]


@pytest.mark.slow
def test_django_task_runs_threads_and_its_failure_is_one_event(app, shared_server, events):
    with worker("django corndogs_worker --settings monitored_django", address(shared_server), app.name):
        submit(app, "monitored_django_tasks.threads")
        eventually(lambda: events)
    assert events == [("monitored_django_tasks.threads", "KeyError", None)]


@pytest.mark.slow
@pytest.mark.parametrize("pool", ["prefork", "gevent"])
def test_celery_task_runs_threads_and_its_failure_is_one_event(app, shared_server, events, pool):
    with worker(f"celery -A monitored_celery worker -c1 -P {pool}", address(shared_server), app.name):
        Celery(broker=f"corndogs://{address(shared_server)}/{app.name}").send_task("first")
        # The event precedes the task's end, which would otherwise race with the shutdown of Celery's pool.
        eventually(lambda: events and app.client.queue_counts(f"{app.name}.celery").states == {"dead": 1})
    assert events == [("second", "KeyError", None)]


@pytest.mark.slow
def test_forced_exit_sends_the_pending_events(events):
    script = """
import sentry_sdk
from corndogs_client._command import _exit_now
from unused_libraries import hide_unused_libraries

hide_unused_libraries()
sentry_sdk.init()
sentry_sdk.capture_exception(KeyError())
_exit_now(0)
"""
    assert start_python("-c", script).wait(PATIENCE) == 0
    eventually(lambda: events)


@pytest.mark.slow
@pytest.mark.usefixtures("events")
@pytest.mark.parametrize(
    "order", [*map(" ".join, itertools.permutations(["sentry", "otel", "corndogs"])), "gevent sentry corndogs"]
)
def test_threads_inherit_from_all_libraries_in_any_patch_order(order):
    """Under gevent, OpenTelemetry alone keeps timers from running, so those two are not combined."""
    assert start_python("patch_order.py", *order.split()).wait(PATIENCE) == 0
