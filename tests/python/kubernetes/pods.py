"""Pods without Kubernetes: starts the processes of the chart's StatefulSet in network namespaces of this machine. Needs root.

Each pod has its own namespace and address, its name as host name, the user of the security context, the container's
arguments and environment, and a directory in place of the volume. Each pod's /etc/hosts has the names of all pods; it
is rewritten in place when a pod comes back with another address. The machine's own network is not touched.

The chart is rendered without `lookup`, as GitOps tools do. Its hooks run in Helm's order, in the namespace of the client host.
"""

import base64
import contextlib
import ctypes
import http.client
import itertools
import json
import os
import shlex
import shutil
import signal
import socket
import stat
import subprocess
import tempfile
import threading
import time
import uuid
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from chart import NAMESPACE, container, documents, events, hooks, members_of, stateful_set
from servers import BINARY, PATIENCE, ROOT

CLONE_NEWNET = 0x40000000
# A range for benchmarks between hosts: no address on the machine's networks is in it.
SUBNET = "198.18.7."
SWITCH = 250
CLIENT = 251
FIRST_HOST = 10
# The shell sets the host's name, and then executes the program.
BECOME = 'printf %s "$0" >/proc/sys/kernel/hostname && exec "$@"'

libc = ctypes.CDLL(None, use_errno=True)


def why_not():
    """Why this machine can't run such pods; None if it can."""
    if os.geteuid() != 0:
        return "optional: needs root, for network namespaces"
    for program in ("ip", "unshare", "setpriv"):
        if shutil.which(program) is None:
            return f"needs the program {program} (iproute2, util-linux)"
    probe = f"corndogs-{os.getpid()}-probe"
    made = subprocess.run(["ip", "netns", "add", probe], capture_output=True, text=True, check=False)
    if made.returncode != 0:
        return f"optional: network namespaces can't be made here: {made.stderr.strip()}"
    entered = ["ip", "netns", "exec", probe, "unshare", "--uts", "true"]
    entered = subprocess.run(entered, capture_output=True, text=True, check=False)
    subprocess.run(["ip", "netns", "del", probe], check=True)
    return None if entered.returncode == 0 else f"optional: namespaces can't be entered here: {entered.stderr.strip()}"


def ip(*arguments):
    subprocess.run(["ip", *map(str, arguments)], check=True, capture_output=True, text=True)


def inside(space, act):
    """Runs `act` in a thread whose sockets are in that namespace, and returns its result."""
    answer = []

    def run():
        with open(f"/run/netns/{space}", "rb") as handle:
            if libc.setns(handle.fileno(), CLONE_NEWNET) != 0:
                raise OSError(ctypes.get_errno(), "setns")
        answer.append(act())

    thread = threading.Thread(target=run)
    thread.start()
    thread.join()
    return answer[0]


class NoNames(threading.Thread):
    """A name server that answers as fast as Kubernetes' own, and knows no name."""

    def __init__(self, space, address):
        super().__init__(daemon=True)
        self.server = inside(space, lambda: socket.socket(socket.AF_INET, socket.SOCK_DGRAM))
        self.server.bind((address, 53))
        self.server.settimeout(0.1)
        self.wanted = True
        self.start()

    def run(self):
        while self.wanted:
            try:
                query, asker = self.server.recvfrom(512)
                # Returns the question as an answer: recursion is available (0x8180), the name doesn't exist (3), no records.
                flags, records = b"\x81\x83", bytes(6)
                answer = query[:2] + flags + query[4:6] + records + query[12 : question_end(query)]
                self.server.sendto(answer, asker)
            except OSError:
                continue  # Nobody asked, or who asked is gone.

    def close(self):
        self.wanted = False
        self.join()
        self.server.close()


def question_end(query):
    """The end of a query's only question: after the labels of its name, its type and its class."""
    at = 12
    while query[at]:
        at += query[at] + 1
    return at + 5


class Network:
    """A switch in its own namespace, and a namespace for each host that is connected to it."""

    def __init__(self, home):
        self.home = home
        self.prefix = f"corndogs-{os.getpid()}-"
        self.hosts = {}
        self.spaces = set()
        self.switch = self._space("switch")
        ip("-n", self.switch, "link", "add", "switch", "type", "bridge")
        ip("-n", self.switch, "link", "set", "switch", "up")

    def _space(self, name):
        space = self.prefix + name
        files = Path("/etc/netns") / space
        files.mkdir(parents=True, exist_ok=True)
        # Names that are not in the hosts file don't exist: `NoNames` says so, and no outside server is asked.
        resolver = f"nameserver {SUBNET}{CLIENT}\noptions ndots:5\n"
        for file, text in [("hosts", self._hosts()), ("resolv.conf", resolver), ("nsswitch.conf", "hosts: files dns\n")]:
            if Path("/etc", file).exists():
                (files / file).write_text(text, encoding="utf-8")
        ip("netns", "add", space)
        self.spaces.add(space)
        ip("-n", space, "link", "set", "lo", "up")
        return space

    def join(self, name, number):
        """Creates a namespace for a host, with this address."""
        space = self._space(name)
        address = f"{SUBNET}{number}"
        port = f"p{number}"
        ip("-n", self.switch, "link", "add", port, "type", "veth", "peer", "name", "eth0", "netns", space)
        ip("-n", self.switch, "link", "set", port, "master", "switch", "up")
        ip("-n", space, "address", "add", f"{address}/24", "dev", "eth0")
        ip("-n", space, "link", "set", "eth0", "up")
        return space, address

    def leave(self, name):
        space = self.prefix + name
        ip("netns", "del", space)
        self.spaces.discard(space)
        shutil.rmtree(Path("/etc/netns") / space)

    def _hosts(self):
        known = [f"{address} {name}\n" for name, address in self.hosts.items()]
        return "127.0.0.1 localhost\n" + "".join(known)

    def publish(self, name, address):
        """Gives a name an address on every host; None removes it. Writes the files in place, since they are mounted."""
        self.hosts.pop(name, None)
        if address:
            self.hosts[name] = address
        for space in self.spaces:
            with open(Path("/etc/netns") / space / "hosts", "r+", encoding="utf-8") as file:
                file.truncate()
                file.write(self._hosts())

    def close(self):
        for space in list(self.spaces):
            self.leave(space.removeprefix(self.prefix))


def image_environment():
    """The variables that the image sets."""
    text = (ROOT / "statefulset" / "Dockerfile").read_text(encoding="utf-8")
    final = text[text.rindex("\nENV ") + len("\nENV ") : text.index("\nVOLUME")]
    return dict(pair.split("=", 1) for pair in shlex.split(final.replace("\\\n", " ")))


def install_binary(path):
    """Provides a binary that any user can run; as a hard link if possible, because a debug build is large."""
    binary = Path(BINARY).resolve()
    if binary.stat().st_mode & stat.S_IXOTH:
        with contextlib.suppress(OSError):
            path.hardlink_to(binary)
            return
    shutil.copy(binary, path)
    path.chmod(0o755)


def write_files(folder, files):
    """Replaces each file atomically, like the kubelet: running nodes reload them."""
    folder.mkdir(exist_ok=True)
    for name, content in files.items():
        staged = folder / f".{name}"
        staged.write_bytes(content)
        staged.chmod(0o644)
        staged.replace(folder / name)


class HookError(Exception):
    """A hook's container failed. The message has the names of both, and the container's output."""

    def __init__(self, message: str, code: int) -> None:
        super().__init__(message)
        self.code = code


class Sandbox:
    """The volumes, environment and user of one pod. Nothing is mounted: paths in arguments and variables are rewritten instead."""

    def __init__(self, cluster, spec, **claimed):
        self.cluster, self.spec = cluster, spec
        self.uid = str(uuid.uuid4())
        self.volumes = {volume["name"]: self._volume(volume) for volume in spec["volumes"]} | claimed

    def _volume(self, volume):
        if "persistentVolumeClaim" in volume:
            return self.cluster.folder("PersistentVolumeClaim", volume["persistentVolumeClaim"]["claimName"])
        folder = self.cluster.home / f"pod-{self.uid}-{volume['name']}"
        folder.mkdir()
        if "emptyDir" in volume:
            folder.chmod(0o777)
            return folder
        for source in volume["projected"]["sources"] if "projected" in volume else [volume]:
            kind, reference = ("Secret", source["secret"]) if "secret" in source else ("ConfigMap", source["configMap"])
            stored = self.cluster.folder(kind, reference.get("secretName") or reference["name"])
            assert stored.exists() or reference.get("optional"), f"the pod cannot start without {stored.name}"
            for item in reference.get("items") or [{"key": file.name, "path": file.name} for file in stored.glob("*")]:
                (folder / item["path"]).symlink_to(stored / item["key"])
        return folder

    def _value(self, entry):
        if "value" in entry:
            return entry["value"]
        if reference := entry["valueFrom"].get("configMapKeyRef"):
            return (self.cluster.folder("ConfigMap", reference["name"]) / reference["key"]).read_text(encoding="utf-8")
        assert entry["valueFrom"] == {"fieldRef": {"fieldPath": "metadata.uid"}}, f"not supported: {entry}"
        return self.uid

    def _rewrite(self, one, value):
        for mount in one["volumeMounts"]:
            if Path(value).is_relative_to(mount["mountPath"]):
                return str(self.volumes[mount["name"]] / Path(value).relative_to(mount["mountPath"]))
        return value

    def environment(self, one):
        """The environment variables of a container that starts now."""
        own = {entry["name"]: self._rewrite(one, self._value(entry)) for entry in one.get("env", [])}
        return {"PATH": os.environ["PATH"], **image_environment(), **own}

    def command(self, one, space, host_name):
        """The command that runs a container in a network namespace, as the pod's user and without any privilege."""
        user = self.spec["securityContext"]
        command = ["ip", "netns", "exec", space, "unshare", "--uts", "sh", "-c", BECOME, host_name]
        command += ["setpriv", f"--reuid={user['runAsUser']}", f"--regid={user['runAsGroup']}"]
        command += ["--clear-groups", "--no-new-privs", "--bounding-set=-all", "--inh-caps=-all"]
        arguments = [self._rewrite(one, argument) for argument in one["args"]]
        for name, value in self.environment(one).items():
            arguments = [argument.replace(f"$({name})", value) for argument in arguments]
        return [*command, self.cluster.program, *arguments]


class Pod:
    """One pod of the StatefulSet. It keeps its name and its volume; each start has a new process, namespace and address."""

    def __init__(self, cluster, ordinal):
        self.cluster = cluster
        self.name = f"{stateful_set(cluster.docs)['metadata']['name']}-{ordinal}"
        self.volume = cluster.home / f"data-{self.name}"
        self.log = cluster.home / f"{self.name}.log"
        self.process = self.space = self.address = None
        if not self.volume.exists():
            self.make_volume()

    @property
    def host(self):
        docs = self.cluster.docs
        return f"{self.name}.{stateful_set(docs)['spec']['serviceName']}.{NAMESPACE}.svc.cluster.local"

    def make_volume(self):
        """Creates an empty volume that the pod's user may write to."""
        shutil.rmtree(self.volume, ignore_errors=True)
        self.volume.mkdir()
        # Every new ext4 file system has this directory, which only root can read.
        (self.volume / "lost+found").mkdir(mode=0o700)
        user = stateful_set(self.cluster.docs)["spec"]["template"]["spec"]["securityContext"]
        os.chown(self.volume, user["runAsUser"], user["fsGroup"])

    def start(self):
        """Creates the pod from the StatefulSet's current template, with an address that no pod had before."""
        network = self.cluster.network
        self.space, self.address = network.join(self.name, next(self.cluster.numbers))
        network.publish(self.host, self.address)
        self.docs = self.cluster.docs
        sandbox = Sandbox(self.cluster, stateful_set(self.docs)["spec"]["template"]["spec"], data=self.volume)
        self.variables = sandbox.environment(container(self.docs))
        command = sandbox.command(container(self.docs), self.space, self.name)
        with open(self.log, "ab") as log:
            self.process = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=log, stderr=log, env=self.variables)

    def restart(self):
        """Recreates the pod after a graceful shutdown, and waits until it is ready."""
        assert self.stop() == 0, self.printed()
        self.start()
        self.wait_ready()

    def is_outdated(self):
        return stateful_set(self.docs)["spec"]["template"] != stateful_set(self.cluster.docs)["spec"]["template"]

    def exec(self, *arguments):
        """Runs a command in the pod, like `kubectl exec POD -- /corndogs ARGUMENTS`."""
        command = ["ip", "netns", "exec", self.space, self.cluster.program, *arguments]
        return subprocess.run(command, capture_output=True, text=True, check=False, timeout=PATIENCE, env=self.variables)

    def stop(self, sign=signal.SIGTERM):
        """Deletes the pod; returns the exit code of its process."""
        self.process.send_signal(sign)
        code = self.process.wait(PATIENCE)
        self.cluster.network.publish(self.host, None)
        self.cluster.network.leave(self.name)
        self.process = None
        return code

    def probe(self, name):
        """Status and body of a probe, as the kubelet requests it; 0 if there is no answer."""
        probe = container(self.docs)[name]
        ports = {port["name"]: port["containerPort"] for port in container(self.docs)["ports"]}
        port = probe["httpGet"]["port"]

        def ask():
            connection = http.client.HTTPConnection(self.address, ports.get(port, port), probe["timeoutSeconds"])
            try:
                connection.request("GET", probe["httpGet"]["path"])
                answer = connection.getresponse()
                return answer.status, answer.read().decode()
            except OSError as error:
                return 0, str(error)
            finally:
                connection.close()

        return inside(self.cluster.client, ask)

    def ready(self):
        return self.probe("readinessProbe")[0] == 200

    def wait_ready(self):
        self.cluster.wait(self.ready, f"{self.name} to be ready")

    def wait_unready(self, reason):
        """Waits until the readiness probe fails with this text."""

        def is_reported():
            status, body = self.probe("readinessProbe")
            return status == 503 and reason in body

        self.cluster.wait(is_reported, f"{self.name} to report {reason!r}")

    def printed(self):
        return self.log.read_text(encoding="utf-8", errors="replace")


class Cluster:
    """The pods of a rendered chart, and a client host."""

    def __init__(self):
        self.docs = None
        # The pods' user needs access to the program and to the volumes.
        self.home = Path(tempfile.mkdtemp(prefix="corndogs-pods-"))
        self.home.chmod(0o755)
        self.program = self.home / "corndogs"
        install_binary(self.program)
        self.numbers = itertools.count(FIRST_HOST)
        self.network = Network(self.home)
        self.client, address = self.network.join("client", CLIENT)
        self.names = NoNames(self.client, address)
        self.pods = []
        # Options for every client command, for TLS.
        self.flags = []
        self.token = self.secret("corndogs-access") / "operator-token"

    def folder(self, kind, name):
        """The directory with the files of a Secret, ConfigMap or PersistentVolumeClaim. It exists only if the object does."""
        return self.home / f"{kind}-{name}"

    def secret(self, name):
        return self.folder("Secret", name)

    def _store(self, doc):
        folder = self.folder(doc["kind"], doc["metadata"]["name"])
        # Each rendering generates new credentials. With Helm, `lookup` keeps those of the first install.
        if folder.exists() and doc["metadata"].get("annotations", {}).get("helm.sh/resource-policy") == "keep":
            return
        decode = base64.b64decode if doc["kind"] == "Secret" else str.encode
        write_files(folder, {key: decode(value) for key, value in doc["data"].items()})

    def apply(self, docs):
        """Updates the objects of the release's manifest, without running hooks or changing pods."""
        self.docs = docs
        for (kind, _), doc in docs.items():
            if kind in ("Secret", "ConfigMap") and not events(doc):
                self._store(doc)

    def run_hooks(self, docs, event):
        """Runs the hooks of a Helm event; raises HookError at the first failure."""
        for doc in hooks(docs.values(), event):
            if doc["kind"] in ("Secret", "ConfigMap"):
                self._store(doc)
            elif "podFailurePolicy" in doc["spec"]:
                self._run_retrying_job(doc)
            else:
                self._run_hook_pod(doc)

    def _run_retrying_job(self, doc: dict) -> None:
        """The StatefulSet's update finishes, and the client service gets an endpoint, only after the Job's pod has started.

        Kubernetes would replace a failed pod after a growing delay, so the first one must succeed.
        """
        with ThreadPoolExecutor(1) as pool:
            job = pool.submit(self._run_hook_pod, doc)
            self.roll()
            self._route_service(self.pods[0])
            job.result()

    def _run_hook_pod(self, doc: dict) -> None:
        name, deadline = doc["metadata"]["name"], doc["spec"]["activeDeadlineSeconds"]
        spec = doc["spec"]["template"]["spec"] if doc["kind"] == "Job" else doc["spec"]
        sandbox = Sandbox(self, spec)
        with contextlib.ExitStack() as sidecars:
            for one in spec.get("initContainers", []) + spec["containers"]:
                if one.get("restartPolicy") == "Always":
                    sidecars.enter_context(self._sidecar(sandbox, one, name))
                    continue
                command, variables = sandbox.command(one, self.client, name), sandbox.environment(one)
                ran = subprocess.run(command, capture_output=True, text=True, check=False, timeout=deadline, env=variables)
                if ran.returncode != 0:
                    raise HookError(f"{name}/{one['name']}: {ran.stdout}{ran.stderr}", ran.returncode)

    @contextlib.contextmanager
    def _sidecar(self, sandbox: Sandbox, one: dict, host_name: str) -> Iterator[None]:
        """Runs a sidecar container, and waits for its startup probe."""
        program, *arguments = one["startupProbe"]["exec"]["command"]
        assert program == "/corndogs", "the image has no other program"
        probe, variables = sandbox.command({**one, "args": arguments}, self.client, host_name), sandbox.environment(one)

        def has_started() -> bool:
            return subprocess.run(probe, capture_output=True, check=False, timeout=PATIENCE, env=variables).returncode == 0

        with subprocess.Popen(sandbox.command(one, self.client, host_name), env=variables) as process:
            try:
                self.wait(has_started, f"the sidecar {one['name']}")
                yield
            finally:
                process.terminate()

    def _route_service(self, pod: Pod) -> None:
        self.network.publish(f"{stateful_set(self.docs)['metadata']['name']}.{NAMESPACE}.svc.cluster.local", pod.address)

    def deploy(self, docs, action):
        """Performs an install, upgrade or rollback with its hooks, and waits until all pods are updated and ready."""
        self.run_hooks(docs, f"pre-{action}")
        self.finish_deploy(docs, action)

    def finish_deploy(self, docs, action):
        """The part of `deploy` that follows its first hooks."""
        self.apply(docs)
        self.scale()
        # Without --wait, Helm runs these hooks while new pods are still starting.
        self.run_hooks(docs, f"post-{action}")
        self.roll()

    def install(self, values=None):
        self.deploy(documents(values), "install")

    def upgrade(self, values=None):
        self.deploy(documents(values), "upgrade")

    def roll(self):
        """Once all pods are ready, recreates those with an outdated template, the last first."""
        for pod in self.pods:
            pod.wait_ready()
        for pod in reversed(self.pods):
            if pod.is_outdated():
                pod.restart()

    def helm_test(self, pod):
        """Runs the pod of `helm test`, while the client service routes to `pod`."""
        self._route_service(pod)
        self.run_hooks(self.docs, "test")

    def scale(self):
        """Starts as many pods as the StatefulSet wants, concurrently; stops surplus ones, the last first, and retains their volumes."""
        wanted = stateful_set(self.docs)["spec"]["replicas"]
        for pod in reversed(self.pods[wanted:]):
            assert pod.stop() == 0, pod.printed()
        del self.pods[wanted:]
        new = [Pod(self, ordinal) for ordinal in range(len(self.pods), wanted)]
        self.pods += new
        for pod in new:
            pod.start()
        return new

    def address(self, pod, name="grpc"):
        """The address of a pod, at the port with that name."""
        [port] = [port["containerPort"] for port in container(self.docs)["ports"] if port["name"] == name]
        return f"{pod.host}:{port}"

    def members(self):
        return members_of(self.docs)

    def command(self, pod, *arguments):
        """Runs a command: changes of the cluster and backups in a pod, as operators do, others on the client host, with a token."""
        if arguments[0] in ("cluster", "backup"):
            named = ["-a", self.address(pod, "admin")] if self.flags else []
            return pod.exec(*arguments, *self.flags, *named, "--format", "json")
        command = ["ip", "netns", "exec", self.client, self.program, *arguments, *self.flags]
        command += ["-a", self.address(pod), "--format", "json"]
        variables = {"PATH": os.environ["PATH"]}
        if self.token:
            variables["CORNDOGS_TOKEN_FILE"] = str(self.token)
        return subprocess.run(command, capture_output=True, text=True, check=False, timeout=PATIENCE, env=variables)

    def ask(self, pod, *arguments):
        """A command's output. The command is repeated while there is no leader."""
        patience = time.monotonic() + PATIENCE
        while True:
            ran = self.command(pod, *arguments)
            if ran.returncode == 0:
                return json.loads(ran.stdout)
            again = "nothing was done" in ran.stderr.lower() and time.monotonic() < patience
            assert again, f"{ran}\n{self.printed()}"
            time.sleep(0.05)

    def wait(self, condition, what):
        patience = time.monotonic() + PATIENCE
        while not condition():
            ended = [pod.name for pod in self.pods if pod.process and pod.process.poll() is not None]
            assert not ended, f"{ended} ended by themselves\n{self.printed()}"
            assert time.monotonic() < patience, f"waited {PATIENCE} s for {what}\n{self.printed()}"
            time.sleep(0.25)

    def printed(self):
        return "\n".join(f"== {pod.name}\n{pod.printed()}" for pod in self.pods)

    def close(self):
        for pod in self.pods:
            if pod.process:
                pod.stop(signal.SIGKILL)
        self.names.close()
        self.network.close()
        shutil.rmtree(self.home)
