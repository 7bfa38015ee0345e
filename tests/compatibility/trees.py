"""The three source trees that README.md describes, and their builds."""

import json
import os
import re
import shutil
import subprocess
import tarfile
from dataclasses import dataclass
from functools import cache, cached_property
from io import BytesIO
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
TARGET = ROOT / os.environ.get("CARGO_TARGET_DIR", "target")
TYPESCRIPT = "clients/typescript"
# The mixed tree takes these from the release. Tests run the code in the examples and documents.
PROGRAMS = re.compile(
    r"pytest\.ini|README\.md|docs/|examples/|tests/(python|clients)/|clients/(python|rust)/(tests/|examples/|README)"
    r"|clients/go/(e2e/|internal/cmd/contract/)|clients/ruby/test/"
)
# It omits today's Go tests, and the server's test target that has the same name as the Rust client's.
OMITTED = re.compile(r".*_test\.go|tests/e2e/")
PROFILES = re.compile(r"^\[profile\..*\n(?:(?!\[).*\n)*", re.MULTILINE)

Files = dict[str, tuple[bytes, int] | Path]
"""By name, a file's content and mode, or the target of a symbolic link."""


def output(*command: str | Path, cwd: Path = ROOT) -> str:
    return subprocess.check_output(command, cwd=cwd, text=True).strip()


def link(path: Path, target: Path) -> None:
    path.parent.mkdir(parents=True, exist_ok=True)
    path.unlink(missing_ok=True)
    path.symlink_to(target)


def current_files() -> Files:
    files: Files = {}
    for name in output("git", "ls-files", "-z", "--cached", "--others", "--exclude-standard").split("\0"):
        path = ROOT / name
        if path.is_symlink():
            files[name] = path.readlink()
        elif path.is_file():
            files[name] = path.read_bytes(), path.stat().st_mode
    return files


def released_files(commit: str) -> Files:
    # Releases before 0.2.0 had no options for pytest.
    files: Files = {"pytest.ini": (b"[pytest]\n", 0o644)}
    with tarfile.open(fileobj=BytesIO(subprocess.check_output(["git", "archive", commit], cwd=ROOT))) as archive:
        for member in archive:
            if member.issym():
                files[member.name] = Path(member.linkname)
            elif file := archive.extractfile(member):
                files[member.name] = adapt(member.name, file.read()), member.mode
    return files


def adapt(name: str, content: bytes) -> bytes:
    if name == "Cargo.toml":
        # With today's profiles, today's compiled dependencies are reused.
        profiles = PROFILES.findall((ROOT / name).read_text(encoding="utf-8"))
        return "".join([PROFILES.sub("", content.decode()), *profiles]).encode()
    if name.startswith("tests/e2e/cli/") or name == "tests/cli.rs":
        # These tests would ignore CORNDOGS_BIN, and run the release's command line.
        return content.replace(b'env!("CARGO_BIN_EXE_corndogs")', b'std::path::PathBuf::from(std::env::var("CORNDOGS_BIN").unwrap())')
    if name.startswith("clients/rust/tests/"):
        # Today's Cargo puts a test three directories deeper.
        content = content.replace(b"test.parent().unwrap().parent().unwrap()", b"test.ancestors().nth(5).unwrap()")
    if name == "clients/ruby/test/support/adapter.rb" and b"def step_log" in content:
        # The rows of task logs wait for a dead task. Sidekiq's 25 retries would take half of their timeout.
        return content.replace(b"retry_in { 1 }", b"retry_in { Corndogs::Sidekiq.current_task.last_attempt? ? :kill : 1 }")
    if name == "tests/clients/proxy.py":
        # Tests check the flag as soon as their client has the response, so it must be set first.
        send, flag = b"                target.sendall(data)\n", b"                self.is_used |= is_answer\n"
        return content.replace(send + flag, flag + send)
    return content


def is_program(name: str, file: tuple[bytes, int] | Path) -> bool:
    # Go's external tests can use only the public API.
    is_external_go_test = name.endswith("_test.go") and isinstance(file, tuple) and b"package corndogs_test\n" in file[0]
    return bool(PROGRAMS.match(name)) or is_external_go_test


def write_tree(root: Path, files: Files) -> None:
    """Leaves unchanged files alone, because Cargo compares modification times."""
    index = root.with_suffix(".json")
    for name in set(json.loads(index.read_bytes()) if index.exists() else []) - set(files):
        (root / name).unlink(missing_ok=True)
    index.write_text(json.dumps(list(files)), encoding="utf-8")
    for name, file in files.items():
        path = root / name
        if isinstance(file, Path):
            if not path.is_symlink() or path.readlink() != file:
                link(path, file)
        elif not path.exists() or path.read_bytes() != file[0]:
            path.parent.mkdir(parents=True, exist_ok=True)
            path.write_bytes(file[0])
            path.chmod(file[1])


def link_ruby(root: Path) -> None:
    """Gives a tree today's Ruby with its own gem. Without one, its contract would silently omit Sidekiq."""
    installed, own = ROOT / "target/ruby", root / "target/ruby"
    for marker in installed.glob("installed?.txt"):
        link(own / marker.name, marker)
        # The name in 0.4.0.
        link(own / "installed.txt", marker)
        command = own / f"ruby{marker.stem[-1]}"
        script = (installed / command.name).read_text(encoding="utf-8")
        command.write_text(script.replace('RUBYLIB="', f'RUBYLIB="{root}/clients/ruby/lib:'), encoding="utf-8")
        command.chmod(0o755)


def copy_dependencies(target: Path) -> None:
    """Omits our own crates: Cargo can't distinguish those of two trees if they have the same version."""
    ours = shutil.ignore_patterns("*corndogs*", "*jepsen*", "*simulation*", "*.rcgu.o")
    if (TARGET / "debug/build").exists():
        shutil.copytree(TARGET / "debug/build", target / "debug/build", ignore=ours)


@dataclass(frozen=True)
class Tree:
    root: Path
    target: Path

    def cargo(self, *targets: str) -> dict[str, Path]:
        """Builds Cargo targets, and returns the executables by their source files."""
        if not self.target.exists():
            copy_dependencies(self.target)
        # Without --workspace and a test or example, the dependencies would be rebuilt with other features.
        options = ["--workspace", "--exclude", "simulation"]
        options += ["--target-dir", str(self.target), "--message-format", "json-render-diagnostics"]
        messages = map(json.loads, output("cargo", "build", *options, *targets, cwd=self.root).splitlines())
        built = {Path(one["target"]["src_path"]): one["executable"] for one in messages if one.get("executable")}
        return {str(source.relative_to(self.root)): Path(executable) for source, executable in built.items()}

    def build_binary(self) -> Path:
        return self.cargo("--bin", "corndogs", "--example", "pipeline")["src/main.rs"]

    def build_typescript(self) -> None:
        output("node", "tools/build.js", cwd=self.root / TYPESCRIPT)

    def build_adapters(self) -> None:
        self.cargo("--example", "contract")
        output(self.root / "clients/go/build.sh")
        self.build_typescript()


CURRENT = Tree(ROOT, TARGET)


@cache
def current_binary() -> Path:
    return Path(os.environ.get("CORNDOGS_BIN") or CURRENT.build_binary()).resolve(strict=True)


class Release:
    """Everything is extracted and built on first use."""

    def __init__(self, commit: str) -> None:
        self.commit = commit
        self.home = TARGET.resolve() / "compatibility" / commit[:8]
        self.home.mkdir(parents=True, exist_ok=True)

    def existing(self, *paths: str) -> list[str]:
        return [path for path in paths if output("git", "ls-tree", self.commit, path)]

    @cached_property
    def tree(self) -> Tree:
        tree = self._write("release", released_files(self.commit))
        # Its own TypeScript builds its client, and checks its programs against today's declarations.
        package = tree.root / TYPESCRIPT
        if (package / "node_modules").is_symlink():
            (package / "node_modules").unlink()
        if (package / "package-lock.json").exists() and not (package / "node_modules").exists():
            output("npm", "ci", "--ignore-scripts", "--include=dev", "--loglevel=error", cwd=package)
        return tree

    @cached_property
    def mixed(self) -> Tree:
        programs = {name: file for name, file in released_files(self.commit).items() if is_program(name, file)}
        rest = {name: file for name, file in current_files().items() if not (PROGRAMS.match(name) or OMITTED.match(name))}
        tree = self._write("mixed", rest | programs)
        link(tree.root / TYPESCRIPT / "node_modules", ROOT / TYPESCRIPT / "node_modules")
        return tree

    @cached_property
    def binary(self) -> Path:
        if named := os.environ.get("CORNDOGS_OLD_BIN"):
            return Path(named).resolve(strict=True)
        cached = self.home / "corndogs"
        if not cached.exists():
            os.replace(shutil.copy(self.tree.build_binary(), cached.with_suffix(".partial")), cached)
        return cached

    def bundle_typescript(self, sources: str, directory: str) -> Path:
        """Puts programs into today's package, where `corndogs-client` resolves to that package."""
        self.mixed.build_typescript()
        bundles = self.mixed.root / TYPESCRIPT / directory
        options = ["--bundle", "--platform=node", "--target=node26", "--format=esm", "--tsconfig-raw={}"]
        options += ["--external:corndogs-client", "--external:esbuild", "--log-level=warning", f"--outdir={bundles}"]
        output("node_modules/.bin/esbuild", sources, *options, cwd=self.tree.root / TYPESCRIPT)
        return bundles

    def _write(self, name: str, files: Files) -> Tree:
        write_tree(self.home / name, files)
        link_ruby(self.home / name)
        return Tree(self.home / name, self.home / f"{name}-target")
