"""Builds the release packages: the binary for pip, npm and Debian, and the Python and TypeScript clients.

    python packaging/build.py                           compile for this machine's architecture, and write the packages to dist/
    python packaging/build.py --target x86_64 aarch64   compile for these architectures
    python packaging/build.py --binary PATH             package an existing binary

Requires Node.js with npm; other tools are installed into a virtual environment under target/.
The compiled binaries require glibc 2.17 or newer. If rustup's component llvm-tools is installed, the binary for this
machine's architecture is compiled twice, for profile-guided optimization.
"""

import argparse
import functools
import gzip
import json
import os
import platform
import re
import shutil
import subprocess
import sys
import tarfile
import tempfile
import time
import venv
from collections.abc import Iterator
from dataclasses import dataclass
from email.utils import formatdate
from pathlib import Path

HERE = Path(__file__).resolve().parent
ROOT = HERE.parent
# The oldest version that Rust supports.
GLIBC = "2.17"
# Debian requires a maintainer with an address. It is the person who builds the package.
MAINTAINER = f"{os.environ.get('DEBFULLNAME', 'Unknown')} <{os.environ.get('DEBEMAIL', 'unknown@unknown.invalid')}>"
LICENSES = ("LICENSE-APACHE", "LICENSE-MIT")
# The name of each architecture in each package format.
NAMES = {"x86_64": {"deb": "amd64", "npm": "x64"}, "aarch64": {"deb": "arm64", "npm": "arm64"}}


@dataclass(frozen=True)
class Program:
    """A compiled binary and its package metadata."""

    path: Path
    architecture: str
    about: dict[str, str]
    speaker: Path
    """A build for this machine, which generates the manual pages."""
    compression: int
    """The compression level, from 1 (fastest) to 9."""

    @property
    def glibc(self) -> str:
        """The oldest glibc version that provides every symbol the binary requires."""
        versions = re.findall(rb"\0GLIBC_(\d+)\.(\d+)", self.path.read_bytes())
        major, minor = max((int(major), int(minor)) for major, minor in versions)
        return f"{major}.{minor}"


def main() -> None:
    """Builds all packages."""
    options = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    options.add_argument(
        "--into", type=Path, default=ROOT / "dist", metavar="DIR", help="output directory (default: dist)"
    )
    options.add_argument(
        "--target",
        choices=NAMES,
        nargs="+",
        default=[platform.machine()],
        help="target architectures (default: this machine's)",
    )
    options.add_argument("--binary", type=Path, metavar="PATH", help="package this binary instead of compiling")
    options.add_argument("--quick", action="store_true", help="use fast compression, for tests")
    given = options.parse_args()
    given.into.mkdir(parents=True, exist_ok=True)
    if given.binary and len(given.target) > 1:
        options.error("--binary cannot be used with more than one --target")
    tools = install_tools(is_compiler_needed=not given.binary or not runs_here(given.binary))
    with tempfile.TemporaryDirectory() as folder:
        for package in packages(given, tools, Path(folder)):
            print(f"{package.stat().st_size / 1e6:5.1f} MB  {package}")


def packages(given: argparse.Namespace, tools: Path, work: Path) -> Iterator[Path]:
    """Builds the packages, one after the other."""
    if given.binary and runs_here(given.binary):
        speaker = strip(given.binary, work)
    else:
        speaker = build(platform.machine(), tools)
    for architecture in given.target:
        if given.binary:
            path = speaker if runs_here(given.binary) else given.binary
        else:
            path = build(architecture, tools)
        program = Program(path, architecture, about(), speaker, 1 if given.quick else 9)
        yield wheel(program, tools, work / architecture / "wheel", given.into)
        yield npm_program(program, work / architecture / "npm", given.into)
        yield deb(program, work / architecture / "deb", given.into)
    yield npm_command(program, given.target, work / "npm-command", given.into)
    yield python_client(tools, given.into)
    yield typescript_client(work / "npm-client", given.into)


def runs_here(program: Path) -> bool:
    """Whether a binary runs on this machine's architecture."""
    try:
        return subprocess.run([program, "--version"], capture_output=True, check=False).returncode == 0
    except OSError:
        return False


def about() -> dict[str, str]:
    """The program's name, version and description, from Cargo.toml."""
    told = run("cargo", "metadata", "--no-deps", "--format-version", "1", "--manifest-path", ROOT / "Cargo.toml")
    return next(package for package in json.loads(told)["packages"] if package["name"] == "corndogs")


def run(*command: str | Path, **options: object) -> str:
    """Runs a command, and returns its stdout. Its stderr is passed through."""
    return subprocess.run(command, check=True, stdout=subprocess.PIPE, text=True, **options).stdout  # type: ignore[call-overload, no-any-return]


def install_tools(is_compiler_needed: bool) -> Path:
    """Installs the build tools if necessary, and returns their bin directory."""
    lists = ["wheel.txt", *(["compiler.txt"] if is_compiler_needed else [])]
    wanted = "".join((HERE / name).read_text() for name in lists)
    home = ROOT / "target" / ("packaging-compiler" if is_compiler_needed else "packaging-tools")
    installed = home / "installed.txt"
    if not installed.exists() or installed.read_text() != wanted:
        venv.create(home, clear=True, with_pip=True)
        options = [part for name in lists for part in ("-r", HERE / name)]
        run(home / "bin" / "pip", "install", "--quiet", "--disable-pip-version-check", *options)
        installed.write_text(wanted)
    return home / "bin"


@functools.cache
def build(architecture: str, tools: Path) -> Path:
    """Compiles the binary, with profile-guided optimization if it can run here."""
    # Imported here, because tests load this file without its directory in the module path.
    import pgo

    if architecture != platform.machine():
        return compile_binary(architecture, tools)
    if (profdata := pgo.find_profdata()) is None:
        print("note: for profile-guided optimization, run `rustup component add llvm-tools`", file=sys.stderr)
        return compile_binary(architecture, tools)
    # zig can't link the profiler's runtime. Plain `cargo build` could, but gives the functions other names.
    instrumented = compile_binary(architecture, tools, "-Cprofile-generate", "-Clinker=cc")
    profile = instrumented.with_suffix(".profdata")
    pgo.record(instrumented, profdata, profile)
    return compile_binary(architecture, tools, f"-Cprofile-use={profile}")


def compile_binary(architecture: str, tools: Path, *flags: str) -> Path:
    """Compiles the binary against the oldest supported glibc."""
    triple = f"{architecture}-unknown-linux-gnu"
    command = ["cargo", "zigbuild", "--locked", "--profile=dist", "--bin", "corndogs", "--target", f"{triple}.{GLIBC}"]
    environment = {**os.environ, "PATH": f"{tools}:{os.environ['PATH']}"}
    if flags:
        environment["CARGO_ENCODED_RUSTFLAGS"] = "\x1f".join([*os.environ.get("RUSTFLAGS", "").split(), *flags])
    run(*command, cwd=ROOT, env=environment)
    target = Path(
        json.loads(run("cargo", "metadata", "--no-deps", "--format-version", "1", cwd=ROOT))["target_directory"]
    )
    return target / triple / "dist" / "corndogs"


def strip(binary: Path, work: Path) -> Path:
    """Returns a copy without debug information, as in a release."""
    run("strip", "--strip-debug", "-o", work / "corndogs", binary)
    return work / "corndogs"


def wheel(program: Program, tools: Path, work: Path, into: Path) -> Path:
    """A wheel that installs the binary next to Python's. It has no module: pycorndogs uses that name."""
    name = f"corndogs-{program.about['version']}"
    scripts, info = work / f"{name}.data" / "scripts", work / f"{name}.dist-info"
    scripts.mkdir(parents=True)
    (info / "licenses").mkdir(parents=True)
    shutil.copy(program.path, scripts / "corndogs")
    for license in LICENSES:
        shutil.copy(ROOT / license, info / "licenses")
    files = "".join(f"License-File: {license}\n" for license in LICENSES)
    description = (HERE / "README.md").read_text()
    (info / "METADATA").write_text(
        f"Metadata-Version: 2.4\nName: corndogs\nVersion: {program.about['version']}\nSummary: {program.about['description']}\n"
        f"License-Expression: {program.about['license']}\n{files}"
        f"Description-Content-Type: text/markdown\n\n{description}"
    )
    tag = f"py3-none-manylinux_{program.glibc.replace('.', '_')}_{program.architecture}"
    (info / "WHEEL").write_text(
        f"Wheel-Version: 1.0\nGenerator: packaging/build.py\nRoot-Is-Purelib: false\nTag: {tag}\n"
    )
    run(tools / "wheel", "pack", work, "--dest-dir", into)
    return into / f"{name}-{tag}.whl"


def python_client(tools: Path, into: Path) -> Path:
    """Builds the Python client package."""
    source = ROOT / "clients" / "python"
    run(tools / "pip", "wheel", "--quiet", "--no-deps", "--no-build-isolation", "--wheel-dir", into, source)
    return max(into.glob("corndogs_client-*.whl"), key=lambda wheel: wheel.stat().st_mtime)


def typescript_client(work: Path, into: Path) -> Path:
    """Builds the client package for TypeScript and JavaScript."""
    source = ROOT / "clients" / "typescript"
    run(source / "build.sh")
    shutil.copytree(source / "dist", work / "dist")
    told = json.loads((source / "package.json").read_text())
    published = {key: value for key, value in told.items() if key not in ("scripts", "devDependencies")}
    return npm_pack(published, work, into, 9, source / "README.md")


def npm_program(program: Program, work: Path, into: Path) -> Path:
    """Packages the binary for one architecture; npm installs only the one that the machine needs."""
    cpu = NAMES[program.architecture]["npm"]
    told = {**npm_about(program, f"@corndogs/linux-{cpu}"), "os": ["linux"], "cpu": [cpu], "libc": ["glibc"]}
    work.mkdir(parents=True)
    shutil.copy(program.path, work / "corndogs")
    return npm_pack(told, work, into, program.compression)


def npm_command(program: Program, architectures: list[str], work: Path, into: Path) -> Path:
    """Packages the launcher. It names only the binaries built with it, since npm would seek others in its registry."""
    shutil.copytree(HERE / "npm", work)
    version = program.about["version"]
    programs = {f"@corndogs/linux-{NAMES[architecture]['npm']}": version for architecture in architectures}
    told = {**npm_about(program, "corndogs"), "bin": {"corndogs": "corndogs.js"}, "optionalDependencies": programs}
    return npm_pack(told, work, into, program.compression)


def npm_about(program: Program, name: str) -> dict[str, object]:
    """The metadata shared by all npm packages."""
    about = {key: program.about[key] for key in ("version", "description", "license")}
    return {"name": name, **about}


def npm_pack(told: dict[str, object], work: Path, into: Path, compression: int, readme: Path = HERE / "README.md") -> Path:
    """Writes an npm package, which is an archive of a folder named `package`."""
    (work / "package.json").write_text(json.dumps(told, indent=2) + "\n")
    for file in (*(ROOT / license for license in LICENSES), readme):
        shutil.copy(file, work)
    path = into / f"{str(told['name']).replace('@', '').replace('/', '-')}-{told['version']}.tgz"
    with tarfile.open(path, "w:gz", compresslevel=compression) as archive:
        archive.add(work, "package")
    return path


def deb(program: Program, work: Path, into: Path) -> Path:
    """A Debian package with a systemd service, manual pages and completions."""
    shutil.copytree(HERE / "deb", work)
    architecture = NAMES[program.architecture]["deb"]
    version = program.about["version"]
    control = work / "DEBIAN" / "control"
    told = {
        "version": version,
        "architecture": architecture,
        "glibc": program.glibc,
        "maintainer": MAINTAINER,
    }
    control.write_text(control.read_text().format(**told))
    put(program.path, work / "usr" / "bin" / "corndogs", 0o755)
    for license in LICENSES:
        put(ROOT / license, work / "usr" / "share" / "doc" / "corndogs" / license)
    write_changelog(program, work / "usr" / "share" / "doc" / "corndogs" / "changelog.gz")
    write_shell_help(program, work / "usr" / "share")
    package = into / f"corndogs_{version}_{architecture}.deb"
    method = "-Zgzip" if program.compression == 1 else "-Zxz"
    run("dpkg-deb", "--root-owner-group", method, f"-z{program.compression}", "--build", work, package)
    return package


def write_changelog(program: Program, path: Path) -> None:
    """Writes the Debian changelog: the version, and where to find its changes."""
    version = program.about["version"]
    date = formatdate(float(os.environ.get("SOURCE_DATE_EPOCH", time.time())))
    text = f"corndogs ({version}) unstable; urgency=medium\n\n  * See CHANGELOG.md in the source.\n\n -- {MAINTAINER}  {date}\n"
    path.write_bytes(gzip.compress(text.encode(), mtime=0))


def write_shell_help(program: Program, share: Path) -> None:
    """Generates the manual pages and shell completions with the binary."""
    pages = share / "man" / "man1"
    pages.mkdir(parents=True)
    run(program.speaker, "man", "--out", pages)
    for page in pages.glob("*.1"):
        page.with_name(f"{page.name}.gz").write_bytes(gzip.compress(page.read_bytes(), mtime=0))
        page.unlink()
    for shell, path in {
        "bash": "bash-completion/completions/corndogs",
        "zsh": "zsh/vendor-completions/_corndogs",
    }.items():
        (share / path).parent.mkdir(parents=True)
        (share / path).write_text(run(program.speaker, "completions", shell))


def put(file: Path, path: Path, mode: int = 0o644) -> None:
    """Copies a file into a package."""
    path.parent.mkdir(parents=True, exist_ok=True)
    shutil.copyfile(file, path)
    path.chmod(mode)


if __name__ == "__main__":
    try:
        main()
    except subprocess.CalledProcessError as failed:
        sys.exit(f"{failed.cmd[0]} failed with code {failed.returncode}")
