"""proto/service-config.json covers every public call, and retries only those that an idempotency key protects."""

import json
import re
import subprocess
import sys
from collections import defaultdict
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import grpc
import pytest
from google.protobuf.descriptor_pb2 import FileDescriptorSet, MethodDescriptorProto
from servers import PATIENCE, ROOT

CONFIG = (ROOT / "proto/service-config.json").read_text(encoding="utf-8")
ENTRIES = [
    (f"/{name['service']}/{name['method']}", entry)
    for entry in json.loads(CONFIG)["methodConfig"]
    for name in entry["name"]
]
LONGEST_WAIT_S = 60
# SubmitEach ignores the call's key, and the retry of an interrupted bulk operation starts again.
NOT_PROTECTED_BY_KEY = {"SubmitEach", "CancelTasks", "RequeueTasks", "UpdateTasks"}


@pytest.fixture(scope="module")
def protocol(tmp_path_factory: pytest.TempPathFactory) -> FileDescriptorSet:
    """The public protocol. Only nodes call the peer service, and only KEDA calls the scaler."""
    output = tmp_path_factory.mktemp("protocol") / "descriptors"
    files = [str(path.relative_to(ROOT)) for path in ROOT.glob("proto/corndogs/**/v1alpha1/*.proto")]
    command = [sys.executable, "-m", "grpc_tools.protoc", "-Iproto", f"--descriptor_set_out={output}", *files]
    subprocess.run(command, cwd=ROOT, check=True)
    return FileDescriptorSet.FromString(output.read_bytes())


@pytest.fixture(scope="module")
def methods(protocol: FileDescriptorSet) -> dict[str, MethodDescriptorProto]:
    return {
        f"/{file.package}.{service.name}/{method.name}": method
        for file in protocol.file
        for service in file.service
        for method in service.method
    }


def is_stream(method: MethodDescriptorProto) -> bool:
    return method.client_streaming or method.server_streaming


def test_each_call_has_exactly_one_entry(methods: dict[str, MethodDescriptorProto]) -> None:
    assert sorted(path for path, _ in ENTRIES) == sorted(methods)


def test_calls_are_retried_unless_a_key_cannot_protect_them(methods: dict[str, MethodDescriptorProto]) -> None:
    routes = (ROOT / "crates/server/src/api/routes.rs").read_text(encoding="utf-8")
    ignore_keys = set(re.findall(r"(\w+): run_admin\(", routes))
    streams = {method.name for method in methods.values() if is_stream(method)}
    not_retried = {methods[path].name for path, entry in ENTRIES if "retryPolicy" not in entry}
    assert not_retried == ignore_keys | streams | NOT_PROTECTED_BY_KEY


def test_unary_calls_have_deadlines_that_outlast_long_polls(
    protocol: FileDescriptorSet, methods: dict[str, MethodDescriptorProto]
) -> None:
    fields = {
        f".{file.package}.{message.name}": message.field for file in protocol.file for message in file.message_type
    }

    def can_wait(message: str) -> bool:
        # test_claim_next.py shows that claim_next ignores its wait_ms.
        candidates = [field for field in fields.get(message, []) if field.name != "claim_next"]
        return any(field.name == "wait_ms" or can_wait(field.type_name) for field in candidates)

    for path, entry in ENTRIES:
        if is_stream(methods[path]):
            assert "timeout" not in entry, path
        else:
            assert float(entry["timeout"].removesuffix("s")) > (
                LONGEST_WAIT_S if can_wait(methods[path].input_type) else 0
            ), path


class FailsFirst(grpc.GenericRpcHandler):
    """Fails the first request of each method, and records each request's key."""

    def __init__(self, code: grpc.StatusCode) -> None:
        self.code = code
        self.requests: dict[str, list[str | bytes]] = defaultdict(list)

    def service(self, details: Any) -> Any:
        def respond(_request: bytes, context: grpc.ServicerContext) -> bytes:
            requests = self.requests[details.method]
            requests.append(dict(context.invocation_metadata())["idempotency-key"])
            if len(requests) == 1:
                context.abort(self.code, "the first request fails")
            return b""

        return grpc.unary_unary_rpc_method_handler(respond)


@pytest.mark.parametrize("code", [grpc.StatusCode.UNAVAILABLE, grpc.StatusCode.UNKNOWN], ids=lambda code: code.name)
def test_grpcio_accepts_the_config_and_retries_with_the_same_key(code: grpc.StatusCode) -> None:
    handler = FailsFirst(code)
    server = grpc.server(ThreadPoolExecutor(4), [handler])
    port = server.add_insecure_port("127.0.0.1:0")
    server.start()
    try:
        with grpc.insecure_channel(f"127.0.0.1:{port}", [("grpc.service_config", CONFIG)]) as channel:
            calls = {
                path: channel.unary_unary(path).future(b"", metadata=[("idempotency-key", path)]) for path, _ in ENTRIES
            }
            for path, entry in ENTRIES:
                calls[path].exception(PATIENCE)
                expected_code, requests = (grpc.StatusCode.OK, 2) if "retryPolicy" in entry else (code, 1)
                assert calls[path].code() == expected_code, calls[path].details()
                assert handler.requests[path] == [path] * requests
    finally:
        server.stop(None).wait()
