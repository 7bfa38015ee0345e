"""The Celery application of the generated programs. As a script, it runs a worker."""

import json
import os
import sys
import time
import uuid
import zlib
from typing import Any

from celery import Celery, Task

import corndogs_client.celery  # noqa: F401

MAX_RETRIES = 2
RETRY_DELAY_S = 0.2
AFTER_HOLD_S = 0.3

app = Celery("programs")


class PlannedError(Exception):
    """A failure that is part of the program."""


class TransientError(Exception):
    """A failure that Celery retries automatically."""


def without_nonces(result: Any) -> Any:
    if isinstance(result, list | tuple):
        return [without_nonces(each) for each in result]
    return result.get("value", result) if isinstance(result, dict) else result


def record(name: str, inputs: object, request: Any = None, is_held: bool = False) -> None:
    """Appends a `Run` to the ledger in one write, which concurrent processes can't interleave."""
    task = request.properties["delivery_tag"].split("/")[0] if request else ""
    run = [name, request.retries if request else 0, str(inputs), task, os.getpid(), time.time(), is_held]
    with open(app.conf.ledger, "ab", buffering=0) as ledger:
        ledger.write(json.dumps(run).encode() + b"\n")


@app.task(  # type: ignore[untyped-decorator]
    name="step", bind=True, autoretry_for=(TransientError,), max_retries=MAX_RETRIES, default_retry_delay=RETRY_DELAY_S
)
def step(self: Task, *results: Any, name: str, is_target: bool = False, due: float = 0, **plan: Any) -> Any:
    inputs = without_nonces(results)
    # Before a fault, this file holds the victim's targets, so that the fault hits them on a machine of any speed.
    hold = f"hold-{os.environ['WORKER_SLOT']}"
    is_held = is_target and os.path.exists(hold)
    record(name, inputs if time.time() > due - 0.1 else "before its ETA", self.request, is_held)
    while is_held and os.path.exists(hold):
        time.sleep(0.05)
    time.sleep(AFTER_HOLD_S if is_held else 0)
    if self.request.retries < plan.get("retry", 0):
        raise self.retry(exc=PlannedError(name))
    if self.request.retries < plan.get("autoretry", 0):
        raise TransientError(name)
    if "fail" in plan:
        raise PlannedError(name)
    if "replace" in plan:
        return self.replace(app.signature(plan["replace"]))
    # Redis keeps a chord's results in a set, which would hide a repeated part if both results were equal.
    return {"value": f"{name}:{zlib.crc32(str(inputs).encode()):x}", "nonce": uuid.uuid4().hex}


@app.task(name="inline_errback")  # type: ignore[untyped-decorator]
def inline_errback(request: object, error: object, traceback: object, name: str) -> None:
    """Celery calls an error callback with these parameters directly, instead of submitting it."""
    record(name, [])


if __name__ == "__main__":
    app.conf.update(json.loads(sys.argv[1]))
    flags = f"-q worker -P prefork -c 4 -n {os.getpid()}@test --without-mingle --without-gossip --without-heartbeat"
    app.worker_main(flags.split())
