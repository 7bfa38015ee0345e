"""Gets the winner of `Job.first`, which the server decides and saves."""

from collections.abc import Mapping

from .._proto import corndogs_pb2 as pb
from ..errors import StepError
from . import step_values, suspension
from .journal import Journal
from .order import Operation


class UnknownWinner(StepError):
    """A worker with other code has decided a race, and can continue the task."""


async def winner(journal: Journal, own: Operation, name: str, waits: Mapping[str, pb.Wait]) -> str:
    """Returns once the winner has its value."""
    if not journal.is_final(name):
        await suspension.wait(journal, own, list(waits.values()))
        await _decide(journal, name, waits, own.blocks)
    if not journal.is_final(name):
        raise StepError(f"first {name!r}: an alternative has the name of an unfinished step; rename it")

    found: str = step_values.decode_saved(journal.attempt.task.uuid, journal.values[name], str)
    if found not in waits:
        why = f"first {name!r}: its winner, {found!r}, is no longer an alternative; restore that name"
        journal.interrupt(why, UnknownWinner(why))
    with journal.lock:
        journal.order.watch(own, [found])
    if found not in journal.values:
        # A requeue has dropped its failure.
        await suspension.wait(journal, own, [waits[found]])
    return found


async def _decide(journal: Journal, name: str, waits: Mapping[str, pb.Wait], blocks: bool) -> None:
    # The server needs no child here, and doesn't open a wait with this timeout.
    brief = (
        pb.Wait(name=each.name, timeout=-1, on_cancel=each.on_cancel) if each.HasField("child") else each
        for each in waits.values()
    )
    request = pb.SuspendTaskRequest(waits=brief, keeps_lease=True, race=name)
    ended = await journal.enter(name, blocks)
    try:
        await journal.confirmed(journal.send(pb.WorkAct(suspend=request)), blocks)
    finally:
        journal.leave(ended)
