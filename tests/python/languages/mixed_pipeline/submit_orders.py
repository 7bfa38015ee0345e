"""Submits orders atomically. Each argument is ORDER:ACCOUNT."""

import json
import sys

from corndogs.v1alpha1 import corndogs_pb2 as pb
from rpc import key, stub
from submit import new_task


def new_order(order: str, account: str) -> pb.SubmitTaskRequest:
    task = new_task("orders", "new", json.dumps({"order": int(order), "trail": []}).encode())
    task.metadata["account"] = account
    return task


orders = [new_order(*argument.split(":")) for argument in sys.argv[1:]]
stub.SubmitTasks(pb.SubmitTasksRequest(tasks=orders), metadata=key())
