"""A namespace of the tests' own, on the Kubernetes cluster that CORNDOGS_TEST_KUBECONFIG names."""

import json
import os
import secrets
import subprocess
import tempfile
import time
from contextlib import contextmanager
from pathlib import Path

import pytest
import yaml
from chart import CHART, RELEASE, helm_program
from servers import ROOT

EARLIER_RELEASE = os.environ.get("CORNDOGS_TEST_EARLIER_RELEASE") or "5f4fbe97"
OWNER_LABEL = "corndogs.test/owned"
NODES = f"app.kubernetes.io/name=corndogs,app.kubernetes.io/instance={RELEASE}"


def setting(name):
    return os.environ.get(f"CORNDOGS_TEST_{name}", "")


def environment():
    """Without the variables by which kubectl and Helm would choose another cluster."""
    kubeconfig = Path(setting("KUBECONFIG"))
    # With an empty configuration, both programs fall back to localhost:8080.
    is_usable = kubeconfig.is_file() and (yaml.safe_load(kubeconfig.read_text()) or {}).get("current-context")
    assert is_usable, "CORNDOGS_TEST_KUBECONFIG must name a kubeconfig file with a current context"
    kept = {name: value for name, value in os.environ.items() if not name.startswith(("KUBE", "HELM_"))}
    return kept | {"KUBECONFIG": str(kubeconfig.resolve())}


def wait_for(what, condition, seconds, interval=2.0):
    """Returns the condition's first true value."""
    deadline = time.monotonic() + seconds
    while not (value := condition()):
        assert time.monotonic() < deadline, f"waited {seconds} s for {what}"
        time.sleep(interval)
    return value


def extract_earlier_chart(directory):
    archive = subprocess.run(["git", "archive", EARLIER_RELEASE, "statefulset/chart"], cwd=ROOT, capture_output=True)
    assert archive.returncode == 0, f"the history lacks {EARLIER_RELEASE}; run `git fetch --unshallow`"
    subprocess.run(["tar", "-x", "-C", directory], input=archive.stdout, check=True)
    return directory / "statefulset" / "chart"


class HelmInterrupted(Exception):
    pass


class Namespace:
    def __init__(self, name):
        self.name = name
        self.environment = environment()
        # Called repeatedly while Helm runs. An exception stops Helm.
        self.supervise = lambda: time.sleep(0.1)

    def command(self, *arguments):
        return ["kubectl", "--namespace", self.name, *map(str, arguments)]

    def kubectl(self, *arguments, body=None, check=True):
        text = json.dumps(body) if body else ""
        ran = subprocess.run(
            self.command(*arguments), input=text, env=self.environment, capture_output=True, text=True, timeout=600
        )
        assert ran.returncode == 0 or not check, f"kubectl {arguments}: {ran.stdout}{ran.stderr}"
        return ran

    def create(self, body):
        self.kubectl("create", "--validate=false", "-f", "-", body=body)

    def get(self, kind, name):
        """The object, or None."""
        return json.loads(self.kubectl("get", kind, name, "--ignore-not-found", "-o", "json").stdout or "null")

    def items(self, kind, selector=""):
        found = json.loads(self.kubectl("get", kind, "--selector", selector, "-o", "json").stdout)["items"]
        return {item["metadata"]["name"]: item for item in found}

    def uids(self, kind, selector=NODES):
        """The objects that are not being deleted."""
        found = (item["metadata"] for item in self.items(kind, selector).values())
        return {each["name"]: each["uid"] for each in found if "deletionTimestamp" not in each}

    def helm(self, *arguments, check=True):
        """Returns Helm's exit code and output."""
        command = [helm_program(), "--namespace", self.name, *map(str, arguments)]
        with tempfile.TemporaryFile("w+") as log:
            with subprocess.Popen(
                command, env=self.environment, stdin=subprocess.DEVNULL, stdout=log, stderr=log
            ) as run:
                try:
                    while run.poll() is None:
                        self.supervise()
                finally:
                    # On SIGTERM, Helm marks the release as failed, so that a later command can continue.
                    run.terminate()
            log.seek(0)
            output = log.read()
        assert run.returncode == 0 or not check, f"helm {arguments}: {output}"
        return run.returncode, output

    def deploy(self, *layers, chart=CHART, options=(), check=True):
        """Installs or upgrades the release. Later layers of values override earlier ones."""
        with tempfile.TemporaryDirectory() as directory:
            files = []
            for index, layer in enumerate(layers):
                file = Path(directory, f"{index}.yaml")
                file.write_text(yaml.safe_dump(layer))
                files += ["--values", file]
            return self.helm("upgrade", "--install", RELEASE, chart, "--reset-values", *files, *options, check=check)

    @contextmanager
    def interrupting_helm(self, condition):
        """Stops the enclosed Helm command once the condition holds, which fails its revision as a timeout would."""
        supervise = self.supervise

        def interrupt():
            supervise()
            time.sleep(2)
            if condition():
                raise HelmInterrupted

        self.supervise = interrupt
        try:
            with pytest.raises(HelmInterrupted):
                yield
        finally:
            self.supervise = supervise

    def issuer(self):
        """The issuer of the cluster's service account tokens."""
        ran = self.kubectl("get", "--raw", "/.well-known/openid-configuration", check=False)
        if ran.returncode:
            pytest.skip("optional: the API server's --service-account-issuer is not an https URL")
        return json.loads(ran.stdout)["issuer"]

    def account_token(self, *options):
        return self.kubectl("create", "token", "default", *options).stdout.strip()

    def account_rules(self):
        """An access file's entry, which lets the namespace's default service account submit."""
        claims = f'iss = "{self.issuer()}", "kubernetes.io.namespace" = "{self.name}"'
        return f'[[caller]]\nname = "shop"\nclaims = [{{ {claims} }}]\nmay = [{{ roles = ["submit"], queues = ["mail"] }}]\n'

    def deployed_revision(self):
        return max(each["revision"] for each in self.history() if each["status"] == "deployed")

    def history(self):
        command = [helm_program(), "--namespace", self.name, "history", RELEASE, "-o", "json"]
        return json.loads(subprocess.run(command, env=self.environment, capture_output=True, check=True).stdout)

    def credentials(self):
        """What clients and nodes must be able to keep."""
        found = self.items("secrets", "owner!=helm")
        kept = {
            key: found["corndogs-access"]["data"][key] for key in ("worker-token", "operator-token", "cluster-secret")
        }
        if "corndogs-tls" in found:
            kept |= found["corndogs-ca"]["data"] | {"ca.crt": found["corndogs-tls"]["data"]["ca.crt"]}
        return kept

    def diagnosis(self):
        """The states, events and logs that explain a failure."""

        def section(*arguments):
            ran = self.kubectl(*arguments, "--request-timeout=30s", check=False)
            lines = (ran.stdout + ran.stderr).splitlines()[-60:]
            return "\n".join([f"--- kubectl -n {self.name} {' '.join(arguments)}", *(line[:500] for line in lines)])

        sections = [section("get", "statefulsets,jobs,pods,pvc"), section("get", "events", "--sort-by=.lastTimestamp")]
        for name, pod in self.items("pods").items():
            statuses = pod["status"].get("initContainerStatuses", []) + pod["status"].get("containerStatuses", [])
            for status in statuses:
                logs = ("logs", name, "-c", status["name"], "--tail=40")
                sections.append(section(*logs))
                if status["restartCount"]:
                    sections.append(section(*logs, "--previous"))
        return "\n".join(sections)


@contextmanager
def own_namespace(kept_name=""):
    """A namespace that enforces the Pod Security level `restricted`. It is deleted afterwards, unless it has a given name."""
    namespace = Namespace(kept_name or f"corndogs-test-{secrets.token_hex(4)}")
    if existing := namespace.get("namespace", namespace.name):
        is_own = OWNER_LABEL in existing["metadata"]["labels"]
        assert is_own, f"these tests did not create the namespace {namespace.name}; choose an unused name"
    else:
        labels = {OWNER_LABEL: "true"} | {
            f"pod-security.kubernetes.io/{mode}": "restricted" for mode in ("enforce", "warn")
        }
        namespace.create(
            {"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": namespace.name, "labels": labels}}
        )
    try:
        wait_for("the service account", lambda: namespace.get("serviceaccount", "default"), 60, interval=0.2)
        yield namespace
    finally:
        if not kept_name:
            namespace.kubectl("delete", "namespace", namespace.name, "--wait=false")


def backup_claim(storage_class=""):
    spec = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}
    if storage_class:
        spec["storageClassName"] = storage_class
    return {"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": "backups"}, "spec": spec}
