"""Follows the tutorial, and compares each command's output with the output that the tutorial shows."""

import os
import re
import signal
import subprocess
import time

import pytest
from document_reader import blocks
from servers import BINARY, PATIENCE, environment

# The fixture provides the binary and the server.
PROVIDED = ['cargo build\nexport PATH="$PWD/target/debug:$PATH"\n', "corndogs run\n"]
# These only read, so they are repeated until the worker has caught up.
QUERY = re.compile(r"corndogs \w+ (list|get|history|logs)\b")


def shows(output, expected):
    """Whether the expected lines occur in this order, apart from alignment and the values that `…` stands for."""
    lines = (" ".join(line.split()) for line in output.splitlines())
    patterns = [re.escape(" ".join(line.split())).replace("…", ".+") for line in expected.splitlines()]
    return all(any(re.fullmatch(pattern, line) for line in lines) for pattern in patterns)


@pytest.mark.slow
def test_the_tutorial_works_as_written(server, tmp_path):
    (tmp_path / "corndogs").symlink_to(BINARY)
    variables = environment(PATH=f"{tmp_path}:{os.environ['PATH']}", CORNDOGS_ADDRESS=f"127.0.0.1:{server.port}")
    log, worker, command, output, uuid = tmp_path / "worker.log", None, "", "", ""

    def run():
        shell = ["bash", "-ec", command.replace("UUID", uuid)]
        return subprocess.check_output(shell, cwd=tmp_path, env=variables, text=True, timeout=PATIENCE)

    try:
        for block in blocks("docs/tutorial.md"):
            if block.language == "text":
                deadline = time.monotonic() + PATIENCE
                while not shows(output, block.text):
                    is_worker = command.startswith("corndogs work")
                    assert (is_worker or QUERY.match(command)) and time.monotonic() < deadline, f"{command}{output}"
                    time.sleep(0.1)
                    output = log.read_text(encoding="utf-8") if is_worker else run()
            elif block.text.startswith("corndogs work"):
                command, output = block.text, ""
                with open(log, "wb") as file:
                    worker = subprocess.Popen(["bash", "-c", f"exec {command}"], cwd=tmp_path, env=variables, stdout=file)
            elif block.text not in PROVIDED:
                command = block.text
                output = run()
                uuid = (re.findall(r"^uuid: +(\S+)$", output, re.MULTILINE) or [uuid])[-1]
    finally:
        if worker:
            worker.send_signal(signal.SIGINT)
            worker.wait(PATIENCE)
    assert log.read_text(encoding="utf-8").count("sent mail to") == 33
