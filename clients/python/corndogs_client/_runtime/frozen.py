"""Fast construction of frozen dataclasses, whose own `__init__` calls `object.__setattr__` for every field."""

from typing import Any


def draft_class(frozen: type) -> Any:
    """Returns a class whose instances start without fields, and are writable. Once all fields are set, assigning
    `frozen` to an instance's `__class__` finishes it.
    """
    members = {name: getattr(object, name) for name in ("__init__", "__setattr__", "__delattr__")}
    return type(f"{frozen.__name__}Draft", (frozen,), {"__slots__": (), **members})
