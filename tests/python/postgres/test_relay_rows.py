"""The outbox table, and the tasks that the relay makes of its rows."""

import json

import psycopg
from databases import sql, value
from relay_support import BATCH, assert_relays, insert_in_order, new_uuid
from relays import INSERT, claim_all, create_table, insert, payload, task_of, uuids, waiting_rows

PLAIN_TABLE = """CREATE TABLE corndogs_outbox
    (uuid uuid PRIMARY KEY, task jsonb NOT NULL, at timestamptz NOT NULL DEFAULT now(), refused text)"""


# The table


def layout(url):
    columns = """SELECT column_name, data_type, is_nullable, column_default FROM information_schema.columns
        WHERE table_name = 'corndogs_outbox' ORDER BY ordinal_position"""
    return sql(url, columns), sql(url, "SELECT indexdef FROM pg_indexes WHERE tablename = 'corndogs_outbox' ORDER BY 1")


def test_the_table_that_is_printed_is_the_one_that_is_made(postgres, outbox):
    columns, indexes = layout(outbox)
    assert (columns, indexes) == layout(create_table(postgres.new_database()))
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
