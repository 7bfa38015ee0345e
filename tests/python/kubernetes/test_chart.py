"""The Helm chart, the plain manifests, the Dockerfile and the shell scripts, as far as they can be checked without a cluster."""

import base64
import functools
import json
import re
import shutil
import subprocess
import sys
from pathlib import Path

import kubernetes_validate
import pytest
import trustme
import yaml
from chart import CHART, container, documents, environment_of, events, helm, helm_program, members_of, notes, render, stateful_set
from cryptography import x509
from servers import BINARY, ROOT, environment

STATEFULSET = ROOT / "statefulset"
OLDEST, NEWEST = "1.30", kubernetes_validate.latest_version()
LABEL_LONGEST = 63
POD_HASH = "-1234567890"

EVERYTHING = {
    "replicas": 5,
    "nodeIds": {"2": 6},
    "access": {"kubernetesIssuer": "https://kubernetes.default.svc.cluster.local"},
    "image": {"repository": "registry.example/corndogs", "digest": "sha256:" + "0" * 64},
    "imagePullSecrets": [{"name": "pull"}],
    "bindAddress": "[::]",
    "options": {"snapshot-every": 1_000_000, "archive-retention": "1d"},
    "extraEnv": [{"name": "POD", "valueFrom": {"fieldRef": {"fieldPath": "metadata.name"}}}],
    "extraArgs": ["--log-level", "debug"],
    "extraVolumes": [{"name": "issuers", "secret": {"secretName": "issuers"}}],
    "extraVolumeMounts": [{"name": "issuers", "mountPath": "/issuers", "readOnly": True}],
    "extraContainers": [{"name": "logs", "image": "registry.example/logs"}],
    "extraInitContainers": [{"name": "wait", "image": "registry.example/wait"}],
    "service": {
        "type": "LoadBalancer",
        "annotations": {"a": "b"},
        "loadBalancerClass": "example.com/internal",
        "loadBalancerSourceRanges": ["192.0.2.0/24"],
    },
    "tls": {"client": {"secretName": "client", "verifyClients": True}, "peer": {"secretName": "peer"}},
    "persistence": {"storageClassName": "fast", "annotations": {"a": "b"}, "whenScaled": "Delete"},
    "updateStrategy": {"partition": 2},
    "annotations": {"reload": "true"},
    "podAnnotations": {"a": "b"},
    "podLabels": {"team": "mail"},
    "nodeSelector": {"disk": "fast"},
    "tolerations": [{"key": "disk", "operator": "Exists", "effect": "NoSchedule"}],
    "affinity": {
        "podAntiAffinity": {
            "requiredDuringSchedulingIgnoredDuringExecution": [
                {"topologyKey": "kubernetes.io/hostname", "labelSelector": {"matchLabels": {"app": "loud"}}}
            ]
        }
    },
    "priorityClassName": "high",
    "serviceAccountName": "corndogs",
    "serviceMonitor": {"enabled": True, "labels": {"release": "prometheus"}},
    "prometheusRule": {"enabled": True, "labels": {"release": "prometheus"}, "thresholds": {"waitingSeconds": 60}},
    "grafanaDashboard": {"enabled": True, "annotations": {"grafana_folder": "Tasks"}},
    "networkPolicy": {
        "operators": [{"podSelector": {"matchLabels": {"app": "backup"}}}],
        "clients": [{"namespaceSelector": {"matchLabels": {"team": "mail"}}}],
        "scrapers": [{"podSelector": {"matchLabels": {"app": "prometheus"}}}],
    },
}
BARE = {
    "replicas": 1,
    "preStopSleepSeconds": 0,
    "podDisruptionBudget": {"enabled": False},
    "topologySpread": {"hostname": "", "zone": ""},
    "service": {"clusterIP": "None"},
}
VALUE_SETS = {
    "default": {},
    "everything": EVERYTHING,
    "bare": BARE,
    "own CA": {"tls": {"certificates": "chart", "names": ["tasks.example.org"]}},
    "cert-manager": {"tls": {"certificates": "cert-manager"}},
    "backups": {
        "tls": {"certificates": "chart"},
        "backup": {"to": "s3://backups/corndogs", "secretName": "bucket", "env": [{"name": "AWS_REGION", "value": "eu-central-1"}]},
    },
    "backups on a volume": {"backup": {"volumeClaim": "backups", "serviceAccountName": "backup"}},
    "restore": {"backup": {"to": "s3://backups/corndogs", "secretName": "bucket"}, "restore": {"from": "s3://backups/corndogs/one"}},
    "restore from a volume": {"restore": {"from": "one", "volumeClaim": "backups"}, "electionTimeout": "2s"},
    "paused": {"replicas": 0},
    "settings": {"settings": {"queue": {"mail": {"max-attempts": 10}}}, "applySettings": {"prune": True}},
}
# Kubernetes itself doesn't know them.
FROM_OPERATORS = ("ServiceMonitor", "PrometheusRule", "Certificate", "Issuer")


@pytest.fixture(scope="module", params=VALUE_SETS)
def values(request):
    return VALUE_SETS[request.param]


@pytest.fixture(scope="module")
def docs(values):
    return documents(values)


def test_helm_finds_no_fault(values):
    assert "0 chart(s) failed" in helm("lint", "--strict", CHART, values=values).stdout


@functools.cache
def validate_once(doc_json):
    """Most objects are the same for all values, and each validation loads the whole schema."""
    for version in (OLDEST, NEWEST):
        kubernetes_validate.validate(json.loads(doc_json), version, strict=True)


def test_kubernetes_knows_every_field(values, docs):
    for (kind, _), doc in docs.items():
        if kind not in FROM_OPERATORS:
            validate_once(json.dumps(doc))
    more = {"": 0, "chart": 1, "cert-manager": 4}[values.get("tls", {}).get("certificates", "")]
    more += 2 if "backup" in values else 0
    more += 1 if "settings" in values else 0
    manifest = [doc for doc in docs.values() if not events(doc)]
    assert len(manifest) == {0: 7, 1: 6, 3: 7, 5: 10}[stateful_set(docs)["spec"]["replicas"]] + more


def test_every_name_is_short_enough(values):
    for release, override in [("r" * 53, ""), ("mail", "f" * 63)]:
        docs = documents({**values, "fullnameOverride": override}, release=release, namespace="n" * 63)
        for _, name in docs:
            assert len(name) <= LABEL_LONGEST, name
        name = stateful_set(docs)["metadata"]["name"]
        assert len(name + POD_HASH) <= LABEL_LONGEST, name
        for address in members_of(docs).values() if values.get("replicas") != 0 else []:
            host = address.split(":")[0]
            assert len(host) <= 253 and all(len(label) <= LABEL_LONGEST for label in host.split(".")), host


def test_members_are_the_pods_by_their_stable_names():
    for release, fullname in [("corndogs", "corndogs"), ("mail", "mail-corndogs"), ("my-corndogs", "my-corndogs")]:
        docs = documents(release=release, namespace="team")
        assert stateful_set(docs)["metadata"]["name"] == fullname
        peers = stateful_set(docs)["spec"]["serviceName"]
        headless = docs["Service", peers]["spec"]
        assert (headless["clusterIP"], headless["publishNotReadyAddresses"]) == ("None", True)
        assert members_of(docs) == {
            ordinal + 1: f"{fullname}-{ordinal}.{peers}.team.svc.cluster.local:5090" for ordinal in range(3)
        }
        assert environment_of(docs)["CORNDOGS_NODE_ID"] == "auto"


def test_a_replaced_pod_gets_another_id():
    docs = documents({"nodeIds": {"2": 4}, "clusterDomain": "example.org"})
    suffix = "corndogs-peers.corndogs.svc.example.org:5090"
    assert members_of(docs) == {1: f"corndogs-0.{suffix}", 2: f"corndogs-1.{suffix}", 4: f"corndogs-2.{suffix}"}
    set_on_the_command_line = helm("template", "corndogs", CHART, "--set", "nodeIds.2=4", "--set", "replicas=3").stdout
    assert "4=corndogs-2." in set_on_the_command_line


def test_an_id_is_given_once():
    for node_ids, replicas in [({"2": 2}, 3), ({"2": 4}, 4), ({"0": 9, "1": 9}, 3)]:
        ran = render({"nodeIds": node_ids, "replicas": replicas}, check=False)
        assert ran.returncode != 0 and "node id" in ran.stderr, ran
    assert 5 in members_of(documents({"nodeIds": {"2": 4, "3": 5}, "replicas": 4}))


@pytest.mark.parametrize(
    ("wrong", "word"),
    [
        ({"replica": 3}, "replica"),
        ({"replicas": -1}, "replicas"),
        ({"electionTimeout": 2}, "electionTimeout"),
        ({"restore": {"from": "one"}}, "restore.volumeClaim"),
        ({"restore": {"attempt": 0}}, "attempt"),
        ({"options": {"restore-from": "one"}}, "restore-from"),
        ({"nodeIds": {"corndogs-2": 4}}, "corndogs-2"),
        ({"nodeIds": {"2": 0}}, "nodeIds"),
        ({"options": {"node-id": 3}}, "node-id"),
        ({"options": {"SNAPSHOT_EVERY": 3}}, "SNAPSHOT_EVERY"),
        ({"service": {"type": "ExternalName"}}, "service"),
        ({"persistence": {"accessModes": ["ReadWriteMany"]}}, "accessModes"),
        ({"persistence": {"size": "10GB"}}, "persistence.size"),
        ({"image": {"digest": "latest"}}, "digest"),
        ({"tls": {"client": {"secret": "x"}}}, "secret"),
        ({"tls": {"certificates": "chart", "client": {"secretName": "x"}}}, "tls.client.secretName"),
        ({"options": {"access": "x"}}, "access"),
        ({"access": {"existingSecret": "x", "rules": "[anybody]"}}, "access.toml"),
    ],
)
def test_wrong_values_are_refused(wrong, word):
    ran = render(wrong, check=False)
    assert ran.returncode != 0 and word in ran.stderr, ran


def test_the_schema_knows_every_value():
    schema = json.loads((CHART / "values.schema.json").read_text(encoding="utf-8"))
    values = yaml.safe_load((CHART / "values.yaml").read_text(encoding="utf-8"))
    assert set(schema["properties"]) - {"global", "enabled"} == set(values)


@pytest.mark.parametrize("enabled", [True, False])
def test_parent_chart_can_enable_and_disable_the_subchart(tmp_path, enabled):
    shutil.copytree(CHART, tmp_path / "charts" / "corndogs")
    dependency = {"name": "corndogs", "version": "*", "condition": "corndogs.enabled"}
    parent = {"apiVersion": "v2", "name": "shop", "version": "1.0.0", "dependencies": [dependency]}
    (tmp_path / "Chart.yaml").write_text(yaml.safe_dump(parent), encoding="utf-8")
    rendered = helm("template", "shop", tmp_path, values={"global": {"team": "mail"}, "corndogs": {"enabled": enabled}}).stdout
    assert ("kind: StatefulSet" in rendered) == enabled


def test_pods_are_locked_down(docs):
    pod = stateful_set(docs)["spec"]["template"]["spec"]
    assert pod["automountServiceAccountToken"] is False
    assert pod["securityContext"]["runAsNonRoot"] is True
    assert pod["securityContext"]["seccompProfile"] == {"type": "RuntimeDefault"}
    context = container(docs)["securityContext"]
    assert (context["readOnlyRootFilesystem"], context["allowPrivilegeEscalation"]) == (True, False)
    assert context["capabilities"] == {"drop": ["ALL"]}
    # Only the volume is writable.
    writable = [mount["mountPath"] for mount in container(docs)["volumeMounts"] if not mount.get("readOnly")]
    assert writable == ["/data"]


def pod_specs(node):
    """Yields every pod spec in a manifest, at any depth."""
    if isinstance(node, dict) and "containers" in node:
        yield node
    elif isinstance(node, dict | list):
        for child in node.values() if isinstance(node, dict) else node:
            yield from pod_specs(child)


def each_pod():
    """Yields the source and spec of each pod in the chart and in the plain manifests."""
    sources = {name: list(documents(VALUE_SETS[name]).values()) for name in ("default", "backups", "backups on a volume", "restore from a volume", "settings")}
    for file in [*STATEFULSET.glob("*.yaml"), *STATEFULSET.glob("manifests/*.yaml")]:
        sources[file.name] = list(yaml.safe_load_all(file.read_text(encoding="utf-8")))
    for source, docs in sources.items():
        for pod in pod_specs(docs):
            yield source, pod


@pytest.fixture(scope="module")
def all_pods():
    return list(each_pod())


def test_every_pod_passes_pod_security_restricted(all_pods):
    """See https://kubernetes.io/docs/concepts/security/pod-security-standards/. Fields that need no check must be absent."""
    volume_types = {"configMap", "csi", "downwardAPI", "emptyDir", "ephemeral", "persistentVolumeClaim", "projected", "secret"}
    harmless = {"runAsGroup", "fsGroup", "fsGroupChangePolicy", "readOnlyRootFilesystem"}
    required = {
        "runAsNonRoot": True,
        "allowPrivilegeEscalation": False,
        "capabilities": {"drop": ["ALL"]},
        "seccompProfile": {"type": "RuntimeDefault"},
    }
    assert {"default", "backups", "statefulset.yaml", "workers.yaml"} <= {source for source, _ in all_pods}
    for source, pod in all_pods:
        assert not {"hostNetwork", "hostPID", "hostIPC"} & set(pod), source
        assert all(set(volume) - {"name"} <= volume_types for volume in pod.get("volumes", [])), source
        for one in pod.get("initContainers", []) + pod["containers"]:
            context = {**pod.get("securityContext", {}), **one.get("securityContext", {})}
            assert context.pop("runAsUser", None) != 0, source
            assert {field: value for field, value in context.items() if field not in harmless} == required, (source, one["name"])
            assert not any("hostPort" in port for port in one.get("ports", [])), source


def test_no_volume_is_mounted_over_the_binary(all_pods):
    paths = re.findall(r"mountPath: ([^\s,}]+)", (STATEFULSET / "README.md").read_text(encoding="utf-8"))
    paths += [mount["mountPath"] for _, pod in all_pods for one in pod["containers"] for mount in one["volumeMounts"]]
    assert paths and not [path for path in paths if Path(path).is_relative_to("/corndogs")]


def test_the_cluster_can_start_and_lose_a_node():
    docs = documents()
    spec = stateful_set(docs)["spec"]
    assert spec["podManagementPolicy"] == "Parallel"
    assert spec["persistentVolumeClaimRetentionPolicy"] == {"whenDeleted": "Retain", "whenScaled": "Retain"}
    probes = {name: container(docs)[name] for name in ("startupProbe", "livenessProbe", "readinessProbe")}
    assert [probe["httpGet"]["path"] for probe in probes.values()] == ["/livez", "/livez", "/readyz"]
    assert probes["startupProbe"]["periodSeconds"] * probes["startupProbe"]["failureThreshold"] >= 600
    # The grace period includes the sleep, and calls in flight may take ten seconds.
    sleep = container(docs)["lifecycle"]["preStop"]["sleep"]["seconds"]
    assert spec["template"]["spec"]["terminationGracePeriodSeconds"] >= sleep + 30
    assert docs["PodDisruptionBudget", "corndogs"]["spec"]["maxUnavailable"] == 1
    spread = spec["template"]["spec"]["topologySpreadConstraints"]
    assert {constraint["topologyKey"]: constraint["whenUnsatisfiable"] for constraint in spread} == {
        "kubernetes.io/hostname": "DoNotSchedule",
        "topology.kubernetes.io/zone": "ScheduleAnyway",
    }


def test_the_notes_say_what_comes_next():
    lines = dict(line.split(":", 1) for line in notes())
    assert list(lines) == ["Ready", "Pending", "Submit", "Inspect", "Workers", "Test", "Production"]
    assert "topologySpread.hostname=ScheduleAnyway" in lines["Pending"] and notes({"replicas": 0})[0].startswith("Paused:")
    assert "task submit" in lines["Submit"] and "corndogs.corndogs.svc:5080" in lines["Workers"]
    assert all(todo in lines["Production"] for todo in ("tls.certificates", "/metrics", "backups"))
    assert "nodes" not in lines["Production"] and "(replicas=3)" in notes({"replicas": 4})[-1]
    assert "tls.certificates" not in notes({"tls": {"certificates": "chart"}})[-1]


def test_pods_take_further_parts():
    docs = documents(EVERYTHING)
    pod = stateful_set(docs)["spec"]["template"]["spec"]
    assert [one["name"] for one in pod["containers"]] == ["corndogs", "logs"]
    assert [one["name"] for one in pod["initContainers"]] == ["wait"]
    [mount] = EVERYTHING["extraVolumeMounts"]
    assert mount in container(docs)["volumeMounts"] and mount["name"] in {volume["name"] for volume in pod["volumes"]}
    assert stateful_set(docs)["metadata"]["annotations"] == {"reload": "true"}
    assert stateful_set(docs)["spec"]["updateStrategy"]["rollingUpdate"] == {"partition": 2}


def test_selectors_fit_the_pods(docs):
    labels = stateful_set(docs)["spec"]["template"]["metadata"]["labels"].items()
    for (kind, _), doc in docs.items():
        if kind in ("Secret", "ConfigMap", "PrometheusRule", "Certificate", "Issuer", "CronJob", "Job", "Pod"):
            continue
        spec = doc["spec"]
        selector = {"Service": spec.get("selector"), "NetworkPolicy": spec.get("podSelector")}.get(kind, spec.get("selector"))
        selector = selector.get("matchLabels", selector)
        if kind == "ServiceMonitor":
            services = [doc for (kind, _), doc in docs.items() if kind == "Service"]
            chosen = [doc for doc in services if selector.items() <= doc["metadata"]["labels"].items()]
            assert [doc["spec"]["clusterIP"] for doc in chosen] == ["None"]
        else:
            assert selector.items() <= labels, (kind, selector)
        ports = {port["name"] for port in container(docs)["ports"]}
        if kind == "Service":
            assert {port["targetPort"] for port in spec["ports"]} <= ports


@functools.cache
def known_variables():
    helps = [subprocess.check_output([BINARY, *command, "--help"], text=True, env=environment()) for command in ([], ["run"])]
    return set(re.findall(r"CORNDOGS_[A-Z_]+", "".join(helps)))


def test_every_variable_is_an_option_of_the_program(docs):
    ours = {name for name in environment_of(docs) if name.startswith("CORNDOGS_")}
    assert ours <= known_variables() and "CORNDOGS_MEMBERS" in ours


def test_tls_files_are_where_the_options_say():
    docs = documents(EVERYTHING)
    variables = environment_of(docs)
    mounts = {mount["mountPath"]: mount["name"] for mount in container(docs)["volumeMounts"]}
    volumes = stateful_set(docs)["spec"]["template"]["spec"]["volumes"]
    secrets = {volume["name"]: volume["secret"]["secretName"] for volume in volumes if "secret" in volume}
    files = {name: Path(value) for name, value in variables.items() if "TLS" in name}
    assert {(name, secrets[mounts[str(file.parent)]], file.name) for name, file in files.items()} == {
        ("CORNDOGS_TLS_CERT", "client", "tls.crt"),
        ("CORNDOGS_TLS_KEY", "client", "tls.key"),
        ("CORNDOGS_TLS_CLIENT_CA", "client", "ca.crt"),
        ("CORNDOGS_PEER_TLS_CERT", "peer", "tls.crt"),
        ("CORNDOGS_PEER_TLS_KEY", "peer", "tls.key"),
        ("CORNDOGS_PEER_TLS_CA", "peer", "ca.crt"),
    }
    only_peers = environment_of(documents({"tls": {"peer": {"secretName": "peer"}}}))
    assert {name for name in only_peers if "TLS" in name} == {name for name in files if "PEER" in name}


def test_http_port_serves_other_pods_only_probes_and_metrics_unless_an_option_opens_it():
    assert environment_of(documents())["CORNDOGS_REMOTE_DASHBOARD"] == "false"
    opened = container(documents({"options": {"remote-dashboard": True}}))["env"]
    assert [one["value"] for one in opened if one["name"] == "CORNDOGS_REMOTE_DASHBOARD"] == ["true"]


def test_cluster_is_named_after_its_release_unless_an_option_names_it():
    variables = environment_of(documents(release="jobs", namespace="staging"))
    assert variables["CORNDOGS_CLUSTER_NAME"] == "staging/jobs"
    # An image rejects unknown options in this variable.
    assert "cluster-name" not in variables["CORNDOGS_DEFAULTS"]
    assert len(environment_of(documents(namespace="n" * 63))["CORNDOGS_CLUSTER_NAME"]) <= 64
    named = container(documents({"options": {"cluster-name": "eu"}}))["env"]
    assert [one["value"] for one in named if one["name"] == "CORNDOGS_CLUSTER_NAME"] == ["eu"]


def test_webhook_comes_from_a_mounted_secret():
    docs = documents({"notifications": {"secretName": "slack", "format": "teams", "signed": True, "dashboardUrl": "https://jobs"}})
    variables = environment_of(docs)
    [volume] = [one for one in stateful_set(docs)["spec"]["template"]["spec"]["volumes"] if one.get("secret", {}).get("secretName") == "slack"]
    [path] = [one["mountPath"] for one in container(docs)["volumeMounts"] if one["name"] == volume["name"]]
    names = ["CORNDOGS_NOTIFY_URL_FILE", "CORNDOGS_NOTIFY_SECRET_FILE", "CORNDOGS_DASHBOARD_URL"]
    assert [variables[name] for name in names] == [f"{path}/url", f"{path}/signing-key", "https://jobs"]
    assert variables["CORNDOGS_NOTIFY_FORMAT"] == "teams"


def test_backups_reach_the_admin_port_and_are_no_nodes():
    docs = documents(VALUE_SETS["backups"])
    job = docs["CronJob", "corndogs-backup"]["spec"]["jobTemplate"]["spec"]["template"]
    labels = job["metadata"]["labels"].items()
    for (kind, _), doc in docs.items():
        if kind == "Service":
            assert not doc["spec"]["selector"].items() <= labels
    let_in = {
        rule["ports"][0]["port"]: [peer["podSelector"]["matchLabels"].items() for peer in rule.get("from", [])]
        for rule in docs["NetworkPolicy", "corndogs"]["spec"]["ingress"]
    }
    assert [port for port, pods in let_in.items() if any(pod <= labels for pod in pods)] == ["admin"]
    # Kubernetes adds up to 11 characters to a CronJob's name.
    names = [name for kind, name in documents({**VALUE_SETS["backups"], "fullnameOverride": "f" * 63}) if kind == "CronJob"]
    assert len(names[0]) <= 52


def decoded(secret):
    return {key: base64.b64decode(value).decode() for key, value in secret["data"].items()}


def test_kubernetes_issuer_refers_to_mounted_files_and_accepts_claims(tmp_path):
    issuer = "https://oidc.eks.example/id/1"
    caller = f'[[caller]]\nname = "mail"\nclaims = [{{ iss = "{issuer}", sub = "a" }}]\nmay = []'
    docs = documents({"access": {"kubernetesIssuer": issuer, "rules": caller}})
    [mount] = [each for each in container(docs)["volumeMounts"] if each["name"] == "kubernetes-issuer"]
    files = {**decoded(docs["Secret", "corndogs-access"]), **decoded(docs["Secret", "corndogs-rules"])}
    files |= {"token": "token", "ca.crt": trustme.CA().cert_pem.bytes().decode()}
    for name, content in files.items():
        (tmp_path / name).write_text(content.replace(f'"{mount["mountPath"]}/', '"'), encoding="utf-8")
    subprocess.run([BINARY, "access", "check", tmp_path / "rules.toml"], check=True, env=environment())
    assert "serviceAccountToken" not in str(stateful_set(documents()))


def test_the_access_file_knows_the_tokens(tmp_path):
    docs = documents({"access": {"rules": '[anybody]\nmay = [{ roles = ["look"], queues = ["*"] }]'}})
    secret, rules = decoded(docs["Secret", "corndogs-access"]), decoded(docs["Secret", "corndogs-rules"])
    for name, content in {**secret, **rules}.items():
        (tmp_path / name).write_text(content, encoding="utf-8")
    subprocess.run([BINARY, "access", "check", tmp_path / Path(environment_of(docs)["CORNDOGS_ACCESS"]).name], check=True, env=environment())
    for name in ("operator", "worker"):
        assert f'name = "{name}"\ntoken_files = ["{name}-token"]' in rules["rules.toml"]
    assert "[anybody]" in rules["rules.toml"] and len(secret["cluster-secret"]) >= 32
    assert environment_of(documents({"access": {"existingSecret": "own"}}))["CORNDOGS_ACCESS"] == "/access/access.toml"
    # `corndogs access init` makes the same for a secret of one's own.
    subprocess.run([BINARY, "access", "init", tmp_path / "own"], check=True, env=environment())
    assert {file.name for file in (tmp_path / "own").iterdir()} == {*secret, "access.toml"}
    subprocess.run([BINARY, "access", "check", tmp_path / "own" / "access.toml"], check=True, env=environment())


def test_the_charts_certificate_has_all_names():
    secret = decoded(documents(VALUE_SETS["own CA"])["Secret", "corndogs-tls"])
    certificate, authority = [x509.load_pem_x509_certificate(secret[key].encode()) for key in ("tls.crt", "ca.crt")]
    certificate.verify_directly_issued_by(authority)
    names = certificate.extensions.get_extension_for_class(x509.SubjectAlternativeName).value
    names = names.get_values_for_type(x509.DNSName)
    wanted = {"tasks.example.org", "localhost", "corndogs.corndogs.svc", "*.corndogs-peers.corndogs.svc.cluster.local"}
    assert wanted <= set(names)


def test_options_become_variables():
    variables = environment_of(documents(EVERYTHING))
    assert variables["CORNDOGS_SNAPSHOT_EVERY"] == "1000000"
    assert variables["CORNDOGS_ARCHIVE_RETENTION"] == "1d"
    assert variables["CORNDOGS_LISTEN"] == "[::]:5080"


def test_the_plain_manifests_are_the_chart_with_its_defaults(tmp_path):
    subprocess.run([STATEFULSET / "render.sh", tmp_path], check=True, env=environment(HELM=helm_program()))
    fresh, kept = [
        {file.name: file.read_text(encoding="utf-8") for file in (home / "manifests").iterdir()} for home in (tmp_path, STATEFULSET)
    ]
    assert kept == fresh, "run statefulset/render.sh"
    rules = [(home / "prometheus-rules.yaml").read_text(encoding="utf-8") for home in (tmp_path, STATEFULSET)]
    assert rules[0] == rules[1], "run statefulset/render.sh"
    for text in kept.values():
        kubernetes_validate.validate(yaml.safe_load(text), OLDEST, strict=True)
        assert "helm.sh/hook" not in text


def dockerfile():
    return (STATEFULSET / "Dockerfile").read_text(encoding="utf-8")


def test_the_image_is_what_the_chart_expects():
    docs = documents()
    pod = stateful_set(docs)["spec"]["template"]["spec"]["securityContext"]
    assert f"USER {pod['runAsUser']}:{pod['runAsGroup']}" in dockerfile()
    assert 'ENTRYPOINT ["/corndogs"]' in dockerfile() and "command" not in container(docs)
    for port in container(docs)["ports"]:
        assert re.search(rf"^EXPOSE .*\b{port['containerPort']}\b", dockerfile(), re.MULTILINE)
    assert "VOLUME /data" in dockerfile() and environment_of(docs)["CORNDOGS_DATA_DIR"] == "/data"
    version = re.search(r'^version = "(.*)"', (ROOT / "Cargo.toml").read_text(encoding="utf-8"), re.MULTILINE)[1]
    assert container(docs)["image"] == f"corndogs:{version}"


def test_image_starts_only_with_an_access_file_or_the_documented_variable():
    [defaults] = re.findall(r'^ENV CORNDOGS_DEFAULTS="(.*)"$', dockerfile(), re.MULTILINE)
    guide = (ROOT / "docs" / "operations" / "install.md").read_text(encoding="utf-8")
    documented = dict(re.findall(r"^docker run .* -e (\w+)=(\S+)", guide, re.MULTILINE))

    def check(**variables):
        variables = environment(CORNDOGS_DEFAULTS=defaults, **variables)
        return subprocess.run([BINARY, "run", "--check"], env=variables, capture_output=True, text=True, check=False)

    refused = check()
    assert refused.returncode == 2 and "CORNDOGS_ACCESS" in refused.stderr and "CORNDOGS_INSECURE_CLIENTS" in refused.stderr
    assert check(**documented).returncode == 0


def test_the_image_gets_all_that_cargo_needs():
    """The Docker build gets all tracked files of these directories, and cargo needs no others."""
    sent = set(re.findall(r"^!(\S+)", (ROOT / ".dockerignore").read_text(encoding="utf-8"), re.MULTILINE))
    assert all((ROOT / name).exists() for name in sent)
    manifest = (ROOT / "Cargo.toml").read_text(encoding="utf-8")
    needed = {"Cargo.toml", "Cargo.lock", "src", "proto"} | ({"benches"} if "[[bench]]" in manifest else set())
    members = re.findall(r'"([^"]+)"', re.search(r"^members = \[(.*)\]$", manifest, re.MULTILINE)[1])
    needed |= {member.removesuffix("/*") for member in members}
    assert needed <= sent


def test_hadolint_finds_no_fault():
    hadolint = Path(sys.executable).with_name("hadolint")
    ran = subprocess.run([hadolint, STATEFULSET / "Dockerfile"], capture_output=True, text=True, check=False)
    assert (ran.returncode, ran.stdout) == (0, ""), ran
