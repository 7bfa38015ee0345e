"""Records a profile of the server under load, for profile-guided optimization (PGO) of the `dist` build."""

import contextlib
import os
import shutil
import socket
import subprocess
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path

# The load consists of every phase of `corndogs bench`, with each of these options.
LOADS = (
    "--over stream --workers 1,16,256",
    "--over unary --workers 1,64",
    "--over batch --workers 64 --payload 4096",
)
START_TIMEOUT_S = 60


def find_profdata() -> Path | None:
    """Finds `llvm-profdata`, whose version must be that of rustc's LLVM."""
    if named := os.environ.get("LLVM_PROFDATA"):
        return Path(named)
    libraries = subprocess.check_output(["rustc", "--print", "target-libdir"], text=True).strip()
    found = shutil.which("llvm-profdata", path=Path(libraries).with_name("bin"))
    return Path(found) if found else None


def record(instrumented: Path, profdata: Path, profile: Path, seconds: float = 1) -> None:
    """Runs the load on one node and on three, and writes the servers' merged profile."""
    with tempfile.TemporaryDirectory() as folder:
        work = Path(folder)
        for size in (1, 3):
            with cluster(instrumented, work / str(size), size) as addresses:
                for load in LOADS:
                    arguments = ["bench", "all", "--seconds", str(seconds), *load.split(), *addresses]
                    run_client(instrumented, arguments, check=True)
        if not (recorded := list(work.glob("*/*.profraw"))):
            raise SystemExit(f"error: {instrumented} wrote no profile")
        subprocess.run([profdata, "merge", "--output", profile, *recorded], check=True)


def run_client(binary: Path, arguments: list[str], check: bool) -> bool:
    """Runs a command without recording its profile, and returns whether it succeeded."""
    errors = None if check else subprocess.DEVNULL
    result = subprocess.run([binary, *arguments], env=environment(os.devnull), stdout=subprocess.DEVNULL, stderr=errors, check=check)
    return result.returncode == 0


def environment(profile: str) -> dict[str, str]:
    """Omits the builder's own settings for Corndogs, which could name real data or servers."""
    kept = {name: value for name, value in os.environ.items() if not name.startswith(("CORNDOGS_", "OTEL_"))}
    return {**kept, "LLVM_PROFILE_FILE": profile}


@contextlib.contextmanager
def cluster(binary: Path, work: Path, size: int) -> Iterator[list[str]]:
    """Yields the address options of running nodes. A node writes its profile when it shuts down."""
    work.mkdir()
    with contextlib.ExitStack() as sockets:
        ports = [sockets.enter_context(socket.create_server(("127.0.0.1", 0))).getsockname()[1] for _ in range(3 * size)]
    public, http, peer = ([f"127.0.0.1:{port}" for port in ports[first::3]] for first in range(3))
    members = ",".join(f"{node + 1}={address}" for node, address in enumerate(peer))
    with contextlib.ExitStack() as nodes:
        for node in range(size):
            command = [str(binary), "run", "--data-dir", str(node), "--listen", public[node], "--http-listen", http[node]]
            if size > 1:
                command += ["--node-id", str(node + 1), "--peer-listen", peer[node], "--members", members, "--election-timeout", "5s"]
            log = nodes.enter_context((work / f"{node}.log").open("w"))
            process = subprocess.Popen(command, cwd=work, env=environment(f"{node}.profraw"), stdout=log, stderr=log)
            nodes.enter_context(process)
            nodes.callback(process.terminate)
        for node, address in enumerate(public):
            deadline = time.monotonic() + START_TIMEOUT_S
            while not run_client(binary, ["task", "submit", "-a", address, "-q", "ready"], check=False):
                if time.monotonic() > deadline:
                    raise SystemExit(f"error: a node did not start:\n{(work / f'{node}.log').read_text()}")
                time.sleep(0.2)
        yield [f"--address={address}" for address in public]
