"""Upgrades a cluster of the previous release under load; see tests/compatibility/README.md."""

import json
import os
import re
import shutil
import subprocess
import sys
from pathlib import Path

PREVIOUS_RELEASE = "5f4fbe97"
TESTS = "members::upgrade::"
ROOT = Path(__file__).resolve().parents[2]
TARGET = ROOT / os.environ.get("CARGO_TARGET_DIR", "target")
PROFILES = re.compile(r"^\[profile\..*\n(?:(?!\[).*\n)*", re.MULTILINE)
TIMEOUT_S = 900


def cargo(root: Path, target: Path, *targets: str) -> dict[str, Path]:
    """Builds Cargo targets, and returns the executables by their source files."""
    # Without --workspace and a test or example, the dependencies would be rebuilt with other features.
    options = ["--workspace", "--exclude", "simulation"]
    options += ["--target-dir", str(target), "--message-format", "json-render-diagnostics"]
    messages = map(json.loads, subprocess.check_output(["cargo", "build", *options, *targets], cwd=root, text=True).splitlines())
    built = {Path(one["target"]["src_path"]): one["executable"] for one in messages if one.get("executable")}
    return {str(source.relative_to(root)): Path(executable) for source, executable in built.items()}


def build_binary(root: Path, target: Path) -> Path:
    return cargo(root, target, "--bin", "corndogs", "--example", "pipeline")["src/main.rs"]


def extract_release(root: Path) -> None:
    archived = subprocess.run(["git", "archive", PREVIOUS_RELEASE], cwd=ROOT, stdout=subprocess.PIPE, check=False)
    if archived.returncode:
        sys.exit(f"error: cannot read commit {PREVIOUS_RELEASE}\nhint: in a shallow clone, run `git fetch --unshallow`")
    root.mkdir(parents=True, exist_ok=True)
    subprocess.run(["tar", "-x"], cwd=root, input=archived.stdout, check=True)
    # With today's profiles, today's compiled dependencies are reused.
    profiles = PROFILES.findall((ROOT / "Cargo.toml").read_text(encoding="utf-8"))
    manifest = root / "Cargo.toml"
    manifest.write_text("".join([PROFILES.sub("", manifest.read_text(encoding="utf-8")), *profiles]), encoding="utf-8")


def copy_dependencies(target: Path) -> None:
    """Omits our own crates: Cargo can't distinguish those of two trees if they have the same version."""
    ours = shutil.ignore_patterns("*corndogs*", "*jepsen*", "*simulation*", "*.rcgu.o")
    if not target.exists() and (TARGET / "debug/build").exists():
        shutil.copytree(TARGET / "debug/build", target / "debug/build", ignore=ours)


def released_binary() -> Path:
    home = TARGET.resolve() / "compatibility" / PREVIOUS_RELEASE
    cached = home / "corndogs"
    if not cached.exists():
        extract_release(home / "release")
        copy_dependencies(home / "release-target")
        built = build_binary(home / "release", home / "release-target")
        os.replace(shutil.copy(built, cached.with_suffix(".partial")), cached)
    return cached


def main() -> int:
    # Today's builds come first, so that the release can copy their dependencies.
    current = Path(os.environ.get("CORNDOGS_BIN") or build_binary(ROOT, TARGET)).resolve(strict=True)
    tests = cargo(ROOT, TARGET, "--test", "cluster")["tests/cluster/main.rs"]
    released = Path(os.environ.get("CORNDOGS_OLD_BIN") or released_binary()).resolve(strict=True)
    env = {**os.environ, "CORNDOGS_BIN": str(current), "CORNDOGS_OLD_BIN": str(released)}
    command = [tests, "--include-ignored", "--test-threads=1", TESTS]
    ran = subprocess.run(command, cwd=ROOT, env=env, stdout=subprocess.PIPE, text=True, timeout=TIMEOUT_S, check=False)
    print(ran.stdout)
    # The exit code is also 0 if no test has this name.
    return 0 if "test result: ok. 2 passed" in ran.stdout else 1


if __name__ == "__main__":
    sys.exit(main())
