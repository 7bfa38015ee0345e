"""A gateway that rejects every request, over HTTP/1.1 and HTTP/2, with an error page of its own."""

import socket
import socketserver
import threading
import time
from contextlib import suppress
from http.server import BaseHTTPRequestHandler

import h2.config
import h2.connection
import h2.events
import h2.exceptions

LOCATION = "/moved-elsewhere"
_PAGE = b"<html>slow down</html>"


class _Connection(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    server: "Gateway"

    def handle(self) -> None:
        with suppress(OSError, h2.exceptions.ProtocolError):
            if self.request.recv(3, socket.MSG_PEEK | socket.MSG_WAITALL) == b"PRI":
                self._serve_http2()
            else:
                super().handle()

    def do_POST(self) -> None:
        self.rfile.read(int(self.headers["content-length"]))
        self.send_response_only(self.server.next_status())
        for name, value in self.server.headers:
            self.send_header(name, value)
        self.end_headers()
        self.wfile.write(_PAGE)

    def _serve_http2(self) -> None:
        connection = h2.connection.H2Connection(h2.config.H2Configuration(client_side=False))
        connection.initiate_connection()
        while data := self.request.recv(1 << 16):
            for event in connection.receive_data(data):
                if isinstance(event, h2.events.RequestReceived):
                    status = str(self.server.next_status())
                    connection.send_headers(event.stream_id, [(":status", status), *self.server.headers])
                    connection.send_data(event.stream_id, _PAGE, end_stream=True)
            self.request.sendall(connection.data_to_send())


class Gateway(socketserver.ThreadingTCPServer):
    """Responds with each of `first_statuses` and then with `status`. Records in `times` when each request arrived."""

    daemon_threads = True

    def __init__(self, status: int, retry_after: str = "") -> None:
        super().__init__(("127.0.0.1", 0), _Connection)
        self.status = status
        self.first_statuses: list[int] = []
        self.headers = [("location", LOCATION), ("content-type", "text/html"), ("content-length", str(len(_PAGE)))]
        self.headers += [("retry-after", retry_after)] if retry_after else []
        self.times: list[float] = []
        self.address = f"127.0.0.1:{self.server_address[1]}"
        threading.Thread(target=self.serve_forever, args=[0.05], daemon=True).start()

    def next_status(self) -> int:
        self.times.append(time.monotonic())
        return self.first_statuses.pop(0) if self.first_statuses else self.status

    def __exit__(self, *_: object) -> None:
        self.shutdown()
        self.server_close()
