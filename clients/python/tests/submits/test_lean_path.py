"""The shortcuts that make one submit cheap behave like the general code."""

import dataclasses
import os
import pickle
import subprocess
import sys
from datetime import timedelta
from pathlib import Path

import grpc
import pytest
from driving import SECOND, address

from corndogs_client import JSON, RAW, App, CorndogsError, RetryBackoff, Submit, SyncClient, Task
from corndogs_client._proto import corndogs_pb2 as pb
from corndogs_client._protocol import wire
from corndogs_client._status import Code


def test_submits_and_their_errors_need_no_grpc(shared_server):
    script = f"""
import asyncio, sys
from corndogs_client import App, Client, InvalidArgument, Submit
app = App("lean", "{address(shared_server)}")
hello = app.task(name="hello")(lambda: None)
hello.submit()
asyncio.run(Client(app.client.addresses).submit(Submit("lean")))
try:
    hello.using(queue="q" * 300).submit()
except InvalidArgument as error:
    assert "grpc" not in sys.modules
    import grpc
    assert error.code is grpc.StatusCode.INVALID_ARGUMENT
    print("rejected")
"""
    path = {**os.environ, "PYTHONPATH": str(Path(__file__).resolve().parents[2])}
    assert subprocess.check_output([sys.executable, "-c", script], env=path) == b"rejected\n"


def test_error_codes_are_those_of_grpc():
    assert {code.name: code.value for code in Code} == {code.name: code.value[0] for code in grpc.StatusCode}
    for given in (Code.ABORTED, grpc.StatusCode.ABORTED):
        assert CorndogsError("why", given).code is grpc.StatusCode.ABORTED
    assert pickle.loads(pickle.dumps(CorndogsError("why", Code.ABORTED))).code is grpc.StatusCode.ABORTED


def test_tasks_are_complete_and_frozen():
    app = App("lean")
    options = {"priority": 3, "run": "r", "after": ["a"], "before": ["b"], "expires_in": SECOND, "uuid": "u"}
    built = app.task(name="hello")(lambda: None).using(**options).task()
    assert built == Submit("lean", b"{}", codec=RAW, metadata={"function": "hello"}, **options)
    received = wire.task(pb.Task(metadata={"a": "b"}, attempt=1))
    assert received == Task(current_state="", auto_target_state="", metadata={"a": "b"})
    for each in (built, received):
        with pytest.raises(dataclasses.FrozenInstanceError):
            each.queue = "other"


def test_equal_settings_with_another_meaning_are_not_confused():
    same_backoff = RetryBackoff(SECOND, cap=timedelta(hours=1), jitter_percent=20)
    tasks = [Submit("q"), Submit("q", max_attempts=25), Submit("q", retry_backoff=same_backoff)]
    requests = [wire.submit(task, JSON) for task in tasks]
    flags = [(each.queue_max_attempts, each.queue_retry_backoff) for each in requests]
    assert flags == [(True, True), (False, True), (True, False)]
    for name, wrong in [("priority", 0.0), ("queue", ["q"]), ("unique_key", 0), ("not_before", 0)]:
        with pytest.raises(TypeError, match=f"{name}: must be"):
            wire.submit(Submit(**{"queue": "q", name: wrong}), JSON)


def test_a_key_with_a_line_break_is_rejected(shared_server):
    with SyncClient(address(shared_server)) as client, pytest.raises(ValueError, match="line break"):
        client.submit(Submit("q"), idempotency_key="a\r\nb: c")
