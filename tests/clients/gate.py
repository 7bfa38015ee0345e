"""A proxy for calls between a client and a server: it sees them, refuses them, loses their answers, and changes streams."""

import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from dataclasses import dataclass, field

import grpc
from connect_front import ConnectFront

from corndogs_client._proto import corndogs_pb2 as pb

# Long-lived streams and waiting calls each take a thread.
_THREADS = 200
_LONGEST_S = 3600
_OPTIONS = [
    # Clients may ping as often as they like.
    ("grpc.http2.min_ping_interval_without_data_ms", 100),
    ("grpc.http2.max_ping_strikes", 0),
    ("grpc.keepalive_permit_without_calls", 1),
    ("grpc.max_receive_message_length", 64 << 20),
    ("grpc.so_reuseport", 0),
    ("grpc.initial_reconnect_backoff_ms", 200),
    ("grpc.max_reconnect_backoff_ms", 200),
]


@dataclass
class Call:
    """What a client has sent."""

    method: str
    metadata: dict
    time: float = field(default_factory=time.monotonic)
    requests: list = field(default_factory=list)

    @property
    def key(self):
        return self.metadata.get("idempotency-key")

    @property
    def hello(self):
        """The first message of a worker's stream."""
        return self.requests[0].hello if self.requests else None


class Gate(grpc.GenericRpcHandler):
    """Passes calls on to a port of this machine. Tests replace its functions, which run in any thread."""

    def __init__(self, port, by_connect=False):
        self.calls = []
        self.refuse = lambda call: None
        """Called before a call goes to the server; returns a code, and the server never sees the call."""
        self.lose = lambda call: None
        """Called when the server has answered; returns a code in place of the answer."""
        self.ask = lambda request: request
        """Changes a message of a worker's stream to the server; None drops it."""
        self.answer = lambda response: response
        """Changes a message of a worker's stream from the server; None drops it."""
        self.change_results = lambda response: None
        """Changes the response to a SubmitEach in place."""
        self.rewrite = {}
        """By method, a function that changes the bytes of a unary request."""
        self.rewrite_response = {}
        self._channel = grpc.insecure_channel(f"127.0.0.1:{port}", options=_OPTIONS)
        self._server = grpc.server(ThreadPoolExecutor(_THREADS, "gate"), handlers=[self], options=_OPTIONS)
        grpc_port = self._server.add_insecure_port("127.0.0.1:0")
        self._server.start()
        self.grpc_address = f"127.0.0.1:{grpc_port}"
        """Serves only gRPC, whereas `address` also serves HTTP/1.1."""
        channel = grpc.insecure_channel(self.grpc_address, options=_OPTIONS)
        self._front = ConnectFront(channel, None if by_connect else grpc_port)
        self.unknown_fields = self._front.unknown_fields
        """The names that are rejected in JSON requests, with the error of an older server."""
        self.port = self._front.port
        self.address = f"127.0.0.1:{self.port}"

    def of(self, *methods):
        """The calls of these methods, in the order in which they came."""
        return [call for call in self.calls if call.method in methods]

    def streams(self):
        """The workers' streams that have said hello."""
        return [call for call in self.of("Work") if call.requests]

    def acts(self):
        """The operations on all streams."""
        return [act for stream in self.streams() for request in stream.requests for act in request.acts]

    def reject_streams(self):
        """Makes workers poll."""
        self.refuse = lambda call: grpc.StatusCode.UNIMPLEMENTED if call.method == "Work" else None

    def service(self, details):
        """All calls go the same way: to the wire, one with a single message is a stream as well."""
        method = details.method.rpartition("/")[2]
        kept = {key: value for key, value in details.invocation_metadata if not key.startswith(("grpc-", "user-agent"))}

        def serve(requests, context):
            yield from self._serve(Call(method, kept), details.method, requests, context)

        return grpc.stream_stream_rpc_method_handler(serve)

    def _serve(self, call, path, requests, context):
        self.calls.append(call)
        if code := self.refuse(call):
            context.abort(code, f"refused by the test: {code.name}")
        sent = self._asked(call, requests)
        left_s = context.time_remaining()
        # Without a deadline, that is a number that no deadline can have.
        timeout_s = left_s if 0 < left_s < _LONGEST_S else None
        passed = self._channel.stream_stream(path)(sent, metadata=tuple(call.metadata.items()), timeout=timeout_s)
        context.add_callback(passed.cancel)
        if call.method == "Work":
            # As the server: it accepts a stream before it has something to say.
            context.send_initial_metadata(())
        try:
            for data in passed:
                if call.method == "Work":
                    response = self.answer(pb.WorkResponse.FromString(data))
                    data = response and response.SerializeToString()
                elif code := self.lose(call):
                    context.abort(code, f"lost by the test: {code.name}")
                elif call.method == "SubmitEach":
                    response = pb.SubmitEachResponse.FromString(data)
                    self.change_results(response)
                    data = response.SerializeToString()
                if data is not None:
                    yield self.rewrite_response.get(call.method, bytes)(data)
        except grpc.RpcError as error:
            context.set_trailing_metadata(error.trailing_metadata() or ())
            context.abort(error.code(), error.details())

    def _asked(self, call, requests):
        # The client may leave at any time.
        with suppress(grpc.RpcError):
            for data in requests:
                if call.method == "SubmitEach":
                    call.requests.append(pb.SubmitEachRequest.FromString(data))
                if call.method != "Work":
                    yield self.rewrite.get(call.method, bytes)(data)
                    continue
                request = pb.WorkRequest.FromString(data)
                call.requests.append(request)
                if (changed := self.ask(request)) is not None:
                    yield changed.SerializeToString()

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self._front.close()
        self._server.stop(None)
        self._channel.close()
