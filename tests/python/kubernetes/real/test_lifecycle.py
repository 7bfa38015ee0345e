"""One cluster under load goes through its whole lifecycle, in the order of these tests. Needs a node and an image."""

import re
import secrets
import subprocess
import tomllib

import pytest
from kube import EARLIER_RELEASE, NODES, backup_claim, extract_earlier_chart, own_namespace, setting, wait_for
from lifecycle import BUSYBOX, PATIENCE, Load, Release, Table, extra_values
from load import acknowledged, discarded_by_restore

needs_earlier_image = pytest.mark.skipif(not setting("EARLIER_IMAGE"), reason="optional: CORNDOGS_TEST_EARLIER_IMAGE is not set")


@pytest.fixture(scope="module")
def table():
    def write(text):
        print(f"\n{text}", flush=True)

    table = Table(write)
    yield table
    write("\n".join(table.rows))


@pytest.fixture(scope="module")
def release():
    with own_namespace(setting("NAMESPACE")) as namespace:
        if not namespace.get("pvc", "backups"):
            namespace.create(backup_claim(extra_values().get("persistence", {}).get("storageClassName")))
        yield Release(namespace)


@pytest.fixture(scope="module")
def load(release):
    load = Load(release)
    yield load
    load.stop()


@pytest.fixture
def step(table, release, load):
    if table.broken_by:
        pytest.skip(f"the step {table.broken_by!r} failed")
    return lambda name: table.step(name, release.namespace, load)


def test_fresh_install_with_tls(table):
    """In a namespace of its own, because BusyBox cannot verify certificates."""
    with own_namespace() as namespace, table.step("Fresh install with TLS, and `helm test`", namespace):
        release = Release(namespace)
        release.deploy({"tls": {"certificates": "chart"}, "backup": {"volumeClaim": ""}})
        release.settle()
        release.helm("test")


def test_service_account_tokens(table):
    with own_namespace() as namespace, table.step("Fresh install with `kubernetesIssuer`", namespace):
        release = Release(namespace)
        access = {"kubernetesIssuer": namespace.issuer(), "rules": namespace.account_rules()}
        release.deploy({"access": access, "replicas": 1, "backup": {"volumeClaim": ""}})
        release.settle(1)
        submit = ("/corndogs", "task", "submit", "-q", "mail", "--payload", "x", "--token-file", "/dev/stdin")
        for options, error in [(("--audience", "corndogs"), ""), ((), "audience")]:
            command = namespace.command("exec", "-i", "corndogs-0", "--", *submit)
            token = namespace.account_token(*options)
            ran = subprocess.run(command, input=token, env=namespace.environment, capture_output=True, text=True, timeout=PATIENCE)
            assert bool(ran.returncode) == bool(error) and error in ran.stderr, ran.stderr


def test_first_install(step, release, tmp_path):
    with step(f"Install {EARLIER_RELEASE}" if setting("EARLIER_IMAGE") else "Install"):
        if setting("EARLIER_IMAGE"):
            release.deploy_earlier(extract_earlier_chart(tmp_path))
        else:
            release.deploy()
        release.settle()


@needs_earlier_image
def test_first_upgrade(step, release):
    with step(f"Upgrade from {EARLIER_RELEASE}"):
        version = release.status()["cluster_version"]
        # The earlier binary cannot read the data of a higher cluster version.
        release.deploy({"options": {"hold-version": version}})
        assert release.settle()["cluster_version"] == version
        assert release.images() == {setting("IMAGE")}


@needs_earlier_image
def test_rollback(step, release):
    with step(f"Roll back to {EARLIER_RELEASE}"):
        release.helm("rollback", 1, "--wait")
        release.settle()
        assert release.images() == {setting("EARLIER_IMAGE")}


@needs_earlier_image
def test_second_upgrade(step, release):
    with step("Upgrade again"):
        release.deploy()
        release.settle()
        assert release.images() == {setting("IMAGE")}


def test_helm_test(step, release):
    with step("`helm test`"):
        release.helm("test")


def test_bad_access_rules(step, release):
    with step("Bad access rules fail the upgrade"):
        processes, credentials = release.processes(), release.namespace.credentials()
        code, output = release.deploy({"access": {"rules": '[[caller]]\nname = "mail"\ntoken = "x"\n'}}, check=False)
        assert code != 0, output
        assert "unknown field `token`" in output + failed_hook_logs(release), output
        assert (release.processes(), release.namespace.credentials()) == (processes, credentials)


def failed_hook_logs(release):
    failed = [name for name, pod in release.namespace.items("pods").items() if pod["status"]["phase"] == "Failed"]
    return "".join(
        release.namespace.kubectl("logs", name, "--all-containers", "--ignore-errors", check=False).stdout
        for name in failed
    )


def test_settings(table: Table) -> None:
    """In a namespace of its own, so that it needs no other step. The install doesn't wait for its node."""
    values = {"replicas": 1, "tls": {"certificates": "chart"}, "backup": {"volumeClaim": ""}}

    def declaring(attempts: int, cron: str) -> dict:
        schedule = {"cron": cron, "queue": "mail"}
        return values | {"settings": {"queue": {"mail": {"max-attempts": attempts}}, "schedule": {"nightly": schedule}}}

    with own_namespace() as namespace:
        release = Release(namespace)

        def run(*arguments: str) -> str:
            return release.read("exec", "corndogs-0", "-c", "corndogs", "--", "/corndogs", *arguments)

        def exported() -> tuple[int, str]:
            file = tomllib.loads(run("settings", "export"))
            return file["queue"]["mail"]["max-attempts"], file["schedule"]["nightly"]["cron"]

        with table.step("Install with `settings` and TLS", namespace):
            release.deploy(declaring(10, "0 3 * * *"), waits=False)
            assert exported() == (10, "0 3 * * *")
        with table.step("Changed `settings` keep pauses", namespace):
            run("queue", "pause", "mail")
            run("schedule", "pause", "nightly")
            processes = release.processes()
            release.deploy(declaring(20, "0 4 * * *"))
            assert (exported(), release.processes()) == ((20, "0 4 * * *"), processes)
            assert release.corndogs("queue", "get", "mail")[0]["settings"]["paused"]
            assert release.corndogs("schedule", "get", "nightly")[0]["schedule"]["paused"]
        with table.step("Invalid `settings` fail the upgrade", namespace):
            template = namespace.get("statefulset", "corndogs")["spec"]["template"]
            code, output = release.deploy(declaring(30, "0 25 * * *") | {"podLabels": {"restart": "now"}}, check=False)
            assert code != 0, output
            assert "nightly" in output + failed_hook_logs(release), output
            assert (exported(), release.processes()) == ((20, "0 4 * * *"), processes)
            assert namespace.get("statefulset", "corndogs")["spec"]["template"] == template
        with table.step("A conflict in `settings` fails at the first try", namespace):
            bad = declaring(1, "0 5 * * *")
            bad["settings"]["queue"]["mail"]["payload-retention"] = "7d"
            bad["settings"]["limit"] = {"calls": {"by": "customer"}}
            release.deploy(bad)
            bad["settings"]["limit"]["calls"]["by"] = "region"
            code, output = release.deploy(bad, check=False)
            assert code != 0 and "cannot be changed" in output + failed_hook_logs(release), output
            assert namespace.get("job", "corndogs-settings")["status"]["failed"] == 1
        with table.step("A rollback of `settings` keeps a new retention", namespace):
            task = release.corndogs("task", "submit", "-q", "mail", "--payload", "kept")[0]["task"]["uuid"]
            run("task", "complete", task)
            release.helm("rollback", 1)
            assert exported() == (10, "0 3 * * *")
            assert "keeps its payload-retention" in release.read("logs", "job/corndogs-revert")
            assert release.corndogs("task", "get", task)[0]["is_payload_kept"]


def test_scale_up(step, release):
    with step("3 → 5 nodes"):
        before = release.processes()
        release.deploy({"replicas": 5})
        release.settle(5)
        assert before.items() <= release.processes().items()


def test_scale_down(step, release):
    with step("5 → 3 nodes"):
        before = release.processes()
        release.deploy({"replicas": 3})
        release.settle(3)
        assert release.processes().items() <= before.items()


def test_eviction(step, release):
    namespace = release.namespace
    eviction = {"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": "corndogs-1"}}
    path = f"/api/v1/namespaces/{namespace.name}/pods/corndogs-1/eviction"

    def is_evicted():
        ran = namespace.kubectl("create", "--raw", path, "-f", "-", body=eviction, check=False)
        assert ran.returncode == 0 or "disruption budget" in ran.stderr, ran.stderr
        return ran.returncode == 0

    with step("Eviction"):
        before = release.processes()
        wait_for("the disruption budget to allow an eviction", is_evicted, 60)
        release.settle()
        assert release.processes()["corndogs-1"] != before["corndogs-1"]


def test_leader_deleted(step, release):
    with step("Leader deleted"):
        release.namespace.kubectl("delete", "pod", f"corndogs-{release.settle()['leader'] - 1}", "--wait=false")
        release.settle()


def test_volume_lost(step, release):
    namespace = release.namespace
    with step("Volume lost"):
        before = namespace.uids("pvc")["data-corndogs-2"]
        namespace.kubectl("delete", "pvc/data-corndogs-2", "pod/corndogs-2", "--wait=false")
        release.settle()
        assert namespace.uids("pvc")["data-corndogs-2"] != before


def test_all_pods_deleted(step, release):
    with step("All pods deleted"):
        release.namespace.kubectl("delete", "pods", "--selector", NODES, "--wait=false")
        release.settle()


def test_reinstall(step, release):
    namespace = release.namespace
    with step("Uninstall and reinstall"):
        before = namespace.credentials(), release.status()["cluster_id"]
        release.helm("uninstall", "--wait")
        wait_for("the nodes to stop", lambda: not namespace.items("pods", NODES), PATIENCE)
        release.deploy()
        assert (namespace.credentials(), release.settle()["cluster_id"]) == before


def back_up(release):
    """Runs the scheduled backup now, and returns the name of its file."""
    namespace, job = release.namespace, f"backup-{secrets.token_hex(4)}"
    namespace.kubectl("create", "job", job, "--from=cronjob/corndogs-backup")

    def has_succeeded():
        release.supervise()
        status = namespace.get("job", job)["status"]
        assert status.get("failed", 0) < 3, "the backup job keeps failing"
        return status.get("succeeded")

    wait_for("the backup", has_succeeded, PATIENCE)
    log = release.read("logs", "--selector", f"job-name={job}", "--tail=-1")
    names = re.findall(r"[\w.-]+\.backup\b", log)
    assert names, log
    return names[-1]


def test_missing_backup(step, release):
    with step("Restore of a missing backup is rejected"):
        before = release.processes()
        code, output = release.deploy({"restore": {"from": "missing.backup"}}, check=False)
        assert code != 0, output
        assert "missing.backup" in output + failed_hook_logs(release), output
        assert release.processes() == before
        assert release.namespace.get("statefulset", "corndogs")["spec"]["replicas"] == 3


# Hooks don't inherit init containers, so the backup passes its verification, and the other nodes begin the restore.
FIRST_POD_FAILS = {
    "name": "fault",
    "image": BUSYBOX,
    "imagePullPolicy": "IfNotPresent",
    "command": ["sh", "-c", "hostname | grep -vx corndogs-0"],
    "securityContext": {"allowPrivilegeEscalation": False, "capabilities": {"drop": ["ALL"]}},
}


def is_restore_stuck(namespace):
    """Whether the first pod has failed repeatedly, while the other two nodes run with the restore's settings."""
    failures, started = 0, 0
    for pod in namespace.items("pods", NODES).values():
        for init in pod["status"].get("initContainerStatuses", []):
            if init["name"] == FIRST_POD_FAILS["name"]:
                failures += init["restartCount"]
                started += any(each.get("started") for each in pod["status"].get("containerStatuses", []))
    return failures >= 2 and started == 2


def test_failed_restore_is_rolled_back(step, release, load):
    namespace = release.namespace
    with step("Backup, failed restore and rollback"):
        backup = back_up(release)
        not_in_backup = acknowledged(load.await_progress())[-1]
        before = release.status()["cluster_id"], namespace.uids("pvc")
        revision = namespace.deployed_revision()
        with namespace.interrupting_helm(lambda: is_restore_stuck(namespace)):
            release.deploy({"restore": {"from": backup}, "extraInitContainers": [FIRST_POD_FAILS]})
        # This replaces one pod at a time, so the second node must give up the restore for the third to become ready.
        release.helm("rollback", revision, "--wait")
        assert (release.settle()["cluster_id"], namespace.uids("pvc")) == before
        assert not_in_backup in load.stored()


def test_restore(step, release, load):
    with step("Backup job"):
        required = len(acknowledged(load.calls()))
        backup = back_up(release)
        not_in_backup = acknowledged(load.await_progress())[-1]
    with step("Restore"):
        volumes = release.namespace.uids("pvc")
        release.deploy({"restore": {"from": backup}})
        release.settle()
        since_backup = acknowledged(load.await_progress())[required:]
        discarded = discarded_by_restore(since_backup, load.stored())
        load.written_off |= discarded
        assert not_in_backup in discarded, "the cluster still has its data from before the restore"
        assert release.namespace.uids("pvc") == volumes


def test_all_tasks_complete(step, load):
    with step("All acknowledged tasks are completed"):
        tasks = set(acknowledged(load.calls())) - load.written_off

        def are_completed():
            states = load.stored()
            return all(states.get(uuid) == "completed" for uuid in tasks)

        wait_for("the completion of all tasks", are_completed, 120, interval=10)
