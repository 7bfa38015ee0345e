"""What docs/operations/import.md says, with a real PostgreSQL that has the original's tables."""

import random
import re
import signal

import original_schema
import outbox_workload
import psycopg
import pytest
from databases import deletes_held, end_connections, sql
from original_schema import PARKED, add, row
from relays import call, claim_all, fill_up, payload, task_of, uuids
from seeds import SEED
from servers import ROOT


@pytest.fixture
def old(database):
    """The URL of the original's database."""
    return original_schema.create_tables(database)


@pytest.fixture
def worker(old):
    """An old worker's connection."""
    with psycopg.connect(old, autocommit=True) as link:
        yield link


@pytest.fixture
def importer(launch, old, shared):
    return lambda *options: launch("import", old, shared.port, *options)


def until_left(program, old, names):
    program.until(lambda: set(uuids(original_schema.rows(old))) == set(names))


def test_an_empty_table_is_imported_at_once(importer):
    assert importer().exit_code() == 0


def test_a_database_without_the_table_is_an_error(launch, database, shared):
    program = launch("import", database, shared.port)
    assert program.exit_code() == 1
    assert "tasks" in program.said()


def test_the_variable_names_the_database(launch, old, shared, queue):
    names = add(old, row(queue))
    assert launch("import", None, shared.port, CORNDOGS_POSTGRES=old).exit_code() == 0
    assert uuids(claim_all(shared, queue)) == names


def test_a_task_keeps_its_fields(importer, old, shared, queue):
    states = {"current_state": "new", "auto_target_state": "sending"}
    [name] = add(old, row(queue, **states, priority=-7, timeout=900, payload=bytes(range(256))))
    assert importer().exit_code() == 0
    assert original_schema.count(old) == 0
    [task] = claim_all(shared, queue, "new")
    assert (task["uuid"], task["currentState"], task["autoTargetState"]) == (name, "sending", "new")
    assert (task["priority"], task["timeout"], payload(task)) == ("-7", "900", bytes(range(256)))


def test_a_timeout_is_the_lease_and_does_not_strand_a_task_that_waits(importer, old, shared, queue):
    [name] = add(old, row(queue, timeout=30))
    assert importer().exit_code() == 0
    assert "expiresAt" not in task_of(shared, name)
    [task] = claim_all(shared, queue)
    assert (task["currentState"], task["timeout"]) == ("submitted-working", "30")


def test_no_priority_and_no_payload(importer, old, shared, queue):
    names = add(old, row(queue, priority=None, payload=None))
    assert importer().exit_code() == 0
    [task] = claim_all(shared, queue)
    assert (uuids([task]), task.get("priority", "0"), payload(task)) == (names, "0", b"")


def test_times_begin_anew_and_the_archive_stays(importer, old, worker, shared, queue):
    done, live = add(old, row(queue), row(queue, submit_time=10**18, update_time=10**18))
    original_schema.complete(worker, done)
    before = call(shared.port, "SubmitTask", queue=queue)["task"]
    assert importer().exit_code() == 0
    assert int(task_of(shared, live)["submitTime"]) >= int(before["submitTime"])
    assert (original_schema.archived(old), task_of(shared, done)) == ([done], None)


def test_tasks_come_in_the_order_in_which_old_workers_would_have_got_them(importer, old, shared, queue):
    chance = random.Random(SEED)
    times = chance.sample(range(10**18, 10**18 + 10**6), 1300)
    add(old, *(row(queue, priority=chance.randrange(-1, 2), update_time=one) for one in times))
    expected = [name for (name,) in sql(old, "SELECT uuid::text FROM tasks ORDER BY priority DESC, update_time")]
    assert importer().exit_code() == 0
    assert uuids(claim_all(shared, queue)) == expected


def test_a_task_comes_after_those_of_its_priority_that_are_there(importer, old, shared, queue):
    same, higher = add(old, row(queue), row(queue, priority=1))
    there = call(shared.port, "SubmitTask", queue=queue)["task"]["uuid"]
    assert importer().exit_code() == 0
    assert uuids(claim_all(shared, queue)) == [higher, there, same]


def test_large_payloads_need_more_than_one_call(importer, old, shared, queue):
    names = add(old, *(row(queue, payload=b"x" * 1_000_000) for _ in range(20)))
    assert importer().exit_code() == 0
    assert uuids(claim_all(shared, queue)) == names


def test_held_rows_stay_until_they_are_free(importer, old, worker, shared, queue):
    done, given_back, timed_out, free = add(old, row(queue), row(queue), row(queue, timeout=600), row(queue))
    held = [original_schema.claim(worker, queue) for _ in range(3)]
    before = original_schema.rows(old)[:3]
    program = importer()
    until_left(program, old, held)
    program.until(lambda: "submitted-working" in program.said())
    assert original_schema.rows(old) == before
    assert uuids(claim_all(shared, queue)) == [free]

    original_schema.complete(worker, done)
    original_schema.update(worker, given_back, "submitted", "submitted-working")
    until_left(program, old, [timed_out])
    original_schema.time_out(old, later_s=601)
    assert program.exit_code() == 0
    assert uuids(claim_all(shared, queue)) == [given_back, timed_out]


def test_a_row_that_is_being_claimed_stays(importer, old, worker, shared, queue):
    claimed, free = add(old, row(queue), row(queue))
    with worker.transaction():
        assert original_schema.claim(worker, queue) == claimed
        program = importer()
        until_left(program, old, [claimed])
    original_schema.complete(worker, claimed)
    assert program.exit_code() == 0
    assert uuids(claim_all(shared, queue)) == [free]


def test_the_documents_statement_frees_the_rows_of_a_worker_that_is_gone(importer, old, worker, shared, queue):
    names = add(old, row(queue))
    original_schema.claim(worker, queue)
    [statement] = re.findall(r"`(UPDATE tasks .*)`", (ROOT / "docs" / "operations" / "import.md").read_text(encoding="utf-8"))
    sql(old, statement)
    assert importer().exit_code() == 0
    assert uuids(claim_all(shared, queue)) == names


def test_states_with_targets_of_their_own_must_be_named(importer, old, worker, shared, queue):
    ready, paid, held, _ = add(old, *(row(queue) for _ in range(4)))
    for name, state in [(held, "ready"), (ready, "ready"), (paid, "paid")]:
        original_schema.update(worker, name, state, "sending")
    assert original_schema.claim(worker, queue, "ready") == held
    with importer() as unnamed:
        until_left(unnamed, old, [ready, paid, held])
        unnamed.until(lambda: "ready" in unnamed.said())

    named = importer("--state", "ready", "--state", "paid")
    until_left(named, old, [held])
    original_schema.complete(worker, held)
    assert named.exit_code() == 0
    for name, state in [(ready, "ready"), (paid, "paid")]:
        assert [(task["uuid"], task["currentState"]) for task in claim_all(shared, queue, state)] == [(name, "sending")]


def test_refused_rows_stay_as_they_were_and_the_others_move(importer, old, shared, queue):
    taken = call(shared.port, "SubmitTask", queue=f"{queue}-other")["task"]["uuid"]
    first = row(queue)
    large = row(queue, payload=b"x" * (2**20 + 1), timeout=45, priority=None, current_state="a", auto_target_state="b")
    refused = [large, row(queue, payload=b"x" * 20_000_000), row(queue, uuid=taken), row("q" * 300, payload=None)]
    last = row(queue)
    add(old, first, *refused, last)
    program = importer()
    assert program.exit_code() == 1
    assert original_schema.rows(old) == refused
    assert all(part in program.said() for part in ["payload", *uuids(refused)])
    assert uuids(claim_all(shared, queue)) == uuids([first, last])


def test_a_full_queue_holds_up_only_its_own_rows(importer, old, shared, queue):
    there = fill_up(shared, queue)
    held_up = add(old, *(row(queue) for _ in range(1100)))
    others = add(old, row(f"{queue}-other"))
    program = importer()
    until_left(program, old, held_up)
    assert uuids(claim_all(shared, f"{queue}-other")) == others
    call(shared.port, "SetQueue", queue=queue, maxWaiting=-1)
    assert program.exit_code() == 0
    assert uuids(claim_all(shared, queue)) == [there, *held_up]


def test_a_small_queue_gets_its_rows_as_it_has_room(importer, old, shared, queue):
    call(shared.port, "SetQueue", queue=queue, maxWaiting=3)
    names, claimed = add(old, *(row(queue) for _ in range(7))), []
    program = importer()
    program.until(lambda: claimed.extend(claim_all(shared, queue)) or len(claimed) == len(names))
    assert program.exit_code() == 0
    assert uuids(claimed) == names


def end_before_its_delete(importer, old, how):
    with deletes_held(old, "tasks") as waiting:
        program = importer()
        pids = program.until(waiting)
        program.process.send_signal(how)
        end_connections(old, pids)
        program.exit_code()


@pytest.mark.parametrize("how", [signal.SIGKILL, signal.SIGTERM], ids=["killed", "ended"])
def test_it_goes_on_with_the_rows_that_it_had_taken(how, importer, old, worker, shared, queue):
    names = add(old, row(queue, timeout=30), row(queue, current_state="new", auto_target_state="sending"))
    end_before_its_delete(importer, old, how)
    assert [one["current_state"] for one in original_schema.rows(old)] == [PARKED, PARKED]
    assert original_schema.claim(worker, queue) is None
    [task] = claim_all(shared, queue)
    call(shared.port, "CompleteTask", uuid=task["uuid"])

    assert importer().exit_code() == 0
    assert original_schema.count(old) == 0
    assert uuids([task, *claim_all(shared, queue), *claim_all(shared, queue, "new")]) == names


def test_the_old_servers_timeouts_leave_taken_rows_alone(importer, old, worker, shared, queue):
    names = add(old, row(queue, timeout=30))
    end_before_its_delete(importer, old, signal.SIGKILL)
    original_schema.time_out(old, later_s=3600)
    assert [one["current_state"] for one in original_schema.rows(old)] == [PARKED]
    assert importer().exit_code() == 0
    assert uuids(claim_all(shared, queue)) == names


def test_two_importers_move_each_task_once(importer, old, shared, queue):
    names = add(old, *(row(queue) for _ in range(2000)))
    assert [program.exit_code() for program in [importer(), importer()]] == [0, 0]
    assert sorted(uuids(claim_all(shared, queue))) == sorted(names)


@pytest.mark.usefixtures("postgres")
def test_each_task_is_in_one_place_although_the_importer_is_killed_again_and_again(tmp_path):
    assert outbox_workload.imports(tmp_path, 5000) > 0
