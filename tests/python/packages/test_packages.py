"""Installs each package into an empty environment, as a newcomer does, and does a task with it."""

import gzip
import json
import os
import platform
import runpy
import shutil
import signal
import subprocess
import sys
import time
from pathlib import Path

import pytest
from servers import BINARY, PATIENCE, ROOT, environment

BUILD = ROOT / "packaging" / "build.py"
LAUNCHER = "#include <unistd.h>\nint main(int argc, char **argv) { return execv(BINARY, argv); }\n"
# Concurrent runs of build.py would install their tools into the same directory.
pytestmark = pytest.mark.xdist_group("test_packages")


def run(*command, **options):
    ran = subprocess.run(command, capture_output=True, text=True, check=False, timeout=5 * PATIENCE, **options)
    assert ran.returncode == 0, ran.stdout + ran.stderr
    return ran.stdout


@pytest.fixture(scope="module")
def packages(tmp_path_factory):
    """All packages of the program that the tests use, or those of a release for this machine's architecture."""
    into = tmp_path_factory.mktemp("packages")
    if release := os.environ.get("CORNDOGS_TEST_PACKAGES"):
        names = runpy.run_path(str(BUILD))["NAMES"]
        foreign = [f"*{name}*" for other in names if other != platform.machine() for name in (other, *names[other].values())]
        return shutil.copytree(release, into, ignore=shutil.ignore_patterns(*foreign), dirs_exist_ok=True)
    variables = {**os.environ, "DEBFULLNAME": "Test Packager", "DEBEMAIL": "packager@example.com"}
    # Each package would compress and unpack the 80 MB of a debug build, so they get a small program that executes it.
    binary = tmp_path_factory.mktemp("launcher") / "corndogs"
    run("cc", "-x", "c", f"-DBINARY={json.dumps(os.path.abspath(BINARY))}", "-o", binary, "-", input=LAUNCHER)
    run(sys.executable, str(BUILD), "--binary", binary, "--quick", "--into", str(into), env=variables)
    return into


def bare(home, *programs):
    """The environment of somebody who has only this and the system's programs."""
    path = os.pathsep.join([*map(str, programs), "/usr/local/bin", "/usr/bin", "/bin", "/usr/sbin", "/sbin"])
    return {**environment(), "PATH": path, "HOME": str(home)}


def does_a_task(home, corndogs, variables):
    """Starts a server with the installed program, submits a task, and works on it."""
    with open(home / "log", "w", encoding="utf-8") as log:
        command = [*corndogs, "run", "--listen", "127.0.0.1:0", "--http-listen", "127.0.0.1:0", "--log-format", "json"]
        server = subprocess.Popen(command, cwd=home, env=variables, stderr=log)
    try:
        patience = time.monotonic() + PATIENCE
        while '"ready"' not in (home / "log").read_text():
            assert time.monotonic() < patience and server.poll() is None, (home / "log").read_text()
            time.sleep(0.01)
        found = [line for line in (home / "log").read_text().splitlines() if '"listening"' in line]
        address = {"CORNDOGS_ADDRESS": json.loads(found[0])["fields"]["address"]}
        submit = [*corndogs, "submit-task", "-q", "mail", "--payload", "hello", "--keep-result", "--format", "json"]
        uuid = json.loads(run(*submit, env={**variables, **address}))["task"]["uuid"]
        worker = subprocess.Popen([*corndogs, "work", "-q", "mail", "--", "cat"], env={**variables, **address})
        assert "hello" in run(*corndogs, "task", "get", uuid, "--wait", "30s", env={**variables, **address})
        worker.terminate()
        assert worker.wait(PATIENCE) == 0
    finally:
        # Whatever starts the program must pass this on, or it would go on for ever.
        server.terminate()
        assert server.wait(PATIENCE) == 0


def test_pip(packages, tmp_path):
    run(sys.executable, "-m", "venv", "--without-pip", str(tmp_path / "venv"), cwd=tmp_path)
    programs = tmp_path / "venv" / "bin"
    variables = bare(tmp_path, programs)
    pip = [sys.executable, "-m", "pip", "--python", programs / "python"]
    run(*pip, "install", "--no-index", "--find-links", str(packages), "corndogs", env=variables)
    does_a_task(tmp_path, ["corndogs"], variables)
    # The published client has the module of that name.
    left = [str(programs / "python"), "-c", "import importlib.util as u; print(u.find_spec('corndogs'))"]
    assert run(*left, env=variables).strip() == "None"


def bare_with_npm(home):
    return bare(home, *(os.path.dirname(shutil.which(name)) for name in ("npm", "node")))


@pytest.fixture(scope="module")
def npm_home(packages, tmp_path_factory):
    if shutil.which("npm") is None:
        pytest.skip("there is no npm here")
    home = tmp_path_factory.mktemp("npm")
    archives = sorted(map(str, packages.glob("*.tgz")))
    run("npm", "install", "--offline", "--no-audit", "--no-fund", *archives, cwd=home, env=bare_with_npm(home))
    return home


def test_npx(npm_home, tmp_path):
    does_a_task(tmp_path, [str(npm_home / "node_modules" / ".bin" / "corndogs")], bare_with_npm(tmp_path))


def starts(command, home, log="log", **options):
    """Starts a server, and waits until it serves."""
    addresses = ["--listen", "127.0.0.1:0", "--http-listen", "127.0.0.1:0"]
    with open(home / log, "w", encoding="utf-8") as output:
        started = subprocess.Popen([*command, "run", *addresses], cwd=home, stdout=output, stderr=output, **options)
    patience = time.monotonic() + PATIENCE
    while "Submit tasks to" not in (home / log).read_text():
        assert time.monotonic() < patience and started.poll() is None, (home / log).read_text()
        time.sleep(0.02)
    return started


def programs_below(pid):
    """The installed program's processes among a process and all that it has started."""
    children = Path(f"/proc/{pid}/task/{pid}/children").read_text(encoding="utf-8").split()
    found = [pid] if Path(f"/proc/{pid}/exe").resolve().name == "corndogs" else []
    return found + [one for child in children for one in programs_below(int(child))]


@pytest.mark.parametrize("end", [signal.SIGTERM, signal.SIGKILL])
def test_the_server_ends_with_npx(npm_home, end):
    npx = starts(["npx", "corndogs"], npm_home, env=environment())
    [program] = programs_below(npx.pid)
    npx.send_signal(end)
    npx.wait(PATIENCE)
    patience = time.monotonic() + PATIENCE
    while Path(f"/proc/{program}").exists():
        assert time.monotonic() < patience, "the server goes on without npx"
        time.sleep(0.05)
    assert "stopped" in (npm_home / "log").read_text()


def test_supervisors_of_the_npm_package_have_the_program_itself(npm_home):
    started = starts([npm_home / "node_modules" / ".bin" / "corndogs"], npm_home, env=environment())
    assert programs_below(started.pid) == [started.pid]
    started.kill()
    assert started.wait(PATIENCE) == -signal.SIGKILL


@pytest.mark.skipif(os.geteuid() != 0, reason="optional: only root makes process namespaces")
def test_the_npm_package_as_a_containers_first_process(npm_home):
    command = ["unshare", "--pid", "--fork", "--mount-proc", "--kill-child", npm_home / "node_modules" / ".bin" / "corndogs"]
    for end, code in ((signal.SIGKILL, 128 + signal.SIGKILL), (signal.SIGTERM, 0)):
        container = starts(command, npm_home, env=environment())
        [program] = programs_below(container.pid)
        os.kill(program, end)
        assert container.wait(PATIENCE) == code


def test_the_units_directory_is_only_a_default(tmp_path):
    """The service as its unit starts it, with a directory of the test's in place of the unit's."""
    unit = (ROOT / "packaging" / "deb" / "usr" / "lib" / "systemd" / "system" / "corndogs.service").read_text(encoding="utf-8")
    lines = dict(line.split("=", 1) for line in unit.splitlines() if "=" in line and not line.startswith("#"))
    assert lines["ExecStart"] == "/usr/bin/corndogs run"
    name, value = lines["Environment"].split("=", 1)
    usual, chosen = tmp_path / "usual", tmp_path / "chosen"
    variables = {**environment(), name: value.replace("/var/lib/corndogs/data", str(usual))}
    server = starts([BINARY], tmp_path, env=variables)
    server.terminate()
    assert server.wait(PATIENCE) == 0 and (usual / "identity").exists()

    file = tmp_path / "corndogs.toml"
    file.write_text(f'data-dir = "{chosen}"\n', encoding="utf-8")
    for word in ({"CORNDOGS_DATA_DIR": str(chosen)}, {"CORNDOGS_CONFIG": str(file)}):
        ran = subprocess.run([BINARY, "run"], env={**variables, **word}, capture_output=True, text=True, check=False, timeout=PATIENCE)
        assert ran.returncode == 1 and not chosen.exists()
        assert str(usual) in ran.stderr and str(chosen) in ran.stderr
    usual.rename(tmp_path / "usual.old")
    for word in ({"CORNDOGS_DATA_DIR": str(chosen)}, {"CORNDOGS_CONFIG": str(file)}):
        server = starts([BINARY], tmp_path, env={**variables, **word})
        server.terminate()
        assert server.wait(PATIENCE) == 0 and (chosen / "identity").exists() and not usual.exists()


@pytest.mark.parametrize("wrong", [["--bogus"], ["--max-payload", "x"], ["--config", "missing.toml"]])
def test_the_reason_for_no_start_has_the_logs_format(tmp_path, wrong):
    for format, variables in ((["--log-format", "json"], {}), ([], {"CORNDOGS_LOG_FORMAT": "json"})):
        command = [BINARY, "run", *format, *wrong]
        ran = subprocess.run(command, env=environment(**variables), cwd=tmp_path, capture_output=True, text=True, check=False, timeout=PATIENCE)
        assert ran.returncode == 2
        [line] = ran.stderr.splitlines()
        assert wrong[0] in json.loads(line)["fields"]["message"]


@pytest.mark.skipif(shutil.which("dpkg") is None, reason="this system has no Debian packages")
def test_deb(packages, tmp_path):
    root = tmp_path / "root"
    (root / "var" / "lib" / "dpkg" / "info").mkdir(parents=True)
    (root / "var" / "lib" / "dpkg" / "updates").mkdir()
    (root / "var" / "lib" / "dpkg" / "status").touch()
    # What it depends on is the machine's own.
    there = ["dpkg", f"--root={root}", "--force-script-chrootless", "--force-depends", "--force-not-root"]
    there += [f"--log={tmp_path / 'dpkg.log'}"]
    [package] = packages.glob("*.deb")
    run(*there, "--install", str(package))
    does_a_task(tmp_path, [str(root / "usr" / "bin" / "corndogs")], bare(tmp_path))
    settings = root / "etc" / "default" / "corndogs"
    settings.write_text("CORNDOGS_LISTEN=0.0.0.0:5080\n")
    run(*there, "--install", str(package))
    assert settings.read_text() == "CORNDOGS_LISTEN=0.0.0.0:5080\n"
    assert (root / "etc/systemd/system/multi-user.target.wants/corndogs.service").is_symlink()
    if shutil.which("systemd-sysusers"):
        assert "corndogs:" in (root / "etc" / "passwd").read_text()
    run(*there, "--purge", "corndogs")
    assert not (root / "usr" / "bin" / "corndogs").exists()
    assert not (root / "etc/systemd/system/multi-user.target.wants/corndogs.service").is_symlink()


@pytest.mark.skipif(shutil.which("dpkg-deb") is None, reason="this system has no Debian packages")
def test_each_architecture_has_manual_pages(tmp_path):
    build = runpy.run_path(str(BUILD))
    # Like a binary for another architecture, /bin/true cannot generate the pages.
    program = build["Program"](Path("/bin/true"), "aarch64", build["about"](), speaker=Path(BINARY), compression=1)
    build["deb"](program, tmp_path / "work", tmp_path)
    [package] = tmp_path.glob("*_arm64.deb")
    assert "man1/corndogs-work.1.gz" in run("dpkg-deb", "--contents", str(package))


@pytest.mark.skipif(shutil.which("lintian") is None, reason="there is no lintian here")
def test_lintian_finds_no_error(packages, tmp_path):
    [package] = packages.glob("*.deb")
    tree = tmp_path / "tree"
    run("dpkg-deb", "--raw-extract", str(package), str(tree))
    # With a small program in its place, it takes seconds and not minutes.
    shutil.copy("/bin/true", tree / "usr" / "bin" / "corndogs")
    # Lintian would typeset more than 100 manual pages, which all come from one generator.
    for page in (tree / "usr" / "share" / "man" / "man1").glob("corndogs-*-*"):
        assert gzip.decompress(page.read_bytes()), page
        page.unlink()
    run("dpkg-deb", "--root-owner-group", "--build", str(tree), str(tmp_path / package.name))
    run("lintian", "--allow-root", "--fail-on", "error", str(tmp_path / package.name))


def test_the_packages_are_described(packages):
    """By what Cargo.toml says, and for the systems on which they run."""
    names = {path.name for path in packages.iterdir()}
    assert any(name.endswith(".whl") and "manylinux" in name for name in names), names
    assert any(name.startswith("corndogs_client-") for name in names), names
    assert any(name.startswith("corndogs-client-") and name.endswith(".tgz") for name in names), names


def test_the_debs_scripts():
    scripts = [str(ROOT / "packaging" / "deb" / "DEBIAN" / name) for name in ("postinst", "prerm", "postrm")]
    run(os.path.join(os.path.dirname(sys.executable), "shellcheck"), *scripts)
