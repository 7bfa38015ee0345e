"""Connection settings: the relay and psql reach the same server, as the same user, with the same encryption."""

import re
import shlex
import socket
import subprocess
import urllib.parse
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

import pytest
import trustme
from databases import PROGRAMS, Postgres, sql, value
from relay_support import POSTGRES, assert_relays
from relays import create_table, until
from servers import BINARY, PATIENCE, environment

PASSWORD = r"a b:c\d'e@$!"
# Each case is `[VARIABLES | ]STRING`. The defaults are PGHOST=127.0.0.1, PGPORT={tls}, PGUSER=postgres and PGDATABASE=postgres.
CONNECTS = [
    "postgresql://",
    "port={plain} sslmode=prefer",
    "user = encrypted\n\tsslmode = 'require'",
    "port={plain} sslmode=require sslmode=disable",
    "sslmode=allow",
    "sslmode=allow user=encrypted",
    "user=unencrypted",
    "ssl_max_protocol_version=TLSv1.2 sslsni=0",
    "PGHOST= | hostaddr=127.0.0.1 sslmode=require",
    "PGSSLMODE=require | host={socket}",
    "PGREQUIRESSL=1 PGSSLMODE=disable | postgresql://",
    "sslmode=verify-full sslrootcert='{home}/my ca.crt'",
    "HOME={home}/trusting | sslmode=verify-ca user=certified",
    "keepalives_count=3 keepalives_idle=9 tcp_user_timeout=60000 gssencmode=prefer sslcompression=0",
    "postgresql://{encoded_socket}/postgres",
    "PGPORT={plain} | postgresql://{encoded_socket}/postgres?port={tls}",
    "postgresql://127.0.0.1:{tls}/postgres?host={socket}",
    "postgresql://127.0.0.1:{tls}?ssl=true&application_name=a+b%20c",
    "postgresql:///postgres?application_name=shop@127.0.0.1:{tls}",
    "PGHOST={home},{socket} PGPORT={plain},{tls} | postgresql://",
    "PGSERVICE=shop PGUSER=nobody | postgresql://",
    "service=shop application_name=explicit",
    "service=system",
    r"user=keyed password='a b:c\\d\'e@$!' channel_binding=require",
    r"user=keyed password=a\ b:c\\d'e@$!",
    "postgresql://keyed:{encoded_password}@127.0.0.1:{tls}",
    "HOME={home}/trusting | user=keyed host={home},127.0.0.1",
    "PGPASSFILE={home}/trusting/.pgpass | user=keyed",
]
FAILS = [
    "port={plain}\nsslmode=require",
    "port={plain} sslmode = require",
    "postgresql://127.0.0.1:{plain}?ssl=true",
    "postgresql://127.0.0.1:{plain}?ssl%6dode=require",
    "PGREQUIRESSL=1 | port={plain}",
    "PGCHANNELBINDING=require | port={plain}",
    "gssencmode=require",
    "PGGSSENCMODE=require | postgresql://",
    "PGREQUIREPEER=nobody | host={socket}",
    "PGSSLMINPROTOCOLVERSION=TLSv1.3 PGSSLMAXPROTOCOLVERSION=TLSv1.2 | postgresql://",
    "HOME={home}/distrusting | sslmode=require",
    "HOME={home}/distrusting | user=keyed",
    "HOME={home}/trusting PGPASSWORD=wrong | user=keyed",
    "sslmode=require user=unencrypted",
    "PGSERVICE=missing | postgresql://",
    "port={plain},{tls}",
    "sslmod=require",
]


@dataclass
class Lab:
    """A server without TLS, one with TLS, and a directory with libpq's files."""

    plain: Postgres
    tls: Postgres
    home: Path

    def run(self, command: list[str], case: str) -> subprocess.CompletedProcess[str]:
        names = {"plain": self.plain.port, "tls": self.tls.port, "socket": self.tls.home, "home": self.home, "password": PASSWORD}
        names |= {f"encoded_{name}": urllib.parse.quote(str(text), safe="") for name, text in names.items()}
        assignments, _, text = case.format(**names).rpartition(" | ")
        variables = {name: text for name, text in environment().items() if not name.startswith("PG")}
        variables |= {"HOME": str(self.home), "PGSYSCONFDIR": str(self.home), "PGUSER": "postgres", "PGDATABASE": "postgres"}
        variables |= {"PGHOST": "127.0.0.1", "PGPORT": str(self.tls.port)}
        variables |= dict(assignment.split("=", 1) for assignment in shlex.split(assignments))
        return subprocess.run([*command, text], env=variables, capture_output=True, text=True, check=False, timeout=PATIENCE)

    def connection(self, command: list[str], case: str) -> list[str] | None:
        """What each server has logged about the command's connection; None if the command failed."""
        logs = {log: log.stat().st_size for log in (self.plain.home / "log", self.tls.home / "log")}
        ran = self.run(command, case)
        print(ran.stderr)
        texts = [re.sub(r" application_name=(psql|corndogs)", "", log.read_bytes()[size:].decode()) for log, size in logs.items()]
        return None if ran.returncode else ["".join(re.findall(r"connection authorized: ([^,\n]*)", text)) for text in texts]


PSQL = [f"{PROGRAMS}/psql", "-Xwc", "SELECT", "-d"]
RELAY = [BINARY, "relay", "--create-table", "--postgres"]


def write_client_files(home: Path, authority: trustme.CA, plain_port: int) -> None:
    client = authority.issue_cert("relay.example", common_name="certified")
    escaped = PASSWORD.replace("\\", "\\\\").replace(":", "\\:")
    passwords = f"# comment\n{home}:*:*:*:wrong\n127.0.0.1:*:postgres:keyed:{escaped}\r\n*:*:*:*:wrong\n".encode()
    for name, content in {
        "my ca.crt": authority.cert_pem.bytes(),
        ".pg_service.conf": f"[shop]\nport={plain_port}\nuser=postgres\napplication_name=shop\n[other]\ndbname=other\n".encode(),
        "pg_service.conf": b"[shop]\ndbname=other\n[system]\n# comment\nsslmode=disable\nsslmode=require\n",
        "trusting/.pgpass": passwords,
        "trusting/.postgresql/root.crt": authority.cert_pem.bytes(),
        "trusting/.postgresql/postgresql.crt": client.cert_chain_pems[0].bytes(),
        "trusting/.postgresql/postgresql.key": client.private_key_pem.bytes(),
        "distrusting/.pgpass": passwords,
        "distrusting/.postgresql/root.crt": trustme.CA().cert_pem.bytes(),
    }.items():
        (home / name).parent.mkdir(parents=True, exist_ok=True)
        (home / name).write_bytes(content)
        (home / name).chmod(0o644 if name.startswith("distrusting") else 0o600)


@pytest.fixture(scope="module")
def lab(postgres: Postgres, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Lab]:
    home, authority = tmp_path_factory.mktemp("home"), trustme.CA()
    write_client_files(home, authority, postgres.port)
    issued = authority.issue_cert("127.0.0.1")
    files = {"server.crt": issued.cert_chain_pems[0], "server.key": issued.private_key_pem, "ca.crt": authority.cert_pem}
    rules = [
        "host all keyed,rotated 127.0.0.1/32 scram-sha-256",
        "hostssl all certified 127.0.0.1/32 cert",
        "hostnossl all encrypted 127.0.0.1/32 reject",
        "hostssl all unencrypted 127.0.0.1/32 reject",
    ]
    with Postgres(
        "fsync=off", "ssl=on", "ssl_ca_file=ca.crt", rules=rules, files={name: pem.bytes() for name, pem in files.items()}
    ) as tls:
        for user in ("keyed", "certified", "encrypted", "unencrypted"):
            sql(tls.url(), f'CREATE ROLE "{user}" LOGIN SUPERUSER PASSWORD $p${PASSWORD}$p$')
        for server in (postgres, tls):
            configure(server, log_connections="on")
        yield Lab(postgres, tls, home)


def configure(server: Postgres, **settings: str) -> None:
    for name, setting in settings.items():
        sql(server.url(), f"ALTER SYSTEM SET {name} = '{setting}'")
    sql(server.url(), "SELECT pg_reload_conf()")
    until(lambda: all(value(server.url(), f"SHOW {name}") == setting for name, setting in settings.items()))


@pytest.mark.parametrize("case", CONNECTS)
def test_relay_connects_like_psql(case: str, lab: Lab) -> None:
    expected = lab.connection(PSQL, case)
    assert expected and any(expected)
    assert lab.connection(RELAY, case) == expected


@pytest.mark.parametrize("case", FAILS)
def test_relay_fails_like_psql(case: str, lab: Lab) -> None:
    assert (lab.connection(PSQL, case), lab.connection(RELAY, case)) == (None, None)


def test_pgoptions_selects_the_schema(lab: Lab, database: str) -> None:
    sql(database, "CREATE SCHEMA jobs")
    assert lab.connection(RELAY, f"PGOPTIONS=-csearch_path=jobs | {database}")
    assert value(database, "SELECT to_regclass('jobs.corndogs_outbox') IS NOT NULL")


def test_hanging_host_is_skipped(lab: Lab) -> None:
    with socket.create_server(("127.0.0.1", 0)) as silent:
        assert lab.connection(RELAY, f"host=127.0.0.1,127.0.0.1 port={silent.getsockname()[1]},{{plain}} connect_timeout=3")


def test_error_of_each_host_is_reported(lab: Lab) -> None:
    error = lab.run(RELAY, "host=127.0.0.1,{home} user=nobody").stderr
    assert 'role "nobody" does not exist' in error and "No such file" in error


def test_rotated_password_is_read_from_the_file(lab: Lab, launch, shared, queue: str, tmp_path: Path) -> None:
    url, file = create_table(lab.tls.url()), tmp_path / "passwords"
    sql(url, "CREATE ROLE rotated LOGIN SUPERUSER PASSWORD 'old'")
    file.write_text("*:*:*:*:old")
    program = launch("relay", f"{url}?user=rotated", shared.port, PGPASSFILE=str(file))
    assert_relays(program, url, shared, queue)
    sql(url, "ALTER ROLE rotated PASSWORD 'new'")
    sql(url, "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE usename = 'rotated'")
    program.until_metric(POSTGRES, 0)
    file.write_text("*:*:*:*:new")
    assert_relays(program, url, shared, queue)


@pytest.fixture
def issue_certificate(lab: Lab, tmp_path: Path):
    """Gives the server a certificate without extensions, as in PostgreSQL's manual."""

    def openssl(arguments: str) -> str:
        return subprocess.check_output(["openssl", *arguments.split()], cwd=tmp_path, stderr=subprocess.STDOUT, text=True)

    def issue(key: str) -> str:
        openssl(f"req -new -nodes -subj /CN=db -newkey {key} -keyout manual.key -out request")
        openssl("x509 -req -in request -signkey manual.key -out manual.crt")
        for name in ("manual.key", "manual.crt"):
            lab.tls.write_file(name, (tmp_path / name).read_bytes())
        configure(lab.tls, ssl_key_file="manual.key", ssl_cert_file="manual.crt")
        return openssl("x509 -in manual.crt -text")

    yield issue
    configure(lab.tls, ssl_key_file="server.key", ssl_cert_file="server.crt")


def test_version_1_certificate_encrypts_but_cannot_be_verified(lab: Lab, issue_certificate) -> None:
    if "Version: 1" not in issue_certificate("rsa:2048"):
        pytest.skip("optional: this OpenSSL doesn't issue version 1 certificates")
    for case in (
        "user=encrypted",
        "sslmode=require ssl_max_protocol_version=TLSv1.2",
        "HOME={home}/trusting | user=keyed channel_binding=require",
    ):
        assert lab.connection(RELAY, case)
    assert "subjectAltName" in lab.run(RELAY, "HOME={home}/trusting | sslmode=require").stderr


def test_unsupported_key_is_explained(lab: Lab, issue_certificate) -> None:
    issue_certificate("ec -pkeyopt ec_paramgen_curve:P-521")
    preferred, required = (lab.run(RELAY, "sslmode=prefer"), lab.run(RELAY, "sslmode=require"))
    assert preferred.returncode == 0 and "without TLS" in preferred.stderr
    assert required.returncode == 1 and "P-521" in required.stderr
