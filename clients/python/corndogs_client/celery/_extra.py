"""The error for an installation without the extra."""

from collections.abc import Iterator
from contextlib import contextmanager


@contextmanager
def requiring_extra() -> Iterator[None]:
    """Adds the remedy to the error of an import in the block."""
    try:
        yield
    except ModuleNotFoundError as error:
        raise ModuleNotFoundError(f"{error}; install corndogs-client[celery]", name=error.name) from None
