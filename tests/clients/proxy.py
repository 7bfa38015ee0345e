"""A proxy for bytes between a client and a server: it delays, drops, cuts and swallows them."""

import contextlib
import socket
import struct
import threading
import time

_ABORT = struct.pack("ii", 1, 0)


class Proxy:
    """Passes bytes on to a port of this machine. Any thread may change what it does."""

    def __init__(self, port):
        self.port = port
        self.delay_s = 0
        self.deaf = False
        """Drops what the server sends."""
        self.is_used = False
        """Whether the server's bytes were forwarded to a client since the last cut."""
        self.links = 0
        """How many connections there were."""
        self._open = set()
        self._silent = set()
        # Keeps the port from other sockets while the proxy is closed. It never listens, so connections are refused.
        self._reserved = socket.socket()
        self._reserved.bind(("127.0.0.1", 0))
        self._reserved.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEPORT, 1)
        self.address = f"127.0.0.1:{self._reserved.getsockname()[1]}"
        self.reopen()

    def next_port(self):
        return self.port

    def _accept(self, listening):
        with contextlib.suppress(OSError):
            while True:
                client = listening.accept()[0]
                self.links += 1
                try:
                    server = socket.create_connection(("127.0.0.1", self.next_port()))
                except OSError:
                    _abort(client)
                    continue
                link = (client, server)
                for end in link:
                    end.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
                # From here on, `cut` may close the sockets, and an error from using them would end this thread.
                self._open.add(link)
                for way in (link, link[::-1]):
                    threading.Thread(target=self._pass, args=[link, *way], daemon=True).start()

    def _pass(self, link, source, target):
        is_answer = source is link[1]
        with contextlib.suppress(OSError):
            while data := source.recv(1 << 16):
                time.sleep(self.delay_s)
                if link in self._silent or (is_answer and self.deaf):
                    continue
                # Before the send, because a test may check the flag as soon as its client has the response.
                if is_answer:
                    self.is_used = True
                target.sendall(data)
        # Whoever is behind a silent link learns nothing of the other side's end.
        if link not in self._silent:
            with contextlib.suppress(OSError):
                target.shutdown(socket.SHUT_WR)

    def silence(self):
        """Swallows what goes over the present connections, for ever: as after a power cut behind a balancer. New ones work."""
        self._silent |= self._open

    def cut(self):
        """Aborts all connections; new ones can be made."""
        self.deaf = self.is_used = False
        while self._open:
            for end in self._open.pop():
                _abort(end)
        self._silent.clear()

    def close(self):
        """Aborts all connections, and refuses new ones until `reopen`."""
        # Closing alone doesn't wake the thread that accepts.
        with contextlib.suppress(OSError):
            self._listening.shutdown(socket.SHUT_RDWR)
        self._listening.close()
        self.cut()

    def reopen(self):
        """Takes connections again, at the same address."""
        self._listening = socket.create_server(self._reserved.getsockname(), backlog=512, reuse_port=True)
        threading.Thread(target=self._accept, args=[self._listening], daemon=True).start()

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.close()
        self._reserved.close()

    async def __aenter__(self):
        return self

    async def __aexit__(self, *_):
        self.__exit__()


def _abort(end):
    """Closes a connection so that the other side sees an error; `shutdown` wakes the thread that reads."""
    with contextlib.suppress(OSError):
        end.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, _ABORT)
        end.shutdown(socket.SHUT_RD)
    end.close()
