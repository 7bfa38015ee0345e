"""Replaces functions of Celery and kombu that have no extension point."""

import functools
from collections.abc import Callable
from typing import Any


def patch(owner: Any, name: str, replacement: Callable[..., Any]) -> None:
    """The replacement gets the original as its first argument. Repeating a patch has no effect."""
    original = getattr(owner, name)
    if getattr(original, "_corndogs_patch", False) is True:
        return

    @functools.wraps(original)
    def patched(*args: Any, **kwargs: Any) -> Any:
        return replacement(original, *args, **kwargs)

    patched.__dict__["_corndogs_patch"] = True
    setattr(owner, name, patched)
