"""The methods of an app that talk to a task which is already submitted."""

from datetime import timedelta
from typing import TYPE_CHECKING, Any
from uuid import UUID

from ..client import Client
from ..messaging import Receipt, SavedStep, Target
from ..model import Task
from ..sync import SyncClient


class TaskCalls:
    """Shortcuts for the methods of the app's clients."""

    if TYPE_CHECKING:

        @property
        def client(self) -> SyncClient: ...
        @property
        def aclient(self) -> Client: ...

    def signal(self, task: Target, name: str, value: Any = None) -> bool:
        """Sends a value to a task's `job.wait`. See `Client.signal`."""
        return self.client.signal(task, name, value)

    async def asignal(self, task: Target, name: str, value: Any = None) -> bool:
        """The async version of `signal`."""
        return await self.aclient.signal(task, name, value)

    def send(self, task: Target, topic: str, value: Any = None, *, idempotency_key: str | None = None) -> Receipt:
        """Sends a message to a task's `job.receive`. See `Client.send`."""
        return self.client.send(task, topic, value, idempotency_key=idempotency_key)

    async def asend(
        self, task: Target, topic: str, value: Any = None, *, idempotency_key: str | None = None
    ) -> Receipt:
        """The async version of `send`."""
        return await self.aclient.send(task, topic, value, idempotency_key=idempotency_key)

    def reply(self, receipt: Receipt, kind: Any = Any, *, timeout: timedelta | None = None) -> Any:
        """Waits for the reply to a message. See `Client.reply`."""
        return self.client.reply(receipt, kind, timeout=timeout)

    async def areply(self, receipt: Receipt, kind: Any = Any, *, timeout: timedelta | None = None) -> Any:
        """The async version of `reply`."""
        return await self.aclient.reply(receipt, kind, timeout=timeout)

    def value(
        self, task: Target, name: str, kind: Any = Any, *, timeout: timedelta | None = None, prefix: bool = False
    ) -> Any:
        """Waits for a named value of a task. See `Client.value`."""
        return self.client.value(task, name, kind, timeout=timeout, prefix=prefix)

    async def avalue(
        self, task: Target, name: str, kind: Any = Any, *, timeout: timedelta | None = None, prefix: bool = False
    ) -> Any:
        """The async version of `value`."""
        return await self.aclient.value(task, name, kind, timeout=timeout, prefix=prefix)

    def steps(self, task: Task | str | UUID) -> list[SavedStep]:
        """Returns a task's values, in the order in which they were written."""
        return self.client.steps(task)

    async def asteps(self, task: Task | str | UUID) -> list[SavedStep]:
        """The async version of `steps`."""
        return await self.aclient.steps(task)

    def cancel(self, task: Target, *, force: bool = False) -> Task | None:
        """Cancels a task in any state. See `Client.cancel`."""
        return self.client.cancel(task.uuid if isinstance(task, Task) else task, force=force)

    async def acancel(self, task: Target, *, force: bool = False) -> Task | None:
        """The async version of `cancel`."""
        return await self.aclient.cancel(task.uuid if isinstance(task, Task) else task, force=force)
