"""Generated programs end like some uninterrupted run, whatever interrupts them; see programs.md."""

import os
import random
import socket
from concurrent.futures import ThreadPoolExecutor

import pytest
from branch_model import generator as branch_generator
from branch_model.ledger import BranchRun, cancel_points
from branch_model.world import BranchDriver, execute_in_process
from harness import ADAPTERS, Trial
from seeds import SEED
from servers import Server
from step_model import in_process
from step_model.driver import Driver
from step_model.faults import Crash, Deploy, LostLease, Shutdown, TimeLimit
from step_model.generator import CANCEL_HANDLER, generate
from step_model.run import Run, boundaries, check, suspensions
from step_model.scheduling import Limits, OrderingKeys

pytestmark = pytest.mark.slow

SEEDS = range(*map(int, os.environ.get("CORNDOGS_TEST_SEEDS", f"{SEED}..{SEED + 1}").split("..")))
CASES = [(client, seed) for seed in SEEDS for client in ADAPTERS]
DRIVERS = [Driver, LostLease, TimeLimit, Crash, Shutdown, Deploy, Limits, OrderingKeys]
PROGRAMS_PER_SEED = 100
EXHAUSTIVE, SAMPLED = 2, 10


def numbers(seed):
    return range(seed * PROGRAMS_PER_SEED, (seed + 1) * PROGRAMS_PER_SEED)


def programs(seed, **options):
    return [generate(number, **options) for number in numbers(seed)]


def variants(program, driver):
    """Returns a run for each boundary at which the driver can strike."""
    points = boundaries(program)
    cancels = [point for point in points if point[1] == 0] if program.function == CANCEL_HANDLER else []
    if driver in (Driver, Limits, OrderingKeys):
        return [Run(program, point, True) for point in cancels and cancels + suspensions(program)] or [Run(program)]
    return [Run(program, point) for point in points] + [Run(program, point, True) for point in cancels if driver is Crash]


def plan(client, seed, driver):
    """Some programs are interrupted at every boundary, and more at a random one."""
    chance = random.Random(f"{client} {seed} {driver.__name__}")
    chosen = programs(seed)
    start = 2 * chance.randrange(PROGRAMS_PER_SEED // 2)
    exhaustive = [] if driver in (Limits, OrderingKeys) else chosen[start : start + EXHAUSTIVE]
    # Cancellations alone are cheap, and have the most rules.
    sampled = chosen[1::2] if driver is Driver else chance.sample(chosen, SAMPLED)
    runs = [run for program in exhaustive for run in variants(program, driver)]
    return runs + [chance.choice(variants(program, driver)) for program in sampled]


@pytest.mark.parametrize(("client", "seed"), CASES)
def test_faults_do_not_change_the_outcome(client, seed, tmp_path):
    def execute(driver):
        home = tmp_path / driver.__name__
        home.mkdir()
        with Trial(client, server, home) as trial:
            check(driver(trial, plan(client, seed, driver)).execute())

    server = Server(tmp_path, "--timeout-sweep", "100ms")
    with ThreadPoolExecutor(len(DRIVERS)) as pool:
        futures = {driver.__name__: pool.submit(execute, driver) for driver in DRIVERS}
    assert server.stop() == 0
    if errors := {name: future.exception() for name, future in futures.items() if future.exception()}:
        raise AssertionError("\n\n".join(f"{name}: {error}" for name, error in errors.items())) from errors.popitem()[1]


@pytest.mark.parametrize(("client", "seed"), CASES)
def test_in_process_mode_has_the_same_outcomes(client, seed, tmp_path):
    runs = []
    with Trial(client, None, tmp_path) as trial, socket.socket() as no_server:
        no_server.bind(("127.0.0.1", 0))
        adapter = trial.adapter(f"127.0.0.1:{no_server.getsockname()[1]}")
        for program in programs(seed, max_attempts=1):
            for point in [None, *(suspensions(program) if program.function == CANCEL_HANDLER else [])]:
                for replay in (False, True):
                    runs.append(in_process.execute(adapter, Run(program, point, bool(point), requeues=False), replay))
    check(runs)


def branch_programs(client, seed):
    return [branch_generator.generate(number, client != "go") for number in numbers(seed)]


@pytest.mark.parametrize(("client", "seed"), CASES)
def test_branches_and_deadlines_keep_the_order_of_events(client, seed, tmp_path):
    chance, runs = random.Random(seed), []
    for index, program in enumerate(branch_programs(client, seed)):
        canceled = [] if program.events else [BranchRun(program, point, True) for point in cancel_points(program)]
        if index < EXHAUSTIVE:
            runs += canceled
        elif program.events or (program.state and chance.random() < 0.3):
            runs.append(BranchRun(program))
        else:
            runs.append(chance.choice(canceled))
    server = Server(tmp_path, "--timeout-sweep", "100ms")
    try:
        with Trial(client, server, tmp_path) as trial:
            check(BranchDriver(trial, runs).execute())
    finally:
        assert server.stop() == 0


@pytest.mark.parametrize(("client", "seed"), CASES)
def test_in_process_mode_keeps_the_order_of_events(client, seed, tmp_path):
    chance, runs = random.Random(seed), []
    with Trial(client, None, tmp_path) as trial, socket.socket() as no_server:
        no_server.bind(("127.0.0.1", 0))
        adapter = trial.adapter(f"127.0.0.1:{no_server.getsockname()[1]}")
        for program in branch_programs(client, seed):
            times = [None] if program.events else [0.5, 0.5, 1.5, 2.5] + [None] * bool(program.state)
            runs.append(execute_in_process(adapter, BranchRun(program), chance.choice(times), chance.random() < 0.5))
    check(runs)
