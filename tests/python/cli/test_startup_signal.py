"""A shutdown signal between a node's startup and its first call."""

import subprocess

from servers import BINARY, PATIENCE, environment


def test_sigterm_at_the_end_of_startup_stops_the_node(tmp_path):
    command = [BINARY, "run", "--data-dir", tmp_path, "--listen", "127.0.0.1:0", "--http-listen", "127.0.0.1:0"]
    # About one signal in six arrives within that interval.
    for _ in range(12):
        with subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=subprocess.PIPE, env=environment()) as node:
            try:
                assert any(b"listening" in line for line in node.stderr)
                node.terminate()
                assert node.wait(PATIENCE) == 0
            finally:
                node.kill()
