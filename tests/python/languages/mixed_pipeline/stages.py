"""The stage that uses generated stubs. This file replaces `stages.py` of the gRPC guide, whose worker loop runs it."""

import json

from corndogs.v1alpha1 import corndogs_pb2 as pb
from order_ledger import work_on
from submit import new_task


class Rejected(Exception):
    """The worker loop imports this permanent error."""


def ship(task: pb.Task) -> pb.CompleteTaskRequest:
    payload = work_on(**json.loads(task.payload), entry=f"labeled:{task.attempt}")
    return pb.CompleteTaskRequest(next_task=new_task("receipts", "unsent", json.dumps(payload).encode()))


STAGES = {"ship": ("orders", "labeled", "shipping", ship)}
