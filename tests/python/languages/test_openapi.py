"""docs/reference/openapi.json is valid, agrees with a running server, and yields a working client."""

import json
import shutil
import subprocess
import urllib.error
import urllib.request
from pathlib import Path
from typing import Any

import pytest
from jsonschema import Draft4Validator
from servers import BINARY, PATIENCE, ROOT, Server, environment

Json = dict[str, Any]

FILE = ROOT / "docs" / "reference" / "openapi.json"
SERVICE = "/corndogs.v1alpha1.CorndogsService"
SAMPLES = {"boolean": True, "integer": 1, "string": "text", "byte": "+/8=", "int64": "1", "uint64": "1"}


@pytest.fixture
def api() -> Json:
    """The file, changed so that a field that it lacks is an error."""
    description = json.loads(FILE.read_text(encoding="utf-8"))
    for schema in description["components"]["schemas"].values():
        schema["additionalProperties"] = False
    return description


def post(server: Server, path: str, body: Json) -> tuple[int, Json]:
    url = f"http://127.0.0.1:{server.port}{path}"
    request = urllib.request.Request(url, json.dumps(body).encode(), {"content-type": "application/json"})
    try:
        with urllib.request.urlopen(request, timeout=PATIENCE) as response:
            return response.status, json.load(response)
    except urllib.error.HTTPError as error:
        return error.code, json.load(error)


def body_schema(request_or_response: Json) -> Json:
    return request_or_response["content"]["application/json"]["schema"]


def sample(api: Json, schema: Json) -> Any:
    """A value of the schema, with all of its fields."""
    if "$ref" in schema:
        return sample(api, api["components"]["schemas"][schema["$ref"].rpartition("/")[2]])
    if "allOf" in schema:
        return sample(api, schema["allOf"][0])
    if "enum" in schema:
        return schema["enum"][-1]
    if "properties" in schema:
        return {name: sample(api, field) for name, field in schema["properties"].items()}
    if schema["type"] == "object":
        return {"key": sample(api, schema["additionalProperties"])}
    if schema["type"] == "array":
        return [sample(api, schema["items"])]
    return SAMPLES[schema.get("format", "string") if schema["type"] == "string" else schema["type"]]


def test_server_parses_every_request_field(api: Json, server: Server) -> None:
    """The server reports the first unknown field, and only if the rest is well-formed. Nothing is executed."""
    for path, item in api["paths"].items():
        fields = sample(api, body_schema(item["post"]["requestBody"]))
        # The alternatives of a oneof exclude each other.
        for body in [{name: value} for name, value in fields.items()] if path.endswith("/Change") else [fields]:
            _, error = post(server, path, {**body, "sentinel": 1})
            assert (error["reason"], "'sentinel'" in error["message"]) == ("unknown_field", True), (path, error)


def test_every_call_responds_as_its_schema_specifies(api: Json, server: Server) -> None:
    def call(path: str, body: Json) -> tuple[int, Json]:
        status, response = post(server, path, body)
        described = api["paths"][path]["post"]["responses"].get(str(status), api["components"]["responses"]["Error"])
        Draft4Validator({**body_schema(described), "components": api["components"]}).validate(response)
        return status, response

    part = {"queue": "mail", "payload": "+/8=", "metadata": {"to": "ann"}, "costs": {"tokens": "5"}, "run": "r"}
    uuid = call(f"{SERVICE}/SubmitTask", part)[1]["task"]["uuid"]
    for name, body in [
        ("SubmitTask", {"queue": "mail", "after": [uuid], "ifPartFails": "IF_PART_FAILS_WAIT"}),
        ("SetQueue", {"queue": "mail", "maxWaiting": "10"}),
        ("SetLimit", {"limit": {"name": "one", "queues": ["mail"], "amount": "1"}}),
        ("GetNextTask", {"queue": "mail", "worker": "w"}),
        ("FailTask", {"uuid": uuid, "message": "bounced", "retryAfter": "-1"}),
        ("GetTask", {"uuid": uuid, "explain": True}),
        ("GetTaskHistory", {"uuid": uuid}),
        ("GetQueue", {"queue": "mail"}),
        ("GetRun", {"run": "r"}),
    ]:
        assert call(f"{SERVICE}/{name}", body)[0] == 200, name
    # The reads come first, while the tasks are live.
    for path in sorted(api["paths"], key=lambda path: "idempotency-key" in str(api["paths"][path]["post"]["parameters"])):
        assert call(path, {})[1].get("code") != "unimplemented", path


@pytest.fixture
def client(tmp_path: Path) -> Path:
    """The program `lifecycle.js`. Its compilation fails unless the generated types allow each of its calls."""
    if shutil.which("npm") is None:
        pytest.skip("needs Node.js and npm")
    home = shutil.copytree(Path(__file__).with_name("openapi"), tmp_path / "client")
    shutil.copy(FILE, home)
    for command in [
        "npm ci --prefer-offline --silent --no-audit --no-fund",
        "node generate.mjs",
        "node_modules/.bin/tsc --strict --skipLibCheck --module nodenext --lib es2022,dom lifecycle.ts",
    ]:
        subprocess.run(command.split(), cwd=home, check=True, timeout=300)
    return home / "lifecycle.js"


@pytest.mark.slow
def test_generated_client_takes_a_task_through_its_lifecycle(client: Path, start: Any, tmp_path: Path) -> None:
    token, access = tmp_path / "token", tmp_path / "access.toml"
    digest = subprocess.check_output([BINARY, "access", "token", token], env=environment(), text=True).strip()
    roles = 'may = [{ roles = ["submit", "work"], queues = ["orders"] }]'
    access.write_text(f'[[caller]]\nname = "shop"\ntokens = ["{digest}"]\n{roles}\n', encoding="utf-8")
    server = start("--access", str(access))

    command = ["node", str(client), f"http://127.0.0.1:{server.port}", token.read_text(encoding="utf-8").strip()]
    responses = json.loads(subprocess.check_output(command, timeout=PATIENCE))

    submitted = responses.pop("submitted")
    task = submitted["task"]
    assert (task["payload"], task["priority"], task["metadata"]) == ("+/8=", str(2**53 + 1), {"customer": "acme"})
    assert responses == {
        # Without the idempotency key, the response would have `existing`.
        "resubmitted": submitted,
        "extended": ["submitted-working", "600"],
        "updated": "paid",
        "failed": ["paid", "out of stock"],
        "stale": [400, "failed_precondition", "lease_lost"],
        "completed": ["completed", "3"],
        "anonymous": [401, "unauthenticated"],
    }
