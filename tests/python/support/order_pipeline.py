"""Builds and runs the order pipeline of the gRPC guide, or one of its examples, as its document instructs."""

import json
import os
import re
import signal
import subprocess
import urllib.request
from pathlib import Path
from typing import Any

import bare_venv
from document_reader import ORDER_PIPELINES, blocks
from servers import BINARY, PATIENCE, ROOT, environment

STAGES = ("charge", "pack", "notify")


def call(address: str, method: str, **request: Any) -> dict[str, Any]:
    """Makes a call over HTTP, independently of the code under test."""
    url = f"http://{address}/corndogs.v1alpha1.CorndogsService/{method}"
    post = urllib.request.Request(url, json.dumps(request).encode(), {"content-type": "application/json"})
    with urllib.request.urlopen(post, timeout=PATIENCE) as response:
        return json.load(response)


class Pipeline:
    """A built pipeline, in a directory that looks like the root of the repository."""

    def __init__(self, language: str, home: Path) -> None:
        self.home = home
        for name in ("proto", "examples"):
            (home / name).symlink_to(ROOT / name)
        bare_venv.make(home / "venv")
        (home / "venv/bin/corndogs").symlink_to(BINARY)
        shown = blocks(ORDER_PIPELINES[language])
        # tests/release.sh installs the system packages.
        scripts = [block.text for block in shown if block.language == "sh" and not block.text.startswith("apt-get")]
        start = next(index for index, script in enumerate(scripts) if " 4711 " in script)
        self.demonstration, self.later_scripts = scripts[start], scripts[start + 1 :]
        self.submit_command = re.findall(r"^(.*) 4711 ", self.demonstration, re.MULTILINE)[0]
        self.work_command = re.findall(r"^(.*) charge &", self.demonstration, re.MULTILINE)[0]
        for script in scripts[:start]:
            subprocess.run(["bash", "-ec", script], cwd=home, env=self.variables(""), check=True)
        for block in shown:
            if block.language == "python":
                name = block.text.splitlines()[0].removeprefix("# ")
                (home / "generated" / name).write_text(block.text, encoding="utf-8")

    def variables(self, address: str) -> dict[str, str]:
        path = f"{self.home}/venv/bin:{os.environ['PATH']}"
        # Unbuffered, Python would write a line in pieces, between which other workers could write.
        return environment(PATH=path, CORNDOGS_ADDRESS=address, PYTHONUNBUFFERED="")


class Session:
    """Runs a pipeline's commands against one server or cluster. Background commands share one log."""

    def __init__(self, pipeline: Pipeline, address: str, log: Path) -> None:
        self.pipeline, self.address, self.log = pipeline, address, log
        self.processes: list[subprocess.Popen[bytes]] = []
        self.options: dict[str, Any] = {"cwd": pipeline.home, "env": pipeline.variables(address)}
        log.touch()

    def run(self, script: str) -> str:
        return subprocess.check_output(["bash", "-ec", script], text=True, timeout=PATIENCE, **self.options)

    def start(self, script: str) -> subprocess.Popen[bytes]:
        with open(self.log, "ab") as log:
            process = subprocess.Popen(
                ["bash", "-ec", script], stdout=log, stderr=log, start_new_session=True, **self.options
            )
        self.processes.append(process)
        return process

    def submit(self, order_id: str, *items: str) -> str:
        """Returns the task's uuid."""
        return self.run(" ".join([self.pipeline.submit_command, order_id, *items])).strip()

    def start_worker(self, stage: str) -> subprocess.Popen[bytes]:
        return self.start(f"exec {self.pipeline.work_command} {stage}")

    def printed(self, prefix: str) -> list[str]:
        """The lines of the log that begin with a prefix."""
        return [line for line in self.log.read_text(encoding="utf-8").splitlines() if line.startswith(prefix)]

    def close(self) -> None:
        for process in self.processes:
            if process.poll() is None:
                os.killpg(process.pid, signal.SIGKILL)
                process.wait()
