"""The client that runs during the lifecycle test, and the comparison of its log with the cluster's tasks."""

import re
from dataclasses import dataclass
from pathlib import Path

RETRY_SECONDS = 600
CALL = re.compile(r"^call (\w+) (ok|failed) (\d+) (\S+)\n", re.MULTILINE)


@dataclass(frozen=True)
class Call:
    method: str
    is_ok: bool
    seconds: float
    uuid: str


def parse_calls(log):
    return [Call(method, end == "ok", int(time) / 100, uuid) for method, end, time, uuid in CALL.findall(log)]


def acknowledged(calls):
    """The uuids of the submitted tasks, in order."""
    return [call.uuid for call in calls if call.method == "SubmitTask" and call.is_ok]


def discarded_by_restore(since_backup, stored):
    """A restore may discard one unbroken run of the tasks acknowledged since the backup began. Other gaps are losses."""
    discarded = set()
    for uuid in since_backup:
        if uuid not in stored:
            discarded.add(uuid)
        elif discarded:
            break
    return discarded


def client_pod(image, url, queue):
    """It reads its token once, at startup, so its calls fail if the credentials ever change."""
    variables = {"URL": url, "QUEUE": queue, "DEADLINE": str(RETRY_SECONDS)}
    token = {"name": "TOKEN", "valueFrom": {"secretKeyRef": {"name": "corndogs-access", "key": "worker-token"}}}
    # Kubernetes expands $(NAME) and $$ in a command.
    script = Path(__file__).with_name("load.sh").read_text().replace("$", "$$")
    container = {
        "name": "load",
        "image": image,
        "imagePullPolicy": "IfNotPresent",
        "command": ["sh", "-c", script],
        "env": [token, *({"name": name, "value": value} for name, value in variables.items())],
        "resources": {"requests": {"cpu": "50m", "memory": "16Mi"}},
        "securityContext": {"allowPrivilegeEscalation": False, "capabilities": {"drop": ["ALL"]}},
    }
    spec = {
        "restartPolicy": "Never",
        "terminationGracePeriodSeconds": 1,
        "automountServiceAccountToken": False,
        "securityContext": {"runAsNonRoot": True, "runAsUser": 65532, "seccompProfile": {"type": "RuntimeDefault"}},
        "containers": [container],
    }
    return {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": queue, "labels": {"app": "load"}}, "spec": spec}
