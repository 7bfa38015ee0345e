"""Each proof of who somebody is can be replaced while workers of each client run: no error, and no task twice.

The steps are those of docs/operations/authentication.md and docs/operations/tls.md.
"""

import asyncio
import base64
import json
import os
import re
import subprocess
import time
from contextlib import contextmanager, suppress
from urllib.request import Request, urlopen

import pytest
import trustme
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey
from driving import address, drive, eventually, running, until
from servers import BINARY, PATIENCE, Cluster, environment

from corndogs_client import Submit, Worker

pytestmark = pytest.mark.slow

# The server reads its files again within this time.
NOTICED_S = 2.5
ROUNDS = 2
# The steady load: the pause between submits, and the least number of tasks, however busy the machine is.
PAUSE_S = 0.15
LEAST_TASKS = 30
RUST_JOBS = 4
RUST = os.path.join(os.path.dirname(BINARY), "examples", "pipeline")


def replace(file, text):
    """Puts a new file in the old one's place, as Kubernetes and careful scripts do."""
    new = file.with_suffix(".new")
    new.write_text(text, encoding="utf-8")
    new.rename(file)


class Tokens:
    """Random tokens, whose hashes are in the access file."""

    def __init__(self, home):
        self.rules, self.file = home / "access.toml", home / "token"
        self.hashes = [self._new()]
        self._write()

    def _new(self):
        fresh = self.file.with_suffix(f".{time.monotonic_ns()}")
        said = subprocess.run([BINARY, "access", "token", fresh], check=True, capture_output=True, text=True)
        fresh.rename(self.file)
        return said.stdout.strip()

    def _write(self):
        replace(self.rules, f'[[caller]]\nname = "team"\ntokens = {json.dumps(self.hashes)}\n{MAY}')

    def steps(self):
        """Adds the new token's hash, gives the token to the caller, removes the old hash."""
        old = self.file.read_text(encoding="utf-8")
        new_hash = self._new()
        new = self.file.read_text(encoding="utf-8")
        replace(self.file, old)
        self.hashes.append(new_hash)
        self._write()
        yield
        replace(self.file, new)
        self.hashes.pop(0)
        self._write()
        yield


MAY = 'may = [{ roles = ["submit", "work", "look"], queues = ["*"] }]\n'


def coded(data):
    return base64.urlsafe_b64encode(data).rstrip(b"=").decode()


class Jwts:
    """JWTs that live for seconds, and issuer's keys that are replaced."""

    def __init__(self, home):
        self.rules, self.file, self.keys = home / "access.toml", home / "token", home / "keys.json"
        self.signers = [Ed25519PrivateKey.generate()]
        self._write_keys()
        self._sign()
        issuer = '[[issuer]]\nname = "https://issuer"\naudience = "corndogs"\nkeys = "keys.json"\n'
        caller = '[[caller]]\nname = "team"\nclaims = [{ iss = "https://issuer", sub = "pod" }]\n'
        self.rules.write_text(issuer + caller + MAY, encoding="utf-8")

    def _write_keys(self):
        keys = [signer.public_key().public_bytes_raw() for signer in self.signers]
        keys = [{"kty": "OKP", "crv": "Ed25519", "kid": coded(key[:6]), "x": coded(key)} for key in keys]
        replace(self.keys, json.dumps({"keys": keys}))

    def _sign(self):
        signer = self.signers[-1]
        kid = coded(signer.public_key().public_bytes_raw()[:6])
        claims = {"iss": "https://issuer", "aud": "corndogs", "sub": "pod", "exp": time.time() + 15}
        text = ".".join(coded(json.dumps(part).encode()) for part in ({"alg": "EdDSA", "kid": kid}, claims))
        replace(self.file, f"{text}.{coded(signer.sign(text.encode()))}")

    def steps(self):
        """Adds a key, signs with it, and removes the old one."""
        self.signers.append(Ed25519PrivateKey.generate())
        self._write_keys()
        yield
        self._sign()
        self.signers.pop(0)
        self._write_keys()
        yield


@contextmanager
def processes(*commands, **variables):
    """Runs workers during the block: none may end before, or have been refused."""
    started = [
        subprocess.Popen(command, env=environment(**variables), stderr=subprocess.PIPE, text=True)
        for command in commands
    ]
    try:
        yield
        assert [process.poll() for process in started] == [None] * len(started)
    finally:
        for process in started:
            process.terminate()
        said = [process.communicate(timeout=PATIENCE)[1] for process in started]
    assert [process.returncode for process in started] == [0] * len(started), said
    assert not re.search("unknown token|invalid JWT|needs a token", "".join(said)), said


async def rotate(client, steps, submitters):
    """Works through the steps while tasks are submitted, and checks that each was done once."""
    tasks, is_over = [], False

    async def submit():
        while not is_over:
            tasks.extend([await client.submit(Submit(queue, {})) for queue in ("python", "shell")])
            await asyncio.sleep(PAUSE_S)

    submitting = asyncio.create_task(submit())
    for step in steps:
        with suppress(StopIteration):
            next(step)
        for submitter in submitters:
            subprocess.Popen(submitter[0], env=environment(**submitter[1]), stdout=subprocess.DEVNULL).wait(PATIENCE)
        await asyncio.sleep(NOTICED_S)

    await until(lambda: len(tasks) >= LEAST_TASKS, "enough tasks")
    is_over = True
    await submitting
    for task in tasks:

        async def ended(task=task):
            found = await client.get(task.uuid)
            return found if found.current_state == "completed" else None

        assert (await until(ended, "a task's end")).attempt == 1


@pytest.mark.parametrize("proof", [Tokens, Jwts])
def test_tokens(start, tmp_path, proof):
    given = proof(tmp_path)
    server = start("--access", str(given.rules))
    token = {"CORNDOGS_TOKEN_FILE": str(given.file)}
    shell = [BINARY, "work", "-q", "shell", "-j", "2", "-a", address(server), "--", "cat"]
    results = tmp_path / "results"
    common = ["--addresses", address(server), "--results", str(results), "--work-ms", "20"]
    steps = [step for _ in range(ROUNDS) for step in [given.steps()] * 2]

    async def work(client):
        async with running(Worker(client, "python", lambda job: None)) as runs:
            submitter = [([RUST, "submit", "--jobs", str(RUST_JOBS), *common], token)]
            await rotate(client, steps, submitter)
            wanted = RUST_JOBS * len(steps)
            await until(lambda: len(list(results.glob("*.json"))) == wanted, "the jobs of the Rust workers")
            assert not any(run.done() for run in runs)

    with processes(shell, [RUST, "all", *common], **token):
        drive(address(server), work, token_file=given.file)


def call(server, token, method, **fields):
    """Calls by HTTP, where a token is enough. Returns the response's task."""
    url = f"http://127.0.0.1:{server.http_port}/corndogs.v1alpha1.CorndogsService/{method}"
    headers = {"authorization": f"Bearer {token}", "content-type": "application/json"}
    with urlopen(Request(url, json.dumps(fields).encode(), headers), timeout=PATIENCE) as response:
        return json.load(response)["task"]


def test_client_certificates(start, tmp_path):
    """The command line reads its certificate again. Programs that read theirs once are started anew."""
    old, new = trustme.CA(), trustme.CA()
    files = {name: tmp_path / name for name in ("server.crt", "server.key", "clients", "ca", "crt", "key")}
    ours = old.issue_cert("localhost", "127.0.0.1")
    files["server.crt"].write_bytes(b"".join(pem.bytes() for pem in ours.cert_chain_pems))
    files["server.key"].write_bytes(ours.private_key_pem.bytes())
    files["ca"].write_bytes(old.cert_pem.bytes())

    def trust(*authorities):
        replace(files["clients"], "".join(ca.cert_pem.bytes().decode() for ca in authorities))

    def give(ca):
        issued = ca.issue_cert("team.example")
        replace(files["key"], issued.private_key_pem.bytes().decode())
        replace(files["crt"], issued.cert_chain_pems[0].bytes().decode())

    def steps():
        trust(old, new)
        yield
        give(new)
        yield
        trust(new)
        yield

    trust(old)
    give(old)
    rules = tmp_path / "access.toml"
    (tmp_path / "operator").write_text("ops", encoding="utf-8")
    said = subprocess.run([BINARY, "access", "token", tmp_path / "ops"], check=True, capture_output=True, text=True)
    rules.write_text(
        f'[[caller]]\nname = "team"\ncertificates = ["team.example"]\n{MAY}'
        f'[[caller]]\nname = "ops"\ntokens = ["{said.stdout.strip()}"]\n{MAY}',
        encoding="utf-8",
    )
    options = ["--tls-cert", files["server.crt"], "--tls-key", files["server.key"], "--tls-client-ca", files["clients"]]
    server = start(*map(str, options), "--access", str(rules))
    tls = ["--tls-ca", files["ca"], "--tls-cert", files["crt"], "--tls-key", files["key"]]
    shell = [BINARY, "work", "-q", "shell", "-j", "2", "-a", f"localhost:{server.port}", *map(str, tls), "--", "cat"]
    token = (tmp_path / "ops").read_text(encoding="utf-8").strip()
    tasks = []
    with processes(shell):
        step = steps()
        # The first step only adds a CA. After the others, a connection that isn't trusted any more ends within seconds.
        for wait_s in (NOTICED_S, 9, 9):
            next(step)
            until_s = time.monotonic() + wait_s
            while time.monotonic() < until_s:
                tasks.append(call(server, token, "SubmitTask", queue="shell")["uuid"])
                time.sleep(PAUSE_S)
        for uuid in tasks:
            eventually(lambda uuid=uuid: call(server, token, "GetTask", uuid=uuid)["currentState"] == "completed")
            assert call(server, token, "GetTask", uuid=uuid)["attempt"] == "1"
    assert len(tasks) >= LEAST_TASKS


class Secrets:
    """The secret that the nodes of a cluster share."""

    def __init__(self, home):
        self.file = home / "peers.secret"
        self.secrets = [self._new(home)]
        self.options = ["--cluster-secret", str(self.file)]
        self._write(self.secrets)

    def _new(self, home):
        fresh = home / f"secret.{time.monotonic_ns()}"
        subprocess.run([BINARY, "cluster", "secret", fresh], check=True, capture_output=True)
        return fresh.read_text(encoding="utf-8").strip()

    def _write(self, secrets):
        replace(self.file, "\n".join(secrets) + "\n")

    def steps(self):
        """Adds the new secret as a second line, moves it to the first, removes the old line."""
        old, new = self.secrets[0], self._new(self.file.parent)
        for secrets in ([old, new], [new, old], [new]):
            self._write(secrets)
            yield
        self.secrets = [new]


class Certificates:
    """The nodes' certificates, and the CA that has signed them."""

    def __init__(self, home):
        self.files = {name: home / name for name in ("node.crt", "node.key", "peers.crt")}
        self.ca = trustme.CA()
        self._trust(self.ca)
        self._give()
        flags = zip(("--peer-tls-cert", "--peer-tls-key", "--peer-tls-ca"), self.files.values(), strict=True)
        self.options = [str(word) for pair in flags for word in pair]

    def _trust(self, *authorities):
        replace(self.files["peers.crt"], "".join(ca.cert_pem.bytes().decode() for ca in authorities))

    def _give(self):
        issued = self.ca.issue_cert("127.0.0.1")
        replace(self.files["node.key"], issued.private_key_pem.bytes().decode())
        replace(self.files["node.crt"], issued.cert_chain_pems[0].bytes().decode())

    def steps(self):
        """Trusts the new CA beside the old one, renews the certificates, and no longer trusts the old CA."""
        old, self.ca = self.ca, trustme.CA()
        self._trust(old, self.ca)
        yield
        self._give()
        yield
        self._trust(self.ca)
        yield


@pytest.mark.parametrize("proof", [Secrets, Certificates])
def test_nodes(tmp_path, proof):
    given = proof(tmp_path)
    nodes = Cluster(tmp_path, *given.options)
    steps = [given.steps()] * 3
    shell = [BINARY, "work", "-q", "shell", "-j", "2", "-a", nodes.addresses[0], "--", "cat"]

    async def work(client):
        async with running(Worker(client, "python", lambda job: None)):
            await rotate(client, steps, [])
            # Connections from before are gone by now, and the cluster goes on.
            await asyncio.sleep(8)
            await rotate(client, [], [])

    try:
        with processes(shell):
            drive(nodes.addresses, work)
    finally:
        codes = nodes.stop()
    assert codes == [0] * 3
