"""Real nginx, HAProxy and PgBouncer processes on loopback. Settings that are not given here keep their defaults."""

import contextlib
import os
import re
import shutil
import signal
import socket
import subprocess
import tempfile
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

import pytest
from databases import USER
from document_reader import blocks
from relays import until
from servers import PATIENCE, free_ports

POOLER_PASSWORD = "sesame"


@dataclass
class Proxy:
    port: int
    config: Path
    process: subprocess.Popen[bytes]

    def is_listening(self) -> bool:
        assert self.process.poll() is None, self.config.with_name("log").read_text(encoding="utf-8")
        with socket.socket() as probe:
            return probe.connect_ex(("127.0.0.1", self.port)) == 0

    def reconfigure(self, old: str, new: str) -> None:
        self.config.write_text(self.config.read_text(encoding="utf-8").replace(old, new), encoding="utf-8")
        self.process.send_signal(signal.SIGHUP)


RunningProxy = contextlib.AbstractContextManager[Proxy]


@contextlib.contextmanager
def _run(name: str, arguments: list[str], **files: str) -> Iterator[Proxy]:
    """Runs a proxy in a directory with these files, in which PORT stands for its port."""
    program = shutil.which(name, path=f"{os.environ['PATH']}:/usr/sbin") or pytest.skip(f"{name} is not installed")
    [port] = free_ports(1)
    with tempfile.TemporaryDirectory(prefix=f"corndogs-{name}-") as home, open(Path(home, "log"), "wb") as log:
        if USER:
            shutil.chown(home, USER)
        for file, text in files.items():
            Path(home, file).write_text(text.replace("PORT", str(port)), encoding="utf-8")
        process = subprocess.Popen([program, *arguments], user=USER, cwd=home, stdout=log, stderr=log)
        try:
            proxy = Proxy(port, Path(home, "config"), process)
            until(proxy.is_listening)
            yield proxy
        finally:
            process.terminate()
            process.wait(PATIENCE)


def run_nginx(http: str) -> RunningProxy:
    paths = " ".join(f"{kind}_temp_path {kind};" for kind in ("client_body", "proxy", "fastcgi", "uwsgi", "scgi"))
    config = f"daemon off; pid pid; events {{}} http {{ access_log off; {paths} {http} }}"
    return _run("nginx", ["-p", ".", "-e", "stderr", "-c", "config"], config=config)


def run_haproxy(config: str) -> RunningProxy:
    return _run("haproxy", ["-db", "-f", "config"], config=config)


@contextlib.contextmanager
def documented(language: str, port: int) -> Iterator[tuple[int, int]]:
    """Runs the manual's configuration in front of a node. Yields the ports for HTTP/2 and for HTTP/1.1."""
    [config] = [block.text for block in blocks("docs/operations/proxies.md") if block.language == language]
    [second] = free_ports(1)
    local = config.replace("*:5080", "127.0.0.1:PORT").replace("*:5081", f"127.0.0.1:{second}")
    assert "*:" not in local
    with {"nginx": run_nginx, "haproxy": run_haproxy}[language](re.sub(r"node\d:5080", f"127.0.0.1:{port}", local)) as proxy:
        yield proxy.port, second if "*:5081" in config else proxy.port


def nginx(ports: list[int], settings: str = "") -> RunningProxy:
    servers = " ".join(f"server 127.0.0.1:{port};" for port in ports)
    location = "location / { grpc_pass grpc://nodes; }"
    return run_nginx(f"upstream nodes {{ {servers} }} server {{ listen 127.0.0.1:PORT http2; {settings} {location} }}")


def haproxy(ports: list[int]) -> RunningProxy:
    """The timeouts are Debian's."""
    lines = ["listen nodes", "mode http", "timeout connect 5s", "timeout client 50s", "timeout server 50s", "bind 127.0.0.1:PORT"]
    lines += [f"server node{port} 127.0.0.1:{port} proto h2 check" for port in ports]
    return run_haproxy("\n".join([*lines, ""]))


def pgbouncer(port: int, database: str, *settings: str) -> RunningProxy:
    lines = ["[databases]", f"shop = host=127.0.0.1 port={port} dbname={database}", "[pgbouncer]", "listen_addr = 127.0.0.1"]
    lines += ["listen_port = PORT", "unix_socket_dir =", "auth_file = users", *settings, ""]
    return _run("pgbouncer", ["config"], config="\n".join(lines), users=f'"postgres" "{POOLER_PASSWORD}"\n')


def pooled_url(pooler: Proxy) -> str:
    return f"postgresql://postgres:{POOLER_PASSWORD}@127.0.0.1:{pooler.port}/shop"
