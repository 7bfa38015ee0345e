"""Serves the calls that read values and send messages, for tasks that run in place."""

from collections.abc import Awaitable, Callable, Mapping
from typing import Any

from .._proto import corndogs_pb2 as pb
from .._proto.steps_pb2 import GetStepRequest, GetStepResponse, GetStepsResponse
from .._steps.memory_store import MemoryStore
from ..codec import Codec
from ..messaging import Messaging


class InPlaceMessaging(Messaging):
    """Its own server. A task has ended when its submit returns, so only a message that submits one can be sent."""

    longest_wait_s = retry_for_s = 0.0

    def __init__(
        self,
        codec: Codec[Any],
        stores: Mapping[str, MemoryStore],
        submit: Callable[[pb.SendMessageRequest], Awaitable[pb.SendMessageResponse]],
    ) -> None:
        self._nodes = self
        self._codec = codec
        self._stores = stores
        self._submit = submit

    async def call(self, method: str, request: Any, _: object, **__: object) -> Any:
        if method == "GetStep":
            return self._find(request)
        if method == "GetSteps":
            store = self._stores.get(request.uuid)
            return GetStepsResponse(steps=store.values.values() if store else ())
        if not request.HasField("submit"):
            raise RuntimeError("`send` requires a server or submit=True; pass in_place(inputs=[MessageAt(…)]) instead")
        return await self._submit(request)

    def _find(self, request: GetStepRequest) -> GetStepResponse:
        stores = [
            store
            for uuid, store in self._stores.items()
            if uuid == request.uuid or (store.task.queue, store.task.unique_key) == (request.queue, request.unique_key)
        ]
        if not stores:
            return GetStepResponse(has_ended=True)
        last = stores[-1]
        if request.message_id:
            steps = [store.replies[request.message_id] for store in stores if request.message_id in store.replies]
        else:
            kept = (
                step for step in last.values.values() if last.outcome in ("", "dead") or step.name in last.published
            )
            length = len(request.name) if request.is_prefix else None
            steps = [step for step in kept if step.name[:length] == request.name]
        return GetStepResponse(step=steps[-1] if steps else None, state=last.outcome, has_ended=True)
