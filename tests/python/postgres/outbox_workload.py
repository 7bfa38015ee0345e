"""Workloads for the outbox and the import: whether each order has one task while everything is killed, how soon, and at what cost.

The tests run them with small numbers, and benches/outbox.py with large ones.
"""

import contextlib
import http.client
import json
import multiprocessing
import random
import re
import statistics
import subprocess
import threading
import time
import uuid
from collections import Counter
from concurrent.futures import ThreadPoolExecutor

import original_schema
import psycopg
from databases import PROGRAMS, Postgres, sql, value
from relays import Program, call, claim_all, create_table, payload, until, uuids
from seeds import SEED
from servers import Cluster, Server, metric

ORDERS = "CREATE TABLE orders (number bigint PRIMARY KEY, mail uuid NOT NULL)"
CHANCE = random.Random(SEED)
SUBMITTERS = 4
# Even a few orders take so long, so that kills meet them.
LEAST_S = 3
ROUND = ["submitter", "relay"] * 3 + ["database"] + ["submitter", "relay"] * 3 + ["leader"]
BETWEEN_KILLS_S = 0.5
LEASE_S = 5
ORDERS_PER_S = 50
CLIENTS = 8
# A mail whose payload has about 128 bytes.
MAIL = "jsonb_build_object('queue', 'mail', 'payload', jsonb_build_object('order', {}, 'text', repeat('x', 100)))"

# A fork would copy the threads' locks, and a new Python takes longer to start than most submitters live.
PROCESSES = multiprocessing.get_context("forkserver")
PROCESSES.set_forkserver_preload(["psycopg", "pytest"])


def new_shop(postgres):
    url = create_table(postgres.new_database())
    sql(url, ORDERS)
    return url


@contextlib.contextmanager
def stopping(server):
    try:
        yield server
    finally:
        server.stop()


@contextlib.contextmanager
def meanwhile(*steps):
    """Repeats each step in a thread of its own, until the block ends."""
    over = threading.Event()

    def repeat(step):
        while not over.is_set():
            step()

    with ThreadPoolExecutor(len(steps)) as pool:
        threads = [pool.submit(repeat, step) for step in steps]
        try:
            yield
        finally:
            over.set()
            for thread in threads:
                thread.result()


def write_order(link, number, notifies):
    """Begins a transaction with an order and its mail, in one round trip, and leaves it open."""
    mail, task = uuid.uuid4(), json.dumps({"queue": "mail", "payload": {"order": number}})
    statements = f"""BEGIN; INSERT INTO orders VALUES ({number}, '{mail}');
        INSERT INTO corndogs_outbox (uuid, task) VALUES ('{mail}', '{task}');"""
    link.execute(statements + ("NOTIFY corndogs_outbox" if notifies else ""))


def order_of(task):
    return json.loads(payload(task))["order"]


def is_rolled_back(number):
    return number % 10 == 9


def submit_share(url, share, orders):
    """Goes on after the last order of its share that was committed."""
    last = "SELECT number FROM orders WHERE mod(number, %s) = %s ORDER BY number DESC LIMIT 1"
    with psycopg.connect(url, autocommit=True) as link:
        (done,) = link.execute(last, [SUBMITTERS, share]).fetchone() or [share - SUBMITTERS]
        for number in range(done + SUBMITTERS, orders, SUBMITTERS):
            write_order(link, number, notifies=CHANCE.random() < 0.01)
            time.sleep(LEAST_S * SUBMITTERS / orders)
            (link.rollback if is_rolled_back(number) else link.commit)()


def submitter(url, share, orders):
    while True:
        # The commit of a killed submitter may end after the next has looked.
        with contextlib.suppress(psycopg.OperationalError, psycopg.errors.UniqueViolation):
            return submit_share(url, share, orders)
        time.sleep(0.05)


class Shop:
    """Submitters, a relay at each node, and a worker. What is killed is started again."""

    def __init__(self, home, postgres, cluster, orders):
        self.home, self.postgres, self.cluster, self.orders = home, postgres, cluster, orders
        self.url = new_shop(postgres)
        self.kills = Counter()
        # How often each task was claimed; one that was made again has another submit_time.
        self.claims = Counter()
        self.relays = [self.new_relay(node) for node in range(3)]
        self.submitters = [self.new_submitter(share) for share in range(SUBMITTERS)]

    def new_relay(self, node):
        return Program(self.home, "relay", self.url, self.cluster.ports[node])

    def new_submitter(self, share):
        process = PROCESSES.Process(target=submitter, args=(self.url, share, self.orders), daemon=True)
        process.start()
        return process

    def busy_shares(self):
        return [share for share, process in enumerate(self.submitters) if process.is_alive()]

    def kill(self, kind):
        if kind != "submitter" or self.busy_shares():
            getattr(self, f"kill_{kind}")()
            self.kills[kind] += 1

    def kill_submitter(self):
        share = CHANCE.choice(self.busy_shares() or [0])
        self.submitters[share].kill()
        self.submitters[share].join()
        self.submitters[share] = self.new_submitter(share)

    def kill_relay(self):
        node = CHANCE.randrange(3)
        self.assert_relays_run()
        self.relays[node].kill()
        self.relays[node] = self.new_relay(node)

    def kill_database(self):
        self.postgres.crash()
        self.postgres.start()

    def kill_leader(self):
        node = self.cluster.leader()
        self.cluster.kill(node)
        self.cluster.start(node)
        assert self.cluster.wait_ready(node), self.cluster.stderr(node)

    def assert_relays_run(self):
        for node, relay in enumerate(self.relays):
            # Another process may take a port between its choice and its use.
            if not relay.runs() and "listen" in relay.said():
                self.relays[node] = self.new_relay(node)
            else:
                assert relay.runs(), f"a relay has ended by itself:\n{relay.said()}"

    def work(self):
        port, request = CHANCE.choice(self.cluster.ports), {"queue": "mail", "waitMs": 200, "overrideTimeout": LEASE_S}
        try:
            if tasks := call(port, "GetNextTasks", next=request, maxTasks=1000).get("tasks"):
                self.claims.update((order_of(task), task["uuid"], task["submitTime"]) for task in tasks)
                call(port, "CompleteTasks", tasks=[{"uuid": name} for name in uuids(tasks)])
        except (OSError, http.client.HTTPException):
            time.sleep(0.05)

    def kill_while_orders_come(self):
        while self.busy_shares():
            for kind in ROUND:
                time.sleep(CHANCE.uniform(0, BETWEEN_KILLS_S))
                self.kill(kind)

    def is_quiet(self):
        self.assert_relays_run()
        rows = value(self.url, "SELECT count(*) FROM corndogs_outbox")
        with contextlib.suppress(OSError):
            return rows == 0 and not call(self.cluster.ports[0], "GetQueues")
        return False

    def stop(self):
        for one in [*self.submitters, *self.relays]:
            one.kill()


def assert_each_order_has_one_task(shop):
    committed = sql(shop.url, "SELECT number, mail::text FROM orders ORDER BY number")
    assert [number for number, _ in committed] == [one for one in range(shop.orders) if not is_rolled_back(one)]
    made = Counter((number, name) for number, name, _ in shop.claims)
    lost, extra = Counter(committed) - made, made - Counter(committed)
    assert not lost, f"{len(lost)} orders have no task, such as {list(lost)[:5]}"
    assert not extra, f"{len(extra)} tasks are too many, such as {list(extra)[:5]}"
    until(lambda: shop.cluster.metric("corndogs_tasks_total") == len(committed))


def kills(home, orders=100_000):
    """Returns the kills of each kind."""
    began = time.monotonic()
    with (
        Postgres() as postgres,
        stopping(Cluster(home)) as cluster,
        stopping(Shop(home, postgres, cluster, orders)) as shop,
    ):
        with meanwhile(shop.work):
            shop.kill_while_orders_come()
            until(shop.is_quiet)
        assert_each_order_has_one_task(shop)
    print(
        f"{orders:,} orders in {time.monotonic() - began:.0f} s: the {len(shop.claims):,} committed ones have one task each"
    )
    print("kills:", ", ".join(f"{kind} {count}" for kind, count in shop.kills.items()))
    print(f"claimed again, since a completion was lost: {sum(count > 1 for count in shop.claims.values())}")
    return shop.kills


def waits_ms(url, server, numbers, notifies):
    """From the moment in which each COMMIT is sent until a waiting worker has the task."""
    committed, claimed = {}, {}

    def work():
        tasks = call(server.port, "GetNextTasks", next={"queue": "mail", "waitMs": 200}, maxTasks=1000).get("tasks", [])
        claimed.update(dict.fromkeys(map(order_of, tasks), time.monotonic()))

    with meanwhile(work), psycopg.connect(url, autocommit=True) as link:
        for number in numbers:
            time.sleep(CHANCE.expovariate(ORDERS_PER_S))
            write_order(link, number, notifies)
            committed[number] = time.monotonic()
            link.commit()
        until(lambda: len(claimed) == len(numbers))
    return [1000 * (claimed[number] - committed[number]) for number in numbers]


def latency(home, orders=2000):
    with Postgres() as postgres, stopping(Server(home)) as server:
        url = new_shop(postgres)
        with Program(home, "relay", url, server.port) as relay:
            relay.until_metric('reaches{peer="postgres"}', 1)
            for first, name in [(0, "by polling"), (orders, "with NOTIFY")]:
                waits = waits_ms(url, server, range(first, first + orders), notifies=first > 0)
                at = statistics.quantiles(waits, n=100, method="inclusive")
                print(
                    f"from commit to claim, {ORDERS_PER_S} orders a second, {name}: p50 {at[49]:.1f} ms, p99 {at[98]:.1f} ms"
                )


def size(url):
    table, indexes = sql(url, "SELECT pg_table_size('corndogs_outbox'), pg_indexes_size('corndogs_outbox')")[0]
    return f"the table has {table / 2**20:.2f} MiB, its indexes {indexes / 2**20:.2f} MiB"


def idle_cost(url, seconds):
    """What the relay asks of the database while no row comes."""
    totals = """SELECT sum(calls), sum(shared_blks_hit + shared_blks_read), sum(total_exec_time)
        FROM pg_stat_statements WHERE query NOT LIKE '%pg_stat_statements%'"""
    # The first look after deletes marks the dead entries of an index, and costs more than later ones.
    time.sleep(seconds / 4)
    sql(url, "SELECT pg_stat_statements_reset()")
    time.sleep(seconds)
    calls, buffers, ms = (float(total or 0) / seconds for total in sql(url, totals)[0])
    return f"an idle relay takes {calls:.1f} statements, {buffers:.0f} buffers and {ms:.2f} ms a second"


def backlog(home, postgres, server, rows):
    url = new_shop(postgres)
    sql(url, "CREATE EXTENSION pg_stat_statements")
    sql(url, "ALTER TABLE corndogs_outbox SET (autovacuum_enabled = off)")
    mails = f"SELECT gen_random_uuid(), {MAIL.format('number')} FROM generate_series(1, {rows}) AS number"
    sql(url, f"INSERT INTO corndogs_outbox (uuid, task) {mails}")
    began = time.monotonic()
    with Program(home, "relay", url, server.port) as relay:
        for tenth in range(1, 11):
            relay.until(lambda least=rows * tenth // 10: relay.metric("submitted_total") >= least)
        print(f"one relay moves a backlog of {rows:,} at {rows / (time.monotonic() - began):,.0f} rows a second")
        seconds = min(8, rows / 2000)
        print(f"after that, without autovacuum: {size(url)}; {idle_cost(url, seconds)}")
        sql(url, "VACUUM ANALYZE corndogs_outbox")
        print(f"after VACUUM: {size(url)}; {idle_cost(url, seconds)}")


def pgbench(url, statements, orders):
    """Transactions a second."""
    script = "".join(f"{statement};\n" for statement in ["BEGIN", *statements, "COMMIT"])
    command = [PROGRAMS / "pgbench", "-n", "-M", "prepared", "-f", "-", f"-c{CLIENTS}", f"-t{orders // CLIENTS}", url]
    said = subprocess.run(command, input=script, capture_output=True, text=True, check=True).stdout
    return float(re.search(r"tps = ([\d.]+)", said)[1])


def cost(home, postgres, server, statements, orders, is_relayed):
    """The log's bytes include the relay's locks and deletes, if there is one."""
    url = new_shop(postgres)
    sql(url, "CREATE SEQUENCE numbers; CHECKPOINT")
    before = value(url, "SELECT pg_current_wal_insert_lsn()::text")
    with Program(home, "relay", url, server.port) if is_relayed else contextlib.nullcontext() as relay:
        per_s = pgbench(url, statements, orders)
        if is_relayed:
            relay.empties(url)
    written = value(url, "SELECT pg_current_wal_insert_lsn() - %s::pg_lsn", [before])
    return f"{per_s:,.0f} transactions a second, {written / value(url, 'SELECT count(*) FROM orders'):,.0f} bytes of WAL each"


def rate(home, rows=200_000):
    order = "INSERT INTO orders VALUES (nextval('numbers'), gen_random_uuid())"
    mail = f"INSERT INTO corndogs_outbox (uuid, task) VALUES (gen_random_uuid(), {MAIL.format('lastval()')})"
    kinds = {
        "an order alone": ([order], False),
        "with its row, no relay": ([order, mail], False),
        "with its row and NOTIFY, no relay": ([order, mail, "NOTIFY corndogs_outbox"], False),
        "with its row, relayed": ([order, mail], True),
        "with its row and NOTIFY, relayed": ([order, mail, "NOTIFY corndogs_outbox"], True),
    }
    with stopping(Server(home)) as server:
        with Postgres("shared_preload_libraries=pg_stat_statements") as postgres:
            backlog(home, postgres, server, rows)
        with Postgres() as postgres:
            for name, (statements, is_relayed) in kinds.items():
                print(f"{CLIENTS} clients, {name}: {cost(home, postgres, server, statements, rows // 10, is_relayed)}")


def old_worker(link, done):
    """One claim at the old server; a fifth of the tasks is given back."""
    name = original_schema.claim(link, "mail")
    time.sleep(CHANCE.uniform(0, 0.02))
    if name and CHANCE.random() < 0.2:
        original_schema.update(link, name, "submitted", "submitted-working")
    elif name:
        original_schema.complete(link, name)
        done.append(name)


def import_for_a_while(home, url, server, waits_for_a_submit):
    """Starts an importer and kills it. Returns whether it had ended by itself."""
    before = metric(server.http_port, "corndogs_tasks_total")
    with Program(home, "import", url, server.port) as importer:
        if waits_for_a_submit:
            until(lambda: not importer.runs() or metric(server.http_port, "corndogs_tasks_total") > before)
        time.sleep(CHANCE.uniform(0, 0.08))
    assert importer.exit_code() in (0, -9), importer.said()
    return importer.exit_code() == 0


def imports(home, rows=100_000):
    """Returns how often the importer was killed."""
    began, done, killed = time.monotonic(), [], 0
    with Postgres() as postgres, stopping(Server(home)) as server:
        url = original_schema.create_tables(postgres.new_database())
        made = [
            original_schema.row("mail", payload=b"%d" % one, priority=one % 3, timeout=one % 2 * 600) for one in range(rows)
        ]
        original_schema.add(url, *made)
        with (
            psycopg.connect(url, autocommit=True) as one,
            psycopg.connect(url, autocommit=True) as other,
            meanwhile(lambda: old_worker(one, done), lambda: old_worker(other, done)),
        ):
            while not import_for_a_while(home, url, server, waits_for_a_submit=killed % 2 == 1):
                killed += 1
        assert original_schema.count(url) == 0
        assert sorted(original_schema.archived(url)) == sorted(done)
        moved = claim_all(server, "mail")
        assert metric(server.http_port, "corndogs_tasks_total") == len(moved)
    assert sorted(done + uuids(moved)) == sorted(uuids(made))
    assert {(task["uuid"], payload(task)) for task in moved} <= {(row["uuid"], row["payload"]) for row in made}
    print(
        f"{rows:,} tasks in {time.monotonic() - began:.0f} s, each once: {len(done):,} done by old workers, {len(moved):,} imported"
    )
    print(f"kills: importer {killed}")
    return killed
