"""Runs the Go client's own tests, does what docs/go says, and fetches the module as a release would be."""

import json
import re
import shlex
import shutil
import signal
import subprocess
import time
from pathlib import Path

import pytest
from seeds import SEED
from servers import BINARY, PATIENCE, ROOT, environment

CLIENT = ROOT / "clients" / "go"
PAGES = ROOT / "docs" / "go"
MODULE = "github.com/catalystcommunity/corndogs/clients/go"
VERSION = re.search(r'^version = "(.+)"$', (ROOT / "Cargo.toml").read_text(encoding="utf-8"), re.MULTILINE)[1]
# The first build compiles Go's standard library.
BUILD_PATIENCE = 10 * PATIENCE
OFFLINE = {"GOPROXY": "off", "GOSUMDB": "off", "GOTOOLCHAIN": "local", "GOWORK": "off", "CGO_ENABLED": "0"}


class Project:
    """A folder in which Go reaches no network."""

    def __init__(self, home, **variables):
        self.home = home
        home.mkdir(exist_ok=True)
        ours = {**OFFLINE, "GOFLAGS": "-buildvcs=false -modcacherw", "CORNDOGS_BIN": BINARY}
        self.variables = environment(**{**ours, **variables})

    def run(self, line):
        """Runs a command there, and returns what it printed."""
        options = {"capture_output": True, "text": True, "timeout": BUILD_PATIENCE}
        ran = subprocess.run(shlex.split(line), cwd=self.home, env=self.variables, check=False, **options)
        assert ran.returncode == 0, f"{line}\n{ran.stdout}{ran.stderr}"
        return ran.stdout

    def write(self, page):
        """Writes the files whose names stand before their code. Returns the page's commands, and how many blocks have no name."""
        text = page.read_text(encoding="utf-8")
        nameless = 0
        for before, code in re.findall(r"^([^\n]*)\n\n```go\n(.*?)^```", text, re.DOTALL | re.MULTILINE):
            if named := re.match(r"`([\w/]+\.go)`", before):
                path = self.home / named[1]
                path.parent.mkdir(parents=True, exist_ok=True)
                path.write_text(code, encoding="utf-8")
            else:
                nameless += 1
        return re.findall(r"^    ((?:go|git) .*)$", text, re.MULTILINE), nameless

    def work(self, program, *says, meanwhile=lambda: None):
        """Runs a worker until it has said all of this, and ends it by Ctrl-C."""
        output = self.home / "output"
        with output.open("w") as file:
            worker = subprocess.Popen([self.home / program], env=self.variables, stdout=file, stderr=file)
        try:
            meanwhile()
            end = time.monotonic() + PATIENCE
            while not all(part in (said := output.read_text(encoding="utf-8")) for part in says):
                assert worker.poll() is None and time.monotonic() < end, said
                time.sleep(0.02)
            worker.send_signal(signal.SIGINT)
            assert worker.wait(PATIENCE) == 0
        finally:
            worker.kill()
            worker.wait()


def test_its_own_tests():
    Project(CLIENT, CORNDOGS_SEED=str(SEED)).run("go test -count=1 -vet=off -parallel 4 ./...")


@pytest.fixture
def shop(tmp_path, server):
    """An empty folder beside a checkout."""
    (tmp_path / "corndogs").symlink_to(ROOT)
    return Project(tmp_path / "shop", CORNDOGS_ADDRESS=f"127.0.0.1:{server.port}")


def test_what_the_pages_show_works(shop):
    (init, replace, require, *runs), nameless = shop.write(PAGES / "README.md")
    for command in (init, replace, require):
        shop.run(command)
    assert runs == ["go run ./cmd/worker", "go run ./cmd/submit"]
    others = {page.name: shop.write(page)[1] for page in PAGES.glob("*.md") if page.name != "README.md"}
    # Only the rivals' code isn't compiled.
    assert (nameless, others) == (0, {"river-and-asynq.md": 2, "steps-and-batches.md": 0})
    shutil.copytree(Path(__file__).with_name("go_pages"), shop.home, dirs_exist_ok=True)
    assert shop.run(f"{shop.run('go env GOROOT').strip()}/bin/gofmt -d .") == ""
    shop.run("go build -o bin/ ./cmd/...")

    def submit():
        assert shop.run("bin/submit") == "dog.jpg with 100 pixels\n[a.jpg with 10 pixels b.jpg with 20 pixels]\n"
        [line] = re.findall(r"`corndogs (task submit -q .*?)`", (PAGES / "README.md").read_text(encoding="utf-8"))
        shop.run(f"{BINARY} {line}")
        shop.run(f"{BINARY} submit-task -q mail --payload '{json.dumps({'order': 9})}'")

    shop.work("bin/worker", "mailing order 7", "mailing order 8", "mailing order 9", meanwhile=submit)
    shop.run(f"go test -count=1 -vet=off -timeout {3 * PATIENCE}s . ./work ./refunds")


def module_files():
    return subprocess.check_output(["git", "ls-files", "-co", "--exclude-standard"], cwd=CLIENT, text=True).splitlines()


def publish_to_git(repository):
    """Creates a repository with a release tag. Returns the environment in which Go fetches the module from it."""
    folder = CLIENT.relative_to(ROOT)
    for name in module_files():
        # A module leaves links out.
        assert not (CLIENT / name).is_symlink()
        (repository / folder / name).parent.mkdir(parents=True, exist_ok=True)
        shutil.copy(CLIENT / name, repository / folder / name)
    config = repository.with_name("gitconfig")
    rewrite = f'[url "{repository.as_uri()}"]\ninsteadOf = https://{MODULE.removesuffix(f"/{folder}")}\n'
    config.write_text(f"[user]\nname = Test\nemail = test@example.com\n{rewrite}", encoding="utf-8")
    variables = {"GOPROXY": "direct", "GIT_CONFIG_GLOBAL": str(config), "GIT_ALLOW_PROTOCOL": "file"}
    for command in ("init", "add .", "commit -m Release", f"tag {folder}/v{VERSION}"):
        Project(repository, **variables).run(f"git {command}")
    return variables


def test_a_release_can_be_fetched_and_runs_the_first_example(tmp_path, server):
    places = {**publish_to_git(tmp_path / "source"), "GOMODCACHE": str(tmp_path / "modules")}
    project = Project(tmp_path / "hello", **places, CORNDOGS_ADDRESS=f"127.0.0.1:{server.port}")
    project.run("go mod init hello")
    project.run(f"go get {MODULE}@v{VERSION}")
    assert project.write(CLIENT / "README.md") == ([], 0)
    project.run("go build")
    project.work("hello", "started", "got hello")
    assert project.run("go list -m all") == f"hello\n{MODULE} v{VERSION}\n"


def test_its_version_and_licences_are_those_of_the_project():
    assert f'const Version = "{VERSION}"' in (CLIENT / "internal" / "wire" / "version.go").read_text(encoding="utf-8")
    # From the version 2 on, Go wants it at the end of the module's path.
    assert int(VERSION.split(".")[0]) < 2
    for name in ("LICENSE-APACHE", "LICENSE-MIT"):
        assert (CLIENT / name).read_bytes() == (ROOT / name).read_bytes()
