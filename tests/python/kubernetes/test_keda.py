"""Plays KEDA and Kubernetes with the Deployment and ScaledObject of statefulset/workers.yaml: real workers come and go by what a
real cluster answers, and finish what they have begun.
"""

import json
import math
import os
import signal
import subprocess
import sys
import threading
import time

import grpc
import kubernetes_validate
import pytest
import yaml
from servers import BINARY, PATIENCE, ROOT, Cluster, environment

MANIFESTS = ROOT / "statefulset" / "workers.yaml"
# Kubernetes waits for 5 minutes before it stops pods; here it is less.
STABLE_S = 1
# Works until the file that its task names is there.
PROGRAM = """#!/bin/sh
gate=$(cat)
echo "$gate" >>"$HOME/begun"
until [ -e "$HOME/$gate" ]; do sleep 0.05; done
"""


def documents():
    return {doc["kind"]: doc for doc in yaml.safe_load_all(MANIFESTS.read_text(encoding="utf-8"))}


def test_kubernetes_and_keda_know_every_field():
    # This import takes seconds, which every pytest process would spend during collection.
    from cloudcoil.models.keda import v1alpha1 as keda

    docs = documents()
    kubernetes_validate.validate(docs.pop("Deployment"), kubernetes_validate.latest_version(), strict=True)
    assert set(docs) == {"TriggerAuthentication", "ScaledObject"}
    for kind, doc in docs.items():
        known = getattr(keda, kind).model_validate(doc)
        # What KEDA doesn't know is left out here.
        assert known.model_dump(by_alias=True, exclude_none=True, mode="json") == doc


def scaler_protocol():
    sys.path.insert(0, str(ROOT / "proto" / "keda"))
    try:
        return grpc.protos_and_services("externalscaler.proto")
    finally:
        sys.path.pop(0)


class Pods:
    """The pods of a Deployment, as processes."""

    def __init__(self, command, variables):
        self.command, self.variables = command, variables
        self.running, self.stopping = [], []

    def scale(self, replicas):
        """Stops the oldest pods, as bad as Kubernetes may choose: these are busy for the longest time."""
        while len(self.running) > replicas:
            self.stopping.append(self.running.pop(0))
            self.stopping[-1].send_signal(signal.SIGTERM)
        while len(self.running) < replicas:
            pod = subprocess.Popen(self.command, env=self.variables, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
            self.running.append(pod)

    def codes(self):
        """The exit codes of all that were stopped."""
        return {pod.wait(PATIENCE) for pod in self.stopping}

    def kill(self):
        for pod in self.running + self.stopping:
            pod.kill()
            pod.wait()


class Keda:
    """Asks the scaler as KEDA does, and computes the number of pods as KEDA and Kubernetes' autoscaler do."""

    def __init__(self, addresses, scaled_object, variables):
        spec = scaled_object["spec"]
        self.most = spec["maxReplicaCount"]
        [trigger] = spec["triggers"]
        assert trigger["type"] == "external-push" and spec["minReplicaCount"] == 0
        fields = trigger["metadata"].items()
        fields = {name: variables[value] if name.endswith("FromEnv") else value for name, value in fields}
        self.messages, services = scaler_protocol()
        self.object = self.messages.ScaledObjectRef(name="mailer", namespace="corndogs", scalerMetadata=fields)
        # The service's name stands for all nodes, and KEDA asks them in turn.
        balance = json.dumps({"loadBalancingConfig": [{"round_robin": {}}]})
        options = [("grpc.service_config", balance), ("grpc.default_authority", "corndogs.corndogs.svc:5080")]
        self.channel = grpc.insecure_channel("ipv4:" + ",".join(addresses), options)
        self.stub = services.ExternalScalerStub(self.channel)
        self.wanted = []
        self.is_needed = threading.Event()
        threading.Thread(target=self._listen, daemon=True).start()

    def _listen(self):
        """A stream that breaks is opened again."""
        while True:
            try:
                for news in self.stub.StreamIsActive(self.object):
                    (self.is_needed.set if news.result else self.is_needed.clear)()
            except grpc.RpcError:
                time.sleep(0.2)
            except ValueError:
                return  # The channel is closed.

    def needed(self):
        """How many pods the metric asks for; None if nobody knows."""
        try:
            [spec] = self.stub.GetMetricSpec(self.object, timeout=PATIENCE).metricSpecs
            request = self.messages.GetMetricsRequest(scaledObjectRef=self.object, metricName=spec.metricName)
            [metric] = self.stub.GetMetrics(request, timeout=PATIENCE).metricValues
            if not self.stub.IsActive(self.object, timeout=PATIENCE).result:
                return 0
        except grpc.RpcError as error:
            assert error.code() == grpc.StatusCode.UNAVAILABLE, error
            return None
        return min(math.ceil(metric.metricValueFloat / spec.targetSizeFloat), self.most)

    def tick(self, pods):
        """Scales once; returns what was needed."""
        needed = self.needed()
        if needed is None:
            return None
        now = time.monotonic()
        self.wanted = [(at, count) for at, count in self.wanted if now - at < STABLE_S] + [(now, needed)]
        # Up at once, down to the highest number of the last time.
        pods.scale(max(needed, min(len(pods.running), max(count for _, count in self.wanted))))
        return needed


class World:
    """A cluster with access rules, the pods, and who scales them."""

    def __init__(self, home):
        self.home = home
        access = home / "access"
        subprocess.run([BINARY, "access", "init", access], check=True, capture_output=True, env=environment())
        self.nodes = Cluster(home, "--access", str(access / "access.toml"))
        docs = documents()
        [container] = docs["Deployment"]["spec"]["template"]["spec"]["containers"]
        programs = home / "programs"
        programs.mkdir()
        (programs / "corndogs").symlink_to(BINARY)
        (programs / "send-mail").write_text(PROGRAM, encoding="utf-8")
        (programs / "send-mail").chmod(0o755)
        filled = {
            "CORNDOGS_ADDRESS": self.nodes.addresses[0],
            "CORNDOGS_TOKEN_FILE": str(access / "worker-token"),
            "KEDA_TOKEN": (access / "worker-token").read_text(encoding="utf-8"),
        }
        named = {entry["name"] for entry in container["env"]}
        assert named == {*filled, "CORNDOGS_TLS_CA"}
        self.variables = environment(**filled, PATH=f"{programs}:{os.environ['PATH']}", HOME=str(home))
        self.pods = Pods(container["command"], self.variables)
        self.keda = Keda(self.nodes.addresses, docs["ScaledObject"], filled)

    def ask(self, *command):
        ran = subprocess.run([BINARY, *command, "--format", "json"], env=self.variables, capture_output=True, text=True, check=True)
        return json.loads(ran.stdout)["task"]

    def submit(self, gate, count):
        return [self.ask("task", "submit", "-q", "mail", "--payload", gate)["uuid"] for _ in range(count)]

    def begun(self, gate):
        file = self.home / "begun"
        return file.read_text(encoding="utf-8").split().count(gate) if file.exists() else 0

    def scale_until(self, reached, held=""):
        """Scales until something is reached. Whoever works behind the gate `held` must be counted in each answer."""
        patience = time.monotonic() + PATIENCE
        while not reached():
            assert time.monotonic() < patience, (self.keda.wanted, self.pods.running, self.nodes.stderr(0)[-2000:])
            busy = self.begun(held)
            needed = self.keda.tick(self.pods)
            assert needed is None or needed >= busy, (needed, busy)
            time.sleep(0.1)

    def close(self):
        self.keda.channel.close()
        # Programs outlive a killed worker.
        (self.home / "long").touch()
        self.pods.kill()
        return self.nodes.stop()


@pytest.fixture
def world(tmp_path):
    made = World(tmp_path)
    yield made
    running = len(made.nodes.processes)
    assert made.close() == [0] * running


def test_workers_come_and_go_with_their_tasks(world):
    assert world.keda.needed() == 0 and not world.keda.is_needed.is_set()
    long = world.submit("long", 3)
    assert world.keda.is_needed.wait(PATIENCE)
    world.scale_until(lambda: world.begun("long") == 3, held="long")
    short = world.submit("short", 6)
    world.scale_until(lambda: len(world.pods.running) == 9, held="long")
    # KEDA asks the other nodes.
    world.nodes.kill(2)
    (world.home / "short").touch()
    # Only the long tasks are left. The pods that are stopped now are those that work on them.
    world.scale_until(lambda: len(world.pods.running) == 3, held="long")
    assert all(pod.poll() is None for pod in world.pods.stopping[:3])
    (world.home / "long").touch()
    world.scale_until(lambda: not world.pods.running)
    assert world.pods.codes() == {0}
    patience = time.monotonic() + PATIENCE
    while world.keda.is_needed.is_set():
        assert time.monotonic() < patience
        time.sleep(0.1)
    for uuid in long + short:
        task = world.ask("task", "get", "--uuid", uuid)
        assert (task["current_state"], task["attempt"]) == ("completed", 1)


def test_nobody_is_stopped_while_nobody_knows(world):
    world.submit("long", 1)
    world.scale_until(lambda: world.begun("long") == 1)
    for node in (1, 2):
        world.nodes.kill(node)
    assert world.keda.tick(world.pods) is None
    assert len(world.pods.running) == 1
