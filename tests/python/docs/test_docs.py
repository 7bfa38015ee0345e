"""Runs the commands in the documents like a reader who follows them."""

import re
import subprocess
from pathlib import Path

import pytest
from document_reader import DOCUMENTS, NOT_RUN, ORDER_PIPELINES, WITH_DATABASE, Reader, blocks, read
from servers import BINARY, ROOT, Cluster, Server, metric

GENERATED_CLIENT = """
import grpc
from corndogs.v1alpha1 import corndogs_pb2, corndogs_pb2_grpc

client = corndogs_pb2_grpc.CorndogsServiceStub(grpc.insecure_channel("127.0.0.1:5080"))
print(client.GetNextTask(corndogs_pb2.GetNextTaskRequest(queue="orders", current_state="shipped")).task.payload)
"""


@pytest.fixture(scope="module")
def nodes(tmp_path_factory):
    """Three nodes, and the data directory of a stopped server."""
    home = tmp_path_factory.mktemp("nodes")
    stopped = Server(home)
    assert stopped.stop() == 0
    cluster = Cluster(home)
    yield cluster, home / "data"
    cluster.stop()


def test_the_rust_hello_example_processes_its_task(nodes, tmp_path):
    example = "examples/hello"
    Reader(tmp_path, *nodes).run(str(Path(BINARY).parent / example), example)


@pytest.mark.parametrize(
    "document",
    [
        pytest.param(document, marks=[] if document == "README.md" else [pytest.mark.slow])
        for document in DOCUMENTS
        if document not in [*WITH_DATABASE, *ORDER_PIPELINES.values()]
    ],
)
def test_what_a_document_shows_works(document, nodes, tmp_path):
    read(document, Reader(tmp_path, *nodes))


def readme_block(beginning):
    [block] = [block for block in blocks("README.md") if block.text.startswith(beginning)]
    return block


def test_readme_order_passes_both_workers_and_appears_over_http_in_metrics_and_in_a_generated_client(nodes, server, tmp_path):
    reader = Reader(tmp_path, *nodes)
    reader.ports = [server.port]
    reader.follow(readme_block("corndogs queue set orders"))
    reader.follow(readme_block("curl"))
    assert '"stateCounts":{"shipped":"1"}' in reader.output.read_text()
    [series] = re.findall(r"`(corndogs_\w+\{.*?\})`", (ROOT / "README.md").read_text(encoding="utf-8"))
    assert metric(server.http_port, series) == 1
    reader.follow(readme_block("pip install grpcio-tools"))
    reader.run(reader.fill(f"cd generated && python -c '{GENERATED_CLIENT}'"), "the generated client")
    assert reader.output.read_text().endswith("b'4711'\n")


@pytest.mark.slow
def test_readme_helm_command_installs_three_nodes_with_the_built_image():
    # The core tests' environment lacks this module's dependencies.
    from chart import helm_program

    build, install = map(str.split, readme_block("docker build").text.replace("REGISTRY", "registry.example").splitlines())
    rendered = subprocess.check_output([helm_program(), "template", *install[2:]], cwd=ROOT, text=True)
    assert "replicas: 3\n" in rendered and f"image: {build[build.index('-t') + 1]}\n" in rendered


def test_nothing_is_left_out_that_is_not_there():
    shown = {document: blocks(document) for document in DOCUMENTS}
    gone = [key for key in NOT_RUN if not any(block.text.startswith(key[1]) for block in shown[key[0]])]
    assert not gone, f"no document shows this any more: {gone}"
