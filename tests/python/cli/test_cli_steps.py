"""Messages, values, sleeps, cancellation and recovery of durable steps, on the command line."""

import base64
import re

import pytest
from test_cli import FAILED, USAGE
from test_cli_incidents import until
from test_on_call import Node


@pytest.fixture
def node(start):
    return Node(start().port)


def claimed(node, queue="orders", **fields) -> str:
    node.submit(queue, **fields)
    return node.claim(queue)["uuid"]


def save(node, uuid, name, value="", **fields):
    node.call("SaveStep", uuid=uuid, attempt=1, name=name, value=base64.b64encode(value.encode()).decode(), **fields)


def error_of(node, *command) -> str:
    return node.run("task", *command, code=FAILED).stderr.decode()


def test_message_submits_its_task_and_gets_a_reply(node):
    submit = '{"queue": "chats", "unique_key": "k"}'
    send = ["task", "send", "chat", "--value", "1", "--submit", submit, "--idempotency-key", "first"]
    receipt = node.json(*send)
    uuid, message, by_key = receipt["uuid"], receipt["message_id"], ["-q", "chats", "--unique-key", "k"]
    assert "no reply yet" in error_of(node, "send", *by_key, "chat", "--wait", "10ms")
    node.run("task", "send", uuid, "chat", "--value", "hello", code=USAGE)

    node.claim("chats")
    node.call("SuspendTask", uuid=uuid, attempt=1, waits=[{"name": "turn-0", "topic": "chat"}])
    save(node, uuid, "turn-0/reply", "2", replyTo=message)
    assert node.text(*send, "--wait") == "2\n"
    assert node.text("task", "value", uuid, "turn-0") == "1\n"
    assert node.text("task", "value", *by_key, "turn-", "--prefix") == "2\n"
    assert "message on chat" in node.text("task", "steps", uuid)

    node.run("task", "cancel", uuid)
    assert node.text("task", "reply", uuid, message) == "2\n"
    assert "1 unread message" in node.text("task", "steps", uuid)
    assert "the task is canceled" in error_of(node, "value", uuid, "turn-1", "--wait")
    assert "nothing was done" in error_of(node, "send", uuid, "chat")


def test_waits_are_explained_and_ended(node):
    uuid = claimed(node)
    failure = {"errorType": "Timeout", "message": "no response", "count": 1}
    save(node, uuid, "mail", failure=failure, retry={"maxAttempts": 1})
    save(node, uuid, "ship", failure=failure, retry={"backoff": {"initial": 3600}})
    waits = [{"name": "ship"}, {"name": "nap", "timeout": 3600, "isSleep": True}, {"name": "approved"}]
    node.call("SuspendTask", uuid=uuid, attempt=1, waits=waits, waitForAll=True)
    assert re.search("ship .* pending, failed once +Timeout: no response", node.text("task", "steps", uuid))
    assert "Timeout: no response" in error_of(node, "value", uuid, "mail")
    assert b"approved (a signal)" in node.run("task", "signal", uuid, "aproved").stderr

    assert "ship (a retry)" in error_of(node, "wake", uuid)
    node.run("task", "wake", uuid, "ship")
    assert "nap" in node.text("task", "wake", uuid)
    error_of(node, "wake", uuid)
    error_of(node, "wake", uuid, "misspelled")


def test_wait_without_a_timeout_has_no_deadline(node):
    uuid = claimed(node)
    node.call("SuspendTask", uuid=uuid, attempt=1, waits=[{"name": "approved"}])
    assert "waiting for approved (a signal)\n" in node.text("task", "get", uuid)
    assert node.json("task", "get", uuid)["waiting"]["delayed_until"] == 0


def test_rewind_lists_what_it_discards(node):
    uuid = claimed(node)
    save(node, uuid, "assess")
    save(node, uuid, "quote")
    node.call("SuspendTask", uuid=uuid, attempt=1, waits=[{"name": "pay", "child": {"queue": "payments"}}])
    rewind = ["task", "requeue", uuid, "--from-step", "quote"]
    preview = node.text(*rewind, "--dry-run")
    assert preview.split() == ["discarded_steps:", "quote", "pay", "canceled_children:", node.claim("payments")["uuid"]]
    assert node.text(*rewind).endswith(preview)


def test_only_force_and_purges_skip_the_cleanup(node):
    def dead_saga(name):
        uuid = claimed(node, name, run=name)
        node.call("BeginStep", uuid=uuid, attempt=1, name="charge", onCancel="ON_CANCEL_RAISE")
        node.call("FailTask", uuid=uuid, retryAfter=-1)
        return uuid

    uuid = dead_saga("single")
    assert b"stays live" in node.run("task", "cancel", uuid).stderr
    assert "is_canceling" in node.text("task", "get", uuid)
    assert node.run("task", "cancel", uuid, "--force").stderr == b""
    for command in ["task cancel --all --force -q", "queue purge --yes", "dead purge -q", "runs cancel --force"]:
        words = command.split()
        uuid = dead_saga(words[0])
        node.run(*words, words[0])
        # A run is canceled in the background, and GetTask does not wait for a dead task.
        until(lambda uuid=uuid: node.call("GetTask", uuid=uuid).get("isArchived"))


def test_failed_step_is_named_until_the_next_attempt(node):
    uuid = claimed(node)
    save(node, uuid, "stain")
    node.call("FailTask", uuid=uuid, attempt=1, message="unreadable", failedStep="grade", retryAfter=-1)
    assert re.search("grade .* failed +unreadable", node.text("task", "steps", uuid))
    assert "no value to discard" in error_of(node, "requeue", uuid, "--from-step", "grade")
    node.run("task", "retry", uuid)
    node.claim("orders")
    assert "grade" not in node.text("task", "steps", uuid)


def test_failed_requeue_names_the_holder_of_the_key(node):
    dead = claimed(node, "carts", uniqueKey="cart")
    node.call("FailTask", uuid=dead, retryAfter=-1)
    assert claimed(node, "carts", uniqueKey="cart") in error_of(node, "requeue", dead)
