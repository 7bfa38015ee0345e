"""Compares the client libraries of several checkouts against one server, in alternating rounds:

    mkdir /tmp/old && git archive REVISION clients | tar -x -C /tmp/old
    CORNDOGS_BIN=target/release/corndogs python benches/clients/compare/run.py old=/tmp/old new=.

Prints the client's CPU time per task and the throughput, each with its median ratio to the first checkout. A driver reads
lines of "submit|drain QUEUE CONCURRENCY TASKS", and responds to each with the CPU time of its process in seconds.
"""

import argparse
import shutil
import subprocess
import sys
import tempfile
import time
from contextlib import ExitStack
from pathlib import Path
from statistics import median
from uuid import uuid4

HERE = Path(__file__).resolve().parent
sys.path.insert(0, str(HERE.parents[2] / "tests" / "python" / "support"))

from servers import Server, environment

GO_MODULE = "github.com/catalystcommunity/corndogs/clients/go"
WARM_UP_ROUNDS = 2


def driver_command(library: str, clients: Path, scratch: Path) -> list[str | Path]:
    if library == "typescript":
        subprocess.run([clients / "typescript" / "build.sh"], check=True)
        return ["node", HERE / "driver.mjs", clients / "typescript"]
    if library == "go":
        shutil.copy(HERE / "driver.go", scratch)
        module = f"module driver\ngo 1.24\nrequire {GO_MODULE} v0.0.0\nreplace {GO_MODULE} => {clients / 'go'}\n"
        (scratch / "go.mod").write_text(module)
        subprocess.run(["go", "build"], cwd=scratch, check=True)
        return [scratch / "driver"]
    return [sys.executable, HERE / "driver.py", clients / "python", library]


def measure(driver: subprocess.Popen, step: str, queue: str, concurrency: int, tasks: int) -> tuple[float, float]:
    began = time.perf_counter()
    print(step, queue, concurrency, tasks, file=driver.stdin, flush=True)
    return 1e6 * float(driver.stdout.readline()) / tasks, tasks / (time.perf_counter() - began)


def compare(library: str, checkouts: dict[str, str], rounds: int, tasks: int) -> None:
    # The drain takes the tasks of both submits.
    steps = [("submit", 1, tasks), ("submit", 64, 2 * tasks), ("drain", 16, 3 * tasks)]
    with ExitStack() as stack:
        server = Server(Path(stack.enter_context(tempfile.TemporaryDirectory())))
        stack.callback(server.stop)
        variables = environment(CORNDOGS_ADDRESS=f"127.0.0.1:{server.port}")
        drivers = {}
        for name, root in checkouts.items():
            command = driver_command(library, Path(root).resolve() / "clients", Path(tempfile.mkdtemp(dir=server.home)))
            driver = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True, env=variables)
            drivers[name] = stack.enter_context(driver)
        results = {step: {name: [] for name in drivers} for step in steps}
        for number in range(WARM_UP_ROUNDS + rounds):
            queue = uuid4().hex
            for step in steps:
                for name in sorted(drivers, reverse=number % 2 == 1):
                    results[step][name].append(measure(drivers[name], step[0], f"{queue}-{name}", *step[1:]))
    for (step, concurrency, _), by_name in results.items():
        first = next(iter(by_name.values()))
        for name, own in by_name.items():
            rows = [(cpu, cpu / base[0], rate, rate / base[1]) for (cpu, rate), base in zip(own, first, strict=True)]
            medians = map(median, zip(*rows[WARM_UP_ROUNDS:], strict=True))
            print(f"{library:11}{step:7}{concurrency:2} {name:12}", "{:5.0f} µs ({:.2f}) {:7,.0f}/s ({:.2f})".format(*medians))


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("checkouts", nargs="+", metavar="NAME=DIRECTORY")
    parser.add_argument("--only", nargs="+", default=["blocking", "asyncio", "typescript", "go"])
    parser.add_argument("--rounds", type=int, default=7)
    parser.add_argument("--tasks", type=int, default=1024, help="serial submits per round, a multiple of 32")
    arguments = parser.parse_args()
    for each in arguments.only:
        compare(each, dict(checkout.split("=") for checkout in arguments.checkouts), arguments.rounds, arguments.tasks)
