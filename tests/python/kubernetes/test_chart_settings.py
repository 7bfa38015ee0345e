"""The chart's value `settings`, rendered."""

import json
import re
import subprocess
import tomllib
from pathlib import Path

import pytest
from chart import CHART, documents, events, helm, hooks, parse, render, stateful_set
from servers import BINARY

MAIL = {"settings": {"queue": {"mail": {"max-attempts": 10}}}}
TEXT = "{{ .Release.Name }} $(HOME) $HOME `id` <no value> \\ \"'\x7f\x85\u2028é\n---\n  "


def files(*arguments: str | Path) -> list[str]:
    """The settings files of the check and of the Job that applies them."""
    docs = parse(helm("template", "corndogs", CHART, *arguments).stdout)
    return [doc["data"]["settings.toml"] for doc in docs if "settings.toml" in doc.get("data", {})]


def commands(docs: dict, event: str) -> list[list[str]]:
    pods = [doc["spec"]["template"]["spec"] for doc in hooks(docs.values(), event) if doc["kind"] == "Job"]
    return [one["args"] for pod in pods for one in pod["containers"] if one["args"][0] == "settings"]


@pytest.mark.parametrize("empty", [None, {}, ""])
def test_empty_value_renders_nothing_and_prunes_nothing(empty: object) -> None:
    assert "settings" not in render({"settings": empty, "applySettings": {"prune": True}}).stdout


def test_value_changes_no_pod_and_is_visible_to_argo_cd() -> None:
    docs = documents(MAIL)
    assert stateful_set(docs) == stateful_set(documents())
    assert not events(docs["ConfigMap", "corndogs-settings"])


def test_file_arrives_unchanged(tmp_path: Path) -> None:
    text = f"\ufeff[queue.mail]\r\n# {TEXT}"
    (tmp_path / "jobs.toml").write_bytes(text.encode())
    assert files("--set-file", f"settings={tmp_path / 'jobs.toml'}") == [text, text]


def test_map_keeps_text_names_and_large_numbers_and_drops_nulls(tmp_path: Path) -> None:
    (tmp_path / "values.yaml").write_text(f"""
        settings:
          queue: {{"mail.eu 1": {{}}, sms: {{due_order: off}}, removed: null}}
          limit: {{tokens: {{amount: 1099511627775, per: null, for: {{12345678901234567: 5, "no": 1}}}}}}
          schedule: {{nightly: {{payload: {json.dumps(TEXT)}}}}}
    """)
    wanted = {
        "queue": {"mail.eu 1": {}, "sms": {"due_order": False}},
        "limit": {"tokens": {"amount": 1099511627775, "for": {"12345678901234567": 5, "no": 1}}},
        "schedule": {"nightly": {"payload": TEXT}},
    }
    assert [tomllib.loads(file) for file in files("--values", tmp_path / "values.yaml")] == [wanted, wanted]


@pytest.mark.parametrize(
    ("values", "message"),
    [
        ("settings: {limit: {calls: {for: {no: 5}}}}", "settings.limit.calls.for has the key false"),
        ("settings: {limit: {calls: {queue: [sms, null]}}}", "settings.limit.calls.queue contains null"),
        ("settings: {queue: {mail: {rate-limit: off}}}", "settings.queue.mail.rate-limit is false"),
        ("settings: {queue: {q: {stage: {s: {releases-key: true, time-limit: off}}}}}", "settings.queue.q.stage.s.time-limit is false"),
        ("settings: {schedule: {a: {metadata: {paused: NO}}}}", "settings.schedule.a.metadata.paused is false"),
        ("settings: {schedule: {a: {payload: 1.10}}}", "settings.schedule.a.payload is a number"),
        ("settings: {schedule: {a: {metadata: {id: 9007199254740993}}}}", "settings.schedule.a.metadata.id is a number"),
        ("settings: [mail]", "settings"),
        ("{settings: {queue: {mail: {}}}, hooks: {enabled: false}}", "hooks.enabled is false"),
        ("applySettings: {prune: 'no'}", "prune"),
        pytest.param(f"settings: '#{'x' * 2**20}'", "at most 1 MiB", id="too large"),
    ],
)
def test_value_that_cannot_be_applied_as_written_fails_the_rendering(values: str, message: str, tmp_path: Path) -> None:
    (tmp_path / "values.yaml").write_text(values)
    ran = helm("template", "corndogs", CHART, "--values", tmp_path / "values.yaml", check=False)
    assert ran.returncode != 0 and message in ran.stderr, ran.stderr


@pytest.mark.parametrize("kind", ["queue", "limit", "schedule"])
def test_every_switch_accepts_a_boolean(kind: str) -> None:
    usage = subprocess.run([BINARY, kind, "set", "--help"], capture_output=True, text=True, check=True).stdout
    switches = set(re.findall(r"^ +--([a-z-]+)(?:\[=<BOOL>])?$", usage, re.MULTILINE)) - {"json"}
    assert switches
    render({"settings": {kind: {"one": dict.fromkeys(switches, True)}}})


@pytest.mark.parametrize("own", [{}, {"prune": True}, {"confirmDeletion": True}])
def test_only_an_upgrade_with_confirm_deletion_may_delete_tasks(own: dict[str, bool]) -> None:
    docs = documents({**MAIL, "applySettings": own})
    [upgrade], [rollback] = commands(docs, "post-upgrade"), commands(docs, "post-rollback")
    assert ("--yes" in upgrade, "--yes" in rollback) == ("confirmDeletion" in own, False)
    assert ("--confirm-prune" in upgrade) == ("prune" in own)


def test_paused_cluster_only_checks_the_value() -> None:
    docs = documents({**MAIL, "replicas": 0})
    assert commands(docs, "pre-upgrade") and not commands(docs, "post-upgrade")


def test_job_waits_for_the_certificate_and_passes_the_network_policy() -> None:
    clients = [{"podSelector": {"matchLabels": {"app": "mailer"}}}]
    docs = documents({**MAIL, "tls": {"certificates": "cert-manager"}, "networkPolicy": {"clients": clients}})
    pod = docs["Job", "corndogs-settings"]["spec"]["template"]
    [certificate] = [volume["secret"] for volume in pod["spec"]["volumes"] if volume["name"] == "client-tls"]
    assert not certificate.get("optional")
    [rule] = [rule for rule in docs["NetworkPolicy", "corndogs"]["spec"]["ingress"] if rule["ports"] == [{"port": "grpc"}]]
    assert any(peer["podSelector"]["matchLabels"].items() <= pod["metadata"]["labels"].items() for peer in rule["from"])


def test_job_waits_in_its_command_and_fails_at_the_first_conflict() -> None:
    docs = documents(MAIL)
    rollback, upgrade = jobs = [doc for doc in docs.values() if "podFailurePolicy" in doc.get("spec", {})]
    for job in jobs:
        variables = {one["name"]: one["value"] for one in job["spec"]["template"]["spec"]["containers"][0]["env"]}
        assert variables["CORNDOGS_SETTINGS_WAIT"] == f"{job['spec']['activeDeadlineSeconds']}s"
        assert job["spec"]["backoffLimit"] == 0
        assert job["metadata"]["annotations"]["helm.sh/hook-delete-policy"] == "before-hook-creation"
    assert [job["metadata"]["annotations"]["helm.sh/hook"] for job in (rollback, upgrade)] == ["post-rollback", "post-install,post-upgrade"]
