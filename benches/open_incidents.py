"""Compares the throughput of binaries beside 10,000 queues and 100 open incidents, in alternating rounds.

python benches/open_incidents.py BINARY [BINARY ...]
"""

import contextlib
import json
import signal
import statistics
import subprocess
import sys
import tempfile
import urllib.request
from pathlib import Path
from typing import Any

sys.path.append(str(Path(__file__).resolve().parents[1] / "tests" / "python" / "support"))

import servers

QUEUES, INCIDENTS, ROUNDS = 10_000, 100, 4
# Two of the leader's rounds of incident detection.
SECONDS = 20


def call(port: int, method: str, **body: object) -> dict[str, Any]:
    url = f"http://127.0.0.1:{port}/corndogs.v1alpha1.CorndogsService/{method}"
    request = urllib.request.Request(url, json.dumps(body).encode(), {"content-type": "application/json"})
    with urllib.request.urlopen(request) as response:
        return dict(json.load(response))


def prepare(port: int) -> None:
    for at in range(INCIDENTS):
        call(port, "SubmitTask", queue=f"failing-{at}", maxAttempts=1)
        task = call(port, "GetNextTask", queue=f"failing-{at}")["task"]
        call(port, "FailTask", uuid=task["uuid"], message=f"provider {chr(97 + at // 10)}o{chr(97 + at % 10)} is down")
    for first in range(0, QUEUES, 1000):
        call(port, "SubmitTasks", tasks=[{"queue": f"queue-{at}"} for at in range(first, first + 1000)])


def measure(server: servers.Server) -> int:
    command = [servers.BINARY, "bench", "lifecycle", "--workers", "64", "--over", "stream", "--seconds", str(SECONDS)]
    server.process.send_signal(signal.SIGCONT)
    output = subprocess.check_output([*command, "-a", f"127.0.0.1:{server.port}"], text=True)
    incidents = call(server.port, "GetOverview", withIncidents=True)["incidents"]
    # Its background work must not slow the other servers.
    server.process.send_signal(signal.SIGSTOP)
    line = next(line for line in output.splitlines() if line.startswith("lifecycle"))
    print(f"{line}  {len(incidents)} incidents", flush=True)
    return int(line.split()[2].replace(",", ""))


def main(binaries: list[str]) -> None:
    with contextlib.ExitStack() as stack:
        running = []
        for binary in binaries:
            servers.BINARY = binary
            server = servers.Server(Path(stack.enter_context(tempfile.TemporaryDirectory())))
            stack.callback(server.process.kill)
            prepare(server.port)
            server.process.send_signal(signal.SIGSTOP)
            running.append(server)
        rounds = [[measure(server) for server in running] for _ in range(ROUNDS)]
        for at, binary in enumerate(binaries):
            print(f"{binary}: {statistics.median(rates[at] / rates[0] for rates in rounds):.2f} of the first")


if __name__ == "__main__":
    main(sys.argv[1:])
