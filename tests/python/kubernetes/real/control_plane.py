"""A release whose pods never run. The tests decide how each hook ends."""

import json
import time
from dataclasses import dataclass

from chart import CHART, RELEASE
from kube import NODES, wait_for

# No machine has this label, so no image is pulled, and no kubelet reports another status.
UNSCHEDULABLE = {"nodeSelector": {"corndogs.test/nowhere": "true"}}
TIMEOUT = ("--timeout", "120s")


@dataclass
class Hook:
    """A hook's pod, and the release at the time when it would have run."""

    commands: list[str]
    variables: dict[str, str]
    replicas: int | None
    nodes: dict[str, str]


class Release:
    def __init__(self, namespace):
        self.namespace = namespace
        # The hooks of the last Helm command.
        self.hooks = []
        # A hook fails if one of its commands starts with this.
        self.failing = None
        # The exit codes of the next pods of the Job that applies the settings.
        self.settings_exits = []
        namespace.supervise = self.finish_hooks

    def finish_hooks(self):
        time.sleep(0.3)
        for name, pod in self.namespace.items("pods", "corndogs/release").items():
            if pod["status"]["phase"] != "Pending" or "deletionTimestamp" in pod["metadata"]:
                continue
            containers = pod["spec"].get("initContainers", []) + pod["spec"]["containers"]
            commands = [" ".join(container["args"]) for container in containers]
            variables = {each["name"]: each.get("value") for each in containers[0].get("env", [])}
            replicas = (self.stateful_set() or {}).get("spec", {}).get("replicas")
            self.hooks.append(Hook(commands, variables, replicas, self.namespace.uids("pods")))
            fails = self.failing and any(command.startswith(self.failing) for command in commands)
            status = json.dumps({"status": {"phase": "Failed" if fails else "Succeeded"}})
            if name.startswith("corndogs-settings") and self.settings_exits:
                state = {"terminated": {"exitCode": self.settings_exits.pop(0)}}
                exited = {"name": "settings", "state": state, "image": "", "imageID": "", "ready": False, "restartCount": 0}
                status = json.dumps({"status": {"phase": "Failed", "containerStatuses": [exited]}})
            self.namespace.kubectl("patch", "pod", name, "--subresource=status", "--type=merge", "--patch", status)

    def deploy(self, *layers, chart=CHART, options=()):
        self.hooks = []
        _, output = self.namespace.deploy(UNSCHEDULABLE, *layers, chart=chart, options=(*TIMEOUT, *options))
        assert "PodSecurity" not in output

    def reject(self, *layers, failing=None):
        """Returns the output of an install or upgrade that must fail."""
        self.hooks, self.failing = [], failing
        code, output = self.namespace.deploy(UNSCHEDULABLE, *layers, options=TIMEOUT, check=False)
        self.failing = None
        assert code != 0, output
        return output

    def helm(self, command, *arguments):
        self.hooks = []
        self.namespace.helm(command, RELEASE, *arguments, *TIMEOUT)

    def hook(self, command):
        """The first hook of the last Helm command that ran this command."""
        found = [hook for hook in self.hooks if any(each.startswith(command) for each in hook.commands)]
        assert found, self.hooks
        return found[0]

    def stateful_set(self):
        return self.namespace.get("statefulset", RELEASE)

    def await_pods(self, count):
        wait_for(f"{count} pods", lambda: len(self.namespace.items("pods", NODES)) == count, 60, interval=0.3)
        return self.namespace.uids("pods")

    def state(self):
        """Everything that a rejected upgrade must leave alone."""
        found = self.stateful_set()
        secrets = self.namespace.items("secrets", "owner!=helm")
        return {
            "statefulset": (found["metadata"]["uid"], found["spec"]),
            "pods": self.namespace.uids("pods"),
            "volumes": self.namespace.uids("pvc"),
            "members": self.namespace.get("configmap", "corndogs-members")["data"],
            "secrets": {name: secrets[name]["data"] for name in ("corndogs-access", "corndogs-rules")},
        }
