"""Waiting for a condition. A check often costs a request or a process, so checks become rarer as the wait gets longer."""

import time

PATIENCE = 60
SHORTEST_S, LONGEST_S = 0.02, 0.25


def pause_s(began, what, patience_s=PATIENCE):
    """The pause before the next check. Fails if the wait has taken too long."""
    waited_s = time.monotonic() - began
    assert waited_s < patience_s, f"waited {patience_s} s for {what}"
    return min(SHORTEST_S + waited_s / 8, LONGEST_S)


def until(condition, what="a condition", patience_s=PATIENCE):
    """Returns the condition's first true value."""
    began = time.monotonic()
    while not (value := condition()):
        time.sleep(pause_s(began, what, patience_s))
    return value
