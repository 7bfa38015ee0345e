"""Relays a backlog from behind PgBouncer, through nginx and then HAProxy, and checks that each row becomes exactly one task.

In each run, the cluster's leader is killed after a quarter of the rows. After half of them, PostgreSQL fails over to a
standby that has missed all deletes, so the relay submits those rows a second time.

python benches/outbox_proxies.py BINARY ROWS [--pool-mode transaction]
"""

import argparse
import contextlib
import os
import sys
import tempfile
import time
from collections import Counter
from pathlib import Path

parser = argparse.ArgumentParser(description=__doc__)
parser.add_argument("binary", type=Path)
parser.add_argument("rows", type=int)
parser.add_argument("--pool-mode", choices=["session", "transaction"], default="session")
OPTIONS = parser.parse_args()
# `servers` reads this when it is imported.
os.environ["CORNDOGS_BIN"] = str(OPTIONS.binary.resolve())
sys.path.append(str(Path(__file__).resolve().parents[1] / "tests" / "python" / "support"))

from databases import Postgres, sql
from proxies import haproxy, nginx, pgbouncer, pooled_url
from relays import Program, call, create_table, payload, refused_rows, waiting_rows
from servers import PATIENCE, Cluster

PROXIES = {"nginx": nginx, "HAProxy": haproxy}
# A batch of these rows exceeds nginx's request size limit. Each payload starts with its row's uuid.
BACKLOG = """INSERT INTO corndogs_outbox (uuid, task)
    SELECT id, jsonb_build_object('queue', 'mail', 'payload_text', rpad(id::text, 2200))
    FROM (SELECT gen_random_uuid() AS id FROM generate_series(1, %s)) AS ids RETURNING uuid::text"""


def wait_for_backlog(relay: Program, url: str, rows: int) -> int:
    """Waits until at most this many rows remain, and returns their number. Fails if the relay stops making progress."""
    previous, deadline = None, 0.0
    while (remaining := waiting_rows(url)) > rows:
        if remaining != previous:
            previous, deadline = remaining, time.monotonic() + PATIENCE
        assert time.monotonic() < deadline, f"stalled with {remaining} rows:\n{relay.said()}"
        time.sleep(min(0.5, remaining / 200_000))
    return remaining


def count_tasks_by_row(port: int) -> Counter[str]:
    counts: Counter[str] = Counter()
    while tasks := call(port, "GetNextTasks", next={"queue": "mail"}, maxTasks=1000).get("tasks"):
        counts.update(payload(task).decode().strip() for task in tasks)
    return counts


def measure(proxy_name: str, rows: int, pool_mode: str) -> bool:
    with contextlib.ExitStack() as stack:
        home = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        primary = stack.enter_context(Postgres())
        expected = Counter(name for (name,) in sql(create_table(primary.url()), BACKLOG, [rows]))
        standby = stack.enter_context(Postgres(copy_of=primary))
        cluster = Cluster(home)
        stack.callback(cluster.stop)
        pooler = stack.enter_context(pgbouncer(primary.port, "postgres", f"pool_mode = {pool_mode}"))
        proxy = stack.enter_context(PROXIES[proxy_name](cluster.ports))
        leader, began = cluster.leader(), time.monotonic()
        relay = stack.enter_context(Program(home, "relay", pooled_url(pooler), proxy.port))

        at_kill = wait_for_backlog(relay, primary.url(), rows * 3 // 4)
        cluster.kill(leader)
        at_failover = wait_for_backlog(relay, primary.url(), min(rows // 2, max(at_kill - 1, 0)))
        primary.crash()
        sql(standby.url(), "SELECT pg_promote()")
        pooler.reconfigure(f"port={primary.port}", f"port={standby.port}")
        wait_for_backlog(relay, standby.url(), 0)
        elapsed = time.monotonic() - began

        found = count_tasks_by_row(cluster.ports[cluster.leader()])
        print(relay.said(), file=sys.stderr)
        print(
            f"{proxy_name}, PgBouncer in {pool_mode} mode: {rows} rows in {elapsed:.1f} s; "
            f"{at_kill} left when the leader was killed, {at_failover} at PostgreSQL's failover; {found.total()} tasks, "
            f"{(expected - found).total()} lost, {(found - expected).total()} duplicated, {len(refused_rows(standby.url()))} rejected"
        )
        return found == expected and at_failover > 0


if __name__ == "__main__":
    results = [measure(name, OPTIONS.rows, OPTIONS.pool_mode) for name in PROXIES]
    sys.exit(0 if all(results) else 1)
