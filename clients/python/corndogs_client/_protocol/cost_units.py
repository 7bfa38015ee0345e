"""Task costs, in the units that quotas count."""

import inspect
import math
import numbers
from collections.abc import Callable, Mapping
from typing import Any

from .._runtime.warn_once import warn_once

Costs = Mapping[str, float] | Callable[..., Mapping[str, float]]
"""The maximum cost of an attempt, or a function that computes it from the task's arguments."""

MAX_UNITS = 8
"""The maximum number of different units per task."""
_MAX_AMOUNT = 1 << 40


def check(name: str, units: object) -> None:
    """Raises an error that names the field if the costs are invalid."""
    if not isinstance(units, Mapping):
        raise TypeError(f'{name}: must be a dict of units, as in {{"tokens": 2000}}, got {units!r}')
    for unit, amount in units.items():
        if not isinstance(unit, str) or not isinstance(amount, float | numbers.Integral):
            raise TypeError(
                f'{name}: must map unit names to numbers, as in {{"tokens": 2000}}, got {unit!r}: {amount!r}'
            )
        if not 0 <= float(amount) < math.inf:
            raise ValueError(f"{name}: must be finite and not negative, got {unit!r}: {amount!r}")


def rounded_up(name: str, units: Mapping[str, float]) -> dict[str, int]:
    """Validates the costs and rounds them up to integers."""
    check(name, units)
    for unit, amount in units.items():
        if amount % 1:
            warn_once(f"{name}: fractions of {unit!r} are rounded up to whole numbers; count a smaller unit instead")
    return {unit: math.ceil(amount) for unit, amount in units.items()}


def add(sums: dict[str, float], units: Mapping[str, float]) -> None:
    """Adds to an attempt's usage, within the server's bounds. The server would reject a larger sum, and with it the
    task's outcome.
    """
    check("used", units)
    if len({*sums, *units}) > MAX_UNITS:
        raise ValueError(f"used: a task can report at most {MAX_UNITS} units, got {', '.join({*sums, *units})}")
    for unit, amount in units.items():
        sums[unit] = min(sums.get(unit, 0) + amount, _MAX_AMOUNT)


class Estimate:
    """Computes a task's maximum cost from its arguments."""

    def __init__(self, given: Costs) -> None:
        self._given = given
        takes = inspect.signature(given).parameters.values() if callable(given) else ()
        named = [each for each in takes if each.kind not in (each.VAR_POSITIONAL, each.VAR_KEYWORD)]
        self._names = {each.name for each in named}
        self._takes_all = any(each.kind is each.VAR_KEYWORD for each in takes)
        self.needs = {each.name for each in named if each.default is each.empty}
        """The arguments that the task must have."""

    def of(self, arguments: Mapping[str, Any]) -> Mapping[str, float]:
        """Returns the costs of a task with these arguments."""
        if not callable(self._given):
            return dict(self._given)
        return self._given(
            **{name: value for name, value in arguments.items() if self._takes_all or name in self._names}
        )
