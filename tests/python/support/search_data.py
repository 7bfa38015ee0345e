"""Tasks to search for, which are staged through the generated gRPC messages alone."""

import sys

import grpc
from google.protobuf.message_factory import GetMessageClass
from servers import PATIENCE, ROOT

sys.path.append(str(ROOT / "clients" / "python"))

from corndogs_client._proto import corndogs_pb2

SERVICE = "corndogs.v1alpha1.CorndogsService"
METHODS = corndogs_pb2.DESCRIPTOR.services_by_name["CorndogsService"].methods_by_name
FILLERS = 70


def message_types(method):
    """The classes of a call's request and response."""
    return GetMessageClass(METHODS[method].input_type), GetMessageClass(METHODS[method].output_type)


class Shop:
    """A server that keeps the payloads of the queue `orders`."""

    def __init__(self, server):
        self.server = server
        self.call("SetQueue", queue="orders", payload_retention=86400)

    def call(self, name, **fields):
        request, response = message_types(name)
        return response.FromString(self.send(name, request(**fields).SerializeToString()))

    def send(self, name, request):
        with grpc.insecure_channel(f"127.0.0.1:{self.server.port}") as channel:
            return channel.unary_unary(f"/{SERVICE}/{name}")(request, timeout=PATIENCE)

    def submit(self, payload="", queue="orders", **fields):
        return self.call("SubmitTask", queue=queue, payload=payload.encode(), **fields).task.uuid

    def finish(self, payload="", error="", **fields):
        """Adds a completed task, or a dead one with this error."""
        uuid = self.submit(payload, **fields)
        self.call("GetNextTask", queue="orders")
        if error:
            self.call("FailTask", uuid=uuid, attempt=1, message=error, retry_after=-1)
        else:
            self.call("CompleteTask", uuid=uuid, attempt=1)
        return uuid

    def add_fillers(self):
        """Adds finished tasks whose payloads take three calls to search, on a machine of any speed."""
        for _ in range(FILLERS):
            self.submit("x" * (512 << 10), metadata={"function": "filler"})
        self.call("CancelTasks", target={"filter": {"metadata": {"function": "filler"}}})
