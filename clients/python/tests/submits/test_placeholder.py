"""The server replaces submitted payloads with a placeholder on request, and the client restores them."""

import grpc
from driving import address

from corndogs_client import RAW, Submit, SyncClient
from corndogs_client._proto import corndogs_pb2 as pb
from corndogs_client._transport.node import path

A, B, SMALL = b"a" * 1024, b"b" * 1024, b"s" * 1023
# Unique keys and payloads. The last three select existing tasks.
SUBMITS = [("a", A), ("empty", b""), ("", SMALL), ("", B), ("a", A), ("a", B), ("empty", B)]
STORED = [A, b"", SMALL, B, A, A, b""]


def test_the_server_replaces_only_large_equal_payloads_and_only_on_request(shared_server):
    submits = [pb.SubmitTaskRequest(queue="raw", unique_key=key, payload=payload) for key, payload in SUBMITS]
    with grpc.insecure_channel(address(shared_server)) as channel:

        def call(method, request, key, placeholders):
            headers = [("idempotency-key", key), *(("corndogs-payload-placeholder", each) for each in placeholders)]
            answer = channel.unary_unary(path(method))(request.SerializeToString(), metadata=headers)
            return getattr(pb, f"{method}Response").FromString(answer)

        # The later rounds are retries of the first.
        for sent, expected in [(["?"], [b"?", b"", SMALL, b"?", b"?", A, b""]), ([], STORED), (["?" * 1024], STORED)]:
            many = call("SubmitTasks", pb.SubmitTasksRequest(tasks=submits), "many", sent).tasks
            single = [call("SubmitTask", submit, str(at), sent).task for at, submit in enumerate(submits)]
            assert [task.payload for task in (*many, *single)] == 2 * expected


def test_the_client_returns_the_stored_payloads(shared_server):
    submits = [Submit("client", payload, unique_key=key) for key, payload in SUBMITS]
    with SyncClient([address(shared_server)], codec=RAW) as client:
        assert [task.payload for task in client.submit_many(submits)] == STORED
        assert [client.submit(submit).payload for submit in submits] == STORED
