"""A node rejects new keys before they exceed its memory limit, and an operator can always get out."""

import json
import subprocess
import urllib.error
import urllib.request

import pytest
from polling import until
from servers import BINARY, PATIENCE, environment, metric


def call(server, method, **fields):
    url = f"http://127.0.0.1:{server.port}/corndogs.v1alpha1.CorndogsService/{method}"
    request = urllib.request.Request(url, json.dumps(fields).encode(), {"content-type": "application/json"})
    with urllib.request.urlopen(request, timeout=PATIENCE) as response:
        return json.load(response)


def error_of(function, *arguments, **fields):
    with pytest.raises(urllib.error.HTTPError) as raised:
        function(*arguments, **fields)
    return json.load(raised.value)


def submit(server, queue, orders):
    call(server, "SubmitTasks", tasks=[{"queue": queue, "metadata": {"order": str(order)}} for order in orders])


def rejects_submits(server):
    return metric(server.http_port, "corndogs_memory_rejects_submits") == 1


def fill_with_keys(server):
    """Each batch waits for the node's next check, because the reserve of a tiny limit holds only a few hundred keys."""
    call(server, "SetQueue", queue="orders", orderBy=["order"])
    for first in range(0, 10_000, 250):
        before = metric(server.http_port, "corndogs_memory_names_bytes")
        submit(server, "orders", range(first, first + 250))
        until(lambda before=before: metric(server.http_port, "corndogs_memory_names_bytes") > before + 250 * 50, "the next check")
        if rejects_submits(server):
            return
    pytest.fail("the node accepted 10,000 keys with 4 MiB of memory")


def test_node_rejects_new_keys_until_the_ordering_is_removed(start):
    server = start("--max-memory", "4MiB")
    submit(server, "baskets", [number // 8 for number in range(1000)])
    fill_with_keys(server)
    call(server, "SetQueue", queue="baskets", orderBy=["order"])
    server.process.kill()
    server.process.wait()
    server.start_again()
    until(lambda: rejects_submits(server), "the check after the restart")

    error = error_of(submit, server, "orders", ["new"])
    assert (error["code"], error["reason"]) == ("unavailable", "disk_full")
    for part in ("memory is almost full: keys (", "limit of 4.0 MiB (--max-memory)", "finish or purge tasks", "nothing was done"):
        assert part in error["message"]
    status = subprocess.check_output([BINARY, "cluster", "status", "-a", f"127.0.0.1:{server.port}"], text=True, env=environment())
    assert "memory is almost full" in status
    submit(server, "mail", ["new"])
    call(server, "SetQueue", queue="mail", orderBy=["order"])
    until(lambda: "task" in call(server, "GetNextTask", queue="mail"), "the regrouping of a queue with few keys")
    task = call(server, "GetNextTask", queue="orders")["task"]
    assert call(server, "CompleteTask", uuid=task["uuid"], attempt=1)["task"]["currentState"] == "completed"
    assert "task" not in call(server, "GetNextTask", queue="baskets"), "its regrouping is paused"

    call(server, "SetQueue", queue="baskets", orderBy=[""])
    assert "task" in call(server, "GetNextTask", queue="baskets")
    call(server, "SetQueue", queue="orders", orderBy=[""])
    until(lambda: not rejects_submits(server), "the recovery")
    submit(server, "orders", ["new"])


def test_ordering_key_for_each_task_of_a_large_backlog_is_rejected(start):
    server = start("--max-memory", "4MiB")
    for first in range(0, 5000, 1000):
        submit(server, "orders", range(first, first + 1000))

    error = error_of(call, server, "SetQueue", queue="orders", orderBy=["order"])
    assert error["code"] == "failed_precondition"
    assert "choose a key with fewer values" in error["message"]
    assert "task" in call(server, "GetNextTask", queue="orders")
    submit(server, "orders", ["new"])
