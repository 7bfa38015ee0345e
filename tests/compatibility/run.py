"""Tests today's code against an earlier release; see tests/compatibility/README.md."""

import argparse
import json
import os
import subprocess
import sys
import time
from collections.abc import Callable
from pathlib import Path

from results import OUTCOMES, PartError, Results, read_exclusions
from runners import capture, run_go, run_libtest, run_node, run_pytest
from trees import CURRENT, ROOT, TYPESCRIPT, Release, current_binary, link, output

PREVIOUS_RELEASE = "5f4fbe97"
# Later nodes don't serve at its cluster version, 1, so it has no rolling upgrade.
FIRST_RELEASE = "8b44db48"
SIDEKIQ_TESTS = "tests/python/languages/test_sidekiq.py"
CONTRACT = "tests/clients"
PYTHON_TESTS = "clients/python/tests"
# Before 0.2.0, these files had no directory of their own.
CLI_TESTS = ("tests/python/cli", *(f"tests/python/test_{name}.py" for name in ("cli", "cli_incidents", "cluster_script", "limits")))
# A part applies only to the releases that have its path.
REQUIRED_PATHS = {"go": "clients/go", "typescript": TYPESCRIPT, "ruby": SIDEKIQ_TESTS, "adapters": CONTRACT, "old-server": CONTRACT}


def upgrade(release: Release, results: Results) -> None:
    executable = CURRENT.cargo("--test", "cluster")["tests/cluster/main.rs"]
    run_libtest(results, executable, ROOT, "members::upgrade::", CORNDOGS_OLD_BIN=str(release.binary))


def python(release: Release, results: Results) -> None:
    release.mixed.cargo("--example", "pipeline")
    run_pytest(results, release.mixed, [PYTHON_TESTS], current_binary(), current_binary())


def go(release: Release, results: Results) -> None:
    for package in release.existing("clients/go", "clients/go/e2e"):
        run_go(results, release.mixed.root / package)


def typescript(release: Release, results: Results) -> None:
    for file in sorted(release.bundle_typescript("test/*.test.ts", "build/released").iterdir()):
        run_node(results, file, release.mixed.root / TYPESCRIPT)
    check_types(release, results)


def check_types(release: Release, results: Results) -> None:
    """Checks the release's programs against today's declarations, which bundling ignores."""
    package, types = release.tree.root / TYPESCRIPT, release.mixed.root / TYPESCRIPT / "dist/esm"
    paths = {"corndogs-client": [f"{types}/index.d.ts"], "corndogs-client/*": [f"{types}/*/index.d.ts"]}
    files = [str(file.relative_to(package)) for name in ("test", "tools") for file in package.glob(f"{name}/*.ts")]
    files = [file for file in files if results.select(f"types::{file}")]
    if not files:
        return
    config = {"extends": "./tsconfig.json", "compilerOptions": {"paths": paths}, "include": files}
    (package / "tsconfig.mixed.json").write_text(json.dumps(config), encoding="utf-8")
    ran = capture(["node_modules/.bin/tsc", "-p", "tsconfig.mixed.json"], package)
    failed = [file for file in files if f"{file}(" in ran.stdout]
    if not failed:
        ran.check_returncode()
    for file in files:
        results.record(f"types::{file}", "failed" if file in failed else "passed")


def rust(release: Release, results: Results) -> None:
    examples = release.existing("clients/rust/examples/pipeline.rs", "clients/rust/examples/hello.rs")
    built = release.mixed.cargo("--test=e2e", "--test=pipeline", *(f"--example={Path(file).stem}" for file in examples))
    # One test ignores CORNDOGS_BIN.
    link(release.mixed.target / "debug" / "corndogs", current_binary())
    for source, executable in built.items():
        if source.startswith("clients/rust/tests/"):
            run_libtest(results, executable, release.mixed.root / "clients/rust")


def ruby(release: Release, results: Results) -> None:
    # One test runs all of these files.
    for file in release.mixed.root.glob("clients/ruby/test/*_test.rb"):
        if not results.select(file.name):
            file.unlink()
    run_pytest(results, release.mixed, [SIDEKIQ_TESTS], current_binary(), current_binary())


def cli(release: Release, results: Results) -> None:
    run_pytest(results, release.mixed, release.existing(*CLI_TESTS), current_binary(), current_binary())


def cli_e2e(release: Release, results: Results) -> None:
    if release.existing("tests/cli.rs"):
        run_libtest(results, release.tree.cargo("--test", "cli")["tests/cli.rs"], release.tree.root)
    else:
        run_libtest(results, release.tree.cargo("--test", "e2e")["tests/e2e/main.rs"], release.tree.root, "cli::")


def adapters(release: Release, results: Results) -> None:
    release.mixed.build_adapters()
    release.bundle_typescript("tools/contract.ts", "build")
    run_pytest(results, release.mixed, [CONTRACT], current_binary(), current_binary())


def old_clients(release: Release, results: Results) -> None:
    if release.existing(CONTRACT):
        release.tree.build_adapters()
        tests = CONTRACT
    else:
        release.tree.cargo("--example", "pipeline")
        tests = PYTHON_TESTS
    run_pytest(results, release.tree, [tests], server=current_binary(), worker=release.binary)


def old_server(release: Release, results: Results) -> None:
    CURRENT.build_adapters()
    protocol = (release.tree.root / "proto/corndogs/v1alpha1/corndogs.proto").read_text(encoding="utf-8")
    variables = {"CORNDOGS_TEST_SERVER": "" if "string capabilities" in protocol else "released"}
    messages = {"handler_reports": "HandlerReport", "step_order": "StepPoll", "abandoned_handlers": "AbandonedHandlers"}
    messages["task_log_calls"] = "WriteTaskLogs"
    messages["stages"] = "clear_steps"
    messages["overruns"] = "Overrun"
    messages["version_11"] = "IF_PART_FAILS_UNSPECIFIED"
    messages["strict_cancel"] = messages["abandoned_handlers"]
    lacks = [name for name in messages if messages[name] not in protocol]
    gates = "".join(path.read_text(encoding="utf-8") for path in release.tree.root.glob("crates/*/src/version.rs"))
    if "CANCELED_HOLDERS" not in gates:
        lacks.append("canceled_keys")
    if "TIME_LIMITS" not in gates:
        lacks.append("queue_time_limit")
    variables["CORNDOGS_TEST_SERVER_LACKS"] = " ".join(lacks)
    run_pytest(results, CURRENT, [CONTRACT], server=release.binary, worker=current_binary(), **variables)


PARTS: dict[str, Callable[[Release, Results], None]] = {
    part.__name__.replace("_", "-"): part
    for part in (upgrade, python, go, typescript, rust, ruby, cli, cli_e2e, adapters, old_clients, old_server)
}


def run_part(part: str, release: Release, results: Results) -> list[str]:
    """Returns the failures."""
    print(f"\n== {part}", flush=True)
    errors = []
    try:
        # First, so that the other trees can copy its dependencies.
        current_binary()
        PARTS[part](release, results)
        results.check()
    except (PartError, subprocess.SubprocessError, OSError) as error:
        errors.append(str(error))
    return [f"FAILED {part} {failure}" for failure in sorted(results.tests("failed")) + errors]


def row(name: str, *cells: object) -> str:
    return f"{name:12}" + "".join(f"{cell:>10}" for cell in cells)


def main() -> int:
    parser = argparse.ArgumentParser("tests/reliability.sh compatibility", description=__doc__)
    parser.add_argument("parts", nargs="*", default=list(PARTS), metavar="PART", help=", ".join(PARTS))
    parser.add_argument("--resume", action="store_true", help="don't repeat the tests that passed in the last run")
    arguments = parser.parse_args()
    revision = os.environ.get("RELEASE") or PREVIOUS_RELEASE
    try:
        release = Release(output("git", "rev-parse", "--quiet", "--verify", f"{revision}^{{commit}}"))
    except subprocess.CalledProcessError:
        parser.error(f"the repository has no commit {revision}\nhint: in a shallow clone, run `git fetch --unshallow`")
    commit = release.home.name
    if unknown := {*arguments.parts, *dict(read_exclusions(commit))} - set(PARTS):
        parser.error(f"unknown parts in the arguments or exclusions: {sorted(unknown)}\nhint: --help lists the parts")

    summary, failures = [row("part", *OUTCOMES, "seconds")], []
    for part in arguments.parts:
        if part in REQUIRED_PATHS and not release.existing(REQUIRED_PATHS[part]):
            continue
        if (part, commit) == ("upgrade", FIRST_RELEASE):
            continue
        start = time.monotonic()
        results = Results(release.home / f"{part}.txt", commit)
        results.start(arguments.resume)
        failures += run_part(part, release, results)
        summary.append(row(part, *(len(results.tests(outcome)) for outcome in OUTCOMES), round(time.monotonic() - start)))
    print(f"\n== compatibility with {revision}", *summary, *failures, sep="\n")
    return 1 if failures else 0


if __name__ == "__main__":
    sys.exit(main())
