"""The pod that makes backups has what the nodes' pods have, and nobody forgets to ask whether it needs a new value."""

import json
import subprocess

import pytest
import yaml
from chart import CHART, container, documents, environment_of, render, stateful_set
from prometheus import PROMTOOL

BACKUP = {"backup": {"to": "s3://backups/corndogs"}}
VOLUME = {"name": "ca", "configMap": {"name": "private-ca"}}
AFFINITY = {
    "nodeAffinity": {
        "requiredDuringSchedulingIgnoredDuringExecution": {
            "nodeSelectorTerms": [{"matchExpressions": [{"key": "pool", "operator": "In", "values": ["tasks"]}]}]
        }
    }
}
# Values that a pod can have, each with a mark that must be found in the job's pod.
REACH = {
    "image": ({"repository": "registry.example/mark"}, "registry.example/mark"),
    "imagePullSecrets": ([{"name": "mark"}], '{"name": "mark"}'),
    "extraEnv": ([{"name": "HTTPS_PROXY", "value": "http://mark"}], '{"name": "HTTPS_PROXY", "value": "http://mark"}'),
    "extraVolumes": ([VOLUME], json.dumps(VOLUME, sort_keys=True)),
    "podAnnotations": ({"mark": "1"}, '"annotations": {"mark": "1"}'),
    "podLabels": ({"mark": "1"}, '"mark": "1"'),
    "nodeSelector": ({"mark": "1"}, '"nodeSelector": {"mark": "1"}'),
    "tolerations": ([{"key": "mark", "operator": "Exists"}], '"tolerations": [{"key": "mark", "operator": "Exists"}]'),
    "affinity": (AFFINITY, json.dumps(AFFINITY, sort_keys=True)),
    "priorityClassName": ("mark", '"priorityClassName": "mark"'),
    "serviceAccountName": ("mark", '"serviceAccountName": "mark"'),
    "podSecurityContext": ({"runAsUser": 4321}, '"runAsUser": 4321'),
    "securityContext": ({"runAsUser": 4321}, '"runAsUser": 4321'),
    "clusterDomain": ("mark.example", "svc.mark.example"),
    "ports": ({"admin": 4321}, ":4321"),
    "access": ({"existingSecret": "mark"}, '"secretName": "mark"'),
    "tls": ({"client": {"secretName": "mark", "verifyClients": True}}, '"secretName": "mark"'),
    "fullnameOverride": ("mark", "mark-admin"),
    "nameOverride": ("mark", "mark-backup"),
    "extraVolumeMounts": ([{"name": "ca", "mountPath": "/mark"}], '"mountPath": "/mark"'),
}
# Values that are for the nodes alone, or for no pod.
OTHERS = {
    "options, extraArgs, bindAddress, nodeIds, autoJoin, autoReplace, electionTimeout, restore, notifications": "options of the server",
    "extraContainers, extraInitContainers": "they would never end, or need the data's volume: `backup.pod` takes what a backup needs",
    "startupProbe, livenessProbe, readinessProbe, preStopSleepSeconds, terminationGracePeriodSeconds": "nobody calls a backup",
    "resources": "`backup.resources`",
    "topologySpread": "spreads the nodes over machines",
    "replicas, persistence, minReadySeconds, updateStrategy, podDisruptionBudget, annotations": "of the StatefulSet",
    "service, serviceMonitor, prometheusRule, grafanaDashboard, networkPolicy, hooks, test, pushWorkers, settings, applySettings": "of other objects",
    "backup": "the job's own",
}


def job_of(values):
    docs = documents({**values, **{"backup": {**BACKUP["backup"], **values.get("backup", {})}}})
    [job] = [doc for (kind, _), doc in docs.items() if kind == "CronJob"]
    return job["spec"]["jobTemplate"]["spec"]["template"]


def test_each_value_of_the_chart_reaches_backups_or_is_not_for_them():
    values = yaml.safe_load((CHART / "values.yaml").read_text(encoding="utf-8"))
    assert set(REACH) | set(", ".join(OTHERS).split(", ")) == set(values)


@pytest.mark.parametrize("name", REACH)
def test_backups_get(name):
    value, mark = REACH[name]
    more = {"extraVolumes": [VOLUME]} if name == "extraVolumeMounts" else {}
    assert mark in json.dumps(job_of({name: value, **more}), sort_keys=True)


def test_backups_get_each_field_of_the_pods():
    """Fields that a template may get some day, too."""
    values = {name: value for name, (value, _) in REACH.items()}
    pod, job = stateful_set(documents(values))["spec"]["template"], job_of(values)
    of_nodes = {"terminationGracePeriodSeconds", "topologySpreadConstraints"}
    assert set(pod["spec"]) - of_nodes <= set(job["spec"])
    assert set(pod["metadata"]) <= set(job["metadata"])
    of_nodes = {"ports", "startupProbe", "livenessProbe", "readinessProbe", "lifecycle"}
    assert set(pod["spec"]["containers"][0]) - of_nodes <= set(job["spec"]["containers"][0])


def test_backups_may_differ():
    common = {
        "affinity": AFFINITY,
        "podLabels": {"team": "mail", "cost": "1"},
        "extraEnv": [{"name": "SSL_CERT_FILE", "value": "/nodes"}, {"name": "CORNDOGS_ADDRESS", "value": "nodes"}],
        # Only nodes have this volume.
        "extraVolumeMounts": [{"name": "data", "mountPath": "/twice"}],
    }
    key = {"name": "google", "secret": {"secretName": "google"}}
    own = {
        "pod": {"affinity": {}, "priorityClassName": "low", "hostAliases": [{"ip": "192.0.2.1", "hostnames": ["minio"]}]},
        "podLabels": {"cost": "2"},
        "env": [{"name": "SSL_CERT_FILE", "value": "/own"}],
        "extraVolumes": [key],
        "extraVolumeMounts": [{"name": "google", "mountPath": "/google", "readOnly": True}],
    }
    job = job_of({**common, "backup": own})
    pod = job["spec"]
    assert "affinity" not in pod and pod["priorityClassName"] == "low" and pod["hostAliases"]
    assert (job["metadata"]["labels"]["team"], job["metadata"]["labels"]["cost"]) == ("mail", "2")
    [backup] = pod["containers"]
    variables = [entry["name"] for entry in backup["env"]]
    assert len(variables) == len(set(variables))
    values = {entry["name"]: entry["value"] for entry in backup["env"]}
    assert values["SSL_CERT_FILE"] == "/own" and "-admin." in values["CORNDOGS_ADDRESS"]
    assert key in pod["volumes"] and {mount["name"] for mount in backup["volumeMounts"]} == {"access", "google"}


def test_numbers_and_switches_are_taken_as_text():
    docs = documents(
        {
            "options": {"as-original": True, "snapshot-every": 2_000_000, "default-timeout": -1},
            "extraEnv": [{"name": "RUST_BACKTRACE", "value": 1}],
            "extraArgs": ["--max-payload", 1_048_576],
            "podAnnotations": {"prometheus.io/scrape": True, "prometheus.io/port": 8080},
            "nodeSelector": {"ssd": True},
        }
    )
    values = environment_of(docs)
    assert (values["CORNDOGS_AS_ORIGINAL"], values["CORNDOGS_SNAPSHOT_EVERY"]) == ("true", "2000000")
    assert (values["CORNDOGS_DEFAULT_TIMEOUT"], values["RUST_BACKTRACE"]) == ("-1", "1")
    assert container(docs)["args"] == ["run", "--max-payload", "1048576"]
    pod = stateful_set(docs)["spec"]["template"]
    assert pod["metadata"]["annotations"] == {"prometheus.io/scrape": "true", "prometheus.io/port": "8080"}
    assert pod["spec"]["nodeSelector"] == {"ssd": "true"}


def test_what_the_chart_sets_by_itself_is_a_default():
    names = "access admin-listen cluster-secret data-dir http-listen listen log-format"
    for values, wanted in (
        ({}, names),
        ({"options": {"log-format": "human"}}, names.removesuffix(" log-format")),
        ({"extraEnv": [{"name": "CORNDOGS_DATA_DIR", "value": "/big"}]}, names.replace("data-dir", "data-dir=/data")),
    ):
        variables = container(documents(values))["env"]
        assert len(variables) == len({entry["name"] for entry in variables})
        assert {entry["name"]: entry.get("value") for entry in variables}["CORNDOGS_DEFAULTS"] == wanted


def test_a_chart_that_is_only_rendered_stays_the_same():
    """As with Argo CD, which renders it again for each look, and can't see what runs."""
    values = {"access": {"existingSecret": "mine"}, "tls": {"certificates": "existing"}, **BACKUP}
    assert render(values).stdout == render(values).stdout
    for is_strict in (True, False):
        docs = documents({**values, "topologySpread": {"minDomains": is_strict}})
        spread = stateful_set(docs)["spec"]["template"]["spec"]["topologySpreadConstraints"]
        assert ("minDomains" in spread[0]) == is_strict
    made = documents({"tls": {"certificates": "chart"}})
    assert ("Secret", "corndogs-tls") in made and ("Secret", "corndogs-tls") not in docs
    existing = documents({"tls": {"certificates": "existing"}})
    assert container(existing) == container(made)


@pytest.mark.skipif(PROMTOOL is None, reason="there is no Prometheus here")
def test_an_alert_tells_that_there_never_was_a_backup(tmp_path):
    rule = documents({**BACKUP, "prometheusRule": {"enabled": True}})["PrometheusRule", "corndogs"]
    (tmp_path / "rules.yaml").write_text(yaml.safe_dump(rule["spec"]), encoding="utf-8")
    labels = 'namespace="corndogs",job="c",pod="corndogs-0"'
    without = {"series": f"corndogs_ready{{{labels}}}", "values": "1x2400"}
    backup = {"series": f"corndogs_last_backup_timestamp_seconds{{{labels}}}", "values": "_x1790 107400x600"}
    other = {"series": 'corndogs_ready{namespace="other",job="o",pod="corndogs-0"}', "values": "1x2400"}
    told = {"severity": "warning", "namespace": "corndogs", "job": "c"}

    def alerts(minutes, *found):
        return {"eval_time": f"{minutes}m", "alertname": "CorndogsBackupIsOld", "exp_alerts": [{"exp_labels": one} for one in found]}

    tests = [
        {"interval": "1m", "input_series": [without, other], "alert_rule_test": [alerts(1790), alerts(1810, told)]},
        {"interval": "1m", "input_series": [without, backup], "alert_rule_test": [alerts(1810)]},
    ]
    annotations = rule["spec"]["groups"][0]["rules"]
    [annotations] = [one["annotations"] for one in annotations if one.get("alert") == "CorndogsBackupIsOld"]
    summary = "c has had no backup for 1d 6h 0m 0s."
    tests[0]["alert_rule_test"][1]["exp_alerts"][0]["exp_annotations"] = {**annotations, "summary": summary}
    text = {"rule_files": ["rules.yaml"], "evaluation_interval": "1m", "tests": tests}
    (tmp_path / "test.yaml").write_text(yaml.safe_dump(text), encoding="utf-8")
    ran = subprocess.run([PROMTOOL, "test", "rules", tmp_path / "test.yaml"], capture_output=True, text=True, check=False)
    assert ran.returncode == 0, ran.stdout + ran.stderr
