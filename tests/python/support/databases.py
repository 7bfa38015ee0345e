"""A real PostgreSQL for tests, on loopback, with its data in a directory of its own."""

import atexit
import contextlib
import functools
import os
import shutil
import signal
import subprocess
import tempfile
import time
import uuid
from pathlib import Path

import psycopg
import pytest
from servers import PATIENCE, free_ports

# Debian keeps the server's programs off the path.
PLACES = [*sorted(Path("/usr/lib/postgresql").glob("*/bin"), reverse=True), *map(Path, os.get_exec_path())]
PROGRAMS = next((place for place in PLACES if (place / "initdb").exists()), None)
# PostgreSQL refuses to run as root.
USER = "postgres" if os.getuid() == 0 else None


@functools.cache
def initialized():
    """A temporary directory with a new data directory, which is copied because initdb takes a second of CPU time."""
    home = tempfile.TemporaryDirectory(prefix="corndogs-initdb-")
    if USER:
        shutil.chown(home.name, USER)
    command = [PROGRAMS / "initdb", "-D", "data", "-U", "postgres", "-A", "trust", "-E", "UTF8", "--no-sync"]
    subprocess.run(command, user=USER, cwd=home.name, check=True, stdout=subprocess.DEVNULL)
    atexit.register(home.cleanup)
    return Path(home.name)


class Postgres:
    """A server that trusts whoever comes from this machine. Settings are written as `fsync=off`.

    `rules` are lines of pg_hba.conf that come before that trust; `files` are put into its data directory, by name.
    """

    def __init__(self, *settings, rules=(), files=None):
        self.settings = settings
        self.home = Path(tempfile.mkdtemp(prefix="corndogs-postgres-"))
        self.data = self.home / "data"
        if USER:
            shutil.chown(self.home, USER)
        (self.port,) = free_ports(1)
        subprocess.run(["cp", "-Rp", initialized() / "data", self.data], check=True)
        trust = (self.data / "pg_hba.conf").read_text(encoding="utf-8")
        for name, content in {**(files or {}), "pg_hba.conf": "\n".join([*rules, trust]).encode()}.items():
            self.write_file(name, content)
        self.start()

    def write_file(self, name, content):
        path = self.data / name
        path.write_bytes(content)
        path.chmod(0o600)
        if USER:
            shutil.chown(path, USER)

    def url(self, database="postgres"):
        return f"postgresql://postgres@127.0.0.1:{self.port}/{database}"

    def new_database(self):
        """The URL of an empty database."""
        name = f"shop_{uuid.uuid4().hex[:8]}"
        with psycopg.connect(self.url(), autocommit=True) as admin:
            admin.execute(f"CREATE DATABASE {name}")
        return self.url(name)

    def start(self):
        """Starts it, and waits until it serves."""
        patience = time.monotonic() + PATIENCE
        self.process = self._spawn()
        while time.monotonic() < patience:
            # It refuses to start while processes of a killed one are left.
            if self.process.poll() is not None:
                self.process = self._spawn()
            with contextlib.suppress(psycopg.OperationalError), psycopg.connect(self.url()):
                return
            time.sleep(0.05)
        raise RuntimeError(f"PostgreSQL did not start:\n{(self.home / 'log').read_text(encoding='utf-8')}")

    def _spawn(self):
        command = [PROGRAMS / "postgres", "-D", self.data, "-h", "127.0.0.1", "-p", str(self.port), "-k", self.home]
        command += [f"--{setting}" for setting in self.settings]
        with open(self.home / "log", "a", encoding="utf-8") as log:
            return subprocess.Popen(command, user=USER, cwd=self.home, stderr=log)

    def crash(self):
        """Ends all its processes at once, without a checkpoint: the next start recovers from its log."""
        self.process.send_signal(signal.SIGQUIT)
        self.process.wait(PATIENCE)

    def remove(self):
        self.crash()
        shutil.rmtree(self.home)

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.remove()


def sql(url, statement, values=None):
    """Runs a statement in a transaction of its own, and returns its rows."""
    with psycopg.connect(url, autocommit=True) as link:
        cursor = link.execute(statement, values)
        return cursor.fetchall() if cursor.description else []


def value(url, statement, values=None):
    """The only value that a statement returns."""
    [(only,)] = sql(url, statement, values)
    return only


@contextlib.contextmanager
def deletes_held(url, table):
    """Whoever deletes a row of the table waits until the block ends. Yields a function that lists those who wait."""
    body = "BEGIN PERFORM pg_advisory_xact_lock_shared(1); RETURN OLD; END"
    waiting = """SELECT pid FROM pg_stat_activity WHERE datname = current_database() AND wait_event = 'advisory'"""
    with psycopg.connect(url, autocommit=True) as holder:
        holder.execute("SELECT pg_advisory_lock(1)")
        holder.execute(f"CREATE FUNCTION hold() RETURNS trigger LANGUAGE plpgsql AS '{body}'")
        holder.execute(f"CREATE TRIGGER hold BEFORE DELETE ON {table} FOR EACH ROW EXECUTE FUNCTION hold()")
        yield lambda: [pid for (pid,) in sql(url, waiting)]


def end_connections(url, pids):
    """Ends these connections, and with them their transactions."""
    sql(url, "SELECT pg_terminate_backend(pid, %s) FROM unnest(%s::int[]) AS pid", [PATIENCE * 1000, pids])


@pytest.fixture(scope="module")
def postgres():
    if PROGRAMS is None:
        pytest.skip("PostgreSQL is not installed")
    with Postgres("fsync=off") as server:
        yield server


@pytest.fixture
def database(postgres):
    """The URL of an empty database."""
    url = postgres.new_database()
    yield url
    # Files that the disk has not got yet are removed much sooner.
    sql(postgres.url(), f"DROP DATABASE {url.rpartition('/')[2]} WITH (FORCE)")
