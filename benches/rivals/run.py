#!/usr/bin/env python3
"""Compares Corndogs with the job libraries that its users would choose instead: see README.md."""

import argparse
import json
import os
import signal
import sys
import time
from pathlib import Path

sys.dont_write_bytecode = True

import install
import report
import trial
from contestants import ALL, NODE
from processes import Failure

CLIENTS = Path(__file__).resolve().parents[2] / "clients"


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, epilog="Packages and data go to the folder RIVALS_HOME.")
    parser.add_argument("--corndogs", type=Path, required=True, metavar="BINARY", help="a release build of the server")
    parser.add_argument("--clients", type=Path, default=CLIENTS, metavar="DIR", help="default: clients/ of this checkout")
    parser.add_argument("--only", nargs="+", metavar="NAME", help=f"parts of these names: {', '.join(c.name for c in ALL)}")
    parser.add_argument("--rounds", type=int, metavar="N", help="default: 3, or 1 with --quick")
    size = parser.add_mutually_exclusive_group()
    size.add_argument("--quick", action="store_true", help="a tenth of the jobs: shows that it works, and no more")
    size.add_argument("--full", action="store_true", help="20,000 jobs in each drain, however long they take")
    options = parser.parse_args()
    if not os.environ.get("RIVALS_HOME"):
        parser.error("RIVALS_HOME must name a folder for packages and data, on the disk that you care about")
    if not options.corndogs.is_file() or not (options.clients / "python").is_dir():
        parser.error("--corndogs must name the server's program, and --clients a folder with python/ and typescript/")
    parts = [part for given in options.only or [""] for part in given.split(",")]
    if unknown := [part for part in parts if not any(part in each.name for each in ALL)]:
        parser.error(f"--only: no name has {', '.join(unknown)}")
    chosen = [each for each in ALL if any(part in each.name for part in parts)]
    count = options.rounds or (1 if options.quick else 3)
    home = Path(os.environ["RIVALS_HOME"]).resolve()
    plan = trial.Plan(options.corndogs.resolve(), home, 0.1 if options.quick else 1, options.full)

    # So that what was started is stopped.
    for signum in (signal.SIGTERM, signal.SIGHUP):
        signal.signal(signum, signal.default_int_handler)
    home.mkdir(parents=True, exist_ok=True)
    if any(each.group != NODE for each in chosen):
        install.python(home, options.clients.resolve())
    if any(each.group == NODE for each in chosen):
        install.node(home, options.clients.resolve())

    rounds: dict[str, list[trial.Figures]] = {each.name: [] for each in chosen}
    failures: list[str] = []
    began, load = time.monotonic(), os.getloadavg()[0]
    for number in range(1, count + 1):
        for contestant in chosen if number % 2 else reversed(chosen):
            since = time.monotonic()
            try:
                rounds[contestant.name].append(trial.run(contestant, plan))
            except Failure as failure:
                failures.append(f"**{contestant.name} failed in round {number}**: {failure}")
                print(failures[-1], file=sys.stderr)
            print(f"round {number}: {contestant.name}, {time.monotonic() - since:.0f} s", file=sys.stderr)
            (home / "results.json").write_text(json.dumps(rounds, indent=1))

    print(f"{install.versions(plan.corndogs)}.\n")
    print(f"Rounds: {count}, in {time.monotonic() - began:.0f} s. Cores: {os.cpu_count()}, with a load of {load:.1f} before.")
    print("\n".join(failures) or "Each job ran exactly once.", end="\n\n")
    print("\n".join(report.lines(rounds)))
    return 1 if failures else 0


if __name__ == "__main__":
    try:
        sys.exit(main())
    except KeyboardInterrupt:
        sys.exit(130)
