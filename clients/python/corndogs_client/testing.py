"""A real, empty server for tests, which starts quickly."""

import json
import os
import shutil
import subprocess
import sysconfig
import time
from pathlib import Path

from ._transport import http_node

_PATIENCE_S = 30.0
_LOOK_S = 0.01


class Server:
    """A local `corndogs run` process on free ports, with its data and log in `home`."""

    def __init__(self, home: Path, *options: str) -> None:
        self.home = home
        self._log = home / "server.log"
        command = [program(), "run", "--data-dir", str(home / "data"), "--log-format", "json"]
        command += ["--listen", "127.0.0.1:0", "--http-listen", "127.0.0.1:0", *options]
        # CORNDOGS_* environment variables are meant for another server.
        kept = {name: value for name, value in os.environ.items() if not name.startswith("CORNDOGS_")}
        with self._log.open("w") as log:
            self._process = subprocess.Popen(command, stderr=log, stdin=subprocess.DEVNULL, env=kept)
        try:
            listening = self._wait_for("listening")
            self.address: str = listening["address"]
            """HOST:PORT for clients."""
            self.dashboard = f"http://{listening['http']}"
            self._wait_for("ready")
        except BaseException:
            self.stop()
            raise

    def _wait_for(self, message: str) -> dict[str, str]:
        """Waits for a log line with this message, and returns its fields."""
        patience = time.monotonic() + _PATIENCE_S
        while time.monotonic() < patience:
            has_ended = self._process.poll() is not None
            for line in self._log.read_text(errors="replace").splitlines():
                if f'"{message}"' in line and line.endswith("}"):
                    fields: dict[str, str] = json.loads(line)["fields"]
                    return fields
            if has_ended:
                break
            time.sleep(_LOOK_S)
        raise RuntimeError(f"the server failed to start: {self._log.read_text(errors='replace')}")

    def stop(self) -> None:
        """Stops the server. Its data remains in `home`."""
        # The server's shutdown would wait for idle connections.
        http_node.close_idle()
        self._process.terminate()
        self._process.wait()


def program() -> str:
    """Returns the path of the server binary: the environment variable CORNDOGS_BIN, else the binary in
    this Python environment, else the one on the PATH.
    """
    if named := os.environ.get("CORNDOGS_BIN"):
        return named
    scripts = sysconfig.get_path("scripts")
    found = shutil.which("corndogs", path=scripts) or shutil.which("corndogs")
    if found is None:
        raise RuntimeError("the `corndogs` binary was not found; add it to PATH, or set CORNDOGS_BIN to its path")
    return found
