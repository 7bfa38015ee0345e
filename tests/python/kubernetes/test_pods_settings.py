"""The hooks of the chart's value `settings`, run against its pods in network namespaces."""

import re
from collections.abc import Iterator

import pods
import pytest
import trustme
import yaml
from chart import documents
from servers import ROOT
from test_pods import write_secret

reason = pods.why_not()
pytestmark = [pytest.mark.skipif(reason is not None, reason=str(reason)), pytest.mark.slow]


@pytest.fixture
def cluster() -> Iterator[pods.Cluster]:
    started = pods.Cluster()
    yield started
    started.close()


def exported(cluster: pods.Cluster) -> dict:
    return cluster.ask(cluster.pods[0], "settings", "export")


def single(settings: dict | str, **more: object) -> dict:
    return {"replicas": 1, "settings": settings, **more}


def test_readme_example_is_applied_with_tls_and_pauses_survive_upgrade_and_rollback(cluster: pods.Cluster) -> None:
    readme = (ROOT / "statefulset" / "README.md").read_text(encoding="utf-8")
    [example] = re.findall(r"```yaml\n(settings:.*?)```", readme, re.DOTALL)
    values = yaml.safe_load(example) | {"tls": {"certificates": "chart"}}
    first = documents(values)
    cluster.deploy(first, "install")
    cluster.flags = ["--tls-ca", cluster.secret("corndogs-tls") / "ca.crt"]
    installed, pod = exported(cluster), cluster.pods[0]
    assert installed["queue"]["mail"]["payload-retention"] == "off"
    assert (installed["limit"]["calls"]["amount"], installed["schedule"]["nightly"]["queue"]) == (30, "reports")

    cluster.ask(pod, "queue", "pause", "mail")
    cluster.ask(pod, "schedule", "pause", "nightly")
    processes = [each.process for each in cluster.pods]
    values["settings"]["queue"]["mail"]["max-attempts"] = 20
    values["settings"]["schedule"]["nightly"]["cron"] = "0 4 * * *"
    for docs, action, wanted in [(documents(values), "upgrade", (20, "0 4 * * *")), (first, "rollback", (10, "0 3 * * *"))]:
        cluster.deploy(docs, action)
        found = exported(cluster)
        assert (found["queue"]["mail"]["max-attempts"], found["schedule"]["nightly"]["cron"]) == wanted
        assert cluster.ask(pod, "queue", "get", "mail")["settings"]["paused"]
        assert cluster.ask(pod, "schedule", "get", "nightly")["schedule"]["paused"]
    assert [each.process for each in cluster.pods] == processes


def test_invalid_value_fails_the_install_and_applies_nothing(cluster: pods.Cluster) -> None:
    with pytest.raises(pods.HookError, match=r"(?s)corndogs-settings/settings: .*max-atempts.*max-attempts"):
        cluster.install(single({"queue": {"mail": {"max-attempts": 1}, "sms": {"max-atempts": 1}}}))
    assert exported(cluster) == {}


def test_invalid_value_fails_the_upgrade_before_anything_changes(cluster: pods.Cluster) -> None:
    cluster.install(single({"queue": {"mail": {"max-attempts": 10}}}))
    before = exported(cluster), cluster.docs, cluster.pods[0].process
    for settings, problem in [
        ({"queue": {"mail": {"max-attempts": 20}}, "schedule": {"nightly": {"cron": "0 25 * * *"}}}, "nightly.*cron"),
        ("[queue.mail]\nmax-attempts = 20\nretention = 7d", "line 3"),
    ]:
        with pytest.raises(pods.HookError, match=f"(?s)corndogs-check/settings: .*{problem}"):
            cluster.upgrade(single(settings, podLabels={"restart": "now"}))
    assert (exported(cluster), cluster.docs, cluster.pods[0].process) == before


def test_omitted_objects_are_removed_only_with_prune(cluster: pods.Cluster) -> None:
    kept = {"limit": {"tokens": {"unit": "tokens", "amount": 1_099_511_627_775, "per": "1d"}}}
    cluster.install(single({**kept, "schedule": {"nightly": {"cron": "0 3 * * *"}}}))
    cluster.upgrade(single(kept))
    prune = {"applySettings": {"prune": True}}
    with pytest.raises(pods.HookError, match=r"(?s)corndogs-check/settings: .*remove all"):
        cluster.upgrade(single({"limit": {"tokens": None}}, **prune))
    assert list(exported(cluster)["schedule"]) == ["nightly"]
    cluster.upgrade(single(kept, **prune))
    assert exported(cluster) == kept


def test_one_upgrade_enables_mutual_tls_ends_a_hold_and_applies_settings(cluster: pods.Cluster) -> None:
    cluster.install({"replicas": 1, "options": {"hold-version": 10}})
    files = write_secret(cluster, "clients", trustme.CA(), "tasks.example.org")
    name = ["--tls-server-name", "tasks.example.org"]
    settings = {"queue": {"mail": {"time-limit": "5m"}}}
    cluster.upgrade(single(settings, tls={"client": {"secretName": "clients", "verifyClients": True}}, applySettings={"extraArgs": name}))
    cluster.flags = [*name, "--tls-ca", files / "ca.crt", "--tls-cert", files / "tls.crt", "--tls-key", files / "tls.key"]
    assert exported(cluster) == settings


def test_conflict_with_the_clusters_data_fails_the_upgrade_at_the_first_try(cluster: pods.Cluster) -> None:
    cluster.install(single({"limit": {"calls": {"by": "customer", "amount": 5}}}))
    with pytest.raises(pods.HookError, match="by: cannot be changed") as raised:
        cluster.upgrade(single({"limit": {"calls": {"by": "region", "amount": 5}}}))
    assert raised.value.code == 2 and str(raised.value).count("cannot be changed") == 1
