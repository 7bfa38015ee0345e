"""Compiles the public proto files into descriptors with their comments."""

import tempfile
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

from google.protobuf.descriptor_pb2 import (
    FileDescriptorProto,
    FileDescriptorSet,
    MethodDescriptorProto,
    ServiceDescriptorProto,
)
from grpc_tools import protoc

from tools.manual import ROOT
from tools.manual.reference.source import SourceError

_PROTOS = ROOT / "proto"
_PUBLIC = ("corndogs/v1alpha1/*.proto", "corndogs/cluster/v1alpha1/*.proto", "keda/*.proto")


class Call(NamedTuple):
    """A method of a service."""

    service: str
    method: MethodDescriptorProto
    path: str
    comment: str


class ProtoFile:
    """A compiled proto file."""

    def __init__(self, descriptor: FileDescriptorProto) -> None:
        self.descriptor = descriptor
        self._comments = {
            tuple(location.path): location.leading_comments + location.trailing_comments
            for location in descriptor.source_code_info.location
        }

    def comment(self, *path: int) -> str:
        """Returns the comment of an element. Its path alternates between field numbers of descriptors and indexes."""
        return "\n".join(line.removeprefix(" ") for line in self._comments.get(path, "").splitlines())

    def calls(self) -> Iterator[Call]:
        """Returns the methods of the file's services."""
        for index, service in enumerate(self.descriptor.service):
            methods = (FileDescriptorProto.SERVICE_FIELD_NUMBER, index, ServiceDescriptorProto.METHOD_FIELD_NUMBER)
            for position, method in enumerate(service.method):
                path = f"/{self.descriptor.package}.{service.name}/{method.name}"
                yield Call(service.name, method, path, self.comment(*methods, position))


def public_files() -> list[ProtoFile]:
    """Returns the files of the task API first, then those for cluster administration and for KEDA."""
    names = [path.relative_to(_PROTOS).as_posix() for pattern in _PUBLIC for path in sorted(_PROTOS.glob(pattern))]
    with tempfile.TemporaryDirectory() as directory:
        output = Path(directory) / "descriptors"
        if protoc.main(["protoc", f"-I{_PROTOS}", "--include_source_info", f"-o{output}", *names]) != 0:
            raise SourceError("protoc cannot compile the public proto files")
        compiled = {file.name: file for file in FileDescriptorSet.FromString(output.read_bytes()).file}
    return [ProtoFile(compiled[name]) for name in names]
