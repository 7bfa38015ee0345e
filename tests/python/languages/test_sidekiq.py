"""The Ruby gem with real Sidekiq: its own tests, those that need separate processes, and its guide."""

import json
import os
import re
import shutil
import signal
import subprocess
import tempfile
from collections import Counter
from contextlib import ExitStack
from pathlib import Path

import pytest
from document_reader import blocks
from polling import until
from proxies import documented
from servers import BINARY, PATIENCE, ROOT, environment, metric
from sidekiq import GEM, NEWEST, needs_ruby, ruby

pytestmark = [pytest.mark.slow, needs_ruby]
needs_8 = pytest.mark.skipif(NEWEST < 8, reason="clients/ruby/install.sh has not installed Sidekiq 8")
both_versions = pytest.mark.parametrize("major", [7, pytest.param(8, marks=needs_8)])
APPLICATION = GEM / "test" / "support" / "application.rb"
COMPARED = APPLICATION.with_name("compared.rb")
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
        if shutil.which("redis-server") is None:
            pytest.skip("redis-server is not installed")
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

    def evaluate(self, code, fails=False, file=APPLICATION):
        return self.run(ruby(self.major), "-r", file, "-e", code, fails=fails)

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


@pytest.fixture
def on_both(connected, tmp_path_factory):
    """The same application on Redis and on Corndogs."""
    with Application(tmp_path_factory.mktemp("redis")) as on_redis:
        for app in (on_redis, connected):
            app.use_redis()
        yield on_redis, connected


def events(app):
    return Counter(app.read("events").split())


# How often each job and hook runs on Redis, in the order of HOOKS.
HOOKS = ["client", "server", "run", "error", "exhausted", "death", "stopped", "discarded"]
ON_REDIS = {
    "vetoed": [1],
    "skipped": [1, 1],
    **dict.fromkeys(["succeeds", "parent", "child", "shutdown", "thread_exit"], (1, 1, 1)),
    "scheduled": [2, 1, 1],
    "interrupted": [2, 2, 2],
    "recovers": [2, 2, 2, 1],
    **dict.fromkeys(["fails", "not_dead", "retry_queue", "exit", "memory", "signal"], (2, 2, 2, 2, 1, 1)),
    **dict.fromkeys(["killed", "no_retries"], (1, 1, 1, 1, 1, 1)),
    **dict.fromkeys(["no_retry", "unhandled"], (1, 1, 1, 1, 0, 1)),
    "missing": [1, 0, 0, 1, 0, 1],
    "retry_on": [5, 3, 3, 1, 0, 1],
    "retry_block": [3, 2, 2, 0, 0, 0, 1],
    "discard_on": [1, 1, 1, 0, 0, 0, 0, 1],
}
# The guide's difference: client middleware doesn't run again when a job becomes due.
DUE = {"retry_on": 2, "retry_block": 1, "scheduled": 1, "recovers": 1}
DUE |= dict.fromkeys(["fails", "not_dead", "retry_queue", "exit", "memory", "signal"], 1)


@both_versions
def test_jobs_and_hooks_run_as_often_as_on_redis_and_as_many_threads_survive(on_both, major):
    counts = ON_REDIS | {"dropped": [1, 1, 1, 1, 0, int(major >= 8)]}
    on_redis = +Counter({f"{job}:{hook}": count for job, row in counts.items() for hook, count in zip(HOOKS, row, strict=False)})
    on_corndogs = on_redis - Counter({f"{job}:client": count for job, count in DUE.items()})
    workers = []
    for app in on_both:
        app.major = major
        app.evaluate("enqueue_all_outcomes", file=COMPARED)
        workers += [app.worker("-c", "3", "-q", "default", "-q", "other", file=COMPARED) for _ in range(2)]
    for app, expected in zip(on_both, (on_redis, on_corndogs), strict=True):
        until(lambda app=app, expected=expected: not expected - events(app), "all runs")
        # Thread.exit has ended one of the six threads. The guide's difference: such jobs are dead instead of lost.
        app.evaluate("5.times { Occupying.perform_async }", file=COMPARED)
        until(lambda app=app: events(app)["thread:run"] == 5, "five threads")
        assert Counter({event: count for event, count in events(app).items() if event.split(":")[0] in counts}) == expected
    assert [worker.poll() for worker in workers] == [None] * 4
    remaining = "puts [Sidekiq::Queue, Sidekiq::ScheduledSet, Sidekiq::RetrySet, Sidekiq::DeadSet].flat_map { _1.new.map(&:display_args) }.map(&:first)"
    left_in_redis, left_in_corndogs = (Counter(app.evaluate(remaining, file=COMPARED).splitlines()) for app in on_both)
    assert [name for name in counts if left_in_corndogs[name] != left_in_redis[name]] == ["shutdown", "thread_exit"]


def test_as_many_runs_precede_a_waiting_job_as_on_redis(on_both):
    for app in on_both:
        app.evaluate("enqueue_mail_behind_retries", file=COMPARED)
        app.worker("-c", "1", file=COMPARED)
    for app in on_both:
        until(lambda app=app: events(app)["mail:run"], "the mail")
        runs = [event for event in app.read("events").split() if event.endswith(":run")]
        assert runs[: runs.index("mail:run")] == ["webhook:run"] * 20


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


@pytest.mark.parametrize("language", ["nginx", "haproxy"])
def test_jobs_run_through_the_documented_proxy(start, app, language):
    server = start("--insecure-clients", "true")
    (app.home / "go").touch()
    with documented(language, server.port) as (_, http1):
        app.variables["CORNDOGS_ADDRESS"] = f"127.0.0.1:{http1}"
        app.evaluate('Gated.perform_async("a", "b")')
        app.worker()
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


def test_a_shutdown_waits_for_the_server_until_its_timeout(server, connected):
    app = connected
    (app.home / "impatient.rb").write_text(f"""
        require "{APPLICATION}"
        Corndogs::Sidekiq::Fetch.then {{ _1.send(:remove_const, :STOP_TIMEOUT) && _1.const_set(:STOP_TIMEOUT, 0) }}
        Corndogs::Sidekiq::Fetch.prepend(Module.new {{ def stop(...) = File.write("stopping", "1") && super }})
    """)
    app.evaluate('Gated.perform_async("a")')
    worker = app.worker("-c", "1", "-t", "600", file="./impatient.rb")
    app.wait("started", 1)
    server.process.kill()
    server.process.wait()
    worker.terminate()
    (app.home / "go").touch()
    app.wait("stopping", 1)
    server.start_again()
    assert worker.wait(PATIENCE) == 0
    assert "not confirmed" not in app.read("log")
    assert metric(server.http_port, "corndogs_completed_tasks_total") == 1


def test_a_schedulers_enqueue_outlasts_an_outage_but_not_a_shutdown(server, connected):
    app = connected
    app.options["retry_for"] = 0
    (app.home / "go").touch()
    (app.home / "ticking.rb").write_text(f"""
        require "{APPLICATION}"
        ticks = Thread.new do
          %w[first second].each do |name|
            sleep 0.02 until File.exist?(name)
            Gated.perform_async(name)
          rescue Corndogs::Sidekiq::Unavailable
            File.write("failed", name)
          end
        end
        Sidekiq.default_configuration.on(:quiet) {{ ticks.join }}
    """)
    app.evaluate('Gated.perform_async("a")')
    worker = app.worker(file="./ticking.rb")
    app.wait("finished", 1)
    server.process.kill()
    server.process.wait()
    (app.home / "first").touch()
    until(lambda: "unavailable, retrying" in app.read("log"), "the retries")
    server.start_again()
    until(lambda: "first" in app.read("finished") + app.read("failed"), "the tick")
    assert not app.read("failed")
    server.process.kill()
    server.process.wait()
    (app.home / "second").touch()
    worker.send_signal(signal.SIGTSTP)
    assert app.wait("failed", 1) == ["second"]
    server.start_again()


def freeze(worker):
    worker.send_signal(signal.SIGSTOP)
    os.waitid(os.P_PID, worker.pid, os.WSTOPPED)


def test_a_job_that_freezes_its_worker_names_the_lease_and_is_not_repeated_endlessly(connected):
    app = connected
    app.options["lease"] = 3
    app.evaluate('Gated.perform_async("a")')
    first = app.worker()
    app.wait("started", 1)
    freeze(first)
    second = app.worker()
    app.wait("started", 2)
    freeze(second)
    (app.home / "go").touch()
    first.send_signal(signal.SIGCONT)
    app.evaluate("sleep 0.05 until Sidekiq::Stats.new.processed == 1")
    assert (app.read("started"), app.read("finished")) == ("a\na\n", "a\n")
    assert re.search(r"frozen for \d+ s.* longer `lease`", app.read("log"))


def test_processes_name_their_missing_roles_and_import_nothing_without_submit(start, app):
    grants = '{ roles = ["submit", "work"], queues = ["default"] }, { roles = ["work"], queues = ["other"] }'
    (app.home / "access").write_text(f"[anybody]\nmay = [{grants}]")
    app.variables["CORNDOGS_ADDRESS"] = f"127.0.0.1:{start(f'--access={app.home}/access').port}"
    app.use_redis()
    app.worker("-q", "default", "-q", "other")
    until(lambda: re.search("lacks these roles on other: `submit`.*`read`.*`operate`", app.read("log")), "the warning")
    output = app.evaluate("""
        2.times { Gated.perform_async(1) }
        Sidekiq.redis { _1.zadd("schedule", 5, '{"class": "Gated", "args": [], "queue": "other"}') }
        p Corndogs::Sidekiq.import, Sidekiq.redis { _1.zcard("schedule") }
    """)
    assert len(re.findall("lacks these roles on default: `read`.*`operate`", output)) == 1
    assert output.endswith("{moved: 0, left: 1}\n1\n")


@both_versions
def test_other_gems_patches_of_the_api_run_in_either_load_order(connected, major):
    connected.major = major
    connected.use_redis()
    code = """
        require "corndogs/sidekiq"
        require "sidekiq/api"
        patch = ->(target, name, label) { target.prepend(Module.new { define_method(name) { |*args, &block| print label; super(*args, &block) } }) }
        patched = { Sidekiq::JobRecord => :delete, Sidekiq::Queue => :clear, Sidekiq::SortedEntry => :remove_job, Sidekiq::JobSet => :clear }
        Sidekiq.logger.level = :warn
        patched.each { |target, name| patch.(target, name, "early ") }
        Corndogs::Sidekiq.install
        patched.each { |target, name| patch.(target, name, "late ") }
        [0, 0, 3600, 3600].each { Sidekiq::Client.push("class" => "Job", "args" => [], "at" => Time.now.to_f + _1) }
        queue, set = Sidekiq::Queue.new, Sidekiq::ScheduledSet.new
        [queue.first.delete, queue.clear, set.first.kill, set.clear]
        p [queue.size, set.size, Sidekiq::DeadSet.new.size]
    """
    assert connected.run(ruby(major), "-e", code) == "late early " * 4 + "[0, 0, 1]\n"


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


def test_the_guides_initializer_separates_environments(connected):
    app = connected
    [initializer] = [block.text for block in blocks(GUIDE) if block.text.startswith("# config/initializers")]
    (app.home / "initializer.rb").write_text(initializer)
    code = """
        sizes = %w[test development production].map do |name|
          ENV["APP_ENV"] = name
          load "./initializer.rb"
          Sidekiq::Client.push("class" => "Job", "args" => [])
          Sidekiq::Queue.new.size
        end
        p sizes
    """
    assert app.run(ruby(), "-e", code).endswith("[1, 1, 1]\n")


def test_the_guide_works_with_the_built_gem(connected):
    app = connected
    app.use_redis()
    version = re.search(r'^version = "(.*)"', (ROOT / "Cargo.toml").read_text(encoding="utf-8"), re.M)[1]
    assert f"Version: {version}" in app.run(ruby(), "-C", GEM, "-S", "gem", "build", "-o", app.home / "built.gem")
    app.run(ruby(), "-S", "gem", "unpack", "built.gem")
    app.variables["RUBYOPT"] = "-Ibuilt/lib"
    code = [block.text for block in blocks(GUIDE) if block.language == "ruby" and not block.text.startswith("gem ")]
    assert "{moved: 1, left: 0}" in app.run(ruby(), "-e", "\n".join(code))
