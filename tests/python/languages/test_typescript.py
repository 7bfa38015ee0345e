"""The TypeScript client: its own tests, its package as people install it, and what docs/typescript says."""

import json
import re
import runpy
import shutil
import signal
import subprocess
import sys
from pathlib import Path

import pytest
from seeds import SEED
from servers import BINARY, PATIENCE, ROOT, environment

CLIENT = ROOT / "clients" / "typescript"
PAGES = ROOT / "docs" / "typescript"
FIXTURES = Path(__file__).parent / "typescript_pages"
TOOLS = CLIENT / "node_modules"
STRICT = ["--strict", "--exactOptionalPropertyTypes", "--target", "es2022"]

pytestmark = pytest.mark.skipif(shutil.which("npm") is None, reason="there is no npm here")

MODEL = "export const ask = async (prompt: string, _: AbortSignal) => ({ status: 200, text: `${prompt}!`, tokens: 7 });"
ASKS = """
import { answer, chat } from "./chat.js";
const running = chat.run();
console.log(await chat.client.result(await chat.client.submit(answer, { prompt: "hi", org: "acme" })));
console.log((await chat.client.limits.get("tokens"))?.uses[0]?.spent);
await Promise.all([running, chat.stop()]);
"""
# Uses each entry point, and no type of Node.js.
BOTH_WAYS = """
import { Client, defineTask } from "corndogs-client";
import { inPlace } from "corndogs-client/testing";
import { Worker } from "corndogs-client/worker";

const double = defineTask<{ n: number }, number>("double", { queue: "both", keepResult: true });
const client = new Client();
const worker = new Worker(client).handle(double, ({ n }) => 2 * n);
const ask = async (): Promise<void> => console.log((await client.result(await client.submit(double, { n: 21 }))).toFixed());
// @ts-expect-error: the types are there
double.with({ n: "21" });
inPlace(worker, ask).then(() => Promise.all([worker.run(), ask().then(() => worker.stop())]));
"""


def run(*command, cwd, **variables):
    known = environment(CORNDOGS_BIN=BINARY, **variables)
    ran = subprocess.run(command, cwd=cwd, env=known, capture_output=True, text=True, check=False, timeout=5 * PATIENCE)
    assert ran.returncode == 0, ran.stdout + ran.stderr
    return ran.stdout


def tsc(home, *arguments):
    run("node", TOOLS / "typescript" / "bin" / "tsc", *STRICT, *arguments, cwd=home)


def files_of(page):
    """The code of a page, by the names that stand before it."""
    blocks = re.findall(r"^([^\n]*)\n\n```[jt]s\n(.*?)```", page.read_text(encoding="utf-8"), re.DOTALL | re.MULTILINE)
    return {re.match(r"`([\w.]+)`", before)[1]: code for before, code in blocks}


@pytest.fixture(scope="module")
def package(tmp_path_factory):
    """As packaging/build.py makes it, which builds the tests, too."""
    work = tmp_path_factory.mktemp("package")
    return runpy.run_path(str(ROOT / "packaging" / "build.py"))["typescript_client"](work / "work", work)


def install(package, home):
    (home / "package.json").write_text('{"type": "module"}', encoding="utf-8")
    run("npm", "install", "--offline", "--no-audit", "--no-fund", package, cwd=home)


@pytest.fixture(scope="module")
def pages(package, tmp_path_factory):
    """A folder with the files of all pages, compiled."""
    home = tmp_path_factory.mktemp("pages")
    install(package, home)
    for name in ("zod", "@types"):
        (home / "node_modules" / name).symlink_to(TOOLS / name)
    files = {"model.ts": MODEL, "asks.ts": ASKS}
    files.update({path.name: path.read_text(encoding="utf-8") for path in FIXTURES.glob("*.ts")})
    for page in set(PAGES.glob("*.md")) - {PAGES / "nestjs.md"}:
        files.update(files_of(page))
    for name, code in files.items():
        (home / name).write_text(code, encoding="utf-8")
    tsc(home, "--module", "nodenext", "--skipLibCheck", "--types", "node", *(name for name in files if name.endswith(".ts")))
    return home


@pytest.fixture
def address(server):
    return {"CORNDOGS_ADDRESS": f"127.0.0.1:{server.port}"}


@pytest.fixture
def start_worker(pages, address):
    """Starts a program of the pages, which must end well at Ctrl-C."""
    started = []

    def start(name):
        started.append(subprocess.Popen(["node", name], cwd=pages, env=environment(**address), stdout=subprocess.PIPE, text=True))
        return started[-1]

    yield start
    for worker in started:
        with worker:
            worker.send_signal(signal.SIGINT)
            assert worker.wait(PATIENCE) == 0


@pytest.mark.parametrize("name", sorted(path.name.split(".")[0] for path in (CLIENT / "test").glob("*.test.ts")))
def test_its_own_tests(package, name):
    said = run("node", "--test-reporter=tap", f"build/test/{name}.test.js", cwd=CLIENT, CORNDOGS_SEED=str(SEED))
    assert re.search(r"^# pass [1-9]", said, re.MULTILINE), said
    assert "\n# skipped 0\n# todo 0\n" in said, said


def test_the_package_by_import_and_by_require(package, address, tmp_path):
    install(package, tmp_path)
    assert [path.name for path in (tmp_path / "node_modules").glob("[!.]*")] == ["corndogs-client"]
    for name in ("imports.mts", "requires.cts"):
        (tmp_path / name).write_text(BOTH_WAYS, encoding="utf-8")
    tsc(tmp_path, "--skipDefaultLibCheck", "--module", "node16", "imports.mts", "requires.cts")
    tsc(tmp_path, "--skipDefaultLibCheck", "--module", "esnext", "--moduleResolution", "bundler", "--noEmit", "imports.mts")
    assert 'require("corndogs-client")' in (tmp_path / "requires.cjs").read_text(encoding="utf-8")
    for name in ("imports.mjs", "requires.cjs"):
        assert run("node", name, cwd=tmp_path, **address) == "42\n42\n"


def test_the_package_is_described(pages):
    home = pages / "node_modules" / "corndogs-client"
    told = json.loads((home / "package.json").read_text(encoding="utf-8"))
    assert f'\nversion = "{told["version"]}"\n' in (ROOT / "Cargo.toml").read_text(encoding="utf-8")
    assert not [key for key in told if key.lower().endswith("dependencies") or key == "scripts"]
    assert {path.name for path in home.iterdir()} == {"dist", "package.json", "README.md", "LICENSE-APACHE", "LICENSE-MIT"}
    # The next test runs its example.
    assert files_of(PAGES / "README.md")["hello.mjs"] in (home / "README.md").read_text(encoding="utf-8")


def test_the_first_task(start_worker):
    assert start_worker("hello.mjs").stdout.readline() == "got hello\n"


def test_the_manual(pages, address, start_worker):
    worker = start_worker("main.js")
    assert run("node", "submit.js", cwd=pages, **address) == "dog.jpg with 100 pixels\n"
    assert {worker.stdout.readline() for _ in range(2)} == {"mailing order 8\n", "mailing order 9\n"}
    assert run("node", "album.js", cwd=pages, **address) == "cat.jpg with 200 pixels, dog.jpg with 200 pixels\n"
    assert run("node", "deploy.js", cwd=pages, **address) == "[ 'shop.nightly' ]\n"
    assert run("node", "requeue.js", cwd=pages, **address) == "requeued 0\n"
    assert run("node", "asks.js", cwd=pages, **address) == "hi!\n7\n"
    assert "# pass 2\n" in run("node", "--test-reporter=tap", "shop.test.js", cwd=pages)


def test_steps_and_batches(pages, address):
    assert run("node", "approve.js", cwd=pages, **address) == "paid 700\n"
    assert "# pass 1\n" in run("node", "--test-reporter=tap", "refund.test.js", cwd=pages)
    assert run("node", "batch.js", cwd=pages, **address) == "5\n"


def test_step_patterns(pages, address):
    run("node", "patterns.js", cwd=pages, **address)
    assert run("node", "buy.js", cwd=pages, **address) == "5\n12\nnewest: 12\ncanceled: true\n"


def test_nestjs_finishes_running_tasks_before_it_closes_their_providers(package, address, tmp_path):
    home = shutil.copytree(FIXTURES / "nestjs", tmp_path / "nestjs")
    run("npm", "install", "--prefer-offline", package, cwd=home)
    for name, code in files_of(PAGES / "nestjs.md").items():
        (home / name).write_text(code, encoding="utf-8")
    decorators = ["--experimentalDecorators", "--emitDecoratorMetadata"]
    tsc(home, *decorators, "--module", "nodenext", "--skipLibCheck", "--typeRoots", TOOLS / "@types", "--types", "node", "main.ts")
    with subprocess.Popen(["node", "main.js"], cwd=home, env=environment(**address), stdout=subprocess.PIPE, text=True) as program:
        try:
            lines = (line for line in program.stdout if line.startswith("mailer:"))
            assert next(lines) == "mailer: sending to ada@example.com\n"
            program.terminate()
            assert list(lines) == ["mailer: sent\n", "mailer: closed\n"]
        finally:
            program.kill()


@pytest.mark.parametrize("way", ["pack", "git"])
def test_installs_from_an_unbuilt_checkout_and_runs_the_readme(way, address, tmp_path):
    checkout, home = tmp_path / "checkout", tmp_path / "application"
    client = checkout / CLIENT.relative_to(ROOT)
    shutil.copytree(CLIENT, client, ignore=shutil.ignore_patterns("node_modules", "dist", "build"))
    for name in ("package.json", ".gitignore"):
        shutil.copy(ROOT / name, checkout)
    if way == "pack":
        source = tmp_path / run("npm", "pack", "--prefer-offline", client, cwd=tmp_path).splitlines()[-1]
    else:
        for command in (["init"], ["add", "."], ["commit", "--no-gpg-sign", "-m", "Test"]):
            run("git", "-c", "user.name=Test", "-c", "user.email=test@example.com", *command, cwd=checkout)
        source = f"git+{checkout.as_uri()}"
    home.mkdir()
    (home / "package.json").write_text("{}", encoding="utf-8")
    run("npm", "install", "--prefer-offline", "--no-audit", "--no-fund", source, cwd=home, NODE_ENV="production")
    shutil.rmtree(checkout)
    example = re.search(r"```js\n(.*?)```", (CLIENT / "README.md").read_text(encoding="utf-8"), re.DOTALL)[1]
    (home / "hello.mjs").write_text(example, encoding="utf-8")
    with subprocess.Popen(["node", "hello.mjs"], cwd=home, env=environment(**address), stdout=subprocess.PIPE) as program:
        try:
            assert program.stdout.readline() == b"got hello\n"
        finally:
            program.kill()


def test_the_root_package_matches_the_client():
    root = json.loads((ROOT / "package.json").read_text(encoding="utf-8").replace("clients/typescript/", ""))
    client = json.loads((CLIENT / "package.json").read_text(encoding="utf-8"))
    for key in root.keys() - {"description", "private", "scripts"}:
        assert root[key] == client[key], key


def test_coming_from_bullmq(pages, address):
    assert sorted(run("node", "shop.js", cwd=pages, **address).splitlines()) == ["charged 250", "shipped 12", "shipped 13"]


def test_the_scripts_and_the_lock_file():
    run(Path(sys.executable).with_name("shellcheck"), *CLIENT.glob("*.sh"), cwd=CLIENT)
    for home in (CLIENT, FIXTURES / "nestjs"):
        assert '"resolved"' not in (home / "package-lock.json").read_text(encoding="utf-8")
