"""A release on a cluster with a node, and the measurement of each step of its lifecycle."""

import json
import secrets
import time
from contextlib import contextmanager
from pathlib import Path

import yaml
from chart import CHART, RELEASE
from kube import NODES, setting, wait_for
from load import RETRY_SECONDS, acknowledged, client_pod, parse_calls

# Generous, because the node may be emulated. Crashing pods end a step sooner.
PATIENCE = 480
TIMEOUT = ("--timeout", f"{PATIENCE}s")
BUSYBOX = setting("BUSYBOX_IMAGE") or "busybox:1.37"
HOPELESS = {"ImagePullBackOff", "ErrImageNeverPull", "InvalidImageName"}
HEADER = (
    f"Calls are retried for {RETRY_SECONDS} s.\n\n"
    "| Step | Seconds | Manual steps | Calls | Failed calls | Longest call (s) | Tasks lost |\n"
    "|---|--:|--:|--:|--:|--:|--:|"
)

# For one small and slow machine. The earlier chart accepts these values too.
VALUES = {
    "topologySpread": {"hostname": "ScheduleAnyway"},
    "resources": {"requests": {"cpu": "100m", "memory": "64Mi"}},
    "persistence": {"size": "1Gi"},
    "electionTimeout": "2s",
    "minReadySeconds": 1,
    "preStopSleepSeconds": 2,
    "startupProbe": {"periodSeconds": 2, "timeoutSeconds": 10, "failureThreshold": 300},
    "readinessProbe": {"periodSeconds": 3, "timeoutSeconds": 10, "failureThreshold": 3},
    "livenessProbe": {"periodSeconds": 30, "timeoutSeconds": 20},
    # The test starts the backup itself.
    "backup": {"volumeClaim": "backups", "schedule": "0 0 29 2 *"},
}


def image_values(image):
    name, _, digest = image.partition("@")
    repository, _, tag = name.rpartition(":")
    if not repository or "/" in tag:
        repository, tag = name, ""
    return {"image": {"repository": repository, "tag": tag, "digest": digest}}


def extra_values():
    return (yaml.safe_load(Path(setting("VALUES")).read_text()) or {}) if setting("VALUES") else {}


def is_ready(pod):
    conditions = {each["type"]: each["status"] for each in pod["status"].get("conditions", [])}
    return conditions.get("Ready") == "True" and "deletionTimestamp" not in pod["metadata"]


class Release:
    def __init__(self, namespace):
        self.namespace = namespace
        self.restarts = self.restart_counts(namespace.items("pods"))
        self.next_check = 0.0
        namespace.supervise = self.supervise

    @staticmethod
    def restart_counts(pods):
        return {
            pod["metadata"]["uid"]: sum(each["restartCount"] for each in pod["status"].get("containerStatuses", []))
            for pod in pods.values()
        }

    def supervise(self):
        """Fails as soon as waiting is pointless."""
        time.sleep(0.2)
        if time.monotonic() < self.next_check:
            return
        self.next_check = time.monotonic() + 10
        pods = self.namespace.items("pods")
        counts = self.restart_counts(pods)
        for name, pod in pods.items():
            uid = pod["metadata"]["uid"]
            assert counts[uid] - self.restarts.get(uid, 0) < 3, f"{name} keeps crashing"
            for status in pod["status"].get("containerStatuses", []):
                assert status["state"].get("waiting", {}).get("reason") not in HOPELESS, f"{name}: {status['state']}"

    def deploy(self, values=None, check=True, waits=True):
        layers = [VALUES, image_values(setting("IMAGE")), extra_values(), values or {}]
        options = ("--wait", *TIMEOUT) if waits else TIMEOUT
        return self.namespace.deploy(*layers, chart=CHART, options=options, check=check)

    def deploy_earlier(self, chart):
        known = yaml.safe_load((chart / "values.yaml").read_text())
        extra = {name: value for name, value in extra_values().items() if name in known}
        layers = [VALUES, extra, image_values(setting("EARLIER_IMAGE"))]
        self.namespace.deploy(*layers, chart=chart, options=("--wait", *TIMEOUT))

    def helm(self, command, *arguments):
        return self.namespace.helm(command, RELEASE, *arguments, *TIMEOUT)

    def corndogs(self, *arguments):
        """Runs a command that only reads, in the first pod. Returns each line's JSON."""
        command = ("exec", "corndogs-0", "-c", "corndogs", "--", "/corndogs", *arguments, "--format", "json")
        return [json.loads(line) for line in self.read(*command).splitlines()]

    def read(self, *arguments):
        """The output of a kubectl command that goes through the kubelet, which may be briefly overloaded."""
        for _ in range(10):
            ran = self.namespace.kubectl(*arguments, check=False)
            if ran.returncode == 0:
                return ran.stdout
            time.sleep(3)
        raise AssertionError(f"kubectl {arguments}: {ran.stdout}{ran.stderr}")

    def status(self):
        return self.corndogs("cluster", "status")[0]

    def processes(self):
        """Changes if a node's pod is replaced, or its container restarts."""
        pods = self.namespace.items("pods", NODES)
        counts = self.restart_counts(pods)
        return {name: (pod["metadata"]["uid"], counts[pod["metadata"]["uid"]]) for name, pod in pods.items()}

    def has_ready_pods(self, count):
        self.supervise()
        found = self.namespace.get("statefulset", RELEASE)
        pods = self.namespace.items("pods", NODES).values()
        revisions = {pod["metadata"]["labels"]["controller-revision-hash"] for pod in pods}
        is_current = found["status"].get("observedGeneration") == found["metadata"]["generation"]
        is_updated = is_current and revisions == {found["status"].get("updateRevision")}
        return is_updated and len(pods) == count and all(map(is_ready, pods))

    def images(self):
        return {pod["spec"]["containers"][0]["image"] for pod in self.namespace.items("pods", NODES).values()}

    def is_usable(self):
        """Whether further steps can run after one has failed."""
        pods = self.namespace.items("pods", NODES).values()
        return len(pods) == 3 and all(map(is_ready, pods)) and self.images() == {setting("IMAGE")}

    def settle(self, count=3):
        """Waits until exactly `count` pods are ready, and their nodes are the voters. Returns the cluster's status."""
        wait_for(f"{count} ready pods", lambda: self.has_ready_pods(count), PATIENCE)
        deadline = time.monotonic() + 90
        while True:
            status = self.status()
            roles = sorted(node["role"] for node in status["nodes"])
            if roles == ["follower"] * (count - 1) + ["leader"]:
                assert sorted(node["id"] for node in status["nodes"]) == list(range(1, count + 1)), status
                return status
            assert time.monotonic() < deadline, f"expected {count} voters: {status}"
            time.sleep(5)


class Load:
    """Each run has its own client and queue, so that a kept namespace needs no cleanup."""

    def __init__(self, release):
        self.release = release
        self.namespace = release.namespace
        self.queue = f"load-{secrets.token_hex(4)}"
        self.is_started = False
        # Tasks that a restore discarded, or whose loss an earlier step has reported.
        self.written_off = set()

    def start(self):
        if self.is_started:
            return
        domain = extra_values().get("clusterDomain", "cluster.local")
        # The final dot keeps the resolver from trying other domains while the service is missing.
        url = f"http://{RELEASE}.{self.namespace.name}.svc.{domain}.:5080"
        self.stop()
        self.namespace.create(client_pod(BUSYBOX, url, self.queue))

        def is_running():
            self.release.supervise()
            return self.namespace.get("pod", self.queue)["status"]["phase"] != "Pending"

        wait_for("the client's pod", is_running, PATIENCE)
        wait_for("the client's first task", lambda: acknowledged(self.calls()), 90)
        self.is_started = True

    def stop(self):
        self.namespace.kubectl("delete", "pods", "--selector", "app=load", "--wait=false")

    def calls(self):
        return parse_calls(self.release.read("logs", self.queue))

    def await_progress(self):
        """Waits for a task that was submitted after this moment, so that no earlier call is still being retried."""
        since = len(self.calls())

        def progress():
            calls = self.calls()
            return any(call.method == "SubmitTask" for call in calls[since + 1 :]) and calls

        return wait_for("the client's next task", progress, RETRY_SECONDS + 60)

    def stored(self):
        """The state of each task that the cluster has."""
        listed = self.release.corndogs("task", "list", "-q", self.queue, "--or-archived", "--all", "--page-size", "1000")
        return {each["task"]["uuid"]: each["task"]["current_state"] for each in listed}

    def newly_lost(self, calls):
        lost = set(acknowledged(calls)) - self.written_off - set(self.stored())
        self.written_off |= lost
        return lost


class Table:
    """Prints a row when a step ends. A step may use only Helm and its fault, so one that ends well had no manual steps."""

    def __init__(self, write):
        self.write = write
        self.rows = [HEADER]
        self.counted = 0
        self.broken_by = None
        write(HEADER)

    def add(self, *cells):
        self.rows.append(f"| {' | '.join(map(str, cells))} |")
        self.write(self.rows[-1])

    @contextmanager
    def step(self, name, namespace, load=None):
        start = time.monotonic()
        try:
            # In a kept namespace, any step may be the first.
            if load and not load.is_started and namespace.uids("pods"):
                load.start()
                start = time.monotonic()
            yield
            seconds = round(time.monotonic() - start)
            if load:
                load.start()
                calls = load.await_progress()
                lost = load.newly_lost(calls)
        except Exception as error:
            self.add(name, round(time.monotonic() - start), "FAILED", *"----")
            self.write(f"{error}\n{namespace.diagnosis()}")
            if load and not (load.is_started and load.release.is_usable()):
                self.broken_by = name
            raise
        if not load:
            self.add(name, seconds, 0, *"----")
            return
        own, self.counted = calls[self.counted :], len(calls)
        failed = [call for call in own if not call.is_ok]
        self.add(name, seconds, 0, len(own), len(failed), f"{max(call.seconds for call in own):.1f}", len(lost))
        if failed or lost:
            self.write(namespace.diagnosis())
        assert not failed
        assert not lost
