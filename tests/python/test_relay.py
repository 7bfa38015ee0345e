"""What docs/outbox.md says, with a real PostgreSQL."""

import datetime
import json
import random
import signal
import subprocess
import time
import urllib.parse
import urllib.request
import uuid
from types import SimpleNamespace

import orders
import psycopg
import pytest
import trustme
from databases import Postgres, deletes_held, end_connections, sql, value
from psycopg.conninfo import conninfo_to_dict, make_conninfo
from relays import (
    INSERT,
    INSERT_AT,
    Program,
    call,
    claim_all,
    create_table,
    fill_up,
    insert,
    payload,
    refused_rows,
    task_of,
    uuids,
    waiting_rows,
)
from servers import BINARY, PATIENCE, environment

PLAIN_TABLE = """CREATE TABLE corndogs_outbox
    (uuid uuid PRIMARY KEY, task jsonb NOT NULL, at timestamptz NOT NULL DEFAULT now(), refused text)"""
BATCH = 500
# Each form in which a password may be written has this word.
SECRET = "sesame"
PASSWORD = f"{SECRET} p@ss/w:rd'%"
POSTGRES, CORNDOGS = 'reaches{peer="postgres"}', 'reaches{peer="corndogs"}'


@pytest.fixture
def outbox(database):
    """The URL of a database with the table."""
    return create_table(database)


@pytest.fixture
def relay(launch, outbox, shared):
    """Starts a relay from the outbox to the shared server."""
    return lambda: launch("relay", outbox, shared.port)


def corndogs(*words):
    ran = subprocess.run([BINARY, *words], capture_output=True, text=True, env=environment(), timeout=PATIENCE)
    assert ran.returncode == 0, ran.stderr
    return ran.stdout


def new_uuid():
    return str(uuid.uuid4())


def ago(**length):
    return datetime.datetime.now(datetime.timezone.utc) - datetime.timedelta(**length)


def insert_in_order(url, *tasks, age_s=60):
    """Rows whose `at` grows, but which lie in the table in any order."""
    first = ago(seconds=age_s)
    rows = [
        (task.pop("uuid", new_uuid()), json.dumps(task), first + datetime.timedelta(microseconds=number))
        for number, task in enumerate(map(dict, tasks))
    ]
    with psycopg.connect(url) as link:
        link.cursor().executemany(INSERT_AT, random.sample(rows, len(rows)))
    return [name for name, _, _ in rows]


def as_user(url, user):
    return url.replace("//postgres@", f"//{user}@")


def assert_relays(program, url, server, queue):
    names = insert(url, {"queue": queue})
    sql(url, "NOTIFY corndogs_outbox")
    program.empties(url)
    assert uuids(claim_all(server, queue)) == names


def assert_ends(program, naming):
    assert program.exit_code() == 1
    assert naming in program.said()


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


# The table


def layout(url):
    columns = """SELECT column_name, data_type, is_nullable, column_default FROM information_schema.columns
        WHERE table_name = 'corndogs_outbox' ORDER BY ordinal_position"""
    return sql(url, columns), sql(url, "SELECT indexdef FROM pg_indexes WHERE tablename = 'corndogs_outbox' ORDER BY 1")


def test_the_table_that_is_printed_is_the_one_that_is_made(postgres, outbox):
    migrated = postgres.new_database()
    sql(migrated, corndogs("relay", "--create-table"))
    columns, indexes = layout(migrated)
    assert (columns, indexes) == layout(outbox)
    assert [column[0] for column in columns] == ["uuid", "task", "at", "refused"]
    assert len([index for (index,) in indexes if "pkey" not in index]) == 2


def test_making_the_table_again_changes_nothing(outbox, queue):
    insert(outbox, {"queue": queue})
    before = layout(outbox)
    create_table(outbox)
    assert (layout(outbox), waiting_rows(outbox)) == (before, 1)


def test_a_table_without_indexes_works_with_a_warning(launch, database, shared, queue):
    sql(database, PLAIN_TABLE)
    program = launch("relay", database, shared.port)
    assert_relays(program, database, shared, queue)
    assert "index" in program.said()


# Transactions and order


def test_only_a_committed_row_makes_a_task(relay, outbox, shared, queue):
    with psycopg.connect(outbox) as undecided:
        undecided.execute(INSERT, [new_uuid(), json.dumps({"queue": queue})])
        program = relay()
        assert_relays(program, outbox, shared, queue)
        undecided.rollback()
    assert_relays(program, outbox, shared, queue)
    assert value(outbox, "SELECT count(*) FROM corndogs_outbox") == 0
    assert not [word for word in ("index", "retention") if word in program.said()]


def test_a_transaction_that_commits_late_is_not_passed_over(relay, outbox, shared, queue):
    with psycopg.connect(outbox) as late:
        late.execute(INSERT, [name := new_uuid(), json.dumps({"queue": queue})])
        program = relay()
        assert_relays(program, outbox, shared, queue)
    program.empties(outbox)
    assert uuids(claim_all(shared, queue)) == [name]


def test_rows_go_in_the_order_of_at(relay, outbox, shared, queue):
    names = insert_in_order(outbox, *[{"queue": queue}] * BATCH)
    relay().empties(outbox)
    assert uuids(claim_all(shared, queue)) == names


def test_the_rows_of_one_transaction_go_as_they_were_written(relay, outbox, shared, queue):
    names = insert(outbox, *[{"queue": queue}] * 50)
    relay().empties(outbox)
    assert uuids(claim_all(shared, queue)) == names


# What a row says


def test_payloads_in_all_forms(relay, outbox, shared, queue):
    forms = [{"payload": {"to": ["Zoë", None]}}, {"payload": [1, {}]}, {"payload_text": 'grüß "dich"\n'}]
    insert_in_order(outbox, *({"queue": queue, **form} for form in [*forms, {"payload_base64": "AP8K"}, {}]))
    relay().empties(outbox)
    one, many, *rest = map(payload, claim_all(shared, queue))
    assert (json.loads(one), json.loads(many)) == ({"to": ["Zoë", None]}, [1, {}])
    assert rest == ['grüß "dich"\n'.encode(), b"\x00\xff\n", b""]


def test_numbers_in_a_payload_stay_exact(relay, outbox, shared, queue):
    numbers = ["123456789012345678901234567890", "9007199254740993", "0.1000000000000000000000001", "19.90"]
    insert(outbox, f'{{"queue": "{queue}", "payload": [{", ".join(numbers)}]}}')
    relay().empties(outbox)
    [task] = claim_all(shared, queue)
    assert json.loads(payload(task), parse_int=str, parse_float=str) == numbers


def test_a_row_has_the_fields_of_a_submit(relay, outbox, shared, queue):
    fields = {"queue": queue, "priority": "9007199254740993", "metadata": {"customer": "7"}, "maxAttempts": "3"}
    [name] = insert(outbox, {**fields, "priority": 9007199254740993, "current_state": "new", "claim_timeout": "2m"})
    relay().empties(outbox)
    task, expected = task_of(shared, name), {**fields, "currentState": "new", "claimTimeout": "120"}
    assert {field: task.get(field) for field in expected} == expected


def test_large_payloads_need_more_than_one_call(relay, outbox, shared, queue):
    names = insert_in_order(outbox, *[{"queue": queue, "payload_text": "x" * 1_000_000}] * 20)
    relay().empties(outbox)
    assert uuids(claim_all(shared, queue)) == names


# Repeats


def relay_row(program, url, row):
    sql(url, INSERT_AT, row)
    sql(url, "NOTIFY corndogs_outbox")
    program.empties(url)
    assert refused_rows(url) == {}


def test_a_delay_counts_from_at_also_when_the_row_is_repeated(relay, outbox, shared, queue):
    at = ago(minutes=3).replace(microsecond=0)
    program, row = relay(), [new_uuid(), json.dumps({"queue": queue, "not_before": "10m"}), at]
    for _ in range(2):
        relay_row(program, outbox, row)
        assert int(task_of(shared, row[0])["notBefore"]) == (int(at.timestamp()) + 600) * 10**9


@pytest.mark.parametrize(
    "more", [{}, {"unique_key": "7"}, {"unique_key": "7", "unique_mode": "UNIQUE_MODE_REPLACE"}], ids=len
)
def test_a_repeated_row_makes_nothing_twice(more, relay, outbox, shared, queue):
    """Neither while its task waits, nor while a worker has it, nor once it has ended."""
    program, row = relay(), [new_uuid(), json.dumps({"queue": queue, "payload": {"order": 7}, **more}), ago()]
    relay_row(program, outbox, row)
    relay_row(program, outbox, row)
    assert uuids(claim_all(shared, queue)) == [row[0]]
    relay_row(program, outbox, row)
    call(shared.port, "CompleteTask", uuid=row[0])
    relay_row(program, outbox, row)
    assert claim_all(shared, queue) == []


def test_a_repeated_batch_of_replacements_leaves_one_task_with_the_last_payload(relay, outbox, shared, queue):
    replace = {"queue": queue, "unique_key": "7", "unique_mode": "UNIQUE_MODE_REPLACE"}
    tasks = [{**replace, "uuid": new_uuid(), "payload_text": text} for text in ("first", "second", "last")]
    for _ in range(2):
        insert_in_order(outbox, *tasks)
        with relay() as program:
            program.empties(outbox)
    assert refused_rows(outbox) == {}
    assert [(task["uuid"], payload(task)) for task in claim_all(shared, queue)] == [(tasks[0]["uuid"], b"last")]


def test_a_repeated_replacement_neither_undoes_a_later_one_nor_follows_a_held_task(relay, outbox, shared, queue):
    replace = {"queue": queue, "unique_key": "7", "unique_mode": "UNIQUE_MODE_REPLACE"}
    first, second, last = ([new_uuid(), json.dumps({**replace, "payload_text": text}), ago()] for text in "abc")
    program = relay()
    for row in (first, second, last, second):
        relay_row(program, outbox, row)
    assert [payload(task) for task in claim_all(shared, queue)] == [b"c"]
    relay_row(program, outbox, second)
    assert task_of(shared, second[0]) is None


def test_a_row_whose_key_another_task_has_is_done(relay, outbox, shared, queue):
    first, _ = insert_in_order(outbox, *[{"queue": queue, "unique_key": "7"}] * 2)
    relay().empties(outbox)
    assert (uuids(claim_all(shared, queue)), refused_rows(outbox)) == ([first], {})


def test_a_relay_that_dies_between_submit_and_delete_makes_nothing_twice(relay, outbox, shared, queue):
    names = insert_in_order(outbox, *[{"queue": queue}] * 3)
    with deletes_held(outbox, "corndogs_outbox") as waiting:
        with relay() as killed:
            pids = killed.until(waiting)
        end_connections(outbox, pids)
    assert (uuids(claim_all(shared, queue)), waiting_rows(outbox)) == (names, 3)
    call(shared.port, "CompleteTask", uuid=names[0])
    relay().empties(outbox)
    assert (claim_all(shared, queue), refused_rows(outbox)) == ([], {})


# Refused rows


def test_refused_rows_get_their_reasons_and_hold_up_nobody(relay, outbox, shared, queue):
    taken = call(shared.port, "SubmitTask", queue=f"{queue}-other")["task"]["uuid"]
    bad = [
        ("object", '"hello"'),
        ("object", "[]"),
        ("object", "null"),
        ("colour", {"queue": queue, "colour": "red"}),
        ("not_before", {"queue": queue, "not_before": "soon"}),
        ("payload", {"queue": queue, "payload": {}, "payload_text": "both"}),
        ("payload", {"queue": queue, "payload_text": "x" * (2**20 + 1)}),
        ("", {"queue": queue, "payload_text": "x" * 20_000_000}),
        ("", {"queue": queue, "after": [new_uuid()]}),
        ("queue", {"queue": "q" * 300}),
    ]
    good = insert(outbox, {"queue": queue})
    sql(outbox, INSERT, [taken, json.dumps({"queue": queue})])
    words = {taken: "another request"} | {insert(outbox, task)[0]: word for word, task in bad}
    good += insert(outbox, {"queue": queue})
    relay().empties(outbox)
    reasons = refused_rows(outbox)
    assert reasons.keys() == words.keys()
    assert [
        (word, reasons[name]) for name, word in words.items() if not reasons[name] or word not in reasons[name]
    ] == []
    assert uuids(claim_all(shared, queue)) == good


def test_more_than_a_batch_of_refused_rows_holds_up_nobody(relay, outbox, shared, queue):
    *bad, good = insert_in_order(outbox, *[{"queue": queue, "max_attempts": -5}] * (BATCH + 1), {"queue": queue})
    relay().empties(outbox)
    assert (set(refused_rows(outbox)), uuids(claim_all(shared, queue))) == (set(bad), [good])


def test_a_mended_row_is_tried_again_once_its_reason_is_removed(relay, outbox, shared, queue):
    names = insert(outbox, {"queue": queue, "colour": "red"})
    program = relay()
    program.empties(outbox)
    sql(outbox, "UPDATE corndogs_outbox SET task = task - 'colour'")
    assert_relays(program, outbox, shared, queue)
    sql(outbox, "UPDATE corndogs_outbox SET refused = NULL")
    program.empties(outbox)
    assert (uuids(claim_all(shared, queue)), refused_rows(outbox)) == (names, {})


@pytest.fixture
def guard(tmp_path):
    """Writes an access file, in which the relay's token may submit to these queues and do nothing else."""
    digest = corndogs("access", "token", tmp_path / "token").strip()

    def write(*queues):
        may = f'[{{ roles = ["submit"], queues = {json.dumps(queues)} }}]'
        (tmp_path / "new.toml").write_text(f'[[caller]]\nname = "relay"\ntokens = ["{digest}"]\nmay = {may}\n')
        return (tmp_path / "new.toml").replace(tmp_path / "access.toml")

    return write


def test_a_row_for_a_forbidden_queue_is_refused_until_the_relay_has_the_right(guard, start, launch, outbox, tmp_path):
    server = start("--access", guard("mail"))
    bill, mail = insert_in_order(outbox, {"queue": "bills"}, {"queue": "mail"})
    program = launch("relay", outbox, server.port, "--token-file", tmp_path / "token")
    program.empties(outbox)
    assert list(refused_rows(outbox)) == [bill]
    assert "bills" in refused_rows(outbox)[bill]

    guard("mail", "bills")
    program.until(lambda: not sql(outbox, "UPDATE corndogs_outbox SET refused = NULL RETURNING uuid"))
    token = (tmp_path / "token").read_text().strip()
    assert all(call(server.port, "GetTask", token, uuid=name) for name in (bill, mail))


def test_it_ends_at_its_start_without_the_right_token(guard, start, launch, outbox, tmp_path):
    server = start("--access", guard("mail"))
    corndogs("access", "token", tmp_path / "unknown")
    insert(outbox, {"queue": "mail"})
    assert_ends(launch("relay", outbox, server.port), "token")
    assert_ends(launch("relay", outbox, server.port, "--token-file", tmp_path / "unknown"), "token")
    assert waiting_rows(outbox) == 1


# Full queues


def test_a_full_queue_holds_up_only_its_own_rows(relay, outbox, shared, queue):
    there = fill_up(shared, queue)
    *held_up, other = insert_in_order(outbox, *[{"queue": queue}] * (2 * BATCH + 100), {"queue": f"{queue}-other"})
    program = relay()
    program.until(lambda: waiting_rows(outbox) == len(held_up))
    assert (uuids(claim_all(shared, f"{queue}-other")), refused_rows(outbox)) == ([other], {})
    call(shared.port, "SetQueue", queue=queue, maxWaiting=0)
    program.empties(outbox)
    assert sorted(uuids(claim_all(shared, queue))) == sorted([there, *held_up])


def test_a_small_queue_gets_its_rows_as_it_has_room(relay, outbox, shared, queue):
    call(shared.port, "SetQueue", queue=queue, maxWaiting=3)
    names, claimed = insert_in_order(outbox, *[{"queue": queue}] * 6), []
    relay().until(lambda: claimed.extend(claim_all(shared, queue)) or len(claimed) == len(names))
    assert uuids(claimed) == names


@pytest.mark.parametrize("parts", [2, BATCH + 1])
def test_a_join_waits_in_the_table_while_its_parts_are_there(parts, relay, outbox, shared, queue):
    fill_up(shared, queue)
    tasks = [{"uuid": new_uuid(), "queue": queue} for _ in range(parts)]
    join = {"queue": f"{queue}-join", "after": uuids(tasks)}
    *_, name, other = insert_in_order(outbox, *tasks, join, {"queue": f"{queue}-other"})
    program = relay()
    program.until(lambda: task_of(shared, other) and waiting_rows(outbox) <= parts + 1)
    assert (waiting_rows(outbox), refused_rows(outbox)) == (parts + 1, {})
    call(shared.port, "SetQueue", queue=queue, maxWaiting=0)
    program.empties(outbox)
    assert task_of(shared, name)["join"]["left"] == str(parts)


@pytest.mark.parametrize("count", [1, BATCH + 100])
def test_waiting_joins_hold_up_nobody_not_even_in_their_own_queue(count, relay, outbox, shared, queue):
    fill_up(shared, queue)
    part = {"uuid": new_uuid(), "queue": queue}
    joins = [{"queue": f"{queue}-join", "after": [part["uuid"]]}] * count
    *_, other, same = insert_in_order(outbox, part, *joins, {"queue": f"{queue}-other"}, {"queue": f"{queue}-join"})
    program = relay()
    program.until(lambda: task_of(shared, other))
    program.until(lambda: task_of(shared, same))
    assert refused_rows(outbox) == {}


def test_a_further_part_waits_in_the_table_while_its_join_is_there(relay, outbox, shared, queue):
    fill_up(shared, queue)
    part = {"uuid": new_uuid(), "queue": queue}
    join = {"uuid": new_uuid(), "queue": f"{queue}-join", "after": [part["uuid"]]}
    insert_in_order(outbox, part, join, {"queue": f"{queue}-further", "before": [join["uuid"]]})
    [other] = insert(outbox, {"queue": f"{queue}-other"})
    program = relay()
    program.until(lambda: task_of(shared, other))
    call(shared.port, "SetQueue", queue=queue, maxWaiting=0)
    program.empties(outbox)
    assert refused_rows(outbox) == {}
    assert task_of(shared, join["uuid"])["join"]["left"] == "2"


def test_a_join_may_be_written_before_its_parts(relay, outbox, shared, queue):
    part = {"uuid": new_uuid(), "queue": queue}
    name, _ = insert_in_order(outbox, {"queue": queue, "after": [part["uuid"]]}, part)
    relay().empties(outbox)
    assert refused_rows(outbox) == {}
    assert task_of(shared, name)["join"]["left"] == "1"


# Several relays, and NOTIFY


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


def assert_hears_notify(url, server, queue):
    """Each row is written just after a look, so without NOTIFY each would wait for almost a second."""
    trips, began = 30, time.monotonic()
    with psycopg.connect(url) as link:
        for _ in range(trips):
            link.execute(INSERT, [name := new_uuid(), json.dumps({"queue": queue})])
            link.execute("NOTIFY corndogs_outbox")
            link.commit()
            assert call(server.port, "GetNextTask", queue=queue, waitMs=50_000)["task"]["uuid"] == name
    assert time.monotonic() - began < trips / 2


def test_notify_brings_a_relay_sooner_than_its_next_look(relay, outbox, shared, queue):
    relay().until_metric(POSTGRES, 1)
    assert_hears_notify(outbox, shared, queue)


# Who is away


def test_it_outlasts_a_crash_of_the_database(launch, guarded, shared, queue):
    url = create_table(guarded.new_database())
    fill_up(shared, f"{queue}-full")
    insert_in_order(url, {"queue": f"{queue}-full"}, age_s=3600)
    program = launch("relay", url, shared.port)
    program.until(lambda: program.metric("lag_seconds") >= 3600)
    said = program.said()
    guarded.crash()
    try:
        program.until_metric(POSTGRES, 0)
        lag = program.metric("lag_seconds")
        program.until(lambda: program.metric("lag_seconds") > max(lag, 3600) and program.said() != said)
    finally:
        guarded.start()
    program.until_metric(POSTGRES, 1)
    claim_all(shared, f"{queue}-full")
    program.empties(url)
    assert_hears_notify(url, shared, queue)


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


# Running it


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


# How the database is named


def test_forms_of_the_databases_name(launch, outbox, shared, queue):
    parts = conninfo_to_dict(outbox)
    forms = [
        make_conninfo(**parts),
        outbox.replace("postgresql:", "postgres:"),
        outbox.replace("postgresql:", "postgresql+psycopg:"),
        f"{outbox}?schema=public&connection_limit=5&pool_timeout=10",
        f"{outbox}?sslmode=disable&connect_timeout=30&application_name=shop",
    ]
    for form in forms:
        with launch("relay", form, shared.port) as program:
            assert_relays(program, outbox, shared, queue)


def test_a_socket_names_the_database(launch, postgres, outbox, shared, queue):
    form = make_conninfo(outbox, host=str(postgres.home))
    assert_relays(launch("relay", form, shared.port), outbox, shared, queue)


@pytest.mark.parametrize("schema", ["shop", "MyShop"])
def test_the_table_may_be_in_a_schema(schema, launch, outbox, shared, queue):
    sql(outbox, f'CREATE SCHEMA "{schema}"')
    insert(outbox, {"queue": queue})
    named = create_table(f"{outbox}?schema={schema}")
    inside = make_conninfo(outbox, options=f'-csearch_path="{schema}"')
    assert_relays(launch("relay", named, shared.port), inside, shared, queue)
    assert waiting_rows(outbox) == 1


@pytest.fixture(scope="module")
def certificates(tmp_path_factory):
    """A directory with a CA, what it has issued, and another CA."""
    home, authority = tmp_path_factory.mktemp("certificates"), trustme.CA()
    authority.cert_pem.write_to_path(home / "ca.crt")
    trustme.CA().cert_pem.write_to_path(home / "other.crt")
    for name, host in [("server", "127.0.0.1"), ("client", "relay.example")]:
        issued = authority.issue_cert(host, common_name="certified" if name == "client" else None)
        issued.cert_chain_pems[0].write_to_path(home / f"{name}.crt")
        issued.private_key_pem.write_to_path(home / f"{name}.key")
        (home / f"{name}.key").chmod(0o600)
    return home


@pytest.fixture(scope="module")
def guarded(postgres, certificates):
    """A PostgreSQL with TLS, whose users need a password, TLS, or a certificate."""
    rules = [
        "host all keyed 127.0.0.1/32 scram-sha-256",
        "hostssl all certified 127.0.0.1/32 cert",
        "hostnossl all certified,encrypted 127.0.0.1/32 reject",
    ]
    files = {name: (certificates / name).read_bytes() for name in ("server.crt", "server.key", "ca.crt")}
    with Postgres(*postgres.settings, "ssl=on", "ssl_ca_file=ca.crt", rules=rules, files=files) as server:
        for user in ("keyed", "certified", "encrypted"):
            sql(server.url(), f"CREATE ROLE {user} LOGIN SUPERUSER PASSWORD $${PASSWORD}$$")
        create_table(server.url())
        yield server


def with_password(url, password):
    """The ways to give a password: `--postgres`, and variables."""
    plain, quoted = as_user(url, "keyed"), urllib.parse.quote(password, safe="")
    inside = as_user(url, f"keyed:{quoted}")
    return [
        (inside, {}),
        (f"{inside}?sslmode=disable", {}),
        (f"{plain}?password={quoted}", {}),
        (make_conninfo(plain, password=password), {}),
        (None, {"CORNDOGS_POSTGRES": inside}),
        (plain, {"PGPASSWORD": password}),
    ]


def test_ways_to_give_a_password(launch, guarded, shared, queue):
    for form, variables in with_password(guarded.url(), PASSWORD):
        with launch("relay", form, shared.port, **variables) as program:
            assert_relays(program, guarded.url(), shared, queue)
        assert SECRET not in program.said()


def test_it_ends_at_its_start_without_the_right_password(launch, guarded, shared):
    for form, variables in [*with_password(guarded.url(), f"wrong {PASSWORD}"), (as_user(guarded.url(), "keyed"), {})]:
        program = launch("relay", form, shared.port, **variables)
        assert_ends(program, "password")
        assert SECRET not in program.said()


def test_no_mistake_shows_the_password(launch, guarded, shared):
    url, pairs = as_user(guarded.url(), f"keyed:{SECRET}"), make_conninfo(guarded.url(), user="keyed")
    forms = [
        f"{url}?sslmode=often",
        f"{url}?sslmode=verify-full&sslrootcert=missing.crt",
        url.replace("postgresql:", "mysql:"),
    ]
    for form in [*forms, f"{pairs} password='{SECRET}", f"{pairs} password=open {SECRET}"]:
        program = launch("relay", form, shared.port)
        assert program.exit_code() in (1, 2)
        assert SECRET not in program.said()
    helped = launch("relay", None, shared.port, "--help", CORNDOGS_POSTGRES=url)
    assert helped.exit_code() == 0
    assert SECRET not in helped.said()


@pytest.mark.parametrize(
    ("user", "query"),
    [
        ("encrypted", "application_name=default"),
        ("encrypted", "sslmode=require"),
        ("encrypted", "sslmode=verify-full&sslrootcert={0}/ca.crt"),
        ("certified", "sslmode=require&sslcert={0}/client.crt&sslkey={0}/client.key"),
        ("certified", "sslmode=verify-full&sslrootcert={0}/ca.crt&sslcert={0}/client.crt&sslkey={0}/client.key"),
    ],
)
def test_tls(user, query, launch, guarded, certificates, shared, queue):
    url = f"{as_user(guarded.url(), user)}?{query.format(certificates)}"
    assert_relays(launch("relay", url, shared.port), guarded.url(), shared, queue)


def test_the_systems_cas_count_where_no_file_is_named(launch, guarded, certificates, shared, queue):
    url = f"{guarded.url()}?sslmode=verify-full"
    program = launch("relay", url, shared.port, SSL_CERT_FILE=str(certificates / "ca.crt"))
    assert_relays(program, guarded.url(), shared, queue)


@pytest.mark.parametrize(
    ("user", "host", "query"),
    [
        ("encrypted", "127.0.0.1", "sslmode=verify-full&sslrootcert={0}/other.crt"),
        ("encrypted", "127.0.0.1", "sslmode=verify-full"),
        ("encrypted", "localhost", "hostaddr=127.0.0.1&sslmode=verify-full&sslrootcert={0}/ca.crt"),
        ("certified", "127.0.0.1", "sslmode=require"),
    ],
)
def test_it_does_not_start_with_a_wrong_certificate(user, host, query, launch, guarded, certificates, shared):
    url = f"{as_user(guarded.url(), user).replace('127.0.0.1', host)}?{query.format(certificates)}"
    assert_ends(launch("relay", url, shared.port), "certificate")


def test_it_does_not_start_without_the_tls_that_is_required(launch, outbox, shared):
    assert_ends(launch("relay", f"{outbox}?sslmode=require", shared.port), "TLS")


# The measurements, with small numbers


@pytest.mark.usefixtures("postgres")
def test_exactly_the_committed_orders_have_a_task_although_everything_is_killed(tmp_path):
    assert set(orders.kills(tmp_path, 600)) == set(orders.ROUND)


@pytest.mark.usefixtures("postgres")
@pytest.mark.parametrize(("measure", "number"), [(orders.latency, 20), (orders.rate, 800)], ids=["latency", "rate"])
def test_a_measurement_runs(measure, number, tmp_path):
    measure(tmp_path, number)


def test_a_frozen_relay_loses_its_batch_and_goes_on_when_it_wakes(frozen, launch, shared, queue):
    with launch("relay", frozen.url, shared.port) as other:
        other.empties(frozen.url)
    frozen.relay.process.send_signal(signal.SIGCONT)
    assert_relays(frozen.relay, frozen.url, shared, queue)
    assert sorted(uuids(claim_all(shared, "frozen"))) == sorted(frozen.names)


def test_a_row_in_another_encoding_or_above_the_limit_holds_up_nobody(launch, postgres, shared, queue):
    name = f"old_{uuid.uuid4().hex[:8]}"
    sql(postgres.url(), f"CREATE DATABASE {name} TEMPLATE template0 ENCODING 'SQL_ASCII' LOCALE 'C'")
    url = create_table(postgres.url(name) + "?client_encoding=UTF8")
    odd, huge = new_uuid(), new_uuid()
    texts = {odd: r"E'Espa\xf1a'", huge: "repeat('x', 17000000)"}
    for row, text in texts.items():
        sql(url, f"INSERT INTO corndogs_outbox VALUES ('{row}', jsonb_build_object('payload_text', {text}))")
    good = insert(url, {"queue": queue})
    launch("relay", url, shared.port).empties(url)
    assert uuids(claim_all(shared, queue)) == good
    assert refused_rows(url) == {odd: "task: must be in UTF-8", huge: "task: at most 16777216 bytes of JSON"}


def test_it_says_what_keeps_rows_in_the_table(launch, outbox, shared, queue):
    user = f"relay_{uuid.uuid4().hex[:8]}"
    sql(outbox, f"CREATE USER {user}; GRANT ALL ON corndogs_outbox TO {user}")
    sql(outbox, "ALTER TABLE corndogs_outbox ENABLE ROW LEVEL SECURITY, ALTER at DROP NOT NULL")
    blind = launch("relay", as_user(outbox, user), shared.port)
    blind.until(lambda: "row-level security" in blind.said() and "NULL" in blind.said())
    fill_up(shared, queue)
    insert(outbox, {"queue": queue})
    owner = launch("relay", outbox, shared.port)
    owner.until(lambda: f'queue "{queue}" is full' in owner.said())
    assert "row-level security" not in owner.said()
