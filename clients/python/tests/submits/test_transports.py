"""The choice between HTTP and gRPC, and both transports in unusual networks and processes."""

import asyncio
import os
import socket
import time
from unittest.mock import AsyncMock

import pytest
from driving import SECOND, address, drive, until
from gate import Gate
from gateway import Gateway
from proxy import Proxy
from servers import PATIENCE, free_ports

from corndogs_client import Claim, Client, ResourceExhausted, Submit, SyncClient, Unavailable, _fork
from corndogs_client._proto import corndogs_pb2 as pb
from corndogs_client._status import Code, TransportFailed
from corndogs_client._transport import async_nodes, gateway, nodes
from corndogs_client._transport.http_node import HttpNode
from corndogs_client._transport.http_sockets import AsyncSocket, BlockingSocket

GRPC = {"channel_options": [("grpc.primary_user_agent", "test")]}


@pytest.mark.parametrize(
    "failure",
    [
        *(gateway.failure(status, "rejected") for status in (404, 415, 502)),
        *(TransportFailed(code, "no response") for code in (Code.UNAVAILABLE, Code.DEADLINE_EXCEEDED)),
    ],
)
def test_calls_stay_on_grpc_however_a_proxy_rejects_http(shared_server, monkeypatch, failure):
    reject = AsyncMock(side_effect=failure)

    async def script(client):
        for _ in range(3):
            await client.submit(Submit("q"))

    monkeypatch.setattr(HttpNode, "call", reject)
    drive(address(shared_server), script)
    assert reject.call_count == 1


def test_many_concurrent_calls_use_few_connections(shared_server):
    with Proxy(shared_server.port) as proxy:
        drive(
            proxy.address, lambda client: asyncio.gather(*(client.claim(Claim("none", wait=SECOND)) for _ in range(40)))
        )
        assert proxy.links <= async_nodes._MAX_CONNECTIONS + 1


@pytest.mark.parametrize("ending", ["cancel", "close"])
def test_an_ended_claim_is_not_sent_again(app, shared_server, monkeypatch, ending):
    monkeypatch.setattr(_fork, "_lost_grpc", True)

    async def script(client):
        await client.counts()
        busy = client._nodes._node()._http.busy
        claim = asyncio.create_task(client.claim(Claim(app.name, wait=PATIENCE * SECOND)))
        await until(lambda: busy, "the claim")
        _ = claim.cancel() if ending == "cancel" else await client.close()
        await until(lambda: claim.cancelled() and not busy, "the end of the claim")

    with Proxy(shared_server.port) as proxy:
        drive(proxy.address, script)
        assert proxy.links == 1


def test_an_interrupted_blocking_caller_leaves_its_node(shared_server, monkeypatch):
    def interrupt(*_):
        raise KeyboardInterrupt

    with Proxy(shared_server.port) as proxy, SyncClient([proxy.address, address(shared_server)]) as client:
        first = client._calls._nodes.address
        monkeypatch.setattr(BlockingSocket, "_receive", interrupt)
        for _ in range(2):
            with pytest.raises(KeyboardInterrupt):
                client.counts()
        assert client._calls._nodes.address != first


def test_a_gateways_status_has_the_same_meaning_over_grpc(monkeypatch):
    monkeypatch.setattr(HttpNode, "call", AsyncMock(side_effect=gateway.failure(404, "only gRPC is routed")))
    with Gateway(413, "") as front, pytest.raises(ResourceExhausted, match="413") as rejected:
        drive(front.address, Client.counts)
    assert (rejected.value.reason, len(front.times)) == ("message_too_large", 1)


def test_grpc_may_take_longer_than_a_second_to_connect(shared_server):
    async def script(client):
        call = asyncio.create_task(client.counts())
        await until(lambda: proxy.is_used or proxy.links > 1, "the handshake")
        proxy.delay_s = 0
        await call

    with Proxy(shared_server.port) as proxy:
        proxy.delay_s = 1.3
        drive(proxy.address, script, try_timeout=PATIENCE * SECOND, **GRPC)
        assert proxy.links == 1


@pytest.mark.parametrize("options", [{}, {"channel_options": [("grpc.enable_retries", 0)]}])
def test_a_batch_of_more_than_4_mib_returns_its_payloads(shared_server, options):
    async def script(client):
        tasks = await client.submit_many([Submit("large-batch", "p" * 999_998)] * 5)
        assert [len(task.payload) for task in tasks] == [1_000_000] * 5

    drive(address(shared_server), script, **options)


def test_channel_options_replace_the_defaults(shared_server):
    options = [("grpc.max_receive_message_length", 10)]
    with pytest.raises(ResourceExhausted):
        drive(address(shared_server), lambda client: client.submit(Submit("q")), channel_options=options)


@pytest.mark.parametrize("options", [{}, GRPC])
def test_calls_succeed_and_time_out_while_the_clocks_are_frozen(shared_server, monkeypatch, options):
    for clock in ("time", "monotonic"):
        monkeypatch.setattr(time, clock, lambda: 1e9)
    drive(address(shared_server), lambda client: client.submit(Submit("q")), **options)
    with pytest.raises(Unavailable):
        drive(f"127.0.0.1:{free_ports(1)[0]}", Client.counts, retry_for=SECOND / 10, **options)


def test_the_search_for_grpcs_sockets_changes_no_other_socket():
    one, other = socket.socketpair()
    with one, other:
        socket.setdefaulttimeout(30)
        try:
            _fork._sockets_of_grpc()
        finally:
            socket.setdefaulttimeout(None)
        assert os.get_blocking(one.fileno())


def test_an_address_that_accepts_only_grpc_serves_an_async_client(app, shared_server):
    with Gate(shared_server.port) as gate:
        drive(gate.grpc_address, lambda client: asyncio.gather(*(client.submit(Submit(app.name)) for _ in range(3))))
    assert [call.method for call in gate.calls] == ["SubmitEach"]


@pytest.mark.parametrize("fault", ["cut", "timeout"])
def test_a_lost_http_response_makes_no_second_task(app, shared_server, fault):
    async def script(client):
        await client.counts()
        proxy.deaf, links = True, proxy.links
        submit = asyncio.create_task(client.submit(Submit(app.name)))
        await until(lambda: app.client.queue_counts(app.name).count, "the task")
        await until(lambda: fault == "cut" or proxy.links > links, "the timeout")
        proxy.cut()
        await submit

    with Proxy(shared_server.port) as proxy:
        drive(proxy.address, script, try_timeout=SECOND)
    assert app.client.queue_counts(app.name).count == 1


def test_a_short_wait_for_a_result_leaves_time_for_a_slow_link(app, monkeypatch):
    task = app.client.submit(Submit(app.name))
    call = AsyncMock(return_value=pb.GetTaskResponse(task={"uuid": task.uuid}).SerializeToString())
    monkeypatch.setattr(HttpNode, "call", call)
    monkeypatch.setattr(nodes, "now", lambda: 0)
    with pytest.raises(TimeoutError):
        app.client.result(task, timeout=0 * SECOND)
    assert call.call_args.args[3] == 1


def test_a_reset_after_a_timeout_is_still_a_timeout():
    class AnsweredLate(AsyncSocket):
        def abort(self):
            super().abort()
            with listener.accept()[0] as peer:
                peer.sendall(b"HTTP/1.1 499")

    async def call():
        connection = AnsweredLate()
        await connection.connect(f"127.0.0.1:{listener.getsockname()[1]}", None, 30)
        await connection.exchange(b"POST", 0.01)

    with socket.create_server(("127.0.0.1", 0)) as listener, pytest.raises(TimeoutError):
        asyncio.run(call())
