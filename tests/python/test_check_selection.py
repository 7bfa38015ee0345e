"""tests/check.sh finds a change's files, and runs their checks. The scripts that it calls are replaced by ones that log."""

import re
import shutil
import subprocess
from pathlib import Path

import pytest
from servers import ROOT

COMMIT = "git add -A && git -c user.name=test -c user.email=test@example.com commit -qm change"
ENGINE = "crates/engine/src/queue/mod.rs"
LOGGER = '#!/bin/sh\necho "$0" "$@" >>.git/calls\n[ ! -e ".git/fail-${0##*/}" ]\n'


def shell(clone: Path, script: str) -> None:
    subprocess.run(["sh", "-c", script], cwd=clone, check=True)


def change(clone: Path, *names: str) -> None:
    for name in names:
        (clone / name).parent.mkdir(parents=True, exist_ok=True)
        with (clone / name).open("a", encoding="utf-8") as file:
            file.write("changed\n")


def check(clone: Path, *arguments: str) -> subprocess.CompletedProcess[str]:
    return subprocess.run(["tests/check.sh", *arguments], cwd=clone, capture_output=True, text=True, check=False)


def plan(clone: Path, *arguments: str) -> list[str]:
    ran = check(clone, "--dry-run", *arguments)
    assert (ran.returncode, ran.stderr) == (0, "")
    assert not (clone / ".git/calls").exists()
    return re.findall(r"^run: (.*)", ran.stdout, re.MULTILINE)


@pytest.fixture
def clone(tmp_path: Path) -> Path:
    change(tmp_path, ENGINE, "docs/page.md", "tests/python/cli/test_old.py")
    for name in ("check.sh", "parts.sh"):
        shutil.copy(ROOT / "tests" / name, tmp_path / "tests")
    for name in ("lint.sh", "run.sh"):
        (tmp_path / "tests" / name).write_text(LOGGER, encoding="utf-8")
    shell(tmp_path, f"chmod +x tests/*.sh && git init -q -b main && {COMMIT} && git checkout -qb work")
    return tmp_path


def test_engine_change_runs_the_core_tests_and_its_fast_unit_tests(clone: Path) -> None:
    change(clone, ENGINE)
    linters, *tests = plan(clone)
    assert {"rustfmt", "clippy-engine", "reference"} <= set(linters.split())
    assert tests == ["tests/run.sh", "tests/run.sh --fast crates/engine"]
    assert re.search(r"left to CI: .* cluster e2e", check(clone, "--dry-run").stdout)


@pytest.mark.parametrize(
    ("name", "linter"),
    [
        ("docs/page.md", "manual"),
        ("clients/go/README.md", "manual"),
        ("docs/größe und mehr.md", "manual"),
        ("crates/server/src/http/dashboard/queues/form.js", "dashboard"),
        ("cluster/run.sh", "shell"),
    ],
)
def test_change_without_compiled_code_runs_only_its_linter(clone: Path, name: str, linter: str) -> None:
    change(clone, name)
    assert plan(clone) == [f"tests/lint.sh {linter}"]


def test_committed_staged_and_untracked_files_count_but_ignored_ones_do_not(clone: Path) -> None:
    change(clone, "docs/page.md")
    shell(clone, f"{COMMIT} && touch staged.sh && git add staged.sh && echo crates/net >.git/info/exclude")
    change(clone, "tests/planted/new.patch", "crates/net/src/lib.rs")
    assert plan(clone) == ["tests/lint.sh manual planted shell"]
    assert plan(clone, "HEAD") == ["tests/lint.sh planted shell"]


def test_base_is_the_upstream_branch_without_its_later_commits(clone: Path) -> None:
    shell(clone, f"git checkout -qb release && touch earlier.sh && {COMMIT} && git checkout -qb fix -t release")
    shell(clone, f"git checkout -q release && echo later >{ENGINE} && {COMMIT} && git checkout -q fix")
    assert plan(clone) == []
    change(clone, "docs/page.md")
    assert plan(clone) == ["tests/lint.sh manual"]


def test_moved_file_selects_both_places_and_deleted_test_is_not_run(clone: Path) -> None:
    shell(clone, "git mv docs/page.md page.sh && git mv tests/python/cli/test_old.py tests/python/cli/test_new.py")
    assert plan(clone) == ["tests/lint.sh manual shell", "tests/run.sh tests/python/cli/test_new.py"]


def test_file_without_a_row_is_named(clone: Path) -> None:
    change(clone, "new/thing.txt")
    assert "no check here for: new/thing.txt\n" in check(clone).stdout


@pytest.mark.parametrize("arguments", [["missing"], ["--full"], ["main", "HEAD"]])
def test_wrong_arguments_are_rejected(clone: Path, arguments: list[str]) -> None:
    ran = check(clone, *arguments)
    assert ran.returncode == 2
    assert re.search(f"^error: .*{arguments[-1]}", ran.stderr, re.MULTILINE)


@pytest.mark.parametrize("failing", [None, "lint.sh", "run.sh"])
def test_whole_plan_runs_and_any_failure_fails_the_check(clone: Path, failing: str | None) -> None:
    change(clone, ENGINE)
    planned = plan(clone)
    (clone / f".git/fail-{failing}").touch()
    assert check(clone).returncode == (1 if failing else 0)
    assert (clone / ".git/calls").read_text(encoding="utf-8").splitlines() == planned


def test_table_names_only_existing_linters_parts_and_tests() -> None:
    check_script, lint, run = (
        (ROOT / f"tests/{name}.sh").read_text(encoding="utf-8") for name in ("check", "lint", "run")
    )
    cells = re.findall(r"(?:  |; |&& )(lint|fast|whole|ci) ([a-z][^;\n]*);", check_script.replace("#   ", "#"))
    assert len(cells) > 40
    for action, names in cells:
        usage = (lint if action == "lint" else run).partition("\nset ")[0]
        for name in names.split():
            path, _, test = name.partition("::")
            if "/" not in name:
                assert name in re.findall(r"[\w-]+", usage)
            else:
                assert (ROOT / path).exists()
                assert not test or f"def {test}(" in (ROOT / path).read_text(encoding="utf-8")
