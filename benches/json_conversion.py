"""Measures the server's CPU time for JSON submits that are parsed by generated code, and by reflection.

python benches/json_conversion.py [TASKS [ROUNDS]]

CORNDOGS_BIN names a release build. Responses always use the generated code, so its whole gain is larger.
"""

import json
import statistics
import sys
import tempfile
from http.client import HTTPConnection
from pathlib import Path

sys.path.append(
    str(Path(__file__).resolve().parents[1] / "tests" / "python" / "support")
)

from servers import Server

BATCH = 500
TASK = {
    "queue": "mail",
    "payload": "eHh4" * 32,
    "metadata": {"function": "send_mail"},
    "maxAttempts": 25,
    "queueMaxAttempts": True,
    "retryBackoff": {"initial": 1, "cap": 3600, "jitterPercent": 20},
    "queueRetryBackoff": True,
}
# Only reflection accepts an exponent, so the generated code gives up at the request's first field.
FIRST_PRIORITY = {"generated": "0", "reflection": "0e0"}


def cpu_ns(pid: int) -> int:
    return sum(
        int(path.read_text().split()[0])
        for path in Path(f"/proc/{pid}/task").glob("*/schedstat")
    )


def measure(priority: str, batches: int, home: Path) -> float:
    """Returns the microseconds per task."""
    body = json.dumps(
        {"tasks": [{"priority": priority, **TASK}] + [TASK] * (BATCH - 1)}
    )
    server = Server(home)
    try:
        connection = HTTPConnection("127.0.0.1", server.port)
        before = cpu_ns(server.process.pid)
        for _ in range(batches):
            connection.request(
                "POST",
                "/corndogs.v1alpha1.CorndogsService/SubmitTasks",
                body,
                {"content-type": "application/json"},
            )
            response = connection.getresponse()
            text = response.read()
            assert response.status == 200, text
        return (cpu_ns(server.process.pid) - before) / (batches * BATCH) / 1000
    finally:
        server.stop()


def main(tasks: int = 20_000, rounds: int = 5) -> None:
    times: dict[str, list[float]] = {parser: [] for parser in FIRST_PRIORITY}
    for _ in range(rounds):
        for parser, priority in FIRST_PRIORITY.items():
            with tempfile.TemporaryDirectory() as home:
                times[parser].append(measure(priority, tasks // BATCH, Path(home)))
    for parser, values in times.items():
        print(
            f"{parser}: {statistics.median(values):.1f} µs per task ({min(values):.1f} to {max(values):.1f})"
        )


if __name__ == "__main__":
    main(*map(int, sys.argv[1:]))
