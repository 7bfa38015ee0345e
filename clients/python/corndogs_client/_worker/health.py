"""A worker's health, and the HTTP endpoint that reports it to probes."""

import socket
import socketserver
import threading
from collections.abc import Callable
from dataclasses import dataclass
from http.server import BaseHTTPRequestHandler

STUCK_S = 30.0
"""How long an event loop or a process may be unresponsive."""


@dataclass(frozen=True, slots=True)
class Health:
    """The result of `Worker.health`. It is true if the worker is healthy."""

    problem: str = ""
    """Why the worker cannot run tasks; empty if it can."""

    def __bool__(self) -> bool:
        return not self.problem


def serve(address: tuple[str, int], health: Callable[[], Health]) -> None:
    """Responds to every GET request with 200 or 503, in a thread. An empty host means all interfaces."""

    class Handler(BaseHTTPRequestHandler):
        timeout = 5

        def do_HEAD(self) -> None:
            self._respond()

        def do_GET(self) -> None:
            self.wfile.write(self._respond())

        def _respond(self) -> bytes:
            found = health()
            body = f"{found.problem or 'ok'}\n".encode(errors="replace")
            self.send_response(200 if found else 503)
            self.send_header("Content-Type", "text/plain; charset=utf-8")
            self.send_header("Content-Length", str(len(body)))
            self.end_headers()
            return body

        def log_message(self, *_: object, **__: object) -> None:
            pass

    class Server(socketserver.ThreadingTCPServer):
        daemon_threads = True

        def handle_error(self, *_: object, **__: object) -> None:
            """A probe that has timed out closes its connection."""

    is_dual = not address[0] and socket.has_dualstack_ipv6()
    family = socket.AF_INET6 if is_dual or ":" in address[0] else socket.AF_INET
    listener = socket.create_server(address, family=family, dualstack_ipv6=is_dual)
    server = Server(address, Handler, bind_and_activate=False)
    server.socket.close()
    server.socket = listener
    threading.Thread(target=server.serve_forever, name="corndogs-health", daemon=True).start()
