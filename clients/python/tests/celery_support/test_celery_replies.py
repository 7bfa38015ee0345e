"""Celery's rpc:// backend, which sends each result to a queue of its caller."""

import urllib.request
from concurrent.futures import ThreadPoolExecutor

import pytest
from celery import Celery
from celery_harness import Shop, until
from servers import PATIENCE

from corndogs_client import TaskFilter
from corndogs_client._proto.figures_pb2 import GetOverviewRequest, GetOverviewResponse

DAY_S = 86_400


@pytest.mark.slow
def test_unread_replies_are_no_backlog_and_last_for_result_expires(start, clock):
    server = start(clock=clock)
    shop = Shop(server, result_backend="rpc://", result_expires=2 * DAY_S)

    def assert_quiet():
        with shop.app.connection() as connection:
            request = GetOverviewRequest(with_incidents=True)
            overview = connection.transport.endpoint.call("GetOverview", request, GetOverviewResponse)
        assert (list(overview.incidents), overview.waiting) == ([], 0)
        with urllib.request.urlopen(f"http://127.0.0.1:{server.http_port}/metrics", timeout=PATIENCE) as metrics:
            assert reply.queue not in metrics.read().decode()

    with shop.worker("solo"), ThreadPoolExecutor(1) as caller:
        assert (shop.signature("echo", 1) | shop.signature("echo")).delay().get(PATIENCE) == 1
        unread = shop.send("echo", 2, reply_to=caller.submit(lambda: shop.app.thread_oid).result())
        shop.task(unread, "completed")
    [reply] = [each.task for each in shop.client.tasks.list(TaskFilter(status="waiting"))]
    clock.advance(DAY_S + 60)
    assert_quiet()
    assert shop.client.get(reply.uuid).status == "waiting"
    clock.advance(DAY_S)
    until(lambda: shop.client.get(reply.uuid).status == "expired")
    assert_quiet()


def test_other_brokers_and_backends_keep_celerys_reply_address():
    for broker, backend in ("memory://", "rpc://"), ("corndogs://127.0.0.1", "cache+memory://"):
        assert "corndogs" not in Celery(broker=broker, backend=backend, set_as_current=False).thread_oid
