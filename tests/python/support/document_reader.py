"""Runs the commands in a document like a reader who follows it."""

import contextlib
import os
import re
import signal
import subprocess
import time
from dataclasses import dataclass

import bare_venv
from servers import BINARY, PATIENCE, ROOT, environment, free_ports

FILES = [
    "README.md",
    "docs/concepts.md",
    "docs/guides/*.md",
    "docs/operations/*.md",
    "docs/design/*.md",
    "proto/*.md",
    "tests/README.md",
    "clients/*/README.md",
    "examples/**/README.md",
]
DOCUMENTS = [str(path.relative_to(ROOT)) for pattern in FILES for path in sorted(ROOT.glob(pattern))]
# These have tests of their own.
WITH_DATABASE = ["docs/operations/import.md", "docs/guides/outbox.md"]
# test_order_pipeline.py follows these.
ORDER_PIPELINES = {
    "python": "docs/guides/grpc.md",
    "java": "examples/orders-java/README.md",
    "php": "examples/orders-php/README.md",
}

# How the blocks begin that are not run, and why they aren't.
NOT_RUN = {
    ("README.md", "cargo run -- run"): "it builds the project",
    ("README.md", "./tests/run.sh"): "it tests the project",
    ("README.md", "curl"): "the core tests need no curl or protoc, so test_docs.py runs it separately",
    ("README.md", "pip install grpcio-tools"): "the same",
    ("README.md", "docker build"): "it needs Docker and Kubernetes; test_docs.py renders the chart with its options",
    ("docs/operations/notifications.md", "{"): "the server sends it; test_notifications.py receives such messages",
    ("docs/operations/monitoring.md", "max by (queue, state)"): "test_alerts.py evaluates it",
    ("docs/guides/sidekiq.md", "# config/initializers"): "test_sidekiq.py runs it",
    ("docs/guides/sidekiq.md", "class SyncJob"): "the same",
    ("docs/guides/sidekiq.md", "p Corndogs::Sidekiq"): "the same",
    ("docs/guides/sidekiq.md", 'gem "corndogs-sidekiq"'): "it is a line of a Gemfile",
    ("docs/operations/backups.md", "export AWS_ACCESS_KEY_ID"): "it needs a bucket; test_backups.py has one",
    ("docs/guides/outbox-orms.md", "from corndogs_client import Submit"): "test_outbox_pages.py runs it",
    ("docs/guides/outbox-orms.md", "package orders"): "the same",
    ("docs/guides/outbox-orms.md", "import type { Submission }"): "the same",
    ("docs/guides/http-push.md", "from pathlib"): "it is a file; test_push.py runs it",
    ("docs/guides/http-push.md", "pip install"): "it needs that file; test_push.py runs it",
    ("docs/operations/high-availability.md", "corndogs run --node-id 1"): "it needs three machines",
    ("docs/operations/settings-file.md", "name: Corndogs settings"): "test_settings_file.py runs its steps",
    ("docs/operations/dashboard.md", "location /corndogs/"): "it is a part of nginx's configuration",
    ("docs/operations/proxies.md", "upstream corndogs"): "test_relay_proxies.py runs it",
    ("docs/operations/proxies.md", "listen corndogs"): "the same",
    ("docs/operations/single-sign-on.md", "oauth2-proxy"): "it needs a provider; tests/single-sign-on runs it",
    ("docs/operations/single-sign-on.md", "oidc-gen"): "the same",
    ("docs/operations/single-sign-on.md", "(umask 077"): "the same",
    ("docs/operations/authentication.md", "access:"): "it needs a Kubernetes cluster; test_lifecycle.py installs such values",
    ("docs/operations/authentication.md", "volumes:"): "it is part of a pod",
    ("docs/operations/install.md", "cargo install"): "it builds the project",
    ("docs/operations/install.md", "python3 packaging/build.py"): "it builds the project; test_packages.py packages the program",
    ("docs/operations/install.md", "docker build"): "it needs a Docker engine; test_chart.py checks the Dockerfile",
    ("docs/operations/install.md", "corndogs access init"): "the same",
    ("docs/operations/install.md", "services:"): "the same",
    ("tests/README.md", "./tests/run.sh"): "it tests the project",
    ("tests/README.md", ".ci/run"): "it tests the project",
    ("tests/README.md", "tests/release.sh"): "it tests the project",
    ("tests/README.md", "tests/reliability.sh"): "it tests the project",
    ("tests/README.md", "CORNDOGS_TEST_KUBECONFIG="): "it needs a Kubernetes cluster",
    ("tests/README.md", "kind create cluster"): "the same",
    ("tests/README.md", "export CORNDOGS_TEST_KUBECONFIG"): "the same",
    ("docs/design/performance.md", "corndogs bench lifecycle"): "it measures the project",
    ("docs/operations/autoscaling.md", "- type: external-push"): "test_keda.py does what it says",
    ("clients/go/README.md", "package main"): "test_go.py runs it",
    ("clients/rust/README.md", "use corndogs_client"): "`cargo test` compiles it",
    ("clients/typescript/README.md", "import {"): "test_typescript.py runs it",
    ("examples/README.md", "cargo run -p corndogs-client"): "it builds the project",
    ("examples/shop/README.md", "pip install"): "its worker goes on; test_python_pages.py runs it",
    ("examples/web/README.md", "pip install"): "its programs go on; test_web.py runs them",
    ("examples/joins/README.md", "pip install"): "its programs go on; test_joins.py runs them",
    ("examples/joins/README.md", "python examples/joins/joins.py letters"): "the same",
    ("examples/joins/README.md", "python examples/joins/joins.py ask"): "the same",
    ("examples/sharding/README.md", "pip install"): "it needs two servers; test_sharding.py runs it",
    ("examples/sharding/README.md", "python examples/sharding/sharding.py"): "the same",
    ("docs/operations/scaling.md", "import asyncio"): "the same",
    ("examples/pipeline/README.md", "./cluster/run.sh"): "it builds the project; test_cluster_script.py runs it",
}

# Output that shows that a command works. If the command doesn't end by itself, Ctrl-C ends it.
SHOWS = {
    "--next-state paid": 'grep "charged order 4711" $OUTPUT',
    "--next-state shipped": 'grep "shipped order 4711" $OUTPUT',
    "sh check.sh": 'grep "checked 250" $OUTPUT',
    "corndogs work ": 'grep "got hello" $OUTPUT',
    "app.worker().run()": 'grep "got hello" $OUTPUT',
    "node:http2": 'grep "got hello" $OUTPUT',
    "examples/hello": 'grep "got hello" $OUTPUT',
    "cli-worker.sh": "grep hello $OUTPUT",
    "GetNextTask(": "grep hello $OUTPUT",
    "curl -sf --json": "grep hello $OUTPUT",
    "Worker(client": "corndogs queue names | grep publish",
    "pipeline.py fetch": "corndogs queue counts --by-state -q pages | grep transform",
    "pipeline.py transform": "corndogs queue counts --by-state -q pages | grep store",
    "pipeline.py store": "ls results | grep json",
    "relay --postgres postgresql://shop@db.example/shop\n": "corndogs queue names | grep mail",
}

# What the documents assume to exist.
BEFORE = {
    "docs/operations/tls.md": "pip install pycorndogs grpclib protobuf",
}

# Values for placeholders; `Reader.fill` has more.
MEANT = {
    "corndogs.example": "localhost",
    "staging.example": "localhost",
    "--listen 0.0.0.0:5080": "",
    "10.0.0.7": "127.0.0.1",
    "client.crt": "tls.crt",
    "client.key": "tls.key",
    "clients.crt": "ca.crt",
    "node.crt": "tls.crt",
    "node.key": "tls.key",
    "peers.crt": "ca.crt",
}


@dataclass
class Block:
    """A block with commands for a shell, or a program in another language."""

    language: str
    text: str = ""


def blocks(document):
    """The blocks of a document: fenced, or indented after an empty line."""
    found, is_fenced, before = [], False, ""
    for line in (ROOT / document).read_text(encoding="utf-8").splitlines():
        if line.startswith("```"):
            is_fenced = not is_fenced
            found += [Block(line[3:])] if is_fenced else []
        elif is_fenced:
            found[-1].text += f"{line}\n"
        elif line.startswith("    ") and (not before or before.startswith("    ")):
            found += [] if before else [Block("sh")]
            found[-1].text += f"{line[4:]}\n"
        before = line
    return found


def commands(text):
    """The commands of a block; continued lines are one command."""
    command = ""
    for line in text.splitlines(keepends=True):
        command += line
        read = subprocess.run(["bash", "-n", "-c", command], capture_output=True, check=False)
        if read.returncode == 0 and not read.stderr and not command.endswith("\\\n"):
            if command.strip() and not command.startswith("#"):
                yield command.strip()
            command = ""
    assert not command, f"this has no end: {command}"


class Reader:
    """Follows a document, in a directory that looks like the top of the tree."""

    def __init__(self, home, cluster, stopped=None, database=None, tools=None):
        self.cluster = cluster
        self.database = database
        self.stopped = stopped
        self.ports = cluster.ports
        self.server = None
        self.uuid = ""
        self.home = home / "tree"
        self.home.mkdir()
        for path in ROOT.iterdir():
            if path.name not in ("target", ".git", "generated"):
                (self.home / path.name).symlink_to(path)
        programs = home / "venv" / "bin"
        bare_venv.make(programs.parent)
        (programs / "corndogs").symlink_to(BINARY)
        self.output = home / "output"
        path = f"{programs}:{os.environ['PATH']}" + (f":{tools}" if tools else "")
        self.variables = {"PATH": path, "HOME": str(home), "OUTPUT": str(self.output), "PYTHONUNBUFFERED": "1"}

    def fill(self, text):
        """Replaces the placeholders in a command."""
        if self.database:
            text = re.sub(r"postgresql://\w+@db\.example/\w+", self.database, text)
        node = self.cluster.command(2)
        peer = f"127.0.0.1:{free_ports(1)[0]}"
        meant = {
            **MEANT,
            "UUID": self.uuid,
            "DIR": str(self.stopped),
            "DATA-DIR": node[node.index("--data-dir") + 1],
            "pipeline.py": " ".join(["pipeline.py", *(f"--address={address}" for address in self.cluster.addresses)]),
            "PID": str(self.cluster.processes[2].pid),
            "corndogs run …": " ".join(["corndogs", *node[1:]]),
            "corndogs run … --members …": f"corndogs run --node-id 1 --members 1={peer} --peer-listen {peer} --data-dir peers",
            **{str(5080 + number): str(port) for number, port in enumerate(self.ports)},
        }
        names = "|".join(re.escape(name) for name in sorted(meant, key=len, reverse=True))
        return re.sub(rf"(?<!\w)({names})(?!\w)", lambda name: meant[name[0]], text)

    def follow(self, block):
        """Runs a block; a text is a picture."""
        if block.language == "text":
            return None
        if block.language == "python":
            (self.home / "shown.py").write_text(self.fill(block.text), encoding="utf-8")
            return self.run("python3 shown.py", block.text)
        if block.language == "js":
            (self.home / "shown.mjs").write_text(self.fill(block.text), encoding="utf-8")
            return self.run("node shown.mjs", block.text)
        if block.language == "toml":
            (self.home / "shown.toml").write_text(self.fill(block.text), encoding="utf-8")
            return self.run("corndogs access check shown.toml", block.text)
        assert block.language == "sh", f"a block of {block.language!r} must be in NOT_RUN:\n{block.text}"
        for command in commands(block.text):
            if command.split()[:2] == ["corndogs", "run"]:
                self.serve(self.fill(command.removesuffix("&")))
            elif command.startswith("export CORNDOGS_"):
                self.variables.update(pair.split("=", 1) for pair in self.fill(command).split()[1:])
            else:
                self.run(self.fill(command), command)

    def run(self, command, shown):
        """Runs a command until it ends or has shown that it works."""
        shows = next((check for part, check in SHOWS.items() if part in f"{shown}\n"), None)
        process = self._start(command)
        patience = time.monotonic() + PATIENCE
        while process.poll() is None and not (shows and self._holds(shows)):
            if time.monotonic() > patience:
                os.killpg(process.pid, signal.SIGKILL)
                raise AssertionError(f"{shown}\ngoes on: has SHOWS what it does then? It said:\n{self._said()}")
            # Each check starts processes.
            with contextlib.suppress(subprocess.TimeoutExpired):
                process.wait(0.3)
        is_interrupted = process.poll() is None
        if is_interrupted:
            os.killpg(process.pid, signal.SIGINT)
        code = process.wait(PATIENCE)
        said = self._said()
        assert code == 0 or (is_interrupted and code in (-signal.SIGINT, 128 + signal.SIGINT)), f"{shown}\n{said}"
        assert shows is None or self._holds(shows), f"{shown}\nhas not shown what it should:\n{said}"
        uuids = re.findall(r"\b[0-9a-f]{8}(?:-[0-9a-f]{4}){3}-[0-9a-f]{12}\b", said)
        self.uuid = uuids[-1] if uuids else self.uuid
        # A reader goes on only after the stopped process has ended.
        if command.split()[:2] == ["kill", str(self.cluster.processes[2].pid)]:
            self.cluster.processes[2].wait(PATIENCE)

    def serve(self, command):
        """Starts a server in place of the last one, and waits until it is ready or says why it isn't."""
        self._end_server()
        port, http_port = free_ports(2)
        variables = {"CORNDOGS_LISTEN": f"127.0.0.1:{port}", "CORNDOGS_HTTP_LISTEN": f"127.0.0.1:{http_port}"}
        self.server = self._start(command, **variables)
        patience = time.monotonic() + PATIENCE
        while not (said := re.search(r"\bready\b|replace-node", self._said())):
            assert self.server.poll() is None and time.monotonic() < patience, f"{command}\n{self._said()}"
            time.sleep(0.02)
        if said[0] == "ready":
            self.ports = [port]

    def close(self):
        """Stops its server, and restarts a node that it had to stop."""
        self._end_server()
        if self.cluster.processes[2].poll() is not None:
            self.cluster.start(2)

    def _end_server(self):
        if self.server is not None and self.server.poll() is None:
            os.killpg(self.server.pid, signal.SIGTERM)
            self.server.wait(PATIENCE)

    def _environment(self, **variables):
        return environment(**{"CORNDOGS_ADDRESS": f"127.0.0.1:{self.ports[0]}", **self.variables, **variables})

    def _start(self, command, **variables):
        with open(self.output, "w", encoding="utf-8") as output:
            return subprocess.Popen(
                ["bash", "-c", command],
                cwd=self.home,
                env=self._environment(**variables),
                stdin=subprocess.DEVNULL,
                stdout=output,
                stderr=subprocess.STDOUT,
                start_new_session=True,
            )

    def _holds(self, check):
        command = ["bash", "-c", check]
        return not subprocess.run(command, cwd=self.home, env=self._environment(), capture_output=True).returncode

    def _said(self):
        return self.output.read_text(encoding="utf-8", errors="replace")


def read(document, reader):
    try:
        if document in BEFORE:
            reader.follow(Block("sh", BEFORE[document]))
        if document == "docs/operations/production-checklist.md":
            certificates, *_ = blocks("docs/operations/tls.md")
            reader.follow(certificates)
        for block in blocks(document):
            if not any(name == document and block.text.startswith(begin) for name, begin in NOT_RUN):
                reader.follow(block)
    finally:
        reader.close()
