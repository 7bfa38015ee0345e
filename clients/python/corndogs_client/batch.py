"""Batch functions: callers submit single items, and the function receives lists of them."""

import inspect
import types
import typing
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from datetime import timedelta
from typing import Any, Generic, Literal, NoReturn, SupportsIndex, TypedDict, TypeVar

from ._protocol import scalars
from ._protocol.cost_units import Costs
from ._serialization.arguments import Arguments, ReturnValueCodec, return_type
from ._serialization.hints import hint_of, is_undefined, signature
from .function import CoroutineFunction, Labels, TaskFunction, kind_of
from .model import RetryBackoff

T = TypeVar("T")

_MAX_SIZE = 1000
_PREFIX = b'{"item":'
_REORDERED = "a batch function must not reorder its list, because outcomes are matched by position; use a copy, such as sorted(items)"


class BatchOptions(TypedDict, total=False):
    """The options that `App.batch` shares with `App.task`."""

    queue: str
    state: str
    name: str
    aliases: Sequence[str]
    unique: str | Callable[..., str]
    unique_mode: Literal["keep", "replace", "debounce"]
    shares_key: bool
    labels: Labels
    max_attempts: int | None
    backoff: RetryBackoff | None
    priority: int
    expires_in: timedelta | None
    keep_result: bool
    time_limit: timedelta | None
    costs: Costs | None


# Python 3.10 doesn't find a type variable inside a parameter list.
class BatchFunction(TaskFunction[[T], Any], Generic[T]):
    """A task function whose `submit` and `task` take one item. Calling it directly passes a list to the function."""

    def __init__(
        self, single: TaskFunction[Any, Any], function: Callable[..., Any], size: int, linger: timedelta
    ) -> None:
        vars(self).update(vars(single))
        self.size = size
        self.linger = linger
        self.arguments = _Item(single.function, self.name, function)
        self.returned = ReturnValueCodec(lambda: _result_type(return_type(function)), self.name)
        self._batch_function = function

    def __call__(self, items: list[T], /) -> Any:  # type: ignore[override]
        """Calls the function."""
        return self._batch_function(items)

    @contextmanager
    def _keeping_order(self, items: list[T]) -> Iterator[list[T]]:
        """Yields the list for one call. Raises TypeError if the call could give tasks each other's outcomes."""
        if len(items) == 1 or signature(self._batch_function).return_annotation in (None, "None"):
            yield list(items)
            return
        yield (given := _OrderedItems(items))
        # Assignments can reorder it too, as in random.shuffle.
        before, after = list(map(id, items)), list(map(id, given))
        if before != after and sorted(before) == sorted(after):
            raise TypeError(_REORDERED)


class _OrderedItems(list[T]):
    """A list that can be consumed from the front, but not reordered."""

    def _reject(self, *args: object, **kwargs: object) -> NoReturn:
        raise TypeError(_REORDERED)

    sort = reverse = insert = _reject

    def pop(self, index: SupportsIndex = -1) -> T:
        return super().pop(0) if index == 0 else self._reject()

    def __reduce__(self) -> tuple[Any, ...]:
        return list, (list(self),)


def check_options(size: int, linger: timedelta) -> None:
    """Raises an error that names the invalid option."""
    scalars.check_duration("linger", linger)
    if not isinstance(size, int) or not 1 <= size <= _MAX_SIZE:
        raise ValueError(f"size: must be an integer from 1 to {_MAX_SIZE}, got {size!r}")
    if linger < timedelta(0):
        raise ValueError(f"linger: must not be negative, got {linger}")


def for_one_item(function: Callable[..., Any]) -> Callable[..., Any]:
    """Returns an ordinary task function that runs a batch of one."""
    if len(signature(function).parameters) != 1:
        raise TypeError(f"{function.__name__}: a batch function must have one parameter, the list of items")

    def only(returned: Any) -> Any:
        [outcome] = outcomes_of(returned, 1)
        if isinstance(outcome, BaseException):
            raise outcome
        return outcome

    def call(item: Any) -> Any:
        return only(function([item]))

    async def acall(item: Any) -> Any:
        return only(await function([item]))

    single = acall if kind_of(function) is CoroutineFunction else call
    # functools.wraps would also copy the signature.
    for name in ("__module__", "__name__", "__qualname__", "__doc__"):
        setattr(single, name, getattr(function, name))
    return single


def outcomes_of(returned: Any, count: int) -> Sequence[Any]:
    """Returns one outcome for each item. Raises TypeError if it is unclear which outcome belongs to which."""
    if returned is None:
        return [None] * count
    if isinstance(returned, list | tuple) and len(returned) == count:
        # As in a `raise` statement, an exception class stands for an instance.
        return [each() if isinstance(each, type) and issubclass(each, BaseException) else each for each in returned]
    got = len(returned) if isinstance(returned, list | tuple) else f"a {type(returned).__name__}"
    raise TypeError(
        f"a batch function must return None, or a list with one outcome per item: expected {count}, got {got}"
    )


class _Item(Arguments):
    """The only argument, `item`. The payload is the item itself, as in the other languages."""

    def __init__(self, single: Callable[..., Any], name: str, function: Callable[..., Any]) -> None:
        super().__init__(single, name)
        self._function = inspect.unwrap(function)

    def encode(self, arguments: Mapping[str, Any]) -> bytes:
        return super().encode(arguments)[len(_PREFIX) : -1]

    def decode(self, payload: bytes) -> dict[str, Any]:
        return super().decode(_PREFIX + (payload or b"null") + b"}")

    def _hint(self, name: str) -> Any:
        [items] = signature(self._function).parameters
        return _element(hint_of(self._function, items))


def _element(hint: Any) -> Any:
    return hint if is_undefined(hint) else next(iter(typing.get_args(hint)), Any)


def _members(hint: Any) -> tuple[Any, ...]:
    return typing.get_args(hint) if typing.get_origin(hint) in (typing.Union, types.UnionType) else (hint,)


def _result_type(hint: Any) -> Any:
    """Returns `R` for `list[R | Exception]`."""
    outcomes = _members(_element(_members(hint)[0]))
    results = tuple(each for each in outcomes if BaseException not in getattr(each, "__mro__", ()))
    return typing.Union[results] if results else Any  # noqa: UP007  # The members are known only at run time.
