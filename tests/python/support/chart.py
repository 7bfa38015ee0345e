"""The Helm chart, rendered."""

import os
import shutil
import subprocess
import sys
from pathlib import Path

import yaml
from servers import ROOT

CHART = ROOT / "statefulset" / "chart"
RELEASE, NAMESPACE = "corndogs", "corndogs"


def helm_program():
    """The program helm: the variable HELM, or the one beside this Python, or the one on the path."""
    beside = Path(sys.executable).with_name("helm")
    program = os.environ.get("HELM") or (str(beside) if beside.exists() else shutil.which("helm"))
    assert program, "no helm: tests/python/support/get_helm.py installs it, or name it by HELM"
    return program


def helm(*arguments, values=None, check=True):
    """Runs helm, with values in a file."""
    command = [helm_program(), *map(str, arguments)]
    if values is not None:
        command += ["--values", "-"]
    # Garbage collection takes a quarter of a rendering's CPU time.
    variables = {**os.environ, "GOGC": "off"}
    ran = subprocess.run(
        command, input=yaml.safe_dump(values or {}), env=variables, capture_output=True, text=True, check=False, timeout=120
    )
    if check:
        assert ran.returncode == 0, ran
    return ran


def render(values=None, release=RELEASE, namespace=NAMESPACE, check=True):
    return helm("template", release, CHART, "--namespace", namespace, values=values or {}, check=check)


def notes(values=None):
    """The lines that `helm install` prints."""
    install = ["install", RELEASE, CHART, "--namespace", NAMESPACE, "--dry-run=client"]
    return helm(*install, values=values or {}).stdout.split("NOTES:\n")[1].splitlines()


def parse(manifests):
    """The objects in Helm's output. The parser in C is ten times as fast as the default one."""
    return [doc for doc in yaml.load_all(manifests, yaml.CSafeLoader) if doc]


def documents(values=None, **names):
    """The objects that the chart creates, by kind and name."""
    docs = parse(render(values, **names).stdout)
    return {(doc["kind"], doc["metadata"]["name"]): doc for doc in docs}


def events(doc):
    """The Helm events at which an object is created as a hook; empty if it is in the release's manifest."""
    return [event for event in doc["metadata"].get("annotations", {}).get("helm.sh/hook", "").split(",") if event]


def hooks(docs, event):
    """The hooks of an event among the objects `docs`, in the order in which Helm runs them."""
    found = [doc for doc in docs if event in events(doc)]
    return sorted(found, key=lambda doc: (int(doc["metadata"]["annotations"].get("helm.sh/hook-weight", 0)), doc["metadata"]["name"]))


def stateful_set(docs):
    [found] = [doc for (kind, _), doc in docs.items() if kind == "StatefulSet"]
    return found


def container(docs):
    """The server's, which is the first, so that `kubectl exec` finds it."""
    return stateful_set(docs)["spec"]["template"]["spec"]["containers"][0]


def environment_of(docs):
    """The container's variables that have a literal value, or one from a ConfigMap of the chart."""
    variables = {}
    for entry in container(docs)["env"]:
        source = entry.get("valueFrom", {}).get("configMapKeyRef", {})
        if "value" in entry:
            variables[entry["name"]] = entry["value"]
        elif ("ConfigMap", source.get("name")) in docs:
            variables[entry["name"]] = docs["ConfigMap", source["name"]]["data"][source["key"]]
    return variables


def members_of(docs):
    """The HOST:PORT of each node, by its id."""
    pairs = [member.split("=") for member in environment_of(docs)["CORNDOGS_MEMBERS"].split(",")]
    return {int(node): address for node, address in pairs}
