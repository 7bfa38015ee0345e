"""The fault suite for applications. README.md describes it."""

import argparse
import itertools
import json
import shutil
import sys
import threading
import time
import traceback
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
sys.path += [str(ROOT / path) for path in ("tests/clients", "tests/python/support", "clients/python")]

import sagas  # noqa: E402
import scenario  # noqa: E402
import situations  # noqa: E402
from application import Application, call  # noqa: E402
from checker import Checker  # noqa: E402
from harness import ADAPTERS  # noqa: E402
from plan import RUNTIMES, make_plan, server_fault  # noqa: E402
from seeds import SEED  # noqa: E402
from servers import Cluster  # noqa: E402
from sidekiq import HAS_RUBY  # noqa: E402
from skips import IS_CI  # noqa: E402

SETTLE_S = 3
PROBE_PAUSE_S = 0.25
SAGA_INTERVAL = 4
SITUATION_INTERVAL = 2


def check_guarantees(app: Application, all_ready: threading.Barrier) -> list[str]:
    scenario.run(app, all_ready)
    if not Checker(app).violations():
        return []
    # A late completion may still be on its way to a task that seems dead.
    time.sleep(SETTLE_S)
    return Checker(app).violations()


def run_application(app: Application, all_ready: threading.Barrier) -> list[str]:
    try:
        with app:
            violations = app.play(all_ready) if isinstance(app, situations.Situation) else check_guarantees(app, all_ready)
            if violations:
                history = {uuid: app.call("GetTaskHistory", uuid=uuid).get("transitions") for uuid in app.submitted}
                record = json.dumps({"ledger": vars(app.ledger), "history": history}, indent=1, default=str)
                (app.home / f"{app.name}.json").write_text(record, encoding="utf-8")
            return violations
    except threading.BrokenBarrierError:
        return []
    except Exception:
        all_ready.abort()
        return [traceback.format_exc()]


def probe(apps: list[Application], is_over: Callable[[], bool]) -> None:
    """Measures replicated writes, beside the workers' and independently of them."""
    while not is_over():
        call(apps[0].cluster, "SubmitTask", queue="probe", uniqueKey="probe", uniqueMode="UNIQUE_MODE_REPLACE")
        for app in apps:
            app.ledger.probes.append(time.time())
        time.sleep(PROBE_PAUSE_S)


def run_together(title: str, apps: list[Application], fault: str | None = None) -> bool:
    """Returns whether all checks passed. Otherwise, the logs stay in the applications' directory."""
    cluster, home = apps[0].cluster, apps[0].home
    home.mkdir()
    began, all_ready = time.monotonic(), threading.Barrier(len(apps) + 1)
    with ThreadPoolExecutor(len(apps) + 1) as pool:
        results = [pool.submit(run_application, app, all_ready) for app in apps]
        probing = pool.submit(probe, apps, lambda: all(each.done() for each in results))
        try:
            all_ready.wait()
            if fault:
                disturbed_at = time.time()
                scenario.disturb_cluster(cluster, fault)
                cluster.leader()
                for app in apps:
                    app.record_fault(disturbed_at)
        except threading.BrokenBarrierError:
            pass
    probing.result()

    lines = [f"  {app.plan}: {text}" for app, found in zip(apps, results, strict=True) for text in found.result()]
    handlers = sum(len(app.runs()) for app in apps)
    verdict = f"FAILED, see {home}" if lines else "ok"
    if not fault and (slow_calls := sum(app.slow_calls for app in apps)):
        verdict += f" (progress was not checked during {slow_calls} slow calls)"
    print(f"{title}: {handlers} handlers in {time.monotonic() - began:.0f} s: {verdict}", *lines, sep="\n", flush=True)
    if not lines:
        shutil.rmtree(home)
    return not lines


def run_seed(seed: int, runtimes: list[str], cluster: Cluster, home: Path) -> bool:
    apps = [Application(make_plan(seed, runtime), cluster, home / str(seed)) for runtime in runtimes]
    passed = run_together(f"seed {seed}", apps, server_fault(seed))
    if seed % SAGA_INTERVAL == 1 and (clients := [name for name in runtimes if name in ADAPTERS]):
        passed &= sagas.run_seed(seed, clients, cluster, home)
    if seed % SITUATION_INTERVAL == 0:
        passed &= run_situations(seed, [], runtimes, cluster, home)
    return passed


def run_situations(seed: int, names: list[str], runtimes: list[str], cluster: Cluster, home: Path) -> bool:
    plans = situations.make_plans(seed, names or list(situations.SITUATIONS), runtimes)
    if not plans:
        sys.exit("these runtimes support none of these situations")
    apps = [situations.Situation(plan, cluster, home / f"situations-{seed}") for plan in plans]
    return run_together(f"seed {seed}, {len(apps)} situations", apps)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--seed", type=int, default=SEED, help="the first seed (default: CORNDOGS_SEED, or 0)")
    parser.add_argument("--seeds", type=int, default=1, help="the number of seeds; --time can add more")
    parser.add_argument("--time", type=float, default=0, help="start further seeds for this many seconds")
    parser.add_argument("--runtimes", nargs="+", choices=RUNTIMES, default=RUNTIMES)
    parser.add_argument("--situations", nargs="*", choices=situations.SITUATIONS, help="run only situations: these, or all")
    parser.add_argument("--out", type=Path, default=ROOT / "target" / "applications", help="a directory for the logs")
    options = parser.parse_args()
    if "sidekiq" in options.runtimes and not HAS_RUBY:
        reason = "clients/ruby/install.sh has not installed Ruby"
        if IS_CI or options.runtimes is not RUNTIMES:
            parser.error(reason)
        print(f"skipped Sidekiq: {reason}")
        options.runtimes = [name for name in RUNTIMES if name != "sidekiq"]
    home = options.out / f"run-{time.time_ns()}"
    home.mkdir(parents=True)

    cluster, end, failures = Cluster(home), time.monotonic() + options.time, 0
    try:
        for seed in itertools.count(options.seed):
            if options.situations is None:
                failures += not run_seed(seed, options.runtimes, cluster, home)
            else:
                failures += not run_situations(seed, options.situations, options.runtimes, cluster, home)
            if seed + 1 >= options.seed + options.seeds and time.monotonic() >= end:
                break
    finally:
        cluster.stop()
    if failures:
        sys.exit(f"{failures} seeds failed")
    shutil.rmtree(home)


if __name__ == "__main__":
    main()
