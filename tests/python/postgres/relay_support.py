"""Helpers for the relay's tests."""

import datetime
import json
import random
import subprocess
import time
import uuid

import psycopg
from databases import sql
from relays import INSERT, INSERT_AT, call, claim_all, insert, uuids
from seeds import SEED
from servers import BINARY, PATIENCE, environment

BATCH = 500
POSTGRES, CORNDOGS = 'reaches{peer="postgres"}', 'reaches{peer="corndogs"}'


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
        link.cursor().executemany(INSERT_AT, random.Random(SEED).sample(rows, len(rows)))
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
