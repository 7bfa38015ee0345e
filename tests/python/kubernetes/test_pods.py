"""The chart's pods and hooks, run as processes in network namespaces: restarts, lost volumes, scaling, restores and TLS."""

import http.client
import shlex
import signal
import socket
import ssl
import subprocess
import zlib
from contextlib import closing

import pods
import pytest
import trustme
from chart import documents, notes
from servers import BINARY, environment

QUEUE = "work"
MANUAL = {"autoJoin": False, "autoReplace": False, "hooks": {"enabled": False}}
# For hooks that must fail, which they do only after waiting.
SHORT_WAIT = {"hooks": {"waitSeconds": 1}, "terminationGracePeriodSeconds": 1, "preStopSleepSeconds": 0}
reason = pods.why_not()
pytestmark = pytest.mark.skipif(reason is not None, reason=str(reason))


@pytest.fixture
def cluster():
    started = pods.Cluster()
    yield started
    started.close()


def submit(cluster, count):
    """Submits tasks through one pod after the other; returns them by uuid."""
    tasks = {}
    for number in range(count):
        pod = cluster.pods[number % len(cluster.pods)]
        task = cluster.ask(pod, "task", "submit", "-q", QUEUE, "--payload", f"{number}")["task"]
        tasks[task["uuid"]] = task
    return tasks


def assert_kept(cluster, tasks):
    """Checks that every pod returns every task as it was acknowledged."""
    for pod in cluster.pods:
        listed = cluster.ask(pod, "task", "list", "-q", QUEUE, "--with-payload")["tasks"]
        found = {one["task"]["uuid"]: one["task"] for one in listed}
        assert {uuid: found.get(uuid) for uuid in tasks} == tasks, pod.name


def roles(cluster):
    return {node["id"]: node["role"] for node in cluster.ask(cluster.pods[0], "cluster", "status")["nodes"]}


def wait_for_voters(cluster, wanted, unreachable=()):
    """Waits until the cluster has exactly these members: a restarted one may take a moment to respond."""

    def is_reached():
        found = roles(cluster)
        voters = {node for node, role in found.items() if role in ("leader", "follower")}
        return voters == wanted and set(found) == {*wanted, *unreachable}

    cluster.wait(is_reached, f"the voters {wanted}")


def assert_same_state(cluster):
    """Checks that all nodes with the same log index have the same state."""

    def have_converged():
        nodes = cluster.ask(cluster.pods[0], "cluster", "status")["nodes"]
        if len({node.get("applied_index") for node in nodes}) > 1:
            return False
        assert len({node["state_hash"] for node in nodes}) == 1, nodes
        return True

    cluster.wait(have_converged, "the same applied index on all nodes")


def assert_survives_failure(cluster, pod, tasks):
    """Kills a pod of three and writes through another, which succeeds only if both others vote."""
    pod.stop(signal.SIGKILL)
    other = next(other for other in cluster.pods if other.process)
    task = cluster.ask(other, "task", "submit", "-q", QUEUE)["task"]
    tasks[task["uuid"]] = task
    pod.start()
    pod.wait_ready()


def lose_volume(pod):
    pod.stop(signal.SIGKILL)
    pod.make_volume()
    pod.start()


def test_pods_come_back_with_other_addresses(cluster):
    cluster.install()
    wait_for_voters(cluster, {1, 2, 3})
    tasks = submit(cluster, 3)
    seen = {pod.address for pod in cluster.pods}

    # Restarts them gracefully, one after the other.
    for pod in cluster.pods:
        assert pod.stop() == 0, pod.printed()
        others = [other for other in cluster.pods if other.process]
        task = cluster.ask(others[0], "task", "submit", "-q", QUEUE)["task"]
        tasks[task["uuid"]] = task
        pod.start()
        pod.wait_ready()
    # Kills one, then all at once, like a power failure.
    cluster.pods[0].stop(signal.SIGKILL)
    cluster.pods[0].start()
    cluster.pods[0].wait_ready()
    for pod in cluster.pods:
        pod.stop(signal.SIGKILL)
    for pod in cluster.pods:
        pod.start()
    for pod in cluster.pods:
        pod.wait_ready()
    assert not seen & {pod.address for pod in cluster.pods}
    wait_for_voters(cluster, {1, 2, 3})
    assert_kept(cluster, tasks)

    # Each task is claimed once, whichever pod is asked.
    claimed = [cluster.ask(cluster.pods[turn % 3], "task", "claim", "-q", QUEUE)["task"] for turn in range(len(tasks))]
    assert sorted(task["uuid"] for task in claimed) == sorted(tasks)
    assert cluster.ask(cluster.pods[1], "task", "claim", "-q", QUEUE).get("task") is None
    assert_same_state(cluster)


def refusal(cluster, pod, *arguments):
    """Runs a command that must be refused; returns what it says."""
    ran = cluster.command(pod, *arguments)
    assert ran.returncode != 0, ran
    return ran.stderr


def test_only_who_has_a_token_may_do_anything(cluster):
    encrypted = {"tls": {"certificates": "chart"}}
    cluster.install(encrypted)
    pod = cluster.pods[0]
    tokens = cluster.secret("corndogs-access")
    assert "--tls-ca" in refusal(cluster, pod, "queue", "names")
    cluster.flags = ["--tls-ca", cluster.secret("corndogs-tls") / "ca.crt"]
    shown = [line.split("-- /corndogs ")[1] for line in notes(encrypted) if "-- /corndogs " in line]
    assert len(shown) == 2
    for command in shown:
        ran = pod.exec(*shlex.split(command, comments=True))
        assert ran.returncode == 0, ran
    cluster.token = None
    for command in (["task", "submit"], ["task", "claim"], ["queue", "names"], ["task", "list"], ["queue", "pause", QUEUE]):
        assert "needs a token" in refusal(cluster, pod, *command), command
    cluster.token = tokens / "worker-token"
    task = cluster.ask(pod, "task", "submit", "-q", QUEUE)["task"]
    assert cluster.ask(cluster.pods[1], "task", "claim", "-q", QUEUE)["task"]["uuid"] == task["uuid"]
    assert "role operate" in refusal(cluster, pod, "queue", "pause", QUEUE)
    # The worker's token changes no cluster, at neither port.
    for port in ("grpc", "admin"):
        flags = ["--token-file", tokens / "worker-token", "-a", cluster.address(pod, port)]
        ran = pod.exec("cluster", "remove-node", "3", *flags)
        assert ran.returncode != 0 and ("role admin" in ran.stderr or "--admin-listen" in ran.stderr), ran
    assert_nobody_else_speaks_to_peers(cluster, pod)
    assert_http_port_serves_other_pods_only_metrics(cluster, pod)
    wait_for_voters(cluster, {1, 2, 3})


def assert_http_port_serves_other_pods_only_metrics(cluster, pod):
    def statuses(host):
        for path in ("/metrics", "/"):
            with closing(http.client.HTTPConnection(host, 8080, pods.PATIENCE)) as connection:
                connection.request("GET", path)
                yield connection.getresponse().status

    assert pods.inside(cluster.client, lambda: list(statuses(pod.address))) == [200, 403]
    # A port-forward connects to localhost inside the pod.
    assert pods.inside(pod.space, lambda: list(statuses("127.0.0.1"))) == [200, 200]


def assert_nobody_else_speaks_to_peers(cluster, pod):
    """Speaks plain HTTP/2, and TLS without the cluster's secret, at the peers' port: neither is answered."""

    def connect():
        return socket.create_connection((pod.address, 5090), timeout=pods.PATIENCE)

    def plain():
        with connect() as connection:
            connection.sendall(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n" + bytes(4) + b"\x04" + bytes(4))
            try:
                return connection.recv(100)
            except ConnectionResetError:
                return b""

    def encrypted():
        context = ssl.create_default_context()
        context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
        try:
            with connect() as connection, context.wrap_socket(connection) as tunnel:
                return tunnel.recv(100)
        except (ssl.SSLError, ConnectionResetError):
            return b""

    # A TLS alert (21) may say why not, but there is no frame of HTTP/2.
    assert pods.inside(cluster.client, plain)[:1] in (b"", b"\x15")
    assert pods.inside(cluster.client, encrypted) == b""


def test_helm_test_completes_a_task_only_with_a_valid_worker_token(cluster):
    cluster.install({"replicas": 1, "tls": {"certificates": "chart"}})
    cluster.flags = ["--tls-ca", cluster.secret("corndogs-tls") / "ca.crt"]
    [pod] = cluster.pods
    cluster.helm_test(pod)
    [listed] = cluster.ask(pod, "task", "list", "-q", "helm-test", "--state", "completed")["tasks"]
    assert listed["task"]["attempt"] == 1

    pods.write_files(cluster.secret("other"), {"worker-token": b"corndogs_" + b"x" * 48})
    other = documents({"tls": {"certificates": "chart"}, "access": {"existingSecret": "other"}})
    with pytest.raises(pods.HookError, match=r"corndogs-test/submit: .*token"):
        cluster.run_hooks(other, "test")


def test_upgrade_rejects_invalid_configuration_and_applies_valid_rules_without_restart(cluster):
    cluster.install({"replicas": 1})
    [pod] = cluster.pods
    process, rules = pod.process, cluster.secret("corndogs-rules") / "rules.toml"
    installed = rules.read_bytes()
    for wrong, problem in [
        ({"access": {"rules": '[[caller]]\nname = "mail"\ntoken = "x"'}}, "rules.toml.*`token`"),
        ({"options": {"snapshot-every": "often"}}, "snapshot.every"),
    ]:
        with pytest.raises(pods.HookError, match=f"(?is)corndogs-check/check: .*{problem}"):
            cluster.upgrade({"replicas": 1, **wrong})
        assert rules.read_bytes() == installed

    cluster.token = None
    assert "needs a token" in refusal(cluster, pod, "queue", "names")
    cluster.upgrade({"replicas": 1, "access": {"rules": '[anybody]\nmay = [{ roles = ["read"], queues = ["*"] }]'}})
    cluster.wait(lambda: cluster.command(pod, "queue", "names").returncode == 0, "the new rules")
    assert pod.process is process


def test_lost_volume_heals_automatically(cluster):
    cluster.install()
    tasks = submit(cluster, 3)
    # The first pod is the one that bootstraps a new cluster, which it must not do again.
    lost = cluster.pods[0]
    lose_volume(lost)
    lost.wait_ready()
    wait_for_voters(cluster, {1, 2, 3})
    assert_survives_failure(cluster, cluster.pods[1], tasks)
    assert_kept(cluster, tasks)
    assert_same_state(cluster)


def test_lost_volume_without_auto_replace_waits_for_replace_node(cluster):
    cluster.install(MANUAL)
    tasks = submit(cluster, 3)
    first, _, lost = cluster.pods
    lose_volume(lost)
    # The node is alive and reports the remedy, while the others serve.
    lost.wait_unready("replace-node 3`")
    cluster.wait(lambda: "replace-node 3`" in lost.printed(), "the remedy in the log")
    cluster.wait(lambda: "replace-node 3`" in first.exec("cluster", "status").stdout, "the remedy in the status")
    cluster.wait(lambda: lost.probe("livenessProbe")[0] == 200, "the empty node's http port")
    task = cluster.ask(first, "task", "submit", "-q", QUEUE)["task"]
    tasks[task["uuid"]] = task
    assert not lost.ready()
    cluster.ask(first, "cluster", "replace-node", "3")
    lost.wait_ready()
    wait_for_voters(cluster, {1, 2, 3})
    assert_kept(cluster, tasks)
    assert_same_state(cluster)

    # After a second loss, the pod gets a new id. The update recreates the last pod first, which waits to be added.
    lose_volume(lost)
    lost.wait_unready("replace-node 3`")
    cluster.apply(documents({**MANUAL, "nodeIds": {"2": 4}}))
    assert lost.is_outdated() and cluster.members()[4].startswith(f"{lost.host}:")
    lost.stop()
    lost.start()
    lost.wait_unready("add-node")
    cluster.ask(first, "cluster", "replace-node", "3", f"4={cluster.members()[4]}")
    wait_for_voters(cluster, {1, 2, 4})
    cluster.roll()
    wait_for_voters(cluster, {1, 2, 4})
    assert_survives_failure(cluster, first, tasks)
    assert_kept(cluster, tasks)
    assert_same_state(cluster)


def test_replicas_alone_scales_up_and_down_without_restarts(cluster):
    # GitOps tools need an existing secret.
    secret = cluster.secret("corndogs-access")
    subprocess.run([BINARY, "access", "init", cluster.home / "access"], check=True, capture_output=True, env=environment())
    pods.write_files(secret, {file.name: file.read_bytes() for file in (cluster.home / "access").iterdir()})
    three, five = [documents({"replicas": count, "access": {"existingSecret": "corndogs-access"}}) for count in (3, 5)]
    cluster.deploy(three, "install")
    processes = [pod.process for pod in cluster.pods]
    tasks = submit(cluster, 3)

    # In the second round, the new pods start with the retained volumes of removed nodes.
    for action in ("upgrade", "rollback"):
        cluster.deploy(five, "upgrade")
        wait_for_voters(cluster, {1, 2, 3, 4, 5})
        assert_kept(cluster, tasks)
        # The voters are removed while their pods still run.
        cluster.run_hooks(three, f"pre-{action}")
        wait_for_voters(cluster, {1, 2, 3})
        cluster.finish_deploy(three, action)
        tasks |= submit(cluster, 1)
    assert [pod.process for pod in cluster.pods] == processes
    assert_survives_failure(cluster, cluster.pods[0], tasks)

    # A scale-down that would leave no quorum is rejected, and removes no member.
    cluster.pods[0].stop(signal.SIGKILL)
    with pytest.raises(pods.HookError, match=r"corndogs-prepare/reconcile: .*cannot remove"):
        cluster.upgrade({"replicas": 1, "access": {"existingSecret": "corndogs-access"}, **SHORT_WAIT})
    cluster.pods[0].start()
    cluster.pods[0].wait_ready()
    wait_for_voters(cluster, {1, 2, 3})
    assert_kept(cluster, tasks)
    assert_same_state(cluster)


def test_manual_scaling_uses_add_node_and_remove_node(cluster):
    cluster.install(MANUAL)
    tasks = submit(cluster, 3)

    cluster.apply(documents({**MANUAL, "replicas": 5}))
    for node, pod in zip([4, 5], cluster.scale(), strict=True):
        member = f"{node}={cluster.members()[node]}"
        pod.wait_unready(f"add-node {member}`")
        cluster.ask(cluster.pods[0], "cluster", "add-node", member)
    cluster.roll()
    # An existing pod reads the new member list at its next start.
    cluster.pods[0].restart()
    wait_for_voters(cluster, {1, 2, 3, 4, 5})
    assert_kept(cluster, tasks)

    for node in [5, 4]:
        cluster.ask(cluster.pods[0], "cluster", "remove-node", str(node))
    cluster.upgrade(MANUAL)
    cluster.pods[0].restart()
    wait_for_voters(cluster, {1, 2, 3})
    assert_kept(cluster, {**tasks, **submit(cluster, 3)})
    assert_same_state(cluster)


def checksums(folder):
    """A checksum of each file of a data directory except its lock, by path."""
    files = [file for file in folder.rglob("*") if file.is_file() and file != folder / "LOCK"]
    return {file.relative_to(folder): zlib.crc32(file.read_bytes()) for file in files}


def test_restore_from_verifies_the_backup_deletes_nothing_and_applies_once(cluster):
    cluster.install()
    tasks = submit(cluster, 3)
    cluster.ask(cluster.pods[1], "backup", "--out", cluster.home / "backup")
    backup = (cluster.home / "backup").read_bytes()
    pods.write_files(cluster.folder("PersistentVolumeClaim", "backups"), {"whole": backup, "truncated": backup[: len(backup) // 2]})
    submit(cluster, 1)

    restore = {"restore": {"from": "whole", "volumeClaim": "backups"}}
    with pytest.raises(pods.HookError, match=r"(?s)corndogs-check/verify: .*corrupt"):
        cluster.upgrade({"restore": {"from": "truncated", "volumeClaim": "backups"}})
    # Without `lookup`, the chart cannot stop the nodes itself.
    with pytest.raises(pods.HookError, match=r"corndogs-prepare/reconcile: .*set replicas to 0"):
        cluster.upgrade({**restore, **SHORT_WAIT})
    assert cluster.ask(cluster.pods[2], "queue", "names")["total_task_count"] == len(tasks) + 1

    volumes = [pod.volume for pod in cluster.pods]
    cluster.upgrade({"replicas": 0})
    earlier = {volume: checksums(volume) for volume in volumes}
    cluster.upgrade(restore)
    wait_for_voters(cluster, {1, 2, 3})
    assert cluster.ask(cluster.pods[2], "queue", "names")["total_task_count"] == len(tasks)
    for volume in volumes:
        [aside] = volume.glob("before-restore*")
        assert checksums(aside) == earlier[volume]

    # While the value is set, neither another sync, a restart nor a lost volume repeats the restore.
    tasks |= submit(cluster, 1)
    cluster.upgrade(restore)
    cluster.pods[1].restart()
    lose_volume(cluster.pods[0])
    cluster.pods[0].wait_ready()
    wait_for_voters(cluster, {1, 2, 3})
    cluster.upgrade()
    assert_kept(cluster, tasks)
    assert_same_state(cluster)


def write_secret(cluster, name, authority, *names):
    """tls.crt, tls.key and ca.crt, as in a secret of type kubernetes.io/tls."""
    folder = cluster.secret(name)
    certificate = authority.issue_cert(*names)
    chain = b"".join(part.bytes() for part in certificate.cert_chain_pems)
    files = {"tls.crt": chain, "tls.key": certificate.private_key_pem.bytes(), "ca.crt": authority.cert_pem.bytes()}
    pods.write_files(folder, files)
    return folder


def test_pods_speak_tls(cluster):
    client = {"secretName": "clients", "verifyClients": True}
    values = {"tls": {"client": client, "peer": {"secretName": "peers"}}}
    pods_names = "*.corndogs-peers.corndogs.svc.cluster.local"
    authority = trustme.CA()
    files = write_secret(cluster, "clients", authority, pods_names, "corndogs.corndogs.svc")
    write_secret(cluster, "peers", trustme.CA(), pods_names)
    cluster.install(values)

    # Clients without TLS or without a certificate are refused.
    for flags in [[], ["--tls-ca", files / "ca.crt"]]:
        cluster.flags = flags
        refused = cluster.command(cluster.pods[0], "queue", "names")
        assert refused.returncode == 1, refused
    user = write_secret(cluster, "user", authority, "user.example")
    cluster.flags += ["--tls-cert", user / "tls.crt", "--tls-key", user / "tls.key"]
    tasks = submit(cluster, 3)

    # The nodes load a renewed certificate.
    write_secret(cluster, "clients", authority, pods_names)
    for pod in cluster.pods:
        pod.restart()
    wait_for_voters(cluster, {1, 2, 3})
    assert_kept(cluster, tasks)

    # A node with a certificate of another CA is refused by its peers, which go on without it.
    stranger = cluster.pods[2]
    stranger.stop(signal.SIGKILL)
    write_secret(cluster, "strangers", trustme.CA(), pods_names)
    cluster.apply(documents({"tls": {"client": client, "peer": {"secretName": "strangers"}}}))
    stranger.start()
    task = cluster.ask(cluster.pods[0], "task", "submit", "-q", QUEUE)["task"]
    cluster.wait(lambda: stranger.probe("livenessProbe")[0] == 200, "the stranger's http port")
    assert not stranger.ready()
    wait_for_voters(cluster, {1, 2}, unreachable={3})
    stranger.stop(signal.SIGKILL)
    cluster.apply(documents(values))
    stranger.start()
    stranger.wait_ready()
    assert_kept(cluster, {**tasks, task["uuid"]: task})
    assert_same_state(cluster)

    # The hooks authenticate with the peers' certificate.
    cluster.run_hooks(documents({**values, "replicas": 2}), "pre-upgrade")
    wait_for_voters(cluster, {1, 2})
