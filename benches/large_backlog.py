"""Compares the lifecycle rate with and without a large backlog, in alternating rounds on new nodes.

python benches/large_backlog.py [NAME=]BINARY ... [--backlog N]

The last binary generates the load for all. Peaks include filling the backlog. Data goes to TMPDIR.
"""

import argparse
import contextlib
import itertools
import json
import os
import re
import signal
import statistics
import subprocess
import sys
import tempfile
import time
from pathlib import Path
from urllib.request import urlopen

from cloud.servers import free_ports, node_command, running, wait_until_succeeds

Result = dict[str, float]


def disk_bytes(folder: Path) -> int:
    total = 0
    for parent, _, names in os.walk(folder):
        for name in names:
            with contextlib.suppress(FileNotFoundError):
                total += Path(parent, name).stat().st_blocks * 512
    return total


def live_tasks(http_port: int) -> int:
    with urlopen(f"http://127.0.0.1:{http_port}/metrics") as response:
        return sum(map(int, re.findall(r"^corndogs_live_tasks\S* (\d+)", response.read().decode(), re.M)))


def measure(binary: str, generator: str, backlog: int, seconds: float, folder: Path) -> Result:
    port, http_port = free_ports(2)
    address = f"127.0.0.1:{port}"
    bench = [generator, "bench", "lifecycle", "-a", address, "--workers", "64", "--over", "stream", "-o", "json"]
    bench += ["--seconds", str(seconds), "--backlog", str(backlog)]
    node = node_command(binary, folder / "data", port, http_port)
    with running(node, folder / "server.log") as pid:
        wait_until_succeeds(binary, "task", "submit", "-a", address, "-q", "warm-up")
        with subprocess.Popen(bench, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL) as load:
            disk, end = 0, None
            while load.poll() is None and (end is None or time.monotonic() < end):
                time.sleep(1)
                disk = max(disk, disk_bytes(folder / "data"))
                if end is None and live_tasks(http_port) >= backlog:
                    end = time.monotonic() + seconds + 2
            # The load generator would now drain the backlog, which takes longer than the measurement.
            load.send_signal(signal.SIGINT)
            phase = json.loads(load.communicate()[0])
        assert not phase["cut_short"], "the measurement was interrupted"
        memory_kib = int(Path(f"/proc/{pid}/status").read_text().split("VmHWM:")[1].split()[0])
    return {
        "lifecycles/s": phase["tasks_per_second"],
        "worst 100 ms, %": 100 * phase["worst_100_ms"],
        "claim p99, ms": phase["operations"]["claim"]["p99_us"] / 1000,
        "peak memory, MB": memory_kib * 1024 / 1e6,
        "peak disk, MB": disk / 1e6,
    }


def spread(values: list[float], digits: int) -> str:
    return f"{statistics.median(values):.{digits}f} ({min(values):.{digits}f}-{max(values):.{digits}f})"


def report(results: dict[tuple[str, int], list[Result]]) -> None:
    columns = list(next(iter(results.values()))[0])
    print(f"| binary | backlog | ratio to no backlog | {' | '.join(columns)} |\n|---|{'--:|' * (len(columns) + 2)}")
    for (name, backlog), rounds in results.items():
        ratios = [a["lifecycles/s"] / b["lifecycles/s"] for a, b in zip(rounds, results[name, 0], strict=True)]
        cells = [spread([result[column] for result in rounds], 1 if "p99" in column else 0) for column in columns]
        print(f"| {name} | {backlog} | {spread(ratios, 2)} | {' | '.join(cells)} |")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("binaries", nargs="+", metavar="[NAME=]BINARY")
    parser.add_argument("--backlog", type=int, default=1_000_000)
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--seconds", type=float, default=8, help="duration of each measurement, at least 2")
    options = parser.parse_args()
    if options.seconds < 2 or options.backlog < 1:
        parser.error("--seconds must be at least 2, and --backlog at least 1")
    binaries = {text.split("=", 1)[0]: os.path.abspath(text.split("=", 1)[-1]) for text in options.binaries}
    generator = list(binaries.values())[-1]
    results: dict[tuple[str, int], list[Result]] = {}
    for number, name, backlog in itertools.product(range(options.rounds), binaries, (0, options.backlog)):
        # Otherwise, freeing the previous round's files would stall this round's syncs.
        os.sync()
        with tempfile.TemporaryDirectory() as folder:
            result = measure(binaries[name], generator, backlog, options.seconds, Path(folder))
        print(f"round {number + 1}, {name}, backlog {backlog}: {result}", file=sys.stderr)
        results.setdefault((name, backlog), []).append(result)
    report(results)


if __name__ == "__main__":
    main()
