"""Runs the commands in the documents like a reader who follows them."""

from pathlib import Path

import pytest
from document_reader import DOCUMENTS, NOT_RUN, WITH_DATABASE, Reader, blocks, read
from servers import BINARY, Cluster, Server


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
        if document not in WITH_DATABASE
    ],
)
def test_what_a_document_shows_works(document, nodes, tmp_path):
    read(document, Reader(tmp_path, *nodes))


def test_nothing_is_left_out_that_is_not_there():
    shown = {document: blocks(document) for document in DOCUMENTS}
    gone = [key for key in NOT_RUN if not any(block.text.startswith(key[1]) for block in shown[key[0]])]
    assert not gone, f"no document shows this any more: {gone}"
