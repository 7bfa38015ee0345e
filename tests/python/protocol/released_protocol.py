"""Compiles the protocol, and loads that of the last release. As a program, it stores the protocol of a new release.

Usage: python tests/python/protocol/released_protocol.py COMMIT
"""

import subprocess
import sys
import tempfile
from pathlib import Path

from google.protobuf.descriptor_pb2 import FileDescriptorSet
from protocol_breaks import find_breaks

ROOT = Path(__file__).resolve().parents[3]
RELEASED = Path(__file__).with_name("released.binpb")
# The exact changes since the last release. Its messages can still be decoded; the changelog describes their effects.
DELIBERATE_BREAKS = {
    ".corndogs.v1alpha1.BulkTarget.max_tasks: was `int64 maxTasks = 3`, is `optional int64 maxTasks = 3`",
    ".corndogs.v1alpha1.IfPartFails.IF_PART_FAILS_RUN: was `0`, is `3`",
    ".corndogs.v1alpha1.UpdateTaskRequest.priority: was `int64 priority = 8`, is `optional int64 priority = 8`",
}


def compile_directory(directory: Path) -> FileDescriptorSet:
    names = sorted(path.relative_to(directory).as_posix() for path in directory.rglob("*.proto"))
    with tempfile.NamedTemporaryFile() as output:
        command = [sys.executable, "-m", "grpc_tools.protoc", "-I.", f"-o{output.name}", *names]
        subprocess.run(command, cwd=directory, check=True)
        return FileDescriptorSet.FromString(output.read())


def compile_commit(commit: str) -> FileDescriptorSet:
    archive = subprocess.check_output(["git", "archive", commit, "proto"], cwd=ROOT)
    with tempfile.TemporaryDirectory() as directory:
        subprocess.run(["tar", "-xf", "-"], input=archive, cwd=directory, check=True)
        return compile_directory(Path(directory, "proto"))


def load_released() -> FileDescriptorSet:
    return FileDescriptorSet.FromString(RELEASED.read_bytes())


def accidental_breaks(protocol: FileDescriptorSet) -> list[str]:
    return [found for found in find_breaks(load_released(), protocol) if found not in DELIBERATE_BREAKS]


def store_release(commit: str) -> None:
    """Rejects an incompatible release, so that the stored protocol also covers the earlier ones."""
    release = compile_commit(commit)
    if breaks := accidental_breaks(release):
        sys.exit("\n".join([f"error: {commit} breaks the stored protocol", *breaks]))
    RELEASED.write_bytes(release.SerializeToString(deterministic=True))


if __name__ == "__main__":
    if len(sys.argv) != 2:
        sys.exit(__doc__)
    store_release(sys.argv[1])
