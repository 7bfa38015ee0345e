"""Rows that the server rejects, or that wait for a full queue, block no other rows."""

import json
import uuid

import pytest
from databases import sql
from relay_support import BATCH, as_user, assert_ends, assert_relays, corndogs, insert_in_order, new_uuid
from relays import INSERT, call, claim_all, create_table, fill_up, insert, refused_rows, task_of, uuids, waiting_rows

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
    words = {taken: "a different request"} | {insert(outbox, task)[0]: word for word, task in bad}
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
    assert refused_rows(url) == {odd: "task: must be valid UTF-8", huge: "task: at most 16777216 bytes of JSON"}


# Full queues


def test_a_full_queue_holds_up_only_its_own_rows(relay, outbox, shared, queue):
    there = fill_up(shared, queue)
    *held_up, other = insert_in_order(outbox, *[{"queue": queue}] * (2 * BATCH + 100), {"queue": f"{queue}-other"})
    program = relay()
    program.until(lambda: waiting_rows(outbox) == len(held_up))
    assert (uuids(claim_all(shared, f"{queue}-other")), refused_rows(outbox)) == ([other], {})
    call(shared.port, "SetQueue", queue=queue, maxWaiting=-1)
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
    call(shared.port, "SetQueue", queue=queue, maxWaiting=-1)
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
    call(shared.port, "SetQueue", queue=queue, maxWaiting=-1)
    program.empties(outbox)
    assert refused_rows(outbox) == {}
    assert task_of(shared, join["uuid"])["join"]["left"] == "2"


def test_a_join_may_be_written_before_its_parts(relay, outbox, shared, queue):
    part = {"uuid": new_uuid(), "queue": queue}
    name, _ = insert_in_order(outbox, {"queue": queue, "after": [part["uuid"]]}, part)
    relay().empties(outbox)
    assert refused_rows(outbox) == {}
    assert task_of(shared, name)["join"]["left"] == "1"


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
