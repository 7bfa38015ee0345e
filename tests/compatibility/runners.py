"""Runs pytest, libtest, `go test` and `node:test`, and records the outcome of each test."""

import os
import re
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from results import PartError, Results
from trees import Tree, current_binary, link, output

JOBS = int(os.environ.get("JOBS") or (os.cpu_count() or 1) + 1)
TIMEOUT_S = 900


def capture(command: list[str | Path], cwd: Path, **variables: str) -> subprocess.CompletedProcess[str]:
    """Runs a command with today's server, and prints its output if it fails."""
    env = {**os.environ, "CORNDOGS_BIN": str(current_binary()), **variables}
    ran = subprocess.run(command, cwd=cwd, env=env, capture_output=True, text=True, timeout=TIMEOUT_S, check=False)
    if ran.returncode:
        print(ran.stdout, ran.stderr, flush=True)
    return ran


def run_pytest(results: Results, tree: Tree, tests: list[str], server: Path, worker: Path, **variables: str) -> None:
    # The tests look for the Rust client's examples beside the server.
    binaries = results.path.with_suffix(".bin")
    link(binaries / "corndogs", server)
    link(binaries / "examples", tree.target / "debug" / "examples")
    variables |= {
        "CORNDOGS_BIN": str(binaries / "corndogs"),
        "COMPATIBILITY_WORKER": str(worker),
        "COMPATIBILITY_RESULTS": str(results.path),
        "COMPATIBILITY_COMMIT": results.commit,
        "PYTHONPATH": os.pathsep.join([str(tree.root / "clients/python"), str(Path(__file__).parent)]),
    }
    # The tests write no bytecode, so each of their processes would compile the client again.
    output(
        sys.executable,
        "-m",
        "compileall",
        "-q",
        "--invalidation-mode",
        "checked-hash",
        tree.root / "clients/python/corndogs_client",
    )
    command = [sys.executable, "-m", "pytest", "-q", "--tb=short", "-p", "no:cacheprovider", "-p", "compatibility_plugin"]
    command += ["-c", "pytest.ini", "--continue-on-collection-errors", "-n", str(JOBS), "--dist", "loadgroup", *tests]
    code = subprocess.call(command, cwd=tree.root, env=os.environ | variables)
    # 1 means that tests failed, and 5 that none was selected.
    if code not in (0, 1, 5):
        raise PartError(f"pytest exited with code {code}")


def run_libtest(results: Results, executable: Path, cwd: Path, prefix: str = "", **variables: str) -> None:
    def run(test: str) -> None:
        ran = capture([executable, "--include-ignored", "--exact", test], cwd, **variables)
        results.record(test, "passed" if "test result: ok. 1 passed" in ran.stdout else "failed")

    tests = re.findall(rf"^({prefix}.*): test$", output(executable, "--list"), re.MULTILINE)
    with ThreadPoolExecutor(JOBS) as pool:
        list(pool.map(run, filter(results.select, tests)))


def run_go(results: Results, package: Path) -> None:
    def run(test: str) -> None:
        ran = capture([executable, "-test.v", "-test.run", f"^{test}$"], package)
        has_passed = f"--- PASS: {test} " in ran.stdout
        results.record(test, "failed" if ran.returncode else "passed" if has_passed else "skipped")

    executable = results.path.with_suffix(".test")
    output("env", "CGO_ENABLED=0", "GOPROXY=off", "go", "test", "-c", "-vet=off", "-o", executable, cwd=package)
    tests = capture([executable, "-test.list", "^(Test|Example)"], package)
    tests.check_returncode()
    with ThreadPoolExecutor(JOBS) as pool:
        list(pool.map(run, filter(results.select, tests.stdout.split())))


def run_node(results: Results, file: Path, cwd: Path) -> None:
    preload = Path(__file__).with_name("skip_excluded.cjs")
    ran = capture(["node", "--require", preload, "--test-reporter=tap", file], cwd, COMPATIBILITY_EXCLUDED=results.excluded_regex)
    reports = re.findall(r"^ *(not ok|ok) \d+ - ([^\n]*)\n(.*?)^ *\.\.\.$", ran.stdout, re.MULTILINE | re.DOTALL)
    for status, name, details in reports:
        if "type: 'suite'" not in details or "hookFailed" in details:
            outcome = "failed" if status != "ok" else "skipped" if "# SKIP" in name else "passed"
            results.record(f"{file.stem}::{name.partition(' # SKIP')[0]}", outcome)
    has_failures = re.search(r"^# fail [1-9]", ran.stdout, re.MULTILINE)
    if not reports or (ran.returncode and not has_failures):
        results.record(file.stem, "failed")
