"""The published client of the Connect protocol works, without gRPC: by calls while a node is killed, and on a stream."""

import shutil
import subprocess
from pathlib import Path

import grpc_tools
import pytest
from grpc_tools import protoc
from servers import PATIENCE, ROOT

HERE = Path(__file__).with_name("connect")
TASKS = 100


@pytest.fixture(scope="module")
def home(tmp_path_factory):
    """A folder with the client, the programs, and `descriptors.bin`."""
    if shutil.which("npm") is None:
        pytest.skip("needs Node.js and npm")
    home = tmp_path_factory.mktemp("connect")
    for file in HERE.iterdir():
        shutil.copy(file, home)
    subprocess.run(["npm", "ci", "--prefer-offline", "--silent", "--no-audit", "--no-fund"], cwd=home, check=True, timeout=300)
    googles = Path(grpc_tools.__file__).parent / "_proto"
    made = ["protoc", f"-I{ROOT / 'proto'}", f"-I{googles}", "--include_imports", f"--descriptor_set_out={home / 'descriptors.bin'}"]
    assert protoc.main([*made, "corndogs/v1alpha1/corndogs.proto"]) == 0
    return home


@pytest.mark.parametrize("written", ["json", "protobuf"])
def test_the_published_client_works_on_a_stream(server, home, written):
    command = ["node", "stream.mjs", "descriptors.bin", str(TASKS), f"http://127.0.0.1:{server.port}", written]
    said = subprocess.run(command, cwd=home, stdout=subprocess.PIPE, text=True, check=True, timeout=PATIENCE).stdout
    assert said == f"done {sum(range(TASKS)) * 100 + (1 << 20)}\n"


def test_the_published_client_works_through_a_killed_node(cluster, home):
    urls = [f"http://{address}" for address in cluster.addresses]
    worker = subprocess.Popen(["node", "worker.mjs", "descriptors.bin", str(TASKS), *urls], cwd=home, stdout=subprocess.PIPE, text=True)
    assert worker.stdout.readline() == "half\n"
    cluster.kill(cluster.leader())
    said, _ = worker.communicate(timeout=2 * PATIENCE)
    assert (worker.returncode, said) == (0, f"done {TASKS}\n")
