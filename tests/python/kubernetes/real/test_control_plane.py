"""What Helm and Kubernetes' controllers do with the chart. Needs no node and no image."""

import base64
import json
import os
import subprocess
from pathlib import Path

import pytest
from chart import CHART
from control_plane import Release
from kube import NODES, Namespace, backup_claim, extract_earlier_chart, own_namespace, wait_for
from servers import BINARY, environment

TLS = {"tls": {"certificates": "chart"}}
BACKUPS = {"backup": {"volumeClaim": "backups"}, "topologySpread": {"hostname": "ScheduleAnyway"}}
RESTORE = {"restore": {"from": "monday.backup"}}
DELETE_WHEN_SCALED = {"persistence": {"whenScaled": "Delete"}}


@pytest.fixture
def namespace():
    with own_namespace() as namespace:
        yield namespace


@pytest.fixture
def release(namespace):
    return Release(namespace)


def members(hook):
    return len(hook.variables["CORNDOGS_MEMBERS"].split(","))


def test_pods_of_nodes_backups_and_helm_test_are_admitted(release, namespace):
    """The other tests cover the pods of hooks: Helm would wait for one that is not admitted."""
    release.deploy(TLS, BACKUPS)
    release.await_pods(3)
    namespace.kubectl("create", "job", "now", "--from=cronjob/corndogs-backup")
    wait_for("the backup's pod", lambda: namespace.items("pods", "job-name=now"), 60, interval=0.3)
    release.helm("test")
    assert release.hook("task submit") == release.hook("task complete")

    privileged = {"spec": {"containers": [{"name": "root", "image": "none"}]}}
    pod = {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "root"}} | privileged
    assert (
        "violates PodSecurity"
        in namespace.kubectl("create", "--dry-run=server", "-f", "-", body=pod, check=False).stderr
    )


def test_credentials_and_volumes_survive_uninstall_and_reinstall(release, namespace):
    release.deploy(TLS)
    release.await_pods(3)
    before = namespace.credentials(), namespace.uids("pvc")
    release.helm("uninstall")
    release.await_pods(0)
    assert (namespace.credentials(), namespace.uids("pvc")) == before
    release.deploy(TLS)
    assert (namespace.credentials(), namespace.uids("pvc")) == before


def test_rotated_credentials_survive_upgrade_and_rollback(release, namespace):
    release.deploy(TLS)
    rotated = {key: base64.b64encode(f"rotated-{key}".encode()).decode() for key in ("worker-token", "cluster-secret")}
    expected = namespace.credentials() | rotated
    namespace.kubectl("patch", "secret", "corndogs-access", "--patch", json.dumps({"data": rotated}))
    release.deploy(TLS)
    assert namespace.credentials() == expected
    release.helm("rollback", 1)
    assert namespace.credentials() == expected


def test_earlier_release_upgrades_in_place_and_rolls_back(release, namespace, tmp_path):
    release.deploy(TLS, chart=extract_earlier_chart(tmp_path))
    release.await_pods(3)

    def kept():
        return namespace.credentials(), namespace.uids("pvc"), namespace.uids("statefulset")

    before = kept()
    release.deploy(TLS)
    assert kept() == before
    release.helm("rollback", 1)
    assert kept() == before
    release.deploy(TLS)
    assert kept() == before
    release.helm("uninstall")
    assert namespace.credentials() == before[0]


def test_failed_check_changes_nothing(release):
    release.deploy()
    release.await_pods(3)
    before = release.state()
    release.reject({"access": {"rules": "typo"}, "replicas": 5}, failing="run --check")
    assert len(release.hooks) == 1
    assert release.state() == before


def test_settings_are_checked_first_retried_and_rolled_back(release: Release, namespace: Namespace) -> None:
    def stored() -> str:
        return namespace.get("configmap", "corndogs-settings")["data"]["settings.toml"]

    release.deploy({"settings": "[queue.first]"})
    release.await_pods(3)
    before = release.state()
    release.reject({"settings": "typo", "podLabels": {"restart": "now"}}, failing="settings apply")
    assert (len(release.hooks), release.state(), stored()) == (1, before, "[queue.first]")

    # A pod can also fail for other reasons, such as an eviction.
    release.settings_exits = [137]
    release.deploy({"settings": "[queue.second]"})
    assert (release.settings_exits, stored()) == ([], "[queue.second]")
    release.helm("rollback", 1)
    assert (release.hooks[-1], stored()) == (release.hook("settings apply"), "[queue.first]")


def test_install_waits_for_the_nodes_but_not_for_invalid_settings(release: Release) -> None:
    release.settings_exits = [1, 2]
    release.reject({"settings": "typo"})
    assert len(release.hooks) == 2


def test_settings_can_be_added_to_the_reused_values_of_the_earlier_release(release: Release, tmp_path: Path) -> None:
    release.deploy(chart=extract_earlier_chart(tmp_path))
    release.helm("upgrade", CHART, "--reuse-values", "--set", "settings.queue.mail.max-attempts=10")
    assert release.hooks[-1].commands[0].startswith("settings apply")


def test_scaling_keeps_the_pod_template_and_removes_voters_before_pods(release):
    release.deploy()
    pods, template = release.await_pods(3), release.stateful_set()["spec"]["template"]
    release.deploy({"replicas": 5})
    assert pods.items() <= release.await_pods(5).items()
    assert release.stateful_set()["spec"]["template"] == template

    before = release.state()
    release.reject({"replicas": 3}, failing="cluster reconcile")
    assert release.state() == before

    release.deploy({"replicas": 3})
    removal = release.hook("cluster reconcile")
    assert (members(removal), removal.replicas, removal.nodes) == (3, 5, before["pods"])
    assert release.await_pods(3) == pods
    assert release.stateful_set()["spec"]["template"] == template


def test_rollback_of_a_scale_up_removes_voters_before_pods(release):
    release.deploy()
    release.deploy({"replicas": 5})
    pods = release.await_pods(5)
    release.helm("rollback", 1)
    removal = release.hook("cluster reconcile")
    assert (members(removal), removal.replicas, removal.nodes) == (3, 5, pods)
    release.await_pods(3)


def test_pause_keeps_members_and_volumes(release, namespace):
    release.deploy(DELETE_WHEN_SCALED)
    release.await_pods(3)
    before = release.state()
    release.deploy(DELETE_WHEN_SCALED, {"replicas": 0})
    assert not any("reconcile" in command for hook in release.hooks for command in hook.commands)
    release.await_pods(0)
    # The garbage collector deletes a claim only if it has an owner.
    assert not any("ownerReferences" in claim["metadata"] for claim in namespace.items("pvc").values())
    assert (namespace.uids("pvc"), release.state()["members"]) == (before["volumes"], before["members"])
    release.deploy(DELETE_WHEN_SCALED)
    release.await_pods(3)
    assert namespace.uids("pvc") == before["volumes"]


def test_change_of_an_immutable_field_fails_with_a_remedy_and_leaves_no_revision(release, namespace):
    release.deploy()
    release.await_pods(3)
    before = release.state()
    for change in ({"size": "50Gi"}, {"storageClassName": "other"}, {"annotations": {"a": "b"}}):
        assert "delete statefulset corndogs --cascade=orphan" in release.reject({"persistence": change})
    assert "delete service corndogs" in release.reject({"service": {"clusterIP": "None"}})
    assert (release.state(), len(namespace.history())) == (before, 1)


def test_restore_verifies_then_stops_all_nodes_and_happens_once(release, namespace):
    namespace.create(backup_claim())
    release.deploy(BACKUPS)
    release.await_pods(3)
    before = release.state()
    release.reject(BACKUPS, RESTORE, failing="verify")
    assert release.state() == before

    release.deploy(BACKUPS, RESTORE)
    verification, barrier = release.hook("verify"), release.hook("cluster reconcile")
    assert verification.nodes == before["pods"]
    # The hook that waits until no node responds runs while nothing can start one.
    assert barrier.variables["CORNDOGS_RESTORE_ID"]
    assert not barrier.replicas
    wait_for(
        "three new pods", lambda: len(set(namespace.uids("pods").values()) - set(before["pods"].values())) == 3, 60
    )
    restored = release.state()
    assert restored["volumes"] == before["volumes"]

    release.deploy(BACKUPS, RESTORE)
    assert release.state() == restored


def test_rollback_of_a_failed_restore_replaces_each_pod_once_the_previous_one_is_ready(release, namespace):
    def restoring():
        return ["CORNDOGS_RESTORE_FROM" in json.dumps(pod["spec"]) for pod in namespace.items("pods", NODES).values()]

    namespace.create(backup_claim())
    release.deploy(BACKUPS)
    release.await_pods(3)
    before = release.state()
    with namespace.interrupting_helm(lambda: restoring() == [True] * 3):
        release.deploy(BACKUPS, RESTORE, options=["--wait"])
    assert namespace.history()[-1]["status"] == "failed"

    release.helm("rollback", namespace.deployed_revision())
    condition = {"type": "Ready", "status": "True", "lastTransitionTime": "2020-01-01T00:00:00Z"}
    ready = json.dumps({"status": {"phase": "Running", "conditions": [condition]}})
    for ordinal in (2, 1, 0):
        expected = [other < ordinal for other in range(3)]
        wait_for(f"the replacement of pod {ordinal}", lambda expected=expected: restoring() == expected, 60)
        namespace.kubectl("patch", "pod", f"corndogs-{ordinal}", "--subresource=status", "--patch", ready)
    after = release.state()
    assert (after["volumes"], after["members"]) == (before["volumes"], before["members"])


def test_install_with_a_restore_starts_no_node_before_the_verification(release, namespace):
    namespace.create(backup_claim())
    release.reject(BACKUPS, RESTORE, failing="verify")
    assert (release.hook("verify").replicas, release.stateful_set()) == (None, None)


@pytest.mark.skipif(not os.path.exists(BINARY), reason="optional: there is no release build, and CORNDOGS_BIN is not set")
def test_local_server_discovers_the_keys_of_service_accounts(namespace, start, tmp_path):
    issuer = namespace.issuer()
    cluster = json.loads(namespace.kubectl("config", "view", "--minify", "--flatten", "-o", "json").stdout)["clusters"][0]["cluster"]
    (tmp_path / "ca.crt").write_bytes(base64.b64decode(cluster["certificate-authority-data"]))
    (tmp_path / "token").write_text("not-a-token")
    # Only the named cluster may be contacted.
    keys_url = "" if issuer == cluster["server"] else f'keys_url = "{cluster["server"]}/openid/v1/jwks"'
    settings = f'name = "{issuer}"\naudience = "corndogs"\ndiscover = true\nca = "ca.crt"\ntoken_file = "token"\n{keys_url}'
    (tmp_path / "access").write_text(f"{namespace.account_rules()}[[issuer]]\n{settings}")
    server = start("--access", tmp_path / "access")
    wait_for("the API server's rejection", lambda: "HTTP status 401" in server.stderr(), 60, interval=0.1)
    (tmp_path / "token").write_text(namespace.account_token())
    wait_for("the keys", lambda: "downloaded the signing keys" in server.stderr(), 90, interval=0.1)
    submit = [BINARY, "task", "submit", "-q", "mail", "--payload", "x", "-a", f"127.0.0.1:{server.port}"]
    for options, error in [(("--audience", "corndogs"), ""), ((), "audience")]:
        (tmp_path / "shown").write_text(namespace.account_token(*options))
        ran = subprocess.run([*submit, "--token-file", tmp_path / "shown"], env=environment(), capture_output=True, text=True)
        assert bool(ran.returncode) == bool(error) and error in ran.stderr, ran.stderr
