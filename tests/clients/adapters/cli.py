"""The adapter of `corndogs work`, whose binary is the first argument: see ../README.md.

That worker has no grace period, so the adapter acts as its supervisor, and sends a second signal after `grace_s`.
"""

import ctypes
import json
import os
import signal
import subprocess
import sys
import threading
from pathlib import Path
from typing import Any

PR_SET_PDEATHSIG = 1


def start(options: dict[str, Any], go: int) -> subprocess.Popen[bytes]:
    events = os.dup(1)
    command = [sys.argv[1], "work", "-q", options["queue"], f"-c{options['concurrency']}"]
    command += [f"--lease={options['lease_s']}s", "--grace=5s"]
    command += [f"--queue-weight={name}={weight}" for name, weight in options.get("queue_weights", {}).items()]
    if time_limit_s := options.get("time_limit_s", options.get("default_time_limit_s")):
        command.append(f"--time-limit={time_limit_s}s")
    command += ["--", sys.executable, "-IS", str(Path(__file__).with_name("cli_program.py")), str(events), str(go)]

    def die_with_adapter() -> None:
        ctypes.CDLL(None).prctl(PR_SET_PDEATHSIG, signal.SIGKILL)

    return subprocess.Popen(command, stdout=sys.stderr, pass_fds=[events, go], preexec_fn=die_with_adapter)


def supervise(worker: subprocess.Popen[bytes], grace_s: float) -> None:
    def forward(number: int, _: object) -> None:
        worker.send_signal(number)
        os.write(2, b"stopping\n")
        # Repeated, because the worker ignores signals for a second after the first.
        signal.setitimer(signal.ITIMER_REAL, grace_s, 0.2)

    signal.signal(signal.SIGINT, forward)
    signal.signal(signal.SIGTERM, forward)
    signal.signal(signal.SIGALRM, lambda *_: worker.terminate())
    threading.Thread(target=lambda: os._exit(worker.wait()), daemon=True).start()
    os.write(2, b"started %d\n" % worker.pid)


def main() -> None:
    go, release = os.pipe()
    for request in map(json.loads, sys.stdin):
        os.write(1, json.dumps({"id": request["id"], "ok": None}).encode() + b"\n")
        if request["do"] == "go":
            os.write(release, b".")
        else:
            supervise(start(request, go), request["grace_s"])


if __name__ == "__main__":
    main()
