"""Questions that a person answers, in the dashboard or with `corndogs task complete`."""

import functools
from collections.abc import Callable
from datetime import datetime, timedelta, timezone
from typing import Any, Generic, ParamSpec, TypeVar, cast
from uuid import UUID

import msgspec

from ._protocol.wire import FUNCTION
from .codec import RAW
from .function import Home
from .model import Part, Submit, Task

P = ParamSpec("P")
R = TypeVar("R")

_NEVER = timedelta(days=36_500)
# The server reports no incident if a task with this metadata key expires.
_QUESTION = "corndogs.question"
_YES = {"yes": True, "y": True, "true": True, "1": True, "no": False, "n": False, "false": False, "0": False}


class Question(Generic[P, R]):
    """A function that produces a question for a person. No worker claims its tasks, so they hold no slot or lease while
    they wait.
    """

    def __init__(
        self, app: Home, function: Callable[P, str], answer: type[R], queue: str, expires_in: timedelta | None
    ) -> None:
        functools.update_wrapper(self, function)
        self.name = function.__name__
        self.queue = queue
        self.returned = _ReplyCodec(answer)
        self._app = app
        self._function = function
        self._expires_in = expires_in

    def __call__(self, *args: P.args, **kwargs: P.kwargs) -> str:
        """Returns the question's text."""
        return self._function(*args, **kwargs)

    def task(self, *args: P.args, **kwargs: P.kwargs) -> Submit:
        """Builds the question's task without submitting it. Pass it to `gather`, whose final task receives the
        answer.
        """
        return Submit(
            self.queue,
            self(*args, **kwargs).encode(),
            codec=RAW,
            metadata={FUNCTION: self.name, _QUESTION: "true"},
            keep_result=True,
            # Delay the task: people can still answer it early, whereas a claimable task would suggest that workers are
            # missing.
            not_before=datetime.now(timezone.utc) + (self._expires_in or _NEVER),
            expires_in=None if self._expires_in is None else timedelta(seconds=1),
        )

    def submit(self, *args: P.args, **kwargs: P.kwargs) -> Task:
        """Asks the question."""
        return self._app.client.submit(self.task(*args, **kwargs))

    async def asubmit(self, *args: P.args, **kwargs: P.kwargs) -> Task:
        """The async version of `submit`."""
        return await self._app.aclient.submit(self.task(*args, **kwargs))

    def answer(self, task: Task | Part | str | UUID, *, timeout: timedelta | None = None) -> R:
        """Waits for the answer. A Part already contains it: with `gather` or `after`, a task starts only once the
        question has been answered.

        Raises TaskFailed if the question was not answered in time, and ValueError if the answer has the wrong type.
        """
        if isinstance(task, Part):
            return self._of(task)
        return cast(R, self._app.client.result(task, timeout=timeout))

    async def aanswer(self, task: Task | Part | str | UUID, *, timeout: timedelta | None = None) -> R:
        """The async version of `answer`."""
        if isinstance(task, Part):
            return self._of(task)
        return cast(R, await self._app.aclient.result(task, timeout=timeout))

    def _of(self, part: Part) -> R:
        return cast(R, self.returned.fit(part.result))


class _ReplyCodec:
    """Converts the answers that people enter into values of one type."""

    def __init__(self, kind: Any) -> None:
        self._kind = kind

    def encode(self, value: Any, /) -> bytes:
        """Encodes an answer that a program provides."""
        return msgspec.json.encode(value)

    def decode(self, data: bytes, /) -> Any:
        """Decodes an answer. Raises ValueError if it has the wrong type."""
        try:
            return self.fit(msgspec.json.decode(data))
        except msgspec.DecodeError:
            return self.fit(data.decode("utf-8", "replace"))

    def fit(self, answer: Any) -> Any:
        """Coerces an answer to the expected type: for a bool, `yes` becomes True."""
        if self._kind is str and not isinstance(answer, str):
            # For example, a number that is meant as a string.
            return msgspec.json.encode(answer).decode()
        if self._kind is bool and str(answer).strip().lower() in _YES:
            return _YES[str(answer).strip().lower()]
        try:
            return msgspec.convert(answer, self._kind, strict=False)
        except msgspec.ValidationError as error:
            raise ValueError(f"invalid answer {answer!r}: {error}") from None
