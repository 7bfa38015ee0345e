"""Runs generated Celery programs under faults. ../README.md describes the setups and the report."""

import argparse
import json
import multiprocessing
import os
import shutil
import sys
import time
from pathlib import Path

ROOT = Path(__file__).resolve().parents[3]
# The findings that fail each setup.
FATAL = {
    "corndogs": ["wrong", "lost", "duplicate successors", "retries as new tasks"],
    "redis-backend": ["wrong"],
    "redis": [],
}


def absolute(path: str) -> Path:
    return Path(path).resolve()


def parse_options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--programs", type=int, default=100, help="the number of programs")
    seed = os.environ.get("CORNDOGS_SEED") or 0
    parser.add_argument("--seed", type=int, default=seed, help="selects the programs and the order of faults")
    parser.add_argument("--setups", nargs="+", choices=FATAL, default=list(FATAL))
    parser.add_argument("--jobs", type=int, default=1, help="the number of setups that run concurrently")
    parser.add_argument("--client", type=absolute, default=ROOT / "clients/python", help="the client's source tree")
    parser.add_argument("--old-client", type=absolute, help="an older source tree, for one of the two workers")
    parser.add_argument("--out", type=absolute, default=ROOT / "target/applications", help="a directory for the logs")
    options = parser.parse_args()
    for client in filter(None, [options.client, options.old_client]):
        if not (client / "corndogs_client").is_dir():
            parser.error(f"{client} does not contain corndogs_client")
    if not shutil.which("redis-server"):
        parser.error("redis-server is not installed")
    options.home = options.out / f"celery-{time.time_ns()}"
    return options


def main() -> None:
    options = parse_options()
    # These would override the addresses of the suite's own servers.
    for name in [name for name in os.environ if name.startswith("CELERY_")]:
        del os.environ[name]
    helpers = [ROOT / "tests" / path for path in ("applications", "clients", "python/support")]
    sys.path[1:1] = map(str, [options.client, *helpers])
    from canvas_trial import compare, run_setup

    began, failed = time.monotonic(), []
    with multiprocessing.get_context("forkserver").Pool(options.jobs, maxtasksperchild=1) as pool:
        outcomes = pool.apply(run_setup, ("oracle", options, {}))
        oracle = {number: outcome for number, outcome in outcomes.items() if outcome.result}
        print(
            f"[{time.monotonic() - began:3.0f} s] oracle, seed {options.seed}: {len(oracle)} programs,",
            f"{sum(each.result == 'FAILURE' for each in oracle.values())} planned failures,",
            f"{sum(len(each.runs) for each in oracle.values())} handler runs;",
            f"unfinished and left out: {sorted(outcomes.keys() - oracle.keys())}",
            flush=True,
        )
        assert len(oracle) > options.programs / 2, f"too few programs finish on Redis; see {options.home}"
        trials = {setup: pool.apply_async(run_setup, (setup, options, oracle)) for setup in options.setups}
        for setup, trial in trials.items():
            try:
                found = compare(oracle, trial.get())
            except Exception as error:
                # The other setups must still stop their processes.
                print(f"{setup}: aborted: {error.__cause__ or error}", flush=True)
                failed += [setup] if FATAL[setup] else []
                continue
            (options.home / setup / "findings.json").write_text(json.dumps(found, indent=1), encoding="utf-8")
            fatal = [kind for kind in FATAL[setup] if kind in ("wrong", "lost") or not options.old_client]
            counts = ", ".join(f"{len(findings)} {kind}" for kind, findings in found.items())
            examples = [f"  {kind}: {text}" for kind in fatal for text in found[kind][:5]]
            print(f"[{time.monotonic() - began:3.0f} s] {setup}: {counts}", *examples, sep="\n", flush=True)
            failed += [setup] if examples else []
    if failed:
        sys.exit(f"FAILED: {', '.join(failed)}; see {options.home}")
    shutil.rmtree(options.home)


if __name__ == "__main__":
    main()
