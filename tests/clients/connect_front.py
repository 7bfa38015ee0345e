"""What clients without gRPC reach a gate by: it turns Connect's JSON, over HTTP/1.1 and HTTP/2, into gRPC and back.

It is as strict as the server about names of fields, and keeps no deadline: a client has to keep its own.
"""

import importlib
import json
import pkgutil
import queue
import select
import socket
import struct
import threading
from contextlib import suppress
from http.server import BaseHTTPRequestHandler

import grpc
import h2.config
import h2.connection
import h2.events
import h2.exceptions
from google.protobuf import json_format, message_factory

from corndogs_client import _proto

_MODULES = [importlib.import_module(f"{_proto.__name__}.{module.name}") for module in pkgutil.iter_modules(_proto.__path__)]
_SERVICES = [service for module in _MODULES for service in module.DESCRIPTOR.services_by_name.values()]
_METHODS = {method.name: method for service in _SERVICES for method in service.methods}
_PREFIX = struct.Struct(">BI")
_END = 2
_JSON = "application/json"
_PROTO = "application/proto"
_STREAM = "application/connect+json"
_METADATA = ("authorization", "idempotency-key", "traceparent", "tracestate", "corndogs-")
_HTTP = [200, 499, 500, 400, 504, 404, 409, 403, 429, 400, 409, 400, 501, 500, 503, 500, 401]
_BROKEN = (OSError, h2.exceptions.ProtocolError)


def _thread(function, *arguments):
    threading.Thread(target=function, args=arguments, daemon=True).start()


def _copy(source, target):
    with suppress(OSError):
        while data := source.recv(1 << 16):
            target.sendall(data)
    with suppress(OSError):
        target.shutdown(socket.SHUT_WR)


def _framed(flags, message):
    return _PREFIX.pack(flags, len(message)) + message


def _messages(pieces):
    """The messages of a stream that comes in these pieces."""
    came = b""
    for piece in pieces:
        came += piece
        while len(came) >= _PREFIX.size and len(came) >= (end := _PREFIX.size + _PREFIX.unpack_from(came)[1]):
            yield came[_PREFIX.size : end]
            came = came[end:]


class _Call:
    """A call that goes on by gRPC."""

    def __init__(self, front, path, headers, texts):
        method = _METHODS[path.rpartition("/")[2]]
        self._request, self._response = map(message_factory.GetMessageClass, (method.input_type, method.output_type))
        self._wrong = None
        self._unknown_fields = front.unknown_fields
        self._is_binary = headers.get("content-type") == _PROTO
        metadata = [(name.lower(), value) for name, value in headers.items() if name.lower().startswith(_METADATA)]
        self.passed = front.channel.stream_stream(path)(self._requests(texts), metadata=metadata)

    def _requests(self, texts):
        for text in texts:
            try:
                yield text if self._is_binary else self._parse(text or b"{}").SerializeToString()
            except json_format.ParseError as error:
                self._wrong = str(error)
                raise

    def _parse(self, text):
        for name in self._unknown_fields:
            if f'"{name}":'.encode() in text:
                raise json_format.ParseError(f"unrecognized field name '{name}'")
        return json_format.Parse(text, self._request())

    def responses(self):
        for data in self.passed:
            if self._is_binary:
                yield data
            else:
                yield json_format.MessageToJson(self._response.FromString(data), indent=None).encode()

    def refusal(self, error):
        """The HTTP status and the JSON for an error."""
        code = grpc.StatusCode.INVALID_ARGUMENT if self._wrong else error.code()
        name = code.name.lower().replace("cancelled", "canceled")
        body = {"code": name, "message": self._wrong or error.details()}
        if reason := dict(error.trailing_metadata() or ()).get("corndogs-reason"):
            body["reason"] = reason
        return _HTTP[code.value[0]], body

    def only_response(self):
        """The status, headers and body of a unary response."""
        try:
            return 200, [("content-type", _PROTO if self._is_binary else _JSON)], b"".join(self.responses())
        except grpc.RpcError as error:
            status, body = self.refusal(error)
            reason = [("corndogs-reason", body["reason"])] if "reason" in body else []
            return status, [("content-type", _JSON), *reason], json.dumps(body).encode()


class _Http1(BaseHTTPRequestHandler):
    """A connection by HTTP/1.1."""

    protocol_version = "HTTP/1.1"

    def do_POST(self):
        body = self.rfile.read(int(self.headers["content-length"]))
        call = _Call(self.server, self.path, self.headers, [body])
        _thread(self._cancel_on_disconnect, call.passed)
        status, headers, answer = call.only_response()
        self.send_response(status)
        for name, value in headers:
            self.send_header(name, value)
        self.send_header("content-length", str(len(answer)))
        self.end_headers()
        self.wfile.write(answer)

    def _cancel_on_disconnect(self, passed):
        """An abandoned long poll must not claim a task. During a call, only a disconnect makes the socket readable."""
        poll = select.poll()
        with suppress(ValueError):
            poll.register(self.connection, select.POLLIN)
            while not passed.done() and not poll.poll(200):
                pass
        passed.cancel()

    def log_message(self, *_):
        pass


class _Http2:
    """A connection by HTTP/2. One thread reads, and each call has another."""

    def __init__(self, link, front):
        self._link, self._front = link, front
        self._h2 = h2.connection.H2Connection(h2.config.H2Configuration(client_side=False, header_encoding="utf-8"))
        self._changed = threading.Condition()
        self._bodies = {}
        self._calls = {}
        self._is_open = True

    def serve(self):
        try:
            self._send(self._h2.initiate_connection)
            while data := self._link.recv(1 << 16):
                self._send(self._take, data)
        finally:
            with self._changed:
                self._is_open = False
                for stream in list(self._calls):
                    self._cancel(stream)
                self._changed.notify_all()

    def _send(self, change, *arguments):
        with self._changed:
            change(*arguments)
            self._link.sendall(self._h2.data_to_send())
            self._changed.notify_all()

    def _take(self, data):
        for event in self._h2.receive_data(data):
            match event:
                case h2.events.RequestReceived(stream_id=stream):
                    self._begin(stream, dict(event.headers))
                case h2.events.DataReceived(stream_id=stream):
                    self._h2.acknowledge_received_data(event.flow_controlled_length, stream)
                    self._bodies[stream].put(event.data)
                case h2.events.StreamEnded(stream_id=stream):
                    self._bodies[stream].put(None)
                case h2.events.StreamReset(stream_id=stream):
                    self._cancel(stream)

    def _begin(self, stream, headers):
        body = self._bodies[stream] = queue.Queue()
        pieces = iter(body.get, None)
        is_stream = headers.get("content-type") == _STREAM
        # Both read only once gRPC asks for a message, in a thread of its own.
        texts = _messages(pieces) if is_stream else (b"".join(all_of) for all_of in [pieces])
        call = self._calls[stream] = _Call(self._front, headers[":path"], headers, texts)
        _thread(self._answer, stream, call, is_stream)

    def _cancel(self, stream):
        self._calls[stream].passed.cancel()
        self._bodies[stream].put(None)

    def _answer(self, stream, call, is_stream):
        with suppress(*_BROKEN):
            streamed = (200, [("content-type", _STREAM)], self._frames(call))
            status, headers, parts = streamed if is_stream else call.only_response()
            self._send(self._h2.send_headers, stream, [(":status", str(status)), *headers])
            for part in parts if is_stream else [parts]:
                self._write(stream, part)
            self._send(self._h2.end_stream, stream)

    @staticmethod
    def _frames(call):
        end = {}
        try:
            for message in call.responses():
                yield _framed(0, message)
        except grpc.RpcError as error:
            end["error"] = call.refusal(error)[1]
        yield _framed(_END, json.dumps(end).encode())

    def _write(self, stream, data):
        with self._changed:
            while data and self._is_open:
                room = min(self._h2.local_flow_control_window(stream), self._h2.max_outbound_frame_size)
                if room > 0:
                    self._send(self._h2.send_data, stream, data[:room])
                    data = data[room:]
                else:
                    self._changed.wait()


class ConnectFront:
    """Listens at a port of its own, and makes calls over a channel of gRPC. HTTP/2 goes to `grpc_port`, if it is set."""

    def __init__(self, channel, grpc_port):
        self._grpc_port = grpc_port
        self.channel = channel
        self.unknown_fields = []
        self._listening = socket.create_server(("127.0.0.1", 0), backlog=512)
        self._links = []
        self.port = self._listening.getsockname()[1]
        _thread(self._accept)

    def _accept(self):
        with suppress(OSError):
            while True:
                link, client = self._listening.accept()
                self._links.append(link)
                _thread(self._serve, link, client)

    def _serve(self, link, client):
        # A closed channel raises ValueError.
        with link, suppress(ValueError, *_BROKEN):
            link.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            if link.recv(3, socket.MSG_PEEK | socket.MSG_WAITALL) != b"PRI":
                _Http1(link, client, self)
            elif self._grpc_port is None:
                _Http2(link, self).serve()
            else:
                with socket.create_connection(("127.0.0.1", self._grpc_port)) as server:
                    server.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
                    _thread(_copy, link, server)
                    _copy(server, link)

    def close(self):
        for each in (self._listening, *self._links):
            with suppress(OSError):
                each.shutdown(socket.SHUT_RDWR)
        self._listening.close()
        self.channel.close()
