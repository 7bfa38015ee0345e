"""A server with the callers of a company that keeps its settings in files."""

import hashlib
import subprocess
from pathlib import Path
from typing import Any

from polling import until
from servers import BINARY, environment
from test_settings_file import Settings

EVERYTHING = '{ roles = ["operate"], queues = ["*"] }'
BILLING = '{ roles = ["operate"], queues = ["bill-*"] }'
READING = '{ roles = ["read"], queues = ["*"] }'


class Company:
    """`team` operates the billing queues and reads all others; `blind` cannot read the others."""

    def __init__(self, start: Any, home: Path, *options: str, clock: Any = None) -> None:
        self._access = home / "access.toml"
        self._grants = {"deploy": EVERYTHING, "oncall": EVERYTHING, "team": f"{BILLING}, {READING}", "blind": BILLING, "reader": READING}
        self._write()
        self.server = start("--access", str(self._access), *options, clock=clock)
        self.deploy, self.oncall, self.team, self.blind, self.reader = (self._shell(home, name) for name in self._grants)

    def _shell(self, home: Path, name: str) -> Settings:
        (home / name).write_text(name)
        shell = Settings(self.server.port)
        shell.address += ["--token-file", str(home / name)]
        return shell

    def _write(self) -> None:
        rules = [
            f'[[caller]]\nname = "{name}"\ntokens = ["sha256:{hashlib.sha256(name.encode()).hexdigest()}"]\nmay = [{may}]\n'
            for name, may in self._grants.items()
        ]
        self._access.with_suffix(".new").write_text("".join(rules))
        self._access.with_suffix(".new").replace(self._access)

    @property
    def has_oncall(self) -> bool:
        return "oncall" in self._grants

    def set_oncall(self, is_employed: bool) -> None:
        self._grants = {name: may for name, may in self._grants.items() if name != "oncall"}
        self._grants |= {"oncall": EVERYTHING} if is_employed else {}
        self._write()
        until(lambda: (subprocess.run([BINARY, "queue", "names", *self.oncall.address], env=environment(), capture_output=True, check=False).returncode == 0) == is_employed)
