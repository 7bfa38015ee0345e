"""The example values that run oauth2-proxy as a sidecar."""

import shlex

import yaml
from chart import documents, render, stateful_set
from document_reader import blocks
from kubernetes_validate import validate
from servers import ROOT

VALUES = yaml.safe_load((ROOT / "statefulset" / "single-sign-on.yaml").read_text(encoding="utf-8"))
INGRESS = {"namespaceSelector": {"matchLabels": {"name": "ingress"}}}


def client_rule(docs):
    [rule] = [rule for rule in docs["NetworkPolicy", "corndogs"]["spec"]["ingress"] if {"port": "grpc"} in rule["ports"]]
    return rule


def test_service_and_network_policy_lead_to_the_sidecar() -> None:
    docs = documents({**VALUES, "networkPolicy": {"clients": [INGRESS]}})
    for kind in ("StatefulSet", "Service", "NetworkPolicy"):
        validate(docs[kind, "corndogs"], "1.33", strict=True)
    server, proxy = stateful_set(docs)["spec"]["template"]["spec"]["containers"]
    [port] = proxy["ports"]
    assert f"--http-address=0.0.0.0:{port['containerPort']}" in proxy["args"]
    assert f"--upstream=http://127.0.0.1:{server['ports'][0]['containerPort']}" in proxy["args"]
    assert proxy["securityContext"] == server["securityContext"]
    assert [one["targetPort"] for one in docs["Service", "corndogs"]["spec"]["ports"]] == ["grpc", port["name"]]
    assert {"port": port["name"], "protocol": "TCP"} in client_rule(docs)["ports"] and INGRESS in client_rule(docs)["from"]


def test_sidecar_has_the_options_of_the_guide() -> None:
    [command] = [block.text for block in blocks("docs/operations/single-sign-on.md") if block.text.startswith("oauth2-proxy")]
    options = {word for word in shlex.split(command) if word.startswith("--") and not word.startswith("--http-address")}
    assert options < set(VALUES["extraContainers"][0]["args"])


def test_extra_port_needs_only_a_name_and_a_number() -> None:
    docs = documents({"service": {"extraPorts": [{"name": "logs", "port": 514, "protocol": "UDP"}]}})
    assert {"port": 514, "protocol": "UDP"} in client_rule(docs)["ports"]
    assert "schema" in render({"service": {"extraPorts": [{"port": 514}]}}, check=False).stderr
