"""The seed of all generators: fixed, unless CORNDOGS_SEED selects another one."""

import os

SEED = int(os.environ.get("CORNDOGS_SEED") or 0)


def case_seeds(count):
    """The seeds of this many cases. Different values of SEED share none."""
    return range(SEED * count, (SEED + 1) * count)
