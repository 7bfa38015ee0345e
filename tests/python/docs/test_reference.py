"""The generated reference is up to date, and agrees with a running server."""

import json
import re
import subprocess
import sys
import urllib.error
import urllib.request
from pathlib import Path

import pytest
from servers import BINARY, PATIENCE, ROOT, environment

from tools.manual.reference import api, commands, errors, markup, metrics, options, pages, protos, source, values
from tools.manual.reference.roles import Roles

SERVICE = "/corndogs.v1alpha1.CorndogsService"


def corndogs(*arguments):
    return subprocess.check_output([BINARY, *arguments], env=environment(), text=True, timeout=PATIENCE)


def post(port, path, body, token=None):
    """Returns the HTTP status and the JSON body of a call."""
    headers = {"content-type": "application/json", **({"authorization": f"Bearer {token}"} if token else {})}
    request = urllib.request.Request(f"http://127.0.0.1:{port}{path}", json.dumps(body).encode(), headers)
    try:
        with urllib.request.urlopen(request, timeout=PATIENCE) as response:
            return response.status, json.load(response)
    except urllib.error.HTTPError as error:
        return error.code, json.load(error)


@pytest.mark.parametrize("name", pages.NAMES)
def test_committed_page_is_up_to_date(name):
    generated = pages.render(name, Path(BINARY))
    if (pages.DIRECTORY / name).read_text(encoding="utf-8") != generated:
        command = f"{sys.executable} -m tools.manual.reference --binary {BINARY}"
        pytest.fail(f"docs/reference/{name} is out of date. In {ROOT}, run: {command}", pytrace=False)


def test_reference_contains_only_generated_pages():
    assert {path.name for path in pages.DIRECTORY.iterdir()} == set(pages.NAMES)


def test_every_top_level_command_in_the_help_is_described():
    listed = set(re.findall(r"^ {2,4}([a-z][a-z-]*)(?:, \w+)* {2,}\S", corndogs("--help"), re.MULTILINE)) - {"help"}
    assert listed == {command["name"] for command in commands.describe(Path(BINARY))["subcommands"]}


def test_defaults_and_variables_of_options_match_the_help():
    entries = re.split(r"^ +(?:-\w, )?--(?=[a-z-]+(?: \[?<|$))", corndogs("run", "--help"), flags=re.MULTILINE)
    helps = {entry.split()[0]: " ".join(entry.split()) for entry in entries[1:]}
    command_flags = {"config", "help", "check", "allow-missing-files"}
    assert helps.keys() - command_flags == {option.name for option in options.options()}
    for option in options.options():
        assert re.findall(r"\[default: (.*?)\]", helps[option.name]) == ([option.default] if option.default else [])
        assert f"[env: {', '.join(option.variables)}]" in helps[option.name]


def test_exported_metrics_have_the_documented_type_help_and_labels(cluster):
    leader = cluster.leader()
    for call, body in [
        ("SetLimit", {"limit": {"name": "one", "queues": ["mail"], "amount": 1}}),
        ("SubmitTasks", {"tasks": [{"queue": "mail"}, {"queue": "mail"}, {"queue": "paused"}]}),
        ("GetNextTask", {"queue": "mail"}),
        ("SetQueue", {"queue": "paused", "paused": True}),
    ]:
        assert post(cluster.ports[leader], f"{SERVICE}/{call}", body)[0] == 200
    with urllib.request.urlopen(f"http://127.0.0.1:{cluster.http_ports[leader]}/metrics", timeout=PATIENCE) as response:
        text = response.read().decode()

    documented = {metric.name: metric for metric in metrics.metrics()}
    types = dict(re.findall(r"^# TYPE (\w+) (\w+)$", text, re.MULTILINE))
    helps = dict(re.findall(r"^# HELP (\w+) (.*)$", text, re.MULTILINE))
    assert "corndogs_queue_held_up{" in text
    for name, kind in types.items():
        assert (documented[name].type, documented[name].help) == (kind, helps[name])
    for name, labels in re.findall(r"^(\w+)(\S*) ", text, re.MULTILINE):
        metric = documented.get(name) or documented[name.rpartition("_")[0]]
        assert [label for label in re.findall(r'(\w+)="', labels) if label != "le"] == metric.labels, name


def test_calls_require_the_documented_roles(start, tmp_path):
    roles = Roles()
    every = set(roles.required("WhoAmI"))
    includes = {role: {role} for role in every} | {"read": {"read", "monitor"}, "operate": every - {"admin"}, "admin": every}
    with open(tmp_path / "access.toml", "w", encoding="utf-8") as access:
        for role in includes:
            digest = corndogs("access", "token", str(tmp_path / role)).strip()
            access.write(f'[[caller]]\nname = "{role}"\ntokens = ["{digest}"]\n')
            access.write(f'may = [{{ roles = ["{role}"], queues = ["*"] }}]\n')
    server = start("--access", str(tmp_path / "access.toml"))

    paths = {
        method.name: f"/{file.descriptor.package}.{service.name}/{method.name}"
        for file in protos.public_files()
        for service in file.descriptor.service
        for method in service.method
        if not method.server_streaming and service.name != "ExternalScaler"
    }
    for role, included in includes.items():
        token = (tmp_path / role).read_text(encoding="utf-8").strip()
        for call, path in paths.items():
            status, body = post(server.port, path, {}, token)
            code = body.get("code", "ok").upper()
            assert code not in ("UNIMPLEMENTED", "UNAUTHENTICATED"), call
            assert status == errors.http_statuses()[code]
            assert (code == "PERMISSION_DENIED") == included.isdisjoint(roles.required(call)), f"{role}, {call}: {body}"


@pytest.mark.parametrize(
    ("file", "name", "request_of"),
    [
        ("convert/validate.rs", "MAX_NAME_BYTES", lambda size: {"queue": "q" * size}),
        ("convert/validate.rs", "MAX_METADATA_BYTES", lambda size: {"metadata": {"k": "v" * (size - 1)}}),
        (
            "wire/entry_counts.rs",
            "MAX_METADATA_ENTRIES",
            lambda size: {"metadata": {f"k{i}": "v" for i in range(size)}},
        ),
    ],
)
def test_server_enforces_the_evaluated_constant(server, file, name, request_of):
    limit = values.number(file, name)
    assert [post(server.port, f"{SERVICE}/SubmitTask", request_of(size))[0] for size in (limit, limit + 1)] == [
        200,
        400,
    ]


@pytest.mark.parametrize(
    "read",
    [
        lambda: values.number("no/such/file.rs", "MAX_NAME_BYTES"),
        lambda: values.number("mod.rs", "MAX_NAME_BYTES"),
        lambda: values.number("convert/validate.rs", "NO_SUCH_CONSTANT"),
        lambda: values.number("api/wire/status.rs", "CODE_NAMES"),
        lambda: source.parse_all(r"\d+;", "1; two; 3;", "a list"),
    ],
    ids=["missing file", "ambiguous file", "missing constant", "not a number", "unparsed entry"],
)
def test_unexpected_source_is_an_error(read):
    with pytest.raises(source.SourceError):
        read()


def test_comments_are_escaped_outside_code_spans():
    assert (
        markup.prose("<state>-working, a*b, max_waiting\n and `<a*>`")
        == r"&lt;state>-working, a\*b, max_waiting and `<a*>`"
    )


def test_api_page_begins_with_the_core_calls_and_describes_every_field_that_they_use():
    page = (pages.DIRECTORY / "api.md").read_text(encoding="utf-8")
    sections = dict(re.findall(r"^### (.+)\n((?:(?!#).*\n)*)", page, re.MULTILINE))
    core = [heading for call in api.CORE_CALLS for heading in (call, f"{call}Request message", f"{call}Response message")]
    assert list(sections)[: len(core) + 1] == [*core, "Task message"]

    pending, rows = set(core) - set(api.CORE_CALLS), {}
    while pending:
        heading = pending.pop()
        rows[heading] = re.findall(r"^\| `(\w+)` \| \d+ \| (.+?) \|(.*)\|$", sections[heading], re.MULTILINE)
        assert rows[heading], heading
        pending |= {f"{name} message" for name in re.findall(r"\[(\w+)\]\(#\w+-message\)", sections[heading])} - rows.keys()
    assert "RetryBackoff message" in rows
    assert [f"{heading}: {field}" for heading in rows for field, _, text in rows[heading] if not text.strip()] == []
