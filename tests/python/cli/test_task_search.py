"""`corndogs task search`."""

import contextlib
import json
import re
import signal
import subprocess
import threading
from concurrent.futures import ThreadPoolExecutor

import grpc
from search_data import FILLERS, SERVICE, Shop, message_types
from servers import BINARY, PATIENCE, environment
from test_cli import FAILED, USAGE, Cli
from test_on_call import Node

ListTasksRequest, ListTasksResponse = message_types("ListTasks")


@contextlib.contextmanager
def list_server(respond):
    """Serves `ListTasks` with a function of the encoded request, and yields its port."""
    handlers = {"ListTasks": grpc.unary_unary_rpc_method_handler(lambda request, _: respond(request))}
    server = grpc.server(ThreadPoolExecutor(2), [grpc.method_handlers_generic_handler(SERVICE, handlers)])
    port = server.add_insecure_port("127.0.0.1:0")
    server.start()
    try:
        yield port
    finally:
        server.stop(None)


def uuids(cli, *command):
    return [listed["task"]["uuid"] for listed in cli.json(*command)["tasks"]]


def test_search_continues_until_the_newest_match(server):
    shop, cli = Shop(server), Cli(server.port)
    old = shop.finish('{"order": 4711}', metadata={"tenant": "acme"})
    shop.add_fillers()
    new = shop.submit('{"order": 4711}', current_state="paid")
    assert uuids(cli, "task", "search", "4711") == [new]
    assert uuids(cli, "task", "search", "4711", "--state", "paid") == [new]
    assert uuids(cli, "task", "search", "4711", "--status", "completed") == [old]
    assert uuids(cli, "task", "search", "order=4711", "acme") == [old]
    assert b"older tasks may match" in cli.run("task", "search", "4711").stderr
    lines = cli.run("task", "search", "4711", "--all", "-o", "json").stdout.splitlines()
    assert [json.loads(line)["task"]["uuid"] for line in lines] == [new, old]

    missing = cli.run("task", "search", "4712", code=FAILED).stderr.decode()
    assert re.search(r"searched \d+ tasks, back to \d{4}-", missing)
    assert f"no task matches; searched {FILLERS + 2} tasks" in missing
    assert missing.count("could not be searched") == 1
    cli.run("task", "search", "", code=USAGE)


def test_interrupted_search_prints_where_to_continue(server):
    shop, is_waiting, has_exited = Shop(server), threading.Event(), threading.Event()
    old = shop.finish("4711")
    shop.add_fillers()

    def hold_second_page(request):
        if ListTasksRequest.FromString(request).page_token:
            is_waiting.set()
            has_exited.wait(PATIENCE)
            return b""
        return shop.send("ListTasks", request)

    with list_server(hold_second_page) as port:
        command = [BINARY, "task", "search", "4711", *Cli(port).address]
        with subprocess.Popen(command, stderr=subprocess.PIPE, text=True, env=environment()) as search:
            assert is_waiting.wait(PATIENCE)
            search.send_signal(signal.SIGINT)
            _, stderr = search.communicate(timeout=PATIENCE)
        has_exited.set()
    assert search.returncode == FAILED
    token = re.search(r"stopped; searched .* --page-token (\S+)", stderr)[1]
    assert uuids(Cli(server.port), "task", "search", "4711", "--page-token", token) == [old]


def test_search_that_loses_its_server_prints_where_to_continue():
    pages = [ListTasksResponse(next_page_token="second", progress={"searched_tasks": 9})]
    with list_server(lambda _: pages.pop().SerializeToString()) as port:
        assert b"--page-token second" in Cli(port).run("task", "search", "4711", code=FAILED).stderr


def test_cause_from_an_incident_finds_its_tasks(server):
    node, dead = Node(server.port), {}
    for queue, error, details in [
        ("mail", 'SMTP 503: connection refused by "mx1" at 10.0.0.7:25', None),
        ("bills", "'vat_id'", {"errorType": "KeyError", "location": "shop.py in render"}),
    ]:
        dead[queue] = node.submit(queue)
        node.fail(queue, error, retryAfter=-1, errorDetails=details)
    causes = node.json("dead", "causes")["causes"]
    found = {one["queue"]: uuids(node, "task", "search", one["cause"]) for one in causes}
    assert found == {queue: [uuid] for queue, uuid in dead.items()}
    assert "tasks" not in node.call("ListTasks", search=["shop.py"])


def test_delivered_notification_is_no_deleted_payload(server):
    node = Node(server.port)
    node.submit("corndogs.notifications")
    node.complete("corndogs.notifications", 1)
    assert b"could not be searched" not in node.run("task", "search", "4711", code=FAILED).stderr
