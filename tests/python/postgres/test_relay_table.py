"""Tables and rows that must not block the relay or the application, or lose a delay."""

import re
from pathlib import Path

import psycopg
import pytest
from databases import Postgres, sql
from relay_support import POSTGRES, as_user, assert_ends, assert_relays, insert_in_order, new_uuid
from relays import INSERT, Program, call, claim_all, create_table, insert, refused_rows, uuids, waiting_rows
from servers import Server


def test_row_that_is_not_convertible_to_utf8_is_rejected(launch, postgres: Postgres, shared: Server, queue: str) -> None:
    sql(postgres.url(), "CREATE DATABASE western ENCODING 'WIN1252' LOCALE 'C' TEMPLATE template0")
    url = create_table(postgres.url("western"))
    names = insert_in_order(url, *[{"queue": queue}] * 5)
    corrupt = (
        r"UPDATE corndogs_outbox SET task = task || jsonb_build_object('payload_text', E'\xc3\x81') WHERE uuid::text = ANY(%s)"
    )
    sql(url, corrupt, [names[1::2]])
    launch("relay", url, shared.port).empties(url)
    assert uuids(claim_all(shared, queue)) == names[::2]
    assert all("0x81" in refused_rows(url)[name] for name in names[1::2])


def test_number_of_seconds_in_not_before_is_rejected(relay, outbox: str, queue: str) -> None:
    [name] = insert(outbox, {"queue": queue, "not_before": 90})
    relay().empties(outbox)
    assert "90s" in refused_rows(outbox)[name]


def test_timestamp_without_zone_requires_utc(launch, outbox: str, shared: Server, queue: str) -> None:
    sql(outbox, "ALTER TABLE corndogs_outbox ALTER at TYPE timestamp")
    for zone in ("America/New_York", "Europe/London"):
        assert_ends(launch("relay", outbox, shared.port, PGOPTIONS=f"-ctimezone={zone}"), "TYPE timestamptz")
    program = launch("relay", outbox, shared.port, PGOPTIONS="-ctimezone=UTC")
    assert_relays(program, outbox, shared, queue)
    program.until(lambda: "has no time zone" in program.said())


def test_create_table_needs_no_lock_or_ownership_if_nothing_is_missing(outbox: str) -> None:
    sql(outbox, "CREATE ROLE unprivileged LOGIN")
    with psycopg.connect(outbox) as application:
        application.execute(INSERT, [new_uuid(), "{}"])
        create_table(outbox)
        create_table(as_user(outbox, "unprivileged"))
    sql(outbox, "DROP INDEX corndogs_outbox_waiting")
    assert sql(create_table(outbox), "SELECT 'corndogs_outbox_waiting'::regclass")


def test_row_that_cannot_be_deleted_is_submitted_once(launch, outbox: str, shared: Server, queue: str) -> None:
    sql(outbox, "CREATE ROLE restricted LOGIN; GRANT ALL ON corndogs_outbox TO restricted")
    sql(outbox, "ALTER TABLE corndogs_outbox ENABLE ROW LEVEL SECURITY")
    for command in ("SELECT", "UPDATE"):
        sql(outbox, f"CREATE POLICY may_{command} ON corndogs_outbox FOR {command} USING (true)")
    [name] = insert(outbox, {"queue": queue})
    program = launch("relay", as_user(outbox, "restricted"), shared.port)
    program.until_metric("refused_total", 1)
    assert "row-level security" in refused_rows(outbox)[name]
    assert (program.metric("submitted_total"), uuids(claim_all(shared, queue))) == (0, [name])


def peak_memory(program: Program) -> int:
    [kib] = re.findall(r"VmHWM:\s*(\d+)", Path(f"/proc/{program.process.pid}/status").read_text(encoding="utf-8"))
    return int(kib) << 10


@pytest.mark.skipif(not Path("/proc").exists(), reason="optional: needs Linux")
def test_large_rows_are_not_all_held_in_memory(relay, outbox: str, queue: str) -> None:
    program, rows, size = relay(), 50, 2_000_000
    program.until_metric(POSTGRES, 1)
    # Small rows make the relay fetch as many as possible.
    insert(outbox, *[{"queue": queue}] * 100)
    program.empties(outbox)
    before = peak_memory(program)
    sql(
        outbox,
        f"INSERT INTO corndogs_outbox SELECT gen_random_uuid(), to_jsonb(repeat('x', {size})) FROM generate_series(1, {rows})",
    )
    program.until_metric("refused_total", rows)
    assert peak_memory(program) - before < rows * size


def test_full_group_delays_only_its_own_rows(relay, outbox: str, shared: Server, queue: str) -> None:
    call(shared.port, "SetQueue", queue=queue, groupBy="customer", maxWaitingPerGroup=1)
    first, second, other = insert_in_order(outbox, *({"queue": queue, "metadata": {"customer": name}} for name in "aab"))
    program = relay()
    program.until(lambda: waiting_rows(outbox) == 1)
    assert sql(outbox, "SELECT uuid::text FROM corndogs_outbox") == [(second,)]
    claimed = claim_all(shared, queue)
    program.empties(outbox)
    assert sorted(uuids(claimed + claim_all(shared, queue))) == sorted([first, second, other])
