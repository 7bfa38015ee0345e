"""Several relays, NOTIFY, outages, warnings, metrics and signals."""

import signal
import urllib.request
import uuid
from types import SimpleNamespace

import pytest
from databases import deletes_held, sql
from relay_support import BATCH, CORNDOGS, POSTGRES, as_user, assert_ends, assert_hears_notify, assert_relays, insert_in_order
from relays import Program, call, claim_all, create_table, fill_up, insert, refused_rows, task_of, uuids, waiting_rows
from servers import PATIENCE, free_ports


@pytest.fixture(scope="module")
def frozen(postgres, shared, tmp_path_factory):
    """A relay that was stopped with a batch in hand. The first test and the last use it, so that none waits for long."""
    url = create_table(postgres.new_database())
    names = insert(url, *[{"queue": "frozen"}] * 3)
    with deletes_held(url, "corndogs_outbox") as waiting:
        program = Program(tmp_path_factory.mktemp("frozen"), "relay", url, shared.port, "--deadline", "2s")
        try:
            program.until(waiting)
        except AssertionError:
            program.kill()
            raise
        program.process.send_signal(signal.SIGSTOP)
    with program:
        yield SimpleNamespace(url=url, names=names, relay=program)


def test_a_frozen_relay_holds_up_only_its_batch(frozen, launch, shared, queue):
    [name] = insert(frozen.url, {"queue": queue})
    launch("relay", frozen.url, shared.port).until(lambda: task_of(shared, name))


def test_relays_work_side_by_side(relay, outbox, shared, queue):
    insert_in_order(outbox, *[{"queue": queue}] * (3 * BATCH))
    names = [name for (name,) in sql(outbox, "SELECT uuid::text FROM corndogs_outbox")]
    with deletes_held(outbox, "corndogs_outbox") as waiting:
        one, other = relay(), relay()
        one.until(lambda: len(waiting()) == 2)
    one.until(lambda: one.metric("submitted_total") + other.metric("submitted_total") == len(names))
    one.empties(outbox)
    assert min(one.metric("submitted_total"), other.metric("submitted_total")) > 0
    assert sorted(uuids(claim_all(shared, queue))) == sorted(names)


def test_relay_skips_a_dead_node(launch, outbox, shared, queue):
    names = insert(outbox, {"queue": queue})
    launch("relay", outbox, f"{free_ports(1)[0]},127.0.0.1:{shared.port}").empties(outbox)
    assert uuids(claim_all(shared, queue)) == names


def test_notify_brings_a_relay_sooner_than_its_next_look(relay, outbox, shared, queue):
    relay().until_metric(POSTGRES, 1)
    assert_hears_notify(outbox, shared, queue)


def test_rows_wait_while_the_server_is_away(launch, outbox, server):
    program = launch("relay", outbox, server.port)
    assert_relays(program, outbox, server, "mail")
    said = program.said()
    server.process.kill()
    server.process.wait()
    names = insert_in_order(outbox, {"queue": "mail"}, age_s=3600)
    program.until_metric(CORNDOGS, 0)
    program.until(lambda: program.metric("lag_seconds") >= 3600 and program.said() != said)
    assert (waiting_rows(outbox), program.metric(POSTGRES)) == (1, 1)
    server.start_again()
    program.empties(outbox)
    assert uuids(claim_all(server, "mail")) == names
    program.until_metric(CORNDOGS, 1)


def retention_warnings(program):
    return [line for line in program.said().splitlines() if "retention" in line]


def test_it_warns_once_of_a_queue_with_a_short_retention(relay, outbox, shared, queue):
    short, enough = f"{queue}-short", f"{queue}-enough"
    call(shared.port, "SetQueue", queue=short, retention=86_399)
    call(shared.port, "SetQueue", queue=enough, retention=86_400)
    program = relay()
    for name in (enough, short, short, enough):
        assert_relays(program, outbox, shared, name)
    [warning] = program.until(lambda: retention_warnings(program))
    assert short in warning


def test_it_warns_of_a_server_with_a_short_retention(launch, start, outbox):
    server = start("--archive-retention", "1h")
    call(server.port, "SetQueue", queue="bills", retention=7 * 86_400)
    program = launch("relay", outbox, server.port)
    for name in ("bills", "mail"):
        assert_relays(program, outbox, server, name)
    [warning] = program.until(lambda: retention_warnings(program))
    assert "mail" in warning


def test_metrics(relay, outbox, shared, queue):
    fill_up(shared, f"{queue}-full")
    sql(outbox, "INSERT INTO corndogs_outbox VALUES (gen_random_uuid(), '{}', now() - interval '9 days', 'earlier')")
    insert_in_order(outbox, {"queue": f"{queue}-full"}, {"colour": "red"}, *[{"queue": queue}] * 3, age_s=3600)
    program = relay()
    for name, expected in {
        "submitted_total": 3,
        "refused_total": 1,
        "refused_rows": 2,
        POSTGRES: 1,
        CORNDOGS: 1,
    }.items():
        program.until_metric(name, expected)
    program.until(lambda: 3600 <= program.metric("lag_seconds") < 86_400)
    with urllib.request.urlopen(f"http://127.0.0.1:{program.http_port}/livez", timeout=PATIENCE) as answer:
        assert answer.status == 200

    sql(outbox, "DELETE FROM corndogs_outbox")
    for name, expected in {"lag_seconds": 0, "refused_rows": 0, "refused_total": 1}.items():
        program.until_metric(name, expected)


@pytest.mark.parametrize("how", [signal.SIGTERM, signal.SIGINT], ids=["SIGTERM", "SIGINT"])
def test_a_signal_ends_it_well(how, relay, outbox, shared, queue):
    program = relay()
    assert_relays(program, outbox, shared, queue)
    program.process.send_signal(how)
    assert program.exit_code() == 0


def test_it_ends_at_its_start_without_the_table(launch, database, shared):
    assert_ends(launch("relay", database, shared.port), "--create-table")


def user_with(url, rights):
    user = f"user_{uuid.uuid4().hex[:8]}"
    sql(url, f"CREATE ROLE {user} LOGIN; GRANT {', '.join(rights)} ON corndogs_outbox TO {user}")
    return as_user(url, user)


def test_the_rights_that_the_document_names_are_enough_and_each_is_needed(launch, outbox, shared, queue):
    rights = {"SELECT", "UPDATE", "DELETE"}
    for missing in rights:
        assert_ends(launch("relay", user_with(outbox, rights - {missing}), shared.port), "corndogs_outbox")
    good, bad = insert(user_with(outbox, ["INSERT"]), {"queue": queue}, {"colour": "red"})
    launch("relay", user_with(outbox, rights), shared.port).empties(outbox)
    assert (uuids(claim_all(shared, queue)), list(refused_rows(outbox))) == ([good], [bad])


def test_a_frozen_relay_loses_its_batch_and_goes_on_when_it_wakes(frozen, launch, shared, queue):
    with launch("relay", frozen.url, shared.port) as other:
        other.empties(frozen.url)
    frozen.relay.process.send_signal(signal.SIGCONT)
    assert_relays(frozen.relay, frozen.url, shared, queue)
    assert sorted(uuids(claim_all(shared, "frozen"))) == sorted(frozen.names)
