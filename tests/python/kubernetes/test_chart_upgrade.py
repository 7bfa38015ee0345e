"""Upgrades: what the chart renders, or rejects, when it can look up the installed release."""

import json
import re
import threading
from http.server import BaseHTTPRequestHandler, HTTPServer

import pytest
import yaml
from chart import CHART, NAMESPACE, events, helm, hooks, parse

STATEFULSET = CHART.parent
TLS = {"tls": {"certificates": "chart"}}
RESTORE = {"restore": {"from": "s3://backups/corndogs/one"}}
OWNER = {"meta.helm.sh/release-name": "corndogs", "meta.helm.sh/release-namespace": NAMESPACE}
MEMBERS = f"/api/v1/namespaces/{NAMESPACE}/configmaps/corndogs-members"


class Kubernetes(BaseHTTPRequestHandler):
    """As much of the API server as `helm template --dry-run=server` asks, with the given objects."""

    secrets = {}
    stateful_set = None
    service = None
    pods = {}
    # Further objects, by their path.
    others = {}
    kinds = {
        "v1": ["ConfigMap", "PersistentVolumeClaim", "Pod", "Secret", "Service"],
        "batch/v1": ["Job"],
        "apps/v1": ["StatefulSet"],
        "policy/v1": ["PodDisruptionBudget"],
        "networking.k8s.io/v1": ["NetworkPolicy"],
    }

    def do_GET(self):
        path = self.path.split("?")[0]
        answers = {
            "/version": {"major": "1", "minor": "35", "gitVersion": "v1.35.0"},
            "/api": {"kind": "APIVersions", "versions": ["v1"]},
            "/apis": {"kind": "APIGroupList", "apiVersion": "v1", "groups": []},
            **{f"/api/v1/namespaces/{NAMESPACE}/secrets/{name}": secret for name, secret in self.secrets.items()},
            **{f"/api/v1/namespaces/{NAMESPACE}/pods/{name}": pod for name, pod in self.pods.items()},
            **self.others,
        }
        if self.service:
            answers[f"/api/v1/namespaces/{NAMESPACE}/services/corndogs"] = self.service
        if self.stateful_set:
            answers[f"/apis/apps/v1/namespaces/{NAMESPACE}/statefulsets/corndogs"] = self.stateful_set
        for version, kinds in self.kinds.items():
            plurals = {kind: re.sub("y$", "ie", kind.lower()) + "s" for kind in kinds}
            resources = [{"name": plural, "namespaced": True, "kind": kind, "verbs": ["get"]} for kind, plural in plurals.items()]
            listed = {"kind": "APIResourceList", "groupVersion": version, "resources": resources}
            if "/" in version:
                named = {"groupVersion": version, "version": version.split("/")[1]}
                group = {"name": version.split("/")[0], "versions": [named], "preferredVersion": named}
                answers["/apis"]["groups"].append(group)
                answers[f"/apis/{version}"] = listed
            else:
                answers[f"/api/{version}"] = listed
        missing = {"kind": "Status", "apiVersion": "v1", "status": "Failure", "reason": "NotFound", "code": 404}
        body = json.dumps(answers.get(path, missing)).encode()
        self.send_response(200 if path in answers else 404)
        self.send_header("Content-Type", "application/json")
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *_):
        pass


@pytest.fixture
def upgrade(monkeypatch, tmp_path):
    """Renders the chart as an upgrade of what `Kubernetes` has."""
    server = HTTPServer(("127.0.0.1", 0), Kubernetes)
    threading.Thread(target=server.serve_forever, args=[0.05], daemon=True).start()
    reached = {"name": "test", "cluster": {"server": f"http://127.0.0.1:{server.server_port}"}}
    context = {"name": "test", "context": {"cluster": "test", "user": "test"}}
    config = {"apiVersion": "v1", "kind": "Config", "clusters": [reached], "contexts": [context], "current-context": "test"}
    (tmp_path / "config").write_text(yaml.safe_dump({**config, "users": [{"name": "test", "user": {}}]}), encoding="utf-8")
    monkeypatch.setenv("KUBECONFIG", str(tmp_path / "config"))

    def rendered(values=None, fails=False):
        """Returns the objects, or the error message if the upgrade is expected to fail."""
        options = ["--namespace", NAMESPACE, "--dry-run=server", "--disable-openapi-validation", "--is-upgrade"]
        ran = helm("template", "corndogs", CHART, *options, values=values, check=False)
        assert (ran.returncode != 0) == fails, ran.stderr
        if fails:
            return ran.stderr
        docs = parse(ran.stdout)
        for doc in docs:
            doc["metadata"]["annotations"] = {**doc["metadata"].get("annotations", {}), **OWNER}
        return docs

    yield rendered
    Kubernetes.secrets, Kubernetes.stateful_set = {}, None
    Kubernetes.pods, Kubernetes.service, Kubernetes.others = {}, None, {}
    server.shutdown()
    server.server_close()


def test_an_upgrade_needs_no_more_machines_than_before(upgrade):
    def constraints():
        [found] = [doc for doc in upgrade() if doc["kind"] == "StatefulSet"]
        return found, found["spec"]["template"]["spec"]["topologySpreadConstraints"]

    first, strict = constraints()
    assert strict[0]["minDomains"] == 10
    Kubernetes.stateful_set = first
    assert constraints()[1] == strict
    del strict[0]["minDomains"]
    assert constraints()[1] == strict


def named(docs, kind, name="corndogs"):
    [found] = [doc for doc in docs if (doc["kind"], doc["metadata"]["name"]) == (kind, name)]
    return found


def install_with_claim(installed, size="10Gi", annotations=None, **spec):
    """Installs a StatefulSet with a claim template as the API server stores it."""
    spec = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": size}}, "volumeMode": "Filesystem", **spec}
    metadata = {"name": "data", **({"annotations": annotations} if annotations else {})}
    claim = {"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": metadata, "spec": spec, "status": {"phase": "Pending"}}
    installed["spec"]["volumeClaimTemplates"] = [claim]
    Kubernetes.stateful_set = installed


def test_changed_volume_settings_fail_and_name_the_procedure(upgrade):
    installed = named(upgrade(), "StatefulSet")
    for stored, wanted, change in [
        ({}, {"size": "50Gi"}, 'persistence.size from "10Gi" to "50Gi"'),
        ({}, {"size": "10G"}, 'persistence.size from "10Gi" to "10G"'),
        ({"size": "1Ti"}, {"size": "1099511627777"}, 'persistence.size from "1Ti" to "1099511627777"'),
        ({}, {"storageClassName": "fast"}, 'persistence.storageClassName from "" to "fast"'),
        ({"storageClassName": "fast"}, {}, 'persistence.storageClassName from "fast" to ""'),
        ({}, {"annotations": {"a": "b"}}, 'persistence.annotations from {} to {"a":"b"}'),
        ({"annotations": {"a": "b"}}, {}, 'persistence.annotations from {"a":"b"} to {}'),
        ({}, {"accessModes": ["ReadWriteOncePod"]}, 'persistence.accessModes from ["ReadWriteOnce"] to ["ReadWriteOncePod"]'),
    ]:
        install_with_claim(installed, **stored)
        error = upgrade({"persistence": wanted}, fails=True)
        assert change in error and "kubectl -n corndogs delete statefulset corndogs --cascade=orphan" in error
        heading = re.search(r'"([^"]+)" in statefulset/README.md', error)[1]
        assert f"\n## {heading}\n" in (STATEFULSET / "README.md").read_text(encoding="utf-8")


def test_equal_volume_sizes_upgrade_in_any_spelling(upgrade):
    installed = named(upgrade(), "StatefulSet")
    for stored, wanted in [
        ("10Gi", "10Gi"),
        ("1Gi", "1024Mi"),
        ("1536Mi", "1.5Gi"),
        ("512Gi", ".5Ti"),
        ("10Gi", "10737418240"),
        ("10G", "10000M"),
        ("10e9", "10G"),
        ("1181116006400m", "1.1Gi"),
        ("1073849198183m", "1.0001Gi"),
    ]:
        install_with_claim(installed, stored)
        upgrade({"persistence": {"size": wanted}})


def test_unchanged_volume_settings_upgrade(upgrade):
    install_with_claim(named(upgrade(), "StatefulSet"), annotations={"a": "b", "copies": "2"}, storageClassName="fast")
    wanted = {"annotations": {"a": "b", "copies": 2}, "storageClassName": "fast", "whenScaled": "Delete"}
    [claim] = named(upgrade({"persistence": wanted}), "StatefulSet")["spec"]["volumeClaimTemplates"]
    assert claim["metadata"]["annotations"] == {"a": "b", "copies": "2"}


@pytest.mark.parametrize("min_domains", [True, False])
def test_recreated_stateful_set_keeps_the_placement_of_its_orphaned_pods(upgrade, min_domains):
    before = named(upgrade({"topologySpread": {"minDomains": min_domains}}), "StatefulSet")["spec"]["template"]
    # The first pod is missing: it was evicted while no StatefulSet could recreate it.
    Kubernetes.pods = {f"corndogs-{ordinal}": {"apiVersion": "v1", "kind": "Pod", **before} for ordinal in (1, 2)}
    assert named(upgrade({"persistence": {"size": "50Gi"}}), "StatefulSet")["spec"]["template"] == before


def test_changed_cluster_ip_fails_until_the_service_is_deleted(upgrade):
    headless = {"service": {"clusterIP": "None"}}
    Kubernetes.service = named(upgrade({"service": {"clusterIP": "10.96.0.7"}}), "Service")
    upgrade()
    error = upgrade(headless, fails=True)
    assert 'service.clusterIP from "10.96.0.7" to "None"' in error and "kubectl -n corndogs delete service corndogs" in error
    Kubernetes.service = None
    Kubernetes.service = named(upgrade(headless), "Service")
    upgrade(headless)


def secrets_of(docs):
    return {doc["metadata"]["name"]: doc for doc in docs if doc["kind"] == "Secret"}


def test_credentials_are_created_once_and_outside_the_manifest(upgrade):
    Kubernetes.secrets = first = secrets_of(upgrade(TLS))
    second = secrets_of(upgrade(TLS))
    for name in ("corndogs-access", "corndogs-ca"):
        assert events(first[name]) == ["pre-install", "pre-upgrade"] and name not in second
        assert first[name]["metadata"]["annotations"]["helm.sh/hook-delete-policy"] == "before-hook-creation"
    old, new = first["corndogs-tls"], second["corndogs-tls"]
    assert old["data"]["tls.crt"] != new["data"]["tls.crt"] and old["data"]["ca.crt"] == new["data"]["ca.crt"]
    assert new["metadata"]["annotations"]["helm.sh/resource-policy"] == "keep"
    assert second["corndogs-rules"] == first["corndogs-rules"]
    Kubernetes.secrets = {}
    assert secrets_of(upgrade(TLS))["corndogs-access"]["data"] != first["corndogs-access"]["data"]


def test_deleted_token_is_generated_again_and_the_other_keys_stay(upgrade):
    Kubernetes.secrets = secrets_of(upgrade())
    data = Kubernetes.secrets["corndogs-access"]["data"]
    retired = data.pop("worker-token")
    again = secrets_of(upgrade())["corndogs-access"]
    assert events(again) and again["data"].pop("worker-token") != retired and again["data"] == data


@pytest.mark.parametrize("name", ["corndogs-access", "corndogs-ca"])
def test_upgrade_fails_if_helm_would_delete_a_secret_of_chart_0_1_0(upgrade, name):
    Kubernetes.secrets = secrets_of(upgrade(TLS))
    Kubernetes.secrets[name]["metadata"]["annotations"] = dict(OWNER)
    assert "upgrade to the chart and image of 0.7.0 first" in upgrade(TLS, fails=True)
    # That chart adds only this annotation.
    Kubernetes.secrets[name]["metadata"]["annotations"]["helm.sh/resource-policy"] = "keep"
    assert name not in secrets_of(upgrade(TLS))


def install(upgrade, values=None):
    """Applies the StatefulSet and the members of an upgrade."""
    docs = [doc for doc in upgrade(values) if not events(doc)]
    Kubernetes.stateful_set = named(docs, "StatefulSet")
    Kubernetes.others[MEMBERS] = named(docs, "ConfigMap", "corndogs-members")
    return docs


def steps(docs):
    """The containers of the pre-upgrade hooks, with one list for each hook."""
    workloads = [doc for doc in hooks(docs, "pre-upgrade") if doc["kind"] != "Secret"]
    return [[one["name"] for one in doc["spec"]["template"]["spec"]["containers"]] for doc in workloads]


def test_members_are_reconciled_after_the_check_and_only_if_they_change(upgrade):
    install(upgrade)
    assert steps(upgrade()) == steps(upgrade({"replicas": 0})) == [["check"]]
    assert steps(upgrade({"replicas": 5})) == [["check"], ["reconcile"]]
    assert steps(upgrade({"replicas": 1})) == steps(upgrade({"nodeIds": {"2": 13}})) == [["check"], ["reconcile"]]


def test_rollback_hooks_contain_no_installed_state(upgrade):
    values = {**RESTORE, "serviceAccountName": "new"}
    blind = upgrade(values)
    install(upgrade, {"replicas": 5})
    for event in ("pre-rollback", "post-rollback"):
        [job] = hooks(upgrade(values), event)
        assert [job] == hooks(blind, event) and "RESTORE" not in json.dumps(job)


def test_hooks_before_an_upgrade_use_no_account_that_it_may_create(upgrade):
    def accounts(name):
        jobs = [doc for doc in hooks(upgrade({"serviceAccountName": name, "replicas": 1}), "pre-upgrade") if doc["kind"] == "Job"]
        return {job["spec"]["template"]["spec"].get("serviceAccountName") for job in jobs}

    install(upgrade, {"serviceAccountName": "old"})
    assert (accounts("old"), accounts("new")) == ({"old"}, {None})


def test_pause_remembers_the_members_and_resumes_only_with_all_of_them(upgrade):
    before = named(install(upgrade, {"replicas": 5}), "ConfigMap", "corndogs-members")
    assert named(install(upgrade, {"replicas": 0}), "ConfigMap", "corndogs-members") == before
    assert "resume with replicas=5" in upgrade(fails=True)
    upgrade({"replicas": 5})
    assert steps(upgrade(RESTORE)) == [["check", "verify"], ["reconcile"]]


def test_upgrade_from_chart_0_1_0_fails_without_generated_secrets_too(upgrade):
    values = {"access": {"existingSecret": "own"}}
    install(upgrade, values)
    Kubernetes.stateful_set["metadata"]["labels"]["helm.sh/chart"] = "corndogs-0.1.0"
    assert "upgrade to the chart and image of 0.7.0 first" in upgrade(values, fails=True)


def test_restore_verifies_then_stops_the_nodes_once_for_each_attempt(upgrade):
    restoring = [["check", "verify"], ["placeholder"], ["reconcile"]]
    install(upgrade, {"persistence": {"whenScaled": "Delete"}})
    docs = upgrade({**RESTORE, "persistence": {"whenDeleted": "Delete"}})
    assert steps(docs) == restoring
    placeholder = named(hooks(docs, "pre-upgrade"), "StatefulSet")["spec"]
    assert placeholder["replicas"] == 0 and set(placeholder["persistentVolumeClaimRetentionPolicy"].values()) == {"Retain"}
    install(upgrade, RESTORE)
    assert steps(upgrade(RESTORE)) == steps(upgrade()) == [["check"]]
    assert steps(upgrade({"restore": {**RESTORE["restore"], "attempt": 2}})) == restoring


def test_restore_renders_no_objects_that_kustomize_rejects_as_duplicates(upgrade):
    install(upgrade, TLS)
    docs = upgrade({**TLS, **RESTORE})
    ids = [(doc["kind"], doc["metadata"].get("namespace", "default"), doc["metadata"]["name"]) for doc in docs]
    assert ["placeholder"] in steps(docs) and len(set(ids)) == len(ids)


def test_interrupted_restore_can_be_repeated_or_abandoned(upgrade):
    install(upgrade)
    Kubernetes.stateful_set = named(hooks(upgrade(RESTORE), "pre-upgrade"), "StatefulSet")
    assert steps(upgrade(RESTORE)) == [["check", "verify"], ["placeholder"], ["reconcile"]]
    assert steps(upgrade()) == [["check"], ["placeholder"]]
    Kubernetes.stateful_set = None
    assert steps(upgrade(RESTORE)) == [["check", "verify"], ["reconcile"]]


def test_restore_that_is_set_during_a_pause_is_still_pending_afterwards(upgrade):
    install(upgrade)
    install(upgrade, {**RESTORE, "replicas": 0})
    assert steps(upgrade(RESTORE)) == [["check", "verify"], ["reconcile"]]


@pytest.mark.parametrize(
    ("installed", "wanted", "reason"),
    [
        ({"persistence": {"whenDeleted": "Delete"}}, RESTORE, "would delete their volumes"),
        ({}, {**RESTORE, "hooks": {"enabled": False}}, "hooks.enabled is false"),
        ({}, {"restore": {"from": "one", "volumeClaim": "backups"}}, 'the claim "backups" does not exist'),
    ],
)
def test_unsafe_restore_is_rejected(upgrade, installed, wanted, reason):
    install(upgrade, installed)
    assert reason in upgrade(wanted, fails=True)


def test_restore_needs_a_claim_that_all_nodes_can_mount(upgrade):
    install(upgrade)
    for mode, values, fails in [
        ("ReadWriteOnce", {}, True),
        ("ReadWriteOnce", {"replicas": 1}, False),
        ("ReadWriteOnce", {"topologySpread": {"hostname": "ScheduleAnyway"}}, False),
        ("ReadOnlyMany", {}, False),
    ]:
        claim = {"apiVersion": "v1", "kind": "PersistentVolumeClaim", "spec": {"accessModes": [mode]}}
        Kubernetes.others[f"/api/v1/namespaces/{NAMESPACE}/persistentvolumeclaims/backups"] = claim
        rendered = upgrade({**values, "restore": {"from": "one", "volumeClaim": "backups"}}, fails=fails)
        assert not fails or "all nodes must mount" in rendered


@pytest.mark.parametrize("is_installed", [True, False])
def test_restore_must_include_all_volumes_of_the_old_cluster(upgrade, is_installed):
    if is_installed:
        install(upgrade)
    path = f"/api/v1/namespaces/{NAMESPACE}/persistentvolumeclaims/data-corndogs-2"
    Kubernetes.others[path] = {"apiVersion": "v1", "kind": "PersistentVolumeClaim"}
    assert "data-corndogs-2 would keep" in upgrade({**RESTORE, "replicas": 1}, fails=True)
    upgrade(RESTORE)
    del Kubernetes.others[path]
    upgrade({**RESTORE, "replicas": 1})
