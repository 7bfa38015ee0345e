"""Warnings that every task would otherwise repeat."""

import functools
import logging


@functools.lru_cache(1000)
def warn_once(text: str) -> None:
    """Logs a warning, unless it is among the last 1,000 distinct ones."""
    logging.getLogger("corndogs_client").warning("%s", text)
