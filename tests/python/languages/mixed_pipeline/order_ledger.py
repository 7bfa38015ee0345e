"""The work of both stages that are written in Python."""

import time


def record(event: str, order: int, entry: str) -> None:
    with open("ledger", "a", encoding="utf-8") as ledger:
        ledger.write(f"{event} {order} {entry}\n")


def work_on(order: int, trail: list[str], entry: str) -> dict[str, object]:
    """Returns the payload for the next stage."""
    record("start", order, entry)
    time.sleep(0.02)
    record("end", order, entry)
    return {"order": order, "trail": [*trail, entry]}
