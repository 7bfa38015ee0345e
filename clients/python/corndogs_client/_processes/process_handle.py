"""Starts and kills one task process, through its reaper. Runs in the worker's I/O loop."""

import asyncio
import os
import signal
import socket
import subprocess
import sys
from collections.abc import Callable, Sequence
from contextlib import suppress

from .._runtime import logs
from .._runtime.event_loops import wait_first
from .._worker.held_task import CLEAN_UP_S
from . import messages, reaper

log = logs.logger()

# How long to wait for the last messages of a process that has exited.
_DRAIN_S = 1.0
# How long a process may take to dump its stack.
_DUMP_S = 1.0


class ProcessHandle:
    """A task process and its descendants."""

    def __init__(self, command: Sequence[str], directory: str) -> None:
        self.pid = 0
        """Known once the process has loaded the app."""
        self.was_killed = False
        self.is_exiting = False
        self._has_closed_lifespan = asyncio.Event()
        self._killing: asyncio.Task[None] | None = None
        self._channel, their_channel = socket.socketpair()
        self._lifeline, their_lifeline = socket.socketpair()
        self._lifeline.setblocking(False)
        self.dumped_stack = ""
        self._stacks, their_stacks = socket.socketpair()
        self._stacks.setblocking(False)
        with their_channel, their_lifeline, their_stacks:
            lifeline, channel, stacks = their_lifeline.fileno(), their_channel.fileno(), their_stacks.fileno()
            command = [sys.executable, "-I", "-S", reaper.__file__, str(lifeline), *command, "--channel", str(channel)]
            command += ["--stack-channel", str(stacks)]
            self._reaper = subprocess.Popen(
                command, cwd=directory, pass_fds=(lifeline, channel, stacks), start_new_session=True
            )

    async def run(self, receive: Callable[[object], None]) -> int:
        """Passes its messages to `receive`. Returns its exit code, once its descendants are dead too."""
        reader, self._writer = await asyncio.open_connection(sock=self._channel)
        reading = asyncio.create_task(self._read(reader, receive))
        code = await asyncio.get_running_loop().sock_recv(self._lifeline, 16)
        self.is_exiting = True
        if not code and self.pid:
            # The reaper itself was killed.
            with suppress(OSError):
                os.killpg(self.pid, signal.SIGKILL)

        await asyncio.wait([reading], timeout=_DRAIN_S)
        reading.cancel()
        if self._killing is not None:
            self._killing.cancel()
        self._writer.transport.abort()
        self._lifeline.close()
        with self._stacks, suppress(OSError):
            self.dumped_stack = self._stacks.recv(1 << 16).decode(errors="replace")
        while self._reaper.poll() is None:  # noqa: ASYNC110  # It is exiting.
            await asyncio.sleep(0.01)
        return int(code or self._reaper.returncode)

    async def _read(self, reader: asyncio.StreamReader, receive: Callable[[object], None]) -> None:
        try:
            while (message := await messages.aread(reader)) is not None:
                receive(message)
            self._has_closed_lifespan.set()
        except Exception:
            log.exception("invalid message from task process %d", self.pid)
            self._end_lifeline()

    def send(self, message: object) -> None:
        """Sends a message, unless the process is exiting."""
        if not self.is_exiting:
            self._writer.write(messages.encode(message))

    def stop(self, grace_elapsed: asyncio.Event | None = None) -> None:
        """Asks an idle process to exit, which closes its lifespan and runs its exit handlers. Kills it if that takes too
        long. In a shutdown, the lifespan may first use the rest of the grace period.
        """
        self.is_exiting = True
        with suppress(OSError):
            self._channel.shutdown(socket.SHUT_WR)
        self._killing = self._killing or asyncio.create_task(self._kill_later(grace_elapsed))

    async def _kill_later(self, grace_elapsed: asyncio.Event | None) -> None:
        if self.pid:
            if grace_elapsed is not None:
                await wait_first(self._has_closed_lifespan.wait(), grace_elapsed.wait())
            await asyncio.sleep(CLEAN_UP_S)
            log.warning("killing task process %d before its lifespan, exit handlers or threads have finished", self.pid)
        self.kill()

    def dump_stack_and_kill(self) -> None:
        """The signal usually ends the process itself, after the dump."""
        if not self.is_exiting:
            with suppress(OSError):
                os.kill(self.pid, messages.STACK_SIGNAL)
        self.was_killed = self.is_exiting = True
        asyncio.get_running_loop().call_later(_DUMP_S, self.kill)

    def kill(self) -> None:
        """Kills the process and its descendants. Harmless once they have exited."""
        self.was_killed = True
        self._end_lifeline()

    def _end_lifeline(self) -> None:
        self.is_exiting = True
        with suppress(OSError):
            self._lifeline.shutdown(socket.SHUT_WR)
