"""Builds the operation that moves a task to its next stage."""

from typing import Any

from .._proto import corndogs_pb2 as pb
from .._protocol import scalars, wire
from .._transport.nodes import new_key
from ..codec import Codec
from ..job import Move
from ..model import Task
from .held_task import HeldTask

_FINAL_STATES = ("completed", "canceled", "expired", "dead")


def request(task: Task, move: Move, codec: Codec[Any]) -> pb.UpdateTaskRequest:
    """Builds the fields that the move specifies. Raises an error if the move is invalid."""
    scalars.check_types({"state": move.state, "priority": move.priority}, {"state": str, "priority": int})
    if not move.state:
        raise ValueError("Move: the state must not be empty")
    if move.state == task.current_state:
        raise ValueError(f"Move: {move.state!r} is the task's working state; name the state of the next stage")
    if move.state in _FINAL_STATES:
        raise ValueError(f"Move: {move.state!r} is not a stage; to end the task, return a result or raise Dead")
    return pb.UpdateTaskRequest(
        **wire.target(task),
        new_state=move.state,
        payload=scalars.payload(move.payload, move.codec or codec),
        priority=move.priority,
    )


def operation(held: HeldTask, move: Move, codec: Codec[Any]) -> pb.WorkAct:
    """Builds the operation, which also deletes the task's steps. Raises an error if the move is invalid."""
    act = pb.WorkAct(update=request(held.task, move, codec), key=new_key())
    act.update.clear_steps = True
    act.update.read_signals.SetInParent()
    act.update.read_signals.names.extend(held.journal.names.read_signals if held.journal else ())
    return act
