"""The gate's copy of the working tree (.ci/in-copy.sh) keeps builds and tools, but never hides a change."""

import os
import shutil
import signal
import subprocess

import pytest
from servers import ROOT

FILES = {
    ".gitignore": "/target\n/ignored\n",
    "Cargo.toml": '[package]\nname = "sample"\nedition = "2021"\n[workspace]\n',
    "src/main.rs": 'fn main() { print!("right") }',
    "requirements.txt": "first\nsecond\n",
}
PYTHON_PACKAGE = "target/venv-tests/second"
BUILD = "target/debug/build/library/1/out/library.rlib"


@pytest.fixture
def clone(tmp_path):
    home = tmp_path / "clone"
    shutil.copytree(ROOT / ".ci", home / ".ci")
    (home / "src").mkdir()
    for name, text in FILES.items():
        (home / name).write_text(text)
    script = "git init -q && git add . && git -c user.name=test -c user.email=test@example.com commit -qm first"
    subprocess.run(["sh", "-c", script], cwd=home, check=True)
    return home


def in_copy(clone, script, status=0):
    command = [clone / ".ci/in-copy.sh", clone.parent / "cache", "sh", "-ec", script]
    ran = subprocess.run(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)
    assert ran.returncode == status, ran.stdout
    return ran.stdout


def create(*paths):
    return "; ".join(f"install -D /dev/null {path}" for path in paths)


def test_another_clone_reuses_a_build_only_for_identical_sources(clone):
    assert "Compiling" in in_copy(clone, "cargo run")
    other = shutil.copytree(clone, clone.with_name("other"), copy_function=shutil.copy)
    output = in_copy(other, "cargo run")
    assert output.endswith("right") and "Compiling" not in output

    source = clone / "src/main.rs"
    before = source.stat()
    source.write_text(FILES["src/main.rs"].replace("right", "wrong"))
    os.utime(source, ns=(before.st_atime_ns, before.st_mtime_ns))
    assert in_copy(clone, "cargo run").endswith("wrong")
    assert in_copy(other, "cargo run").endswith("right")


def test_only_builds_and_tools_outlast_a_run(clone):
    leftovers = ["untracked", "ignored", "target/pytest.xml", "target/debug/deleted", "target/debug/examples/deleted"]
    in_copy(clone, f"{create(PYTHON_PACKAGE, BUILD, *leftovers)}; echo changed >Cargo.toml; exit 3", status=3)
    (clone / "src/main.rs").rename(clone / "src/lib.rs")
    in_copy(clone, f"ls {PYTHON_PACKAGE} {BUILD} src/lib.rs; grep sample Cargo.toml")
    assert [path for path in [*leftovers, "src/main.rs"] if (clone.parent / "cache/tree" / path).exists()] == []
    assert subprocess.check_output(["git", "status", "--short"], cwd=clone) == b" D src/main.rs\n?? src/lib.rs\n"


@pytest.mark.parametrize(
    ("changed", "deleted", "kept"),
    [
        ("requirements.txt", PYTHON_PACKAGE, BUILD),
        ("Cargo.lock", BUILD, PYTHON_PACKAGE),
        ("api.proto", "target/debug/build/corndogs-protocol/1/out/api.rs", BUILD),
    ],
)
def test_changed_input_deletes_its_part_of_the_cache(clone, changed, deleted, kept):
    in_copy(clone, create(deleted, kept))
    (clone / changed).write_text("first\n")
    in_copy(clone, f"test ! -e {deleted}; test -e {kept}")


def test_builds_are_deleted_after_the_clock_moved_back(clone):
    in_copy(clone, "cargo build; find target -name invoked.timestamp -exec touch -d tomorrow {} +")
    in_copy(clone, "test ! -e target/debug")


def test_process_that_outlives_its_run_keeps_the_lock(clone):
    survivor = int(in_copy(clone, "sleep 60 >/dev/null 2>&1 & echo $!").split()[-1])
    try:
        assert subprocess.run(["flock", "--nonblock", clone.parent / "cache/lock", "true"]).returncode == 1
    finally:
        os.kill(survivor, signal.SIGKILL)
    in_copy(clone, "true")
