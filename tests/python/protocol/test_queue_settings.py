"""Every queue setting of the protocol can be set and read with each client library, the command line and the dashboard.

The settings come from the .proto file, so a new number, flag or text needs no edit here. The Ruby gem has no API for them.
"""

import json
import re
import subprocess
import sys
import urllib.request
from collections.abc import Callable, Iterator
from datetime import timedelta
from typing import Any, NamedTuple, get_type_hints

import pytest
from polling import PATIENCE
from servers import BINARY, ROOT, Server, environment

sys.path.append(str(ROOT / "clients" / "python"))

from corndogs_client import RateLimit, RetryBackoff, SyncClient
from corndogs_client.managing import QueueOptions

# A pause is an operation with its own commands and methods, and `queue` and `stage` are the keys of the settings.
PARTIAL_PAUSES = {"pause_function", "paused_functions", "pause_state", "paused_states"}
NOT_SETTINGS = {"queue", "stage", "stages", "clear", "paused", "pause_for", "paused_until", "pause_reason", *PARTIAL_PAUSES}

# Released names that differ from the protocol's.
CLI_FLAGS = {"default_max_attempts": "max-attempts", "default_retry_backoff": "retry-initial", "weights": "weight"}
CLI_LABELS = {"default_max_attempts": "max_attempts", "default_retry_backoff": "retry_backoff", "max_in_flight": "concurrency"}
CLI_LABELS["rate_limit"] = CLI_LABELS["max_claims_per_s"] = r"(rate_limit|\w+-rate-limit)"
TYPESCRIPT_NAMES = {"default_retry_backoff": "defaultBackoff", "max_claims_per_s": "maxClaimsPerSecond"}


class Example(NamedTuple):
    """One value, as the JSON protocol, Python and the command line write it."""

    json: Any
    python: Any
    cli: str


EXAMPLES = {
    "int64": Example("7200", 7200, "7200"),
    "bool": Example(True, True, "true"),
    "string": Example("org", "org", "org"),
    "repeated string": Example(["org", "user"], ("org", "user"), "org,user"),
    "map<string, int64>": Example({"acme": "3"}, {"acme": 3}, "acme=3"),
    "RateLimit": Example({"amount": "5", "per": "60"}, RateLimit(5, timedelta(minutes=1)), "5/min"),
    "RetryBackoff": Example(
        {"initial": "7", "cap": "31536000", "factorPercent": "200"}, RetryBackoff(timedelta(seconds=7), timedelta(days=365)), "7"
    ),
}


def source(path: str) -> str:
    """A file's code, without comments."""
    return re.sub(r"/\*.*?\*/|(?<!\S)//[^\n]*", "", (ROOT / path).read_text(encoding="utf-8"), flags=re.DOTALL)


def blocks(code: str, opening: str) -> str:
    """The declarations whose first lines match `opening`, each up to the closing brace of the same indentation."""
    found = [match[0] for match in re.finditer(rf"^( *){opening}.*?^\1}}", code, re.DOTALL | re.MULTILINE)]
    assert found, f"no declaration matches {opening}"
    return "\n".join(found)


def settings_of(message: str) -> dict[str, str]:
    """The type of each setting in a message."""
    body = blocks(source("proto/corndogs/v1alpha1/queues.proto"), f"message {message} {{")
    fields = re.findall(r"^ +(?:optional )?(\S.*) (\w+) = \d+", body, re.MULTILINE)
    assert len(fields) == body.count(";") > 0
    return {name: kind for kind, name in fields if name not in NOT_SETTINGS}


SETTINGS = settings_of("SetQueueRequest")
each_setting = pytest.mark.parametrize("name", SETTINGS)


def pascal(name: str) -> str:
    return name.title().replace("_", "")


def camel(name: str) -> str:
    return name[0] + pascal(name)[1:]


def missing(code: str, pattern: Callable[[str], str]) -> list[str]:
    return [name for name in SETTINGS if not re.search(pattern(name), code, re.MULTILINE)]


class Queue(NamedTuple):
    """A queue that only one test uses."""

    server: Server
    name: str

    def call(self, method: str, **fields: Any) -> Any:
        url = f"http://127.0.0.1:{self.server.http_port}/corndogs.v1alpha1.CorndogsService/{method}"
        body = json.dumps({"queue": self.name, **fields}).encode()
        with urllib.request.urlopen(urllib.request.Request(url, body, {"content-type": "application/json"}), timeout=PATIENCE) as response:
            return json.load(response)

    def stored(self, setting: str) -> Any:
        return self.call("GetQueue").get("settings", {}).get(camel(setting))

    def cli(self, verb: str, *flags: str) -> str:
        command = [BINARY, "queue", verb, self.name, *flags, "-a", f"127.0.0.1:{self.server.port}"]
        ran = subprocess.run(command, capture_output=True, text=True, env=environment(), timeout=PATIENCE, check=False)
        assert ran.returncode == 0, ran.stderr
        return ran.stdout + ran.stderr


@pytest.fixture(scope="module")
def shared_server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Server]:
    server = Server(tmp_path_factory.mktemp("server"))
    yield server
    assert server.stop() == 0


@pytest.fixture
def queue(shared_server: Server, request: pytest.FixtureRequest, name: str) -> Queue:
    """It has groups and an ordering key, which the other settings may require."""
    queue = Queue(shared_server, re.sub(r"\W", "", request.node.name))
    if name not in ("group_by", "order_by"):
        queue.call("SetQueue", groupBy="org", orderBy=["org"])
    return queue


def test_protocol_returns_every_setting_that_it_accepts() -> None:
    assert settings_of("QueueSettings") == SETTINGS
    assert settings_of("StageSettings") == settings_of("SetStage")


@each_setting
def test_python_sets_and_reads(queue: Queue, name: str) -> None:
    example = EXAMPLES[SETTINGS[name]]
    is_duration = get_type_hints(QueueOptions)[name] is timedelta
    value = timedelta(seconds=example.python) if is_duration else example.python
    with SyncClient(f"127.0.0.1:{queue.server.port}") as client:
        client.queues.set(queue.name, **{name: value})
        assert queue.stored(name) == example.json
        assert getattr(client.queues.get(queue.name).settings, name) == value


@each_setting
def test_command_line_sets_shows_and_deletes(queue: Queue, name: str) -> None:
    example = EXAMPLES[SETTINGS[name]]
    unit = "s" if name.endswith("retention") else ""
    queue.cli("set", f"--{CLI_FLAGS.get(name, name.replace('_', '-'))}={example.cli}{unit}")
    assert queue.stored(name) == example.json
    line = re.compile(rf"^ *{CLI_LABELS.get(name, name)}:? +\S", re.MULTILINE)
    assert line.search(queue.cli("get"))
    assert line.search(queue.cli("delete", "--yes"))
    assert queue.stored(name) is None


@pytest.mark.parametrize(("name", "kind"), settings_of("SetStage").items())
def test_command_line_sets_shows_and_deletes_for_a_stage(queue: Queue, name: str, kind: str) -> None:
    key = {"claim_timeout": "default_claim_timeout", "max_in_flight": "concurrency"}.get(name, name)
    flag = "retry-initial" if name == "retry_backoff" else key.replace("_", "-")
    unit = "s" if name == "max_wait" else ""
    required = ["--max-wait=1d"] if name == "after_max_wait" else []
    queue.cli("set", "--stage=review", f"--{flag}={EXAMPLES[kind].cli}{unit}", *required)
    [stage] = queue.stored("stages")
    assert (stage["stage"], stage[camel(name)]) == ("review", EXAMPLES[kind].json)
    line = re.compile(rf"stage review:\n(?: .*\n)* +{key}: +\S")
    assert line.search(queue.cli("get"))
    assert line.search(queue.cli("delete", "--yes"))
    assert queue.stored("stages") is None


def test_go_sets_and_reads() -> None:
    code = source("clients/go/queues.go")
    setters = blocks(code, r"func [A-Z]\w*\([^\n]*\) QueueSetting {")
    results = blocks(code, r"func \(c \*Client\) GetQueue\(").partition("return QueueInfo{")[2]
    assert missing(setters, lambda name: rf'(setting|retention)\("{camel(name)}",') == []
    assert missing(results, lambda name: rf"\bset\.{pascal(name)}\b") == []


@pytest.mark.parametrize("declaration", ["export interface QueueSettings {", r"async set\(", r"function settingsIn\("])
def test_typescript_declares_sets_and_reads(declaration: str) -> None:
    code = source("clients/typescript/src/queues.ts")
    block = blocks(code, declaration)
    # Settings of the same type are converted through a list of their names.
    lists = [names for constant, names in re.findall(r"^const (\w+) = (\[.*?\])", code, re.DOTALL | re.MULTILINE) if constant in block]
    assert missing(block + "".join(lists), lambda name: rf"\b{TYPESCRIPT_NAMES.get(name, camel(name))}\b") == []


def test_rust_sets_and_reads() -> None:
    code = source("clients/rust/src/queue_settings.rs")
    setters = blocks(blocks(code, "impl QueueChange {"), "pub fn ")
    assert missing(setters, lambda name: rf"self\.request\.{name}( =|\.insert\()") == []
    # The generated message has every setting.
    assert re.search(r"^use crate::proto::\{[^}]*\bQueueSettings\b", code, re.MULTILINE)
    assert re.search(r"pub async fn queue_settings\([^{]*-> Result<QueueSettings, Error>", code)


def test_dashboard_form_has_a_field() -> None:
    fields = blocks(source("crates/server/src/http/dashboard/queues/settings-form.js"), "export const RATE_FIELDS = ")
    assert "const SECTIONS = {" in fields
    # The first is a spelling of the rate limit. Weights are edited in the table of groups, which test_dashboard_limits.py tests.
    assert missing(fields, lambda name: rf'(name: |backoffFields\()"{camel(name)}[".]') == ["max_claims_per_s", "weights"]
