"""The relay behind nginx and PgBouncer, and the proxy configurations in the manual."""

import json
import socket
import urllib.request

import pytest
from databases import Postgres, sql
from proxies import POOLER_PASSWORD, documented, nginx, pgbouncer, pooled_url
from relay_support import assert_ends, assert_hears_notify, assert_relays, insert_in_order
from relays import claim_all, refused_rows, uuids
from servers import PATIENCE, Server


@pytest.fixture(scope="module")
def shared(tmp_path_factory):
    """A server that accepts forwarded requests."""
    server = Server(tmp_path_factory.mktemp("shared"), "--insecure-clients", "true")
    yield server
    assert server.stop() == 0


@pytest.mark.parametrize("settings", ["", "client_max_body_size 100k;"])
def test_size_limit_of_a_proxy_rejects_only_oversized_rows(
    settings: str, launch, outbox: str, shared: Server, queue: str
) -> None:
    large, *names = insert_in_order(
        outbox, *({"queue": queue, "payload_text": "x" * size} for size in [1_100_000, *[30_000] * 40])
    )
    with nginx([shared.port], settings) as proxy, launch("relay", outbox, proxy.port) as program:
        program.empties(outbox)
    assert uuids(claim_all(shared, queue)) == names
    assert "client_max_body_size" in refused_rows(outbox)[large]


def test_gateway_error_is_explained(launch, outbox: str) -> None:
    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        with nginx([closed.getsockname()[1]]) as proxy, launch("relay", outbox, proxy.port) as program:
            program.until(lambda: "HTTP status 502: a proxy cannot reach the server" in program.said())


@pytest.mark.parametrize("language", ["nginx", "haproxy"])
def test_documented_configuration_works(language: str, launch, outbox: str, shared: Server, queue: str) -> None:
    with documented(language, shared.port) as (http2, _), launch("relay", outbox, http2) as program:
        assert_relays(program, outbox, shared, queue)


@pytest.mark.parametrize("language", ["nginx", "haproxy"])
def test_documented_configuration_serves_http1(language: str, shared: Server, queue: str) -> None:
    body = json.dumps({"queue": queue, "payload": "AAAA" * 300_000}).encode()
    with documented(language, shared.port) as (_, http1):
        url = f"http://127.0.0.1:{http1}/corndogs.v1alpha1.CorndogsService/SubmitTask"
        request = urllib.request.Request(url, body, {"content-type": "application/json"})
        with urllib.request.urlopen(request, timeout=PATIENCE) as response:
            task = json.load(response)["task"]
    assert uuids(claim_all(shared, queue)) == [task["uuid"]]


@pytest.mark.parametrize("query", ["", "?pgbouncer=true"])
def test_listen_does_not_leak_through_transaction_pooling(
    query: str, launch, postgres: Postgres, outbox: str, shared: Server, queue: str
) -> None:
    with pgbouncer(postgres.port, outbox.rpartition("/")[2], "pool_mode = transaction", "default_pool_size = 1") as pooler:
        with launch("relay", pooled_url(pooler) + query, shared.port) as program:
            assert_relays(program, outbox, shared, queue)
            assert sql(pooled_url(pooler), "SELECT pg_listening_channels()") == []


def test_notifications_pass_through_session_pooling(launch, postgres: Postgres, outbox: str, shared: Server, queue: str) -> None:
    with pgbouncer(postgres.port, outbox.rpartition("/")[2]) as pooler, launch("relay", pooled_url(pooler), shared.port):
        assert_hears_notify(outbox, shared, queue)


@pytest.mark.parametrize("method", ["md5", "scram-sha-256"])
def test_login_error_of_a_pooler_ends_the_relay(method: str, launch, postgres: Postgres, shared: Server) -> None:
    with pgbouncer(postgres.port, "postgres", f"auth_type = {method}") as pooler:
        assert_ends(launch("relay", pooled_url(pooler).replace(POOLER_PASSWORD, "wrong"), shared.port), "authentication failed")
        assert_ends(launch("relay", f"{pooled_url(pooler)}_missing", shared.port), "shop_missing")


def test_statement_pooling_ends_the_relay(launch, postgres: Postgres, shared: Server) -> None:
    with pgbouncer(postgres.port, "postgres", "pool_mode = statement") as pooler:
        assert_ends(launch("relay", pooled_url(pooler), shared.port), "statement pooling mode")
