"""Checks how the package is built, typed and installed."""

import os
import re
import shutil
import subprocess
import sys
import zipfile
from importlib.metadata import Distribution
from pathlib import Path

import bare_venv
import pytest
from document_reader import blocks
from driving import address, drive, states, until
from servers import PATIENCE, ROOT
from type_checks import mypy_cache

from corndogs_client._worker import session

PYTHON_CLIENT = Path(__file__).resolve().parents[1]
GENERATED = Path("corndogs_client") / "_proto"


def run(*command, cwd=PYTHON_CLIENT):
    ran = subprocess.run(command, cwd=cwd, capture_output=True, text=True, check=False)
    assert ran.returncode == 0, ran.stdout + ran.stderr
    return ran.stdout


def module(name, *arguments, **options):
    return run(sys.executable, "-m", name, *arguments, **options)


def test_the_generated_code_is_what_the_protos_say(tmp_path):
    run(sys.executable, "generate.py", "--into", str(tmp_path))
    made, kept = (
        {path.name: path.read_text(encoding="utf-8") for path in (folder / GENERATED).glob("*.py*")}
        for folder in (tmp_path, PYTHON_CLIENT)
    )
    assert "corndogs_pb2.py" in made
    assert kept == made, "run clients/python/generate.py"


@pytest.mark.parametrize("first", ["corndogs.v1alpha1", "corndogs_client._proto"])
def test_it_lives_beside_the_published_client(first):
    """Both can be imported in one process, in either order."""
    second = ({"corndogs.v1alpha1", "corndogs_client._proto"} - {first}).pop()
    script = f"""
from {first} import corndogs_pb2 as a
from {second} import corndogs_pb2 as b
import corndogs.v1alpha1.corndogs_grpc, corndogs_client
sent = a.Task(uuid="u", payload=b"p")
assert type(sent) is not b.Task
assert b.Task.FromString(sent.SerializeToString()) == b.Task(uuid="u", payload=b"p")
"""
    path = {**os.environ, "PYTHONPATH": str(PYTHON_CLIENT)}
    subprocess.run([sys.executable, "-c", script], env=path, check=True)


def assert_wheel_is_complete(wheel):
    names = set(zipfile.ZipFile(wheel).namelist())
    assert {"corndogs_client/py.typed", "corndogs_client/worker.py", str(GENERATED / "corndogs_pb2.py")} <= names
    assert not [name for name in names if name.startswith("tests")]
    for license in ("LICENSE-APACHE", "LICENSE-MIT"):
        [name] = [name for name in names if name.endswith(f"/licenses/{license}")]
        assert zipfile.ZipFile(wheel).read(name) == (ROOT / license).read_bytes()


def test_workers_report_the_packages_version():
    assert f'version = "{session._CLIENT.removeprefix("python/")}"' in (PYTHON_CLIENT / "pyproject.toml").read_text()


@pytest.mark.slow
def test_installed_package_runs_the_readmes_example(tmp_path, server):
    repository, home = tmp_path / "repository", tmp_path / "venv"
    shutil.copytree(PYTHON_CLIENT, repository / "clients" / "python")
    shutil.copy(ROOT / ".gitignore", repository)
    offline = ["--quiet", "--no-deps", "--no-index", "--no-build-isolation"]
    for command in (["init"], ["add", "."], ["commit", "-m", "Add the client"]):
        run("git", "-c", "user.name=test", "-c", "user.email=test@example.com", *command, cwd=repository)
    module("pip", "wheel", *offline, f"git+{repository.as_uri()}#subdirectory=clients/python", cwd=tmp_path)
    [package] = tmp_path.glob("corndogs_client-*.whl")
    assert_wheel_is_complete(package)
    bare_venv.make(home)
    [site] = home.glob("lib/python*/site-packages")
    module("pip", "install", *offline, "--target", site, package, cwd=tmp_path)
    for requirement in Distribution.at(next(site.glob("*.dist-info"))).requires:
        if "extra" not in requirement:
            bare_venv.install(site, requirement)
    python = [home / "bin" / "python", "-I"]
    assert "--concurrency" in run(*python, site / "bin" / "corndogs-worker", "--help", cwd=tmp_path)

    example = next(block.text for block in blocks("clients/python/README.md") if block.language == "python")
    program = subprocess.Popen([*python, "-c", re.sub(r"508\d", str(server.port), example)], cwd=tmp_path)
    try:
        drive(address(server), lambda client: until(lambda: states(client, "publish"), "the next task"))
    finally:
        program.terminate()
    assert program.wait(PATIENCE) == 0


@pytest.mark.slow
def test_the_readmes_code_is_typed(tmp_path):
    """Each code block of the README is a whole program."""
    blocks = re.findall(r"```python\n(.*?)```", (PYTHON_CLIENT / "README.md").read_text(encoding="utf-8"), re.DOTALL)
    assert blocks
    for number, block in enumerate(blocks):
        (tmp_path / f"block{number}.py").write_text(block, encoding="utf-8")
    files = [str(path) for path in sorted(tmp_path.glob("*.py"))]
    module("mypy", "--strict", "--cache-dir", mypy_cache(tmp_path), *files)
