"""The Ruby gem with real Sidekiq: its own tests, those that need separate processes, and its guide."""

import json
import re
import signal
import subprocess
import tempfile
from contextlib import ExitStack
from pathlib import Path

import pytest
from document_reader import blocks
from polling import until
from servers import BINARY, PATIENCE, ROOT, environment
from sidekiq import GEM, NEWEST, needs_ruby, ruby

pytestmark = [pytest.mark.slow, needs_ruby]
needs_8 = pytest.mark.skipif(NEWEST < 8, reason="clients/ruby/install.sh has not installed Sidekiq 8")
both_versions = pytest.mark.parametrize("major", [7, pytest.param(8, marks=needs_8)])
APPLICATION = GEM / "test" / "support" / "application.rb"
GUIDE = "docs/guides/sidekiq.md"


class Application(ExitStack):
    def __init__(self, home):
        super().__init__()
        self.home, self.major, self.variables = home, NEWEST, {}
        self.options = {"redis": False, "retry_for": PATIENCE}

    def start(self, *command, **streams):
        variables = environment(INSTALL_OPTIONS=json.dumps(self.options), **self.variables)
        process = self.enter_context(subprocess.Popen(command, cwd=self.home, env=variables, text=True, **streams))
        self.callback(process.kill)
        return process

    def use_redis(self):
        # The path of a socket must be short.
        socket = Path(self.enter_context(tempfile.TemporaryDirectory())) / "redis"
        self.start("redis-server", "--port", "0", "--unixsocket", socket, "--save", "", stdout=subprocess.DEVNULL)
        until(socket.exists, "Redis")
        self.variables["REDIS_URL"], self.options["redis"] = f"unix://{socket}", True

    def run(self, *command, fails=False):
        process = self.start(*command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT)
        output = process.communicate(timeout=10 * PATIENCE)[0]
        assert bool(process.returncode) == fails, output
        return output

    def evaluate(self, code, fails=False):
        return self.run(ruby(self.major), "-r", APPLICATION, "-e", code, fails=fails)

    def worker(self, *flags, file=APPLICATION):
        with open(self.home / "log", "a", encoding="utf-8") as log:
            return self.start(ruby(self.major), "-S", "sidekiq", "-r", file, *flags, stdout=log, stderr=log)

    def read(self, name):
        return (self.home / name).read_text(encoding="utf-8") if (self.home / name).exists() else ""

    def wait(self, name, count):
        until(lambda: len(self.read(name).split()) >= count, f"{count} {name} jobs")
        return sorted(self.read(name).split())


@pytest.fixture
def app(tmp_path):
    with Application(tmp_path) as application:
        yield application
    print(application.read("log"))


@pytest.fixture
def connected(server, app):
    app.variables["CORNDOGS_ADDRESS"] = f"127.0.0.1:{server.port}"
    return app


@both_versions
def test_the_gems_own_tests_pass(connected, major):
    connected.use_redis()
    output = connected.run(ruby(major), *(f"-r{path}" for path in GEM.glob("test/*_test.rb")), "-e", "")
    assert re.search(r"\d\d runs, .* 0 failures, 0 errors, 0 skips", output), output


@both_versions
def test_running_jobs_survive_a_shutdown_and_a_kill(connected, major):
    app = connected
    app.major, app.options["lease"] = major, 3
    app.use_redis()
    (app.home / "sidekiq.yml").write_text("timeout: 1\ncapsules:\n  second:\n    concurrency: 1\n    queues: [other]\n")
    app.evaluate('Gated.perform_async("a"); Gated.set(queue: "other").perform_async("b")')
    for count, number, code in ((2, signal.SIGTERM, 0), (4, signal.SIGKILL, -signal.SIGKILL)):
        worker = app.worker("-C", "sidekiq.yml")
        app.wait("started", count)
        worker.send_signal(number)
        assert worker.wait(PATIENCE) == code
    (app.home / "go").touch()
    app.worker("-C", "sidekiq.yml")
    assert app.wait("finished", 2) == ["a", "b"]


def test_an_outage_fails_a_producer_but_not_a_running_job(server, connected):
    app = connected
    app.evaluate('Gated.perform_async("a", "b")')
    app.options["retry_for"] = 0
    app.worker()
    app.wait("started", 1)
    server.process.kill()
    server.process.wait()
    (app.home / "go").touch()
    assert "Corndogs::Sidekiq::Unavailable" in app.evaluate('Gated.perform_async("c")', fails=True)
    server.start_again()
    assert app.wait("finished", 2) == app.wait("started", 2) == ["a", "b"]


def test_forked_producers_use_tls_and_a_token(start, app):
    subject = ["-subj", "/CN=corndogs", "-addext", "subjectAltName=IP:127.0.0.1", "-keyout", "tls.key", "-out", "tls.crt"]
    app.run("openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-noenc", *subject)
    token = subprocess.check_output([BINARY, "access", "token", app.home / "token"], text=True).strip()
    (app.home / "access").write_text(f'[[caller]]\nname = "web"\ntokens = ["{token}"]\nmay = [{{ roles = ["submit"], queues = ["default"] }}]')
    server = start(f"--tls-cert={app.home}/tls.crt", f"--tls-key={app.home}/tls.key", f"--access={app.home}/access")
    app.variables = {"CORNDOGS_ADDRESS": f"127.0.0.1:{server.port}", "CORNDOGS_TLS_CA": "tls.crt", "CORNDOGS_TOKEN_FILE": "token"}
    forking = "push = -> { 10.times { Gated.perform_async(_1) } }; push.(); 2.times { fork(&push) }; push.(); Process.waitall"
    assert app.evaluate(f"{forking}; p Sidekiq::Queue.new.size").endswith("40\n")

    assert app.worker().wait(PATIENCE) == 1
    assert "Corndogs rejected GetNextTasks" in app.read("log")
    app.options |= {"retry_for": 0, "tls": {"server_name": "other"}}
    assert "does not match" in app.evaluate("Gated.perform_async(1)", fails=True)


@both_versions
def test_without_redis_its_uses_raise_and_the_rest_works(connected, major):
    connected.major = major
    code = """
        Gated.perform_async(1)
        p Sidekiq::Stats.new.then { [_1.enqueued, _1.processed, _1.processes_size] }, Sidekiq::Web.call({})
        require "sidekiq/testing"
        Gated.perform_async(2)
        Sidekiq::ProcessSet.new
    """
    output = connected.evaluate(code, fails=True)
    assert "[1, 0, 0]" in output
    assert "Corndogs dashboard" in output
    assert re.search("ProcessSet.* needs Redis", output)


def test_the_guide_works_with_the_built_gem(connected):
    app = connected
    app.use_redis()
    version = re.search(r'^version = "(.*)"', (ROOT / "Cargo.toml").read_text(encoding="utf-8"), re.M)[1]
    assert f"Version: {version}" in app.run(ruby(), "-C", GEM, "-S", "gem", "build", "-o", app.home / "built.gem")
    app.run(ruby(), "-S", "gem", "unpack", "built.gem")
    app.variables["RUBYOPT"] = "-Ibuilt/lib"
    code = [block.text for block in blocks(GUIDE) if block.language == "ruby" and not block.text.startswith("gem ")]
    assert "{moved: 1, left: 0}" in app.run(ruby(), "-e", "\n".join(code))
