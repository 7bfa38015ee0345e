"""The guide's recipe on loopback: a provider, three nodes, a proxy for each, and a load balancer."""

import contextlib
import json
import secrets
import shlex
import socket
import subprocess
from pathlib import Path

import yaml
from document_reader import blocks
from polling import PATIENCE, until
from servers import ROOT, Cluster, environment, free_ports

HERE = Path(__file__).parent
SITE = "https://corndogs.example"
# Slightly longer than the guide's --cookie-refresh.
TOKEN_SECONDS = 70


def guide_block(beginning):
    [text] = [block.text for block in blocks("docs/operations/single-sign-on.md") if block.text.startswith(beginning)]
    return text


def sidecar_command():
    values = yaml.safe_load((ROOT / "statefulset" / "single-sign-on.yaml").read_text(encoding="utf-8"))
    return shlex.join(["oauth2-proxy", *values["extraContainers"][0]["args"]])


def is_listening(port):
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", port)) == 0


class Deployment(contextlib.ExitStack):
    """Only addresses differ from the guide. The last proxy has the options of the chart's example."""

    def __init__(self, home):
        super().__init__()
        self.home = home
        self.port, provider_port, *self.proxy_ports = free_ports(5)
        self.issuer = f"http://127.0.0.1:{provider_port}"
        self.secrets = {"OAUTH2_PROXY_CLIENT_SECRET": secrets.token_hex(), "OAUTH2_PROXY_COOKIE_SECRET": secrets.token_hex(16)}
        self.provider_arguments = [provider_port, self.secrets["OAUTH2_PROXY_CLIENT_SECRET"], TOKEN_SECONDS]

    def start(self):
        pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
        self._provider = self.spawn("provider", ["node", HERE / "provider.js", *self.provider_arguments], **pipes)
        self.provider("start")
        (self.home / "access.toml").write_text(self.fill(guide_block("[[issuer]]")), encoding="utf-8")
        self.cluster = Cluster(self.home, "--access", str(self.home / "access.toml"))
        self.callback(self.cluster.stop)
        for node, command in enumerate([guide_block("oauth2-proxy"), guide_block("oauth2-proxy"), sidecar_command()]):
            self.start_proxy(command, self.proxy_ports[node], node)
        certificate = "openssl req -x509 -newkey rsa:2048 -noenc -subj /CN=corndogs.example -keyout tls.key -out tls.crt"
        subprocess.run(certificate.split(), cwd=self.home, capture_output=True, check=True)
        self.spawn("load-balancer", ["node", HERE / "load-balancer.js", self.port, *self.proxy_ports])
        until(lambda: is_listening(self.port), "the load balancer")

    def fill(self, text):
        return text.replace("https://login.example", self.issuer)

    def spawn(self, name, command, **options):
        log = self.enter_context(open(self.home / f"{name}.log", "a", encoding="utf-8"))
        options = {"stdout": log, "stderr": log, "cwd": self.home, "text": True, **options}
        process = subprocess.Popen(list(map(str, command)), **options)
        self.callback(process.wait, PATIENCE)
        self.callback(process.terminate)
        return process

    def start_proxy(self, command, port, node=0):
        command = self.fill(command).replace("127.0.0.1:5080", self.cluster.addresses[node])
        for address in ("127.0.0.1:4180", "0.0.0.0:4180"):
            command = command.replace(address, f"127.0.0.1:{port}")
        process = self.spawn(f"proxy-{port}", ["bash", "-c", f"exec {command}"], env=environment(**self.secrets))
        until(lambda: is_listening(port) or process.poll() is not None, "the proxy")
        return process

    def proxy_log(self):
        return [line for log in self.home.glob("proxy-*.log") for line in log.read_text(encoding="utf-8").splitlines()]

    def provider(self, *command):
        """Runs a command of provider.js."""
        print(json.dumps(command), file=self._provider.stdin, flush=True)
        assert "done\n" in iter(self._provider.stdout.readline, ""), (self.home / "provider.log").read_text(encoding="utf-8")
