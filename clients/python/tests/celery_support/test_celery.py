"""Real Celery workers, with Corndogs as their broker and result backend."""

import hashlib
import os
import signal
import socket
from uuid import uuid4

import pytest
import trustme
from celery import chord, group
from celery.app.task import Context
from celery.exceptions import ChordError, NotRegistered, TimeLimitExceeded, WorkerLostError
from celery_harness import Shop, lines, until
from kombu.exceptions import EncodeError
from servers import PATIENCE, metric

import corndogs_client.celery  # noqa: F401
from corndogs_client import InvalidArgument, PermissionDenied, Submit, TaskFailed, TaskFilter
from corndogs_client._proto.records_pb2 import RecordWrite


@pytest.fixture(scope="module")
def shop(shared_server):
    shop = Shop(shared_server)
    with shop.worker("prefork"):
        yield shop


@pytest.mark.parametrize(
    "options",
    [
        {"serializer": "pickle"},
        {"compression": "gzip"},
        {"exchange": "regions", "routing_key": "eu.de"},
        {"exchange": "everyone", "routing_key": "any"},
    ],
)
def test_serializers_and_exchanges(shop, options):
    assert shop.send("echo", "ü" * 50_000, **options).get(PATIENCE) == "ü" * 50_000


def test_server_holds_a_delayed_task_with_its_name_arguments_and_options(shop):
    headers = {"corndogs": {"labels": {"tenant": 7}, "costs": {"tokens": 5}, "unique_key": "once"}}
    first, _ = (shop.send("echo", "later", countdown=3600, priority=3, headers=headers) for _ in range(2))
    [listed] = shop.client.tasks.list(TaskFilter(metadata={"tenant": "7"}, delayed=True))
    task = shop.client.get(listed.task)
    assert task.metadata == {"function": "echo", "celery_id": first.id, "tenant": "7"}
    assert (task.priority, task.costs, task.attempt) == (3, {"tokens": 5}, 0)
    assert b"('later',)" in task.payload
    with shop.app.connection() as connection:
        assert connection.default_channel.queue_declare("celery", passive=True).message_count == 1


def test_retry_survives_its_unique_key_and_a_requeue_uses_no_attempt(shop):
    assert shop.send("again", headers={"corndogs": {"unique_key": "k", "max_attempts": 1}}).get(PATIENCE) == "third run"


def test_failure_is_dead_with_its_traceback_and_can_be_requeued(shop):
    result = shop.send("fail")
    assert isinstance(result.get(PATIENCE, propagate=False), KeyError)
    task = shop.task(result, "dead")
    with pytest.raises(TaskFailed) as failure:
        shop.client.result(task.uuid)
    assert failure.value.error_type == "KeyError"
    assert "celery_shop.py" in failure.value.traceback
    assert shop.client.tasks.requeue(TaskFilter(uuids=[task.uuid], state="dead")) == 1
    assert shop.task(result, "dead").attempt == 2


@pytest.mark.parametrize(
    ("call", "options", "error"),
    [
        (["missing"], {}, NotRegistered),
        (["large", False], {}, EncodeError),
        (["large", True], {}, EncodeError),
        pytest.param(["block", "/missing"], {"time_limit": 0.2}, TimeLimitExceeded, marks=pytest.mark.slow),
        pytest.param(
            ["crash"], {"headers": {"corndogs": {"max_attempts": 2}}}, WorkerLostError, marks=pytest.mark.slow
        ),
    ],
)
def test_other_failures_are_stored_and_dead(shop, call, options, error):
    result = shop.send(*call, **options)
    assert isinstance(result.get(PATIENCE, propagate=False), error)
    task = shop.task(result, "dead")
    assert task.attempt == (2 if error is WorkerLostError else 1)
    assert error is not NotRegistered or "NotRegistered" in task.last_error


def check_system_exit_is_final_unless_the_task_asks_for_redelivery(shop, log):
    final = shop.send("traced", str(log), "exit")
    repeated = shop.send("exit", headers={"corndogs": {"max_attempts": 2}})
    for result, attempts in ((final, 1), (repeated, 2)):
        assert shop.task(result, "dead").attempt == attempts
        assert isinstance(result.result, WorkerLostError)


def check_chord_finishes_after_an_outage_of_the_backend(shop):
    assert chord([shop.signature("backend_outage")], shop.signature("echo"), app=shop.app).delay().get(PATIENCE)


def check_lease_is_kept_through_a_shutdown(shop, process, result, gate):
    """The worker is running `block`, which waits for the file `gate`."""
    process.terminate()
    task = shop.task(result, "submitted-working")
    until(lambda: (shop.client.get(task.uuid).expires_at - task.expires_at).total_seconds() > 2)
    gate.touch()
    assert process.wait(PATIENCE) == 0


@pytest.mark.slow
@pytest.mark.parametrize("pool", ["threads", "solo", "gevent"])
def test_pool_without_processes_handles_system_exit_a_backend_outage_and_a_shutdown(shared_server, tmp_path, pool):
    shop = Shop(shared_server)
    with shop.worker(pool) as process:
        check_system_exit_is_final_unless_the_task_asks_for_redelivery(shop, tmp_path / "log")
        check_chord_finishes_after_an_outage_of_the_backend(shop)
        result = shop.send("block", str(tmp_path / "go"))
        until(lambda: result.info)
        check_lease_is_kept_through_a_shutdown(shop, process, result, tmp_path / "go")
    assert result.get(PATIENCE) is False
    assert shop.task(result, "completed").attempt == 1


@pytest.mark.slow
def test_system_exit_in_a_pool_process(shop, tmp_path):
    check_system_exit_is_final_unless_the_task_asks_for_redelivery(shop, tmp_path / "log")


@pytest.mark.slow
def test_sigterm_to_a_pool_process_is_not_the_exit_of_its_function(shop, tmp_path):
    result = shop.send("block", str(tmp_path / "go"))
    os.kill(until(lambda: result.info)["pid"], signal.SIGTERM)
    (tmp_path / "go").touch()
    assert result.get(PATIENCE) is True


@pytest.mark.slow
def test_last_attempt_of_one_task_does_not_end_the_attempts_of_another(shared_server):
    shop = Shop(shared_server)
    with shop.worker("threads"):
        until(shop.send("exit", "/missing", headers={"corndogs": {"max_attempts": 1}}).ready)
        assert shop.task(shop.send("exit", headers={"corndogs": {"max_attempts": 2}}), "dead").attempt == 2


def test_exception_in_throws_is_stored_and_completes_the_task(shop):
    result = shop.send("expected")
    shop.task(result, "completed")
    assert result.state == "FAILURE"


@pytest.mark.parametrize(
    ("change", "error"),
    [({"body": "{"}, "DecodeError"), ({"headers": {"task": "echo", "id": "a", "eta": "soon"}}, "InvalidTaskError")],
)
def test_message_that_celery_discards_is_dead_with_its_error(shop, change, error):
    properties = {"delivery_info": {"exchange": "", "routing_key": "celery"}}
    message = {"body": "[[], {}, {}]", "content-type": "application/json", "headers": {}, "properties": properties}
    with pytest.raises(TaskFailed, match=error):
        shop.client.result(shop.client.submit(Submit(shop.queue, message | change)))


def test_foreign_payload_is_dead(shop):
    with pytest.raises(TaskFailed, match="not a Celery message"):
        shop.client.result(shop.client.submit(Submit(f"{shop.prefix}.celery", [1])))


@pytest.mark.parametrize(("name", "state"), [("block", "submitted-working"), ("block_early", "completed")])
def test_acknowledgment_is_late_unless_the_task_disables_that(shop, tmp_path, name, state):
    result = shop.send(name, str(tmp_path / "go"))
    until(lambda: result.state == "BLOCKED")
    shop.task(result, state)
    assert result.get(PATIENCE, on_message=lambda _: (tmp_path / "go").touch()) is False


@pytest.mark.slow
def test_task_that_survives_its_revocation_keeps_its_lease_until_it_returns(shared_server, tmp_path):
    shop = Shop(shared_server)
    with shop.worker("prefork"):
        result = shop.send("clean_up", str(tmp_path / "go"))
        until(lambda: result.state == "BLOCKED")
        assert shop.send("echo", 1).get(PATIENCE) == 1
        result.revoke(terminate=True, signal="USR1")
        until(lambda: result.state == "REVOKED")
        assert shop.send("echo", 1).get(PATIENCE) == 1
        shop.task(result, "submitted-working")
        (tmp_path / "go").touch()
        shop.task(result, "canceled")


@pytest.mark.slow
def test_task_that_never_reached_the_pool_has_no_run_time_after_a_shutdown(shared_server):
    shop = Shop(shared_server)
    with shop.worker("prefork") as process:
        shop.send("hourly").get(PATIENCE)
        waiting = shop.send("hourly")
        assert shop.send("echo", 1).get(PATIENCE) == 1
        process.terminate()
        process.wait(PATIENCE)
    wanted = TaskFilter(metadata={"celery_id": waiting.id})
    [listed] = shop.client.tasks.list(wanted)
    assert not listed.run_time


def test_tasks_behind_celerys_rate_limit_leave_the_slots_free(shop):
    group([shop.signature("hourly") for _ in range(3)], app=shop.app).delay()
    assert shop.send("echo", 1).get(PATIENCE) == 1


def test_chord_passes_results_in_order_and_fails_with_a_part(shop):
    parts = [shop.signature("echo", number) for number in range(120)]
    assert chord(parts, shop.signature("echo"), app=shop.app).delay().get(PATIENCE) == list(range(120))
    failed = chord([shop.signature("fail"), shop.signature("echo", 1)], shop.signature("echo"), app=shop.app).delay()
    with pytest.raises(KeyError):
        failed.get(PATIENCE)
    assert isinstance(failed.get(PATIENCE, propagate=False), ChordError)


@pytest.mark.slow
@pytest.mark.parametrize("method", ["on_chord_part_return", "_join"])
def test_chord_finishes_after_a_crash_before_or_after_its_part_is_counted(shop, method):
    result = chord([shop.signature("crash_in_chord", method)], shop.signature("echo"), app=shop.app).delay()
    assert result.get(PATIENCE) == [method]


@pytest.mark.slow
@pytest.mark.parametrize("crash_at", [None, "before_task_publish", "after_task_publish"])
def test_add_to_chord_survives_a_crash(shop, crash_at):
    result = chord([shop.signature("extend", crash_at)], shop.signature("echo"), app=shop.app).delay()
    repeated = [1] if crash_at == "after_task_publish" else []
    assert sorted(result.get(PATIENCE)) in ([0, 1, 2, 3, 4], [0, 1, *repeated, 2, 3, 4])


@pytest.mark.slow
@pytest.mark.parametrize("pool", ["prefork", "solo"])
def test_chord_fails_if_the_last_attempt_of_a_part_loses_its_worker(shared_server, pool):
    shop = Shop(shared_server)
    with shop.worker(pool):
        part = shop.signature("block", "/missing").set(headers={"corndogs": {"max_attempts": 1}})
        result = chord([part], shop.signature("echo"), app=shop.app).delay()
        [lost] = result.parent.results
        until(lambda: lost.info)
    with shop.worker(pool):
        shop.task(lost, "dead")
        assert isinstance(lost.result, WorkerLostError)
        assert isinstance(result.result, ChordError)


def test_duplicates_do_not_complete_a_chord_during_or_after_its_deletion(shared_server, monkeypatch):
    counter = Shop(shared_server).app.backend._chord("group")
    counter.set_size(2)
    assert [counter.add(part, b"") for part in "ab"] == [False, True]
    writes = []
    with monkeypatch.context() as patch:
        patch.setattr(counter._records, "write", lambda *batch: writes.extend(batch))
        counter.delete(counter.entries())
    for write in writes:
        counter._records.write(write)
        assert not any(counter.add(part, b"") for part in "ab")


def test_deleted_record_loses_its_entries(shared_server):
    records = Shop(shared_server).app.backend._records
    first, second = (RecordWrite(key="k", entry=entry, amount=1, ttl=3600) for entry in "ab")
    assert records.write(first, second, RecordWrite(key="k"), first) == 1
    assert [each.entry for each in records.entries("k")] == ["a"]


def test_remote_control_and_events_create_no_queues(shop):
    assert len(shop.app.control.ping(limit=1, timeout=PATIENCE)) == 1
    revoked, seen = str(uuid4()), []
    assert shop.app.control.revoke(revoked, reply=True, limit=1, timeout=PATIENCE)
    with shop.app.connection() as connection:
        receiver = shop.app.events.Receiver(connection, handlers={"task-revoked": seen.append})
        receiver.on_consume_ready = lambda *_, **__: shop.task(shop.send("echo", 1, task_id=revoked), "canceled")
        events = receiver.itercapture(timeout=PATIENCE)
        until(lambda: next(events) or seen)
    assert seen[0]["uuid"] == revoked
    assert {queue.partition(".")[2] for queue in shop.client.counts()} <= {"celery", "eu"}


@pytest.mark.slow
def test_task_survives_a_killed_worker_and_keeps_its_lease_through_a_shutdown(shared_server, tmp_path):
    shop = Shop(shared_server)
    with shop.worker("prefork"):
        result = shop.send("block", str(tmp_path / "go"))
        first = until(lambda: result.info)
        shop.client.queues.pause(f"{shop.prefix}.celery")
    with shop.worker("prefork") as process:
        shop.client.queues.resume(f"{shop.prefix}.celery")
        until(lambda: result.info != first)
        check_lease_is_kept_through_a_shutdown(shop, process, result, tmp_path / "go")
    assert result.get(PATIENCE) is True
    assert shop.task(result, "completed").attempt == 2


@pytest.mark.slow
@pytest.mark.parametrize("pool", ["prefork", "gevent"])
def test_cold_shutdown_releases_the_running_task(shared_server, pool):
    shop = Shop(shared_server)
    with shop.worker(pool) as process:
        result = shop.send("block", "/missing")
        until(lambda: result.info)
        process.send_signal(signal.SIGQUIT)
        assert shop.task(result, "submitted").failed_attempts == 0


def run_proxy(protocol, port):
    """HTTP/1 has no streams, so workers poll."""
    # This module imports psycopg, which the quick tier doesn't install.
    from proxies import haproxy, run_nginx

    if protocol == "http2":
        return haproxy([port])
    return run_nginx(f"server {{ listen 127.0.0.1:PORT; location / {{ proxy_pass http://127.0.0.1:{port}; }} }}")


@pytest.mark.slow
@pytest.mark.parametrize("protocol", ["http2", "http1"])
def test_chords_failures_and_remote_control_through_a_proxy(shared_server, protocol):
    with run_proxy(protocol, shared_server.port) as proxy:
        shop = Shop(shared_server, f"corndogs://127.0.0.1:{proxy.port}/{uuid4().hex}")
        with shop.worker("prefork") as process:
            parts = [shop.signature("echo", 1), shop.signature("again")]
            assert chord(parts, shop.signature("echo"), app=shop.app).delay().get(PATIENCE) == [1, "third run"]
            assert isinstance(shop.send("large", False).get(PATIENCE, propagate=False), EncodeError)
            shop.task(shop.send("fail"), "dead")
            assert shop.app.control.ping(limit=1, timeout=PATIENCE)
            process.terminate()
            assert process.wait(PATIENCE) == 0


@pytest.mark.slow
def test_mutual_tls_token_and_an_unreachable_node(start, tmp_path):
    authority, pem = trustme.CA(), str(tmp_path / "server.pem")
    authority.cert_pem.write_to_path(tmp_path / "ca.pem")
    authority.issue_cert("127.0.0.1").private_key_and_cert_chain_pem.write_to_path(pem)
    (tmp_path / "token").write_text("secret")
    (tmp_path / "access.toml").write_text(
        f'[[caller]]\nname = "shop"\ntokens = ["sha256:{hashlib.sha256(b"secret").hexdigest()}"]\n'
        'may = [{ roles = ["submit", "work"], queues = ["shop.*"] }]'
    )
    authority.issue_cert("shop.example").private_key_and_cert_chain_pem.write_to_path(tmp_path / "me.pem")
    tls = ["--tls-cert", pem, "--tls-key", pem, "--tls-client-ca", str(tmp_path / "ca.pem")]
    server = start(*tls, "--access", str(tmp_path / "access.toml"))
    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        nodes = ";".join(f"corndogss://127.0.0.1:{port}" for port in (closed.getsockname()[1], server.port))
        files = f"ca_certs={tmp_path}/ca.pem&certfile={tmp_path}/me.pem&token_file={tmp_path}/token"
        shop, other = (Shop(server, f"{nodes}/{prefix}?{files}") for prefix in ("shop", "other"))
        with shop.worker("threads"):
            assert shop.app.control.ping(limit=1, timeout=PATIENCE)
        for call in (other.app.backend.get_state, other.app.backend.forget):
            with pytest.raises(PermissionDenied):
                call("id")


def test_success_is_final_and_large_reads_are_paged(shared_server):
    backend = Shop(shared_server).app.backend
    ids = ["a", "b\n", "c" * 300]
    for each in ids:
        backend.mark_as_done(each, "x" * 900_000)
    backend.mark_as_started("a")
    assert [meta["status"] for _, meta in backend.get_many(ids, timeout=0)] == ["SUCCESS"] * 3
    assert all(backend.mget([backend.get_key_for_task(each) for each in ids]))
    backend._records.write(*(RecordWrite(key="k", append=True, ttl=60) for _ in range(1001)))
    assert len(list(backend._records.entries("k"))) == 1001
    with pytest.raises(InvalidArgument, match="ttl"):
        backend._records.write(RecordWrite(key="k", value=b"no ttl"))


def test_results_are_deleted_at_the_size_limit_and_when_they_expire(start, clock):
    backend = Shop(start("--max-results", "1MiB", clock=clock)).app.backend
    for each in "ab":
        backend.mark_as_done(each, "x" * 600_000)
    clock.advance(60)
    until(lambda: backend.get_state("a") == "PENDING")
    assert backend.get_state("b") == "SUCCESS"
    clock.advance(86_400)
    until(lambda: backend.get_state("b") == "PENDING")


def test_eviction_spares_bindings_nested_chords_and_other_applications(start, clock):
    server = start("--max-results", "1MiB", clock=clock)
    shop, other = Shop(server), Shop(server).app.backend
    backend, echo = shop.app.backend, shop.signature("echo")
    other.mark_as_done("oldest", 1)
    with shop.worker("solo"):
        parts = [shop.signature("echo", 1), shop.signature("echo", 1), shop.signature("echo", 2).set(queue="later")]
        result = chord(parts, echo, app=shop.app).delay()
        # The header is nested here, because Celery 5.4 overwrites a chord's size when it starts a nested group.
        *nested, last = result.parent.results
        backend.apply_chord((result.parent.id, [shop.app.GroupResult("nested", nested), last]), echo)
        counter = backend._chord(result.parent.id)
        until(lambda: sum(each.entry.startswith("part/") for each in counter.entries()) == 2)
        backend.expires = None
        for each in "ab":
            backend.mark_as_done(each, "x" * 600_000)
        clock.advance(60)
        until(lambda: backend.get_state("a") == "PENDING")
        assert other.get_state("oldest") == "SUCCESS"

        shop.app.control.add_consumer("later")
        assert result.get(PATIENCE) == [[1, 1], 2]
        assert shop.send("echo", 3, exchange="regions", routing_key="eu.de").get(PATIENCE) == 3


def test_full_namespace_delays_results_until_a_chord_releases_its_space(start):
    server = start("--max-results", "1MiB")
    shop = Shop(server)
    with shop.worker("solo"):
        counter = shop.app.backend._chord("large")
        for part in "ab":
            counter.add(part, bytes(700_000))
        result = shop.send("echo", 1)
        until(lambda: metric(server.http_port, "corndogs_record_writes_rejected_total"))
        Shop(server).app.backend.mark_as_done("other", 1)
        counter.delete(counter.entries())
        assert result.get(PATIENCE) == 1


@pytest.mark.parametrize("task", ["filler", "filler_early"])
def test_chord_above_the_size_limit_fails_once_and_frees_its_space(start, tmp_path, task):
    shop, log = Shop(start("--max-results", "1MiB")), tmp_path / "log"
    callback = shop.signature("length").on_error(shop.app.signature("note", (str(log), "errback"), immutable=True))
    parts = [shop.signature(task, str(log), 200_000).set(ignore_result=True) for _ in range(12)]
    with shop.worker("threads"):
        result = chord(parts, callback, app=shop.app).delay()
        failure = shop.app.AsyncResult(result.id).get(PATIENCE, propagate=False)
        assert isinstance(failure, ChordError)
        assert "--max-results" in str(failure)
        until(lambda: not shop.client.queue_counts(shop.queue).states)
        assert sorted(lines(log)) == ["errback", *["part"] * 12]
        assert shop.app.backend._chord(result.parent.id).entries() == []
        assert chord(parts[:2], shop.signature("length"), app=shop.app).delay().get(PATIENCE) == 2


def test_state_of_a_part_fails_its_chord_instead_of_waiting_for_that_chords_space(start):
    shop = Shop(start("--max-results", "1MiB"))
    backend, callback = shop.app.backend, shop.signature("echo").set(task_id="callback")
    for part in "ab":
        backend._chord("large").add(part, bytes(700_000))
    backend.store_result("c", None, "STARTED", request=Context(id="c", group="large", chord=callback))
    assert (backend.get_state("c"), backend.get_state("callback")) == ("STARTED", "FAILURE")


def test_part_that_crashes_after_abandoning_its_chord_reports_that_when_it_runs_again(shop):
    result = chord([shop.signature("again").set(queue="later")], shop.signature("echo"), app=shop.app).delay()
    assert shop.app.backend._chord(result.parent.id).abandon(result.parent[0].id)
    shop.app.control.add_consumer("later")
    assert "--max-results" in str(shop.app.AsyncResult(result.id).get(PATIENCE, propagate=False))


def test_chord_whose_callback_takes_half_of_the_size_limit_finishes(start, tmp_path):
    shop = Shop(start("--max-results", "1MiB", "--max-payload", "256KiB"))
    parts = [shop.signature("filler", str(tmp_path / "log"), 200_000).set(ignore_result=True) for _ in range(5)]
    with shop.worker("solo"):
        assert chord(parts, shop.signature("length"), app=shop.app).delay().get(PATIENCE) == 5


def test_expire_changes_the_lifetime_of_a_value_and_of_a_success(start, clock):
    backend = Shop(start(clock=clock)).app.backend
    backend.set("short", "a")
    backend.set("long", "b")
    backend.mark_as_done("task", 1)
    assert all(backend.expire(key, 30) for key in ("short", backend.get_key_for_task("task")))
    assert (backend.expire("long", 2 * 86_400), backend.expire("missing", 30)) == (True, False)
    backend.mark_as_started("task")
    assert (backend.get("short"), backend.get_state("task")) == (b"a", "SUCCESS")
    clock.advance(60)
    until(lambda: backend.get("short") is None and backend.get(backend.get_key_for_task("task")) is None)
    backend.set("default", "c")
    clock.advance(86_460)
    until(lambda: backend.get("default") is None)
    assert backend.get("long") == b"b"
