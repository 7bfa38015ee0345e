"""Orders pass through one pipeline on three nodes, with a different kind of worker for each stage, while leaders are killed.

An order is one task with the payload {"order": 7, "trail": []}. Each handler has an entry, STATE:ATTEMPT. It appends
`start ORDER ENTRY` and `end ORDER ENTRY` to a shared ledger file, and the entry to the trail. The last stage submits the
payload as a receipt. A handler is confirmed if its entry is in that receipt, and is otherwise a repeat.
"""

import base64
import json
import os
import random
import shlex
import shutil
import sys
from collections.abc import Iterator
from itertools import accumulate, pairwise
from pathlib import Path
from typing import Any, NamedTuple

import pytest
from order_pipeline import Pipeline, Session
from polling import until
from seeds import SEED
from servers import BINARY, ROOT, Cluster

ORDERS = int(os.environ.get("CORNDOGS_TEST_ORDERS", "30"))
KILLS = int(os.environ.get("CORNDOGS_TEST_LEADER_KILLS", "1"))
ACCOUNTS, LIMIT = 6, 3

PYTHON_CLIENT = ["env", f"PYTHONPATH={ROOT}/clients/python:generated", sys.executable, "-m", "corndogs_client"]
# Each state's worker, in the order of the pipeline. The first stage has enough slots to use the whole limit.
WORKERS = {
    "new": f"corndogs work -q orders --state new --next-state checked --concurrency {LIMIT} -- sh generated/check.sh".split(),
    "checked": [*PYTHON_CLIENT, "charging:app", "--state", "checked", "--concurrency", "2"],
    "paid": ["node", f"{ROOT}/clients/typescript/build/ledger-stage.js"],
    "reserved": [f"{ROOT}/clients/go/build/ledgerstage"],
    "packed": [f"{Path(BINARY).parent}/examples/ledger_stage"],
    "labeled": ["python", "generated/worker.py", "ship"],
}
STATES = list(WORKERS)

pytestmark = pytest.mark.skipif(shutil.which("node") is None, reason="there is no Node.js here")


class Handler(NamedTuple):
    """The numbers of a handler's two lines in the ledger."""

    start: int
    end: int


class Shop:
    """The pipeline's queue, workers and ledger."""

    def __init__(self, home: Path, cluster: Cluster) -> None:
        self.pipeline, self.cluster = Pipeline("python", home), cluster
        shutil.copytree(Path(__file__).with_name("mixed_pipeline"), home / "generated", dirs_exist_ok=True)
        self.ledger, self.log = home / "ledger", home / "log"
        self.ledger.touch()
        self.accounts: list[int] = []
        self.random = random.Random(SEED)
        self.operator = self.session(0)
        self.workers: list[Session] = []

    def session(self, first_node: int, prefix: str = "") -> Session:
        addresses = self.cluster.addresses
        return Session(self.pipeline, prefix + ",".join(addresses[first_node:] + addresses[:first_node]), self.log)

    def start_workers(self) -> None:
        """Each node is the first address of two stages."""
        for index, (state, command) in enumerate(WORKERS.items()):
            self.workers.append(self.session(index % 3, "ipv4:" if state == "labeled" else ""))
            self.workers[-1].start(f"exec {shlex.join(command)}")

    def submit(self, count: int) -> None:
        first = len(self.accounts)
        self.accounts += [self.random.randrange(ACCOUNTS) for _ in range(count)]
        orders = " ".join(f"{order}:{self.accounts[order]}" for order in range(first, first + count))
        self.session(0, "ipv4:").run(f"python generated/submit_orders.py {orders}")

    def lines(self) -> list[str]:
        return self.ledger.read_text(encoding="utf-8").splitlines()

    def shipped(self) -> int:
        assert all(worker.processes[0].poll() is None for worker in self.workers), "a worker has exited"
        return len({line.split()[1] for line in self.lines() if line.startswith("end") and " labeled:" in line})

    def wait_for_shipped(self, count: int) -> None:
        """Fails only if no order finishes for a long time."""
        while (before := self.shipped()) < count:
            until(lambda: self.shipped() > before, f"more than {before} of {count} orders")

    def tasks(self, queue: str) -> list[dict[str, Any]]:
        listed = self.operator.run(f"corndogs task list -q {queue} --all --with-payload -o json")
        return [json.loads(line)["task"] for line in listed.splitlines()]


@pytest.fixture
def shop(tmp_path: Path, cluster: Cluster) -> Iterator[Shop]:
    shop = Shop(tmp_path, cluster)
    yield shop
    for worker in shop.workers:
        worker.close()
    print(shop.log.read_text(encoding="utf-8"))


def confirmed_handlers(shop: Shop) -> list[list[Handler]]:
    """Each order's handlers, by stage. Fails unless each order has one receipt, whose trail has every stage."""
    payloads = [json.loads(base64.b64decode(task["payload"])) for task in shop.tasks("receipts")]
    receipts = sorted((payload["order"], payload["trail"]) for payload in payloads)
    assert [order for order, _ in receipts] == list(range(len(shop.accounts)))
    lines = shop.lines()
    numbers = {line: number for number, line in enumerate(lines)}
    assert len(numbers) == len(lines), "an attempt ran twice"
    for order, trail in receipts:
        assert [entry.split(":")[0] for entry in trail] == STATES, f"order {order}"
    return [
        [Handler(numbers[f"start {order} {entry}"], numbers[f"end {order} {entry}"]) for entry in trail]
        for order, trail in receipts
    ]


def are_sequential(handlers: list[Handler]) -> bool:
    return all(earlier.end < later.start for earlier, later in pairwise(handlers))


def peak_concurrency(orders: list[list[Handler]]) -> int:
    changes = [change for stages in orders for handler in stages for change in ((handler.start, 1), (handler.end, -1))]
    return max(accumulate(change for _, change in sorted(changes)))


def test_limited_and_ordered_pipeline_keeps_its_guarantees_through_leader_kills(shop: Shop, cluster: Cluster) -> None:
    shop.operator.run(f"corndogs queue set orders --concurrency {LIMIT} --order-by account")
    shop.start_workers()
    # Order 0 shows that every stage has a worker.
    shop.submit(1)
    shop.wait_for_shipped(1)

    # Each kill has its own wave of orders, so that it finds a backlog however long the last restart took.
    wave = ORDERS // KILLS
    for _ in range(KILLS):
        shop.submit(wave)
        shop.wait_for_shipped(len(shop.accounts) - wave + wave // 4)
        leader = cluster.leader()
        cluster.kill(leader)
        assert shop.shipped() < len(shop.accounts), "the kill came too late"
        cluster.leader()
        cluster.start(leader)
        assert cluster.wait_ready(leader)
    shop.wait_for_shipped(len(shop.accounts))
    until(lambda: not shop.tasks("orders"), "the last completions")

    orders = confirmed_handlers(shop)
    for order, stages in enumerate(orders):
        assert are_sequential(stages), f"the stages of order {order} overlap"
    for account in range(ACCOUNTS):
        own = [stages for order, stages in enumerate(orders) if shop.accounts[order] == account]
        assert peak_concurrency(own) == 1, f"account {account} had concurrent handlers"
        assert are_sequential([handler for stages in own for handler in stages]), f"account {account} is out of order"
    peak = peak_concurrency(orders)
    assert 1 < peak <= LIMIT

    first_wave = orders[1 : 1 + wave]
    first_finish = min(stages[-1].end for stages in first_wave)
    backlog = sum(stages[0].start > first_finish for stages in first_wave)
    assert backlog >= wave // 4, "the first stage starved the others"

    repeats = sum(line.startswith("start") for line in shop.lines()) - len(orders) * len(STATES)
    print(f"{len(orders)} orders, {KILLS} leader kills, {repeats} repeated stages, at most {peak} concurrent handlers")
    print(f"{backlog} of {wave} orders had not started when the first one finished")
