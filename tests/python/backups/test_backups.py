"""Backups in a real S3 server: they come back as they were, and what fails is said, tried again, and never looks complete."""

import json
import os
import signal
import subprocess
import threading
import time

from buckets import Gate
from chart import documents
from servers import BINARY, PATIENCE, environment

PLACE = "s3://backups/a/b"


def run(buckets, *arguments, check=True):
    """Runs a command that ends; returns its answer, or what it complains about."""
    command = [BINARY, *map(str, arguments), "--format", "json"]
    ran = subprocess.run(command, capture_output=True, text=True, env=buckets.environment, timeout=PATIENCE, check=False)
    assert (ran.returncode == 0) == check, ran
    return json.loads(ran.stdout) if check else ran.stderr


def spawn(buckets, home, *arguments):
    """Starts a command that goes on; its words go to home/said."""
    with open(home / "said", "w", encoding="utf-8") as said:
        command = [BINARY, *map(str, arguments)]
        return subprocess.Popen(command, stdout=said, stderr=said, env=buckets.environment)


def wait(what, why):
    patience = time.monotonic() + PATIENCE
    while not what():
        assert time.monotonic() < patience, why()
        time.sleep(0.1)


def last_backup(buckets, server):
    return run(buckets, "cluster", "status", "-a", f"127.0.0.1:{server.port}")["last_backup"]


def tasks(server):
    """Everything that the server knows of its live tasks."""
    command = [BINARY, "task", "list", "--all", "--with-payload", "--format", "json", "-a", f"127.0.0.1:{server.port}"]
    listed = subprocess.run(command, capture_output=True, text=True, check=True, env=environment(), timeout=PATIENCE)
    return sorted(listed.stdout.splitlines())


def submit(buckets, server, payload):
    run(buckets, "submit-task", "-q", "mail", "--payload", payload, "-a", f"127.0.0.1:{server.port}")


def test_the_newest_come_back(buckets, start, tmp_path):
    server = start()
    assert last_backup(buckets, server) is None
    files = []
    for payload in ["one", "two", "three"]:
        submit(buckets, server, payload)
        answer = run(buckets, "backup", "--to", PLACE, "--keep", 2, "-a", f"127.0.0.1:{server.port}")
        files.append(answer["file"])
        # Names have whole seconds.
        time.sleep(1)
    assert answer["deleted"] == 1
    assert [f"s3://backups/{name}" for name in buckets.names("backups")] == files[1:]
    last = last_backup(buckets, server)
    assert (last["place"], last["bytes"], last["failures"]) == (files[2], answer["bytes"], 0)
    assert "backup stored" in server.stderr()

    expected = tasks(server)
    submit(buckets, server, "later")
    for place, home, count in [(PLACE, "newest", 3), (files[1], "named", 2)]:
        restored = run(buckets, "restore", place, "--data-dir", tmp_path / home / "data")
        assert restored["live_tasks"] == count
    assert tasks(start(home=tmp_path / "newest")) == expected
    refused = run(buckets, "restore", "s3://backups/c", "--data-dir", tmp_path / "none", check=False)
    assert "no backup found" in refused and not (tmp_path / "none").exists()


def test_what_a_stopped_server_has_left_goes_to_a_bucket(buckets, start, tmp_path):
    server = start()
    submit(buckets, server, "one")
    expected = tasks(server)
    assert server.stop() == 0
    for deleted in (0, 1):
        answer = run(buckets, "backup", "--data-dir", server.home / "data", "--to", PLACE, "--keep", 1)
        assert (answer["live_tasks"], answer["deleted"]) == (1, deleted)
        # Names have whole seconds.
        time.sleep(1)
    run(buckets, "restore", PLACE, "--data-dir", tmp_path / "restored" / "data")
    assert tasks(start(home=tmp_path / "restored")) == expected


def test_google_cloud_storage_needs_only_the_xml_api(buckets, start, tmp_path, monkeypatch):
    """That API is compatible with S3's. Without OAuth, the command contacts no other server."""
    account = {"gcs_base_url": buckets.environment["AWS_ENDPOINT_URL"], "disable_oauth": True}
    account |= {"client_email": "", "private_key": "", "private_key_id": ""}
    monkeypatch.setitem(buckets.environment, "GOOGLE_SERVICE_ACCOUNT_KEY", json.dumps(account))
    monkeypatch.setitem(buckets.environment, "GOOGLE_ALLOW_HTTP", "true")
    server = start()
    for deleted, payload in enumerate(["one", "two"]):
        submit(buckets, server, payload)
        answer = run(buckets, "backup", "--to", "gs://backups/a", "--keep", 1, "-a", f"127.0.0.1:{server.port}")
        assert answer["deleted"] == deleted
        # Names have whole seconds.
        time.sleep(1 - deleted)
    assert [f"gs://backups/{name}" for name in buckets.names("backups")] == [answer["file"]]
    assert run(buckets, "restore", "gs://backups/a", "--data-dir", tmp_path / "restored")["live_tasks"] == 2


def test_a_bucket_that_refuses_is_told_and_tried_again(buckets, start, tmp_path):
    server = start()
    submit(buckets, server, "one")
    address = f"127.0.0.1:{server.port}"
    said = run(buckets, "backup", "--to", "s3://missing/a", "-a", address, check=False)
    assert "s3://missing/a" in said and "check that the bucket exists" in said
    last = last_backup(buckets, server)
    assert (last["time"], last["failures"]) == (0, 1) and "s3://missing/a" in last["last_failure"]
    assert "backup failed: " in server.stderr()

    buckets.gate.decide = lambda method, _path: 403 if method in ("PUT", "POST") else None
    process = spawn(buckets, tmp_path, "backup", "--to", PLACE, "--every", "1s", "-a", address)
    words = (tmp_path / "said").read_text
    wait(lambda: words().count("retrying in") >= 2, words)
    assert buckets.names("backups") == [] and last_backup(buckets, server)["failures"] >= 3
    buckets.gate.decide = lambda _method, _path: None
    wait(lambda: len(buckets.names("backups")) >= 2, words)
    wait(lambda: last_backup(buckets, server)["failures"] == 0, words)
    process.send_signal(signal.SIGTERM)
    process.wait(PATIENCE)
    assert buckets.unfinished("backups") == [], words()


def test_backups_have_checksums(buckets, server, tmp_path):
    """A bucket with Object Lock rejects uploads without one."""

    class Locked(Gate):
        def do_PUT(self):
            if not self.headers.get("x-amz-checksum-sha256"):
                self.rfile.read(int(self.headers.get("Content-Length", 0)))
                return self.answer(400, {}, b"<Error><Code>InvalidRequest</Code></Error>")
            return self.pass_on()

    buckets.gate.RequestHandlerClass = Locked
    submit(buckets, server, "one")
    run(buckets, "backup", "--to", PLACE, "-a", f"127.0.0.1:{server.port}")
    assert run(buckets, "restore", PLACE, "--data-dir", tmp_path / "restored")["live_tasks"] == 1


def stop_during(buckets, start, tmp_path, request):
    """Tells a backup to stop while the bucket holds such a request back. Returns the server, the backup and what lets it go on."""
    server = start()
    submit(buckets, server, "one")
    sending, go_on = threading.Event(), threading.Event()

    def hold(_method, path):
        if request in path:
            sending.set()
            go_on.wait(PATIENCE)

    buckets.gate.decide = hold
    process = spawn(buckets, tmp_path, "backup", "--to", PLACE, "-a", f"127.0.0.1:{server.port}")
    assert sending.wait(PATIENCE), (tmp_path / "said").read_text()
    process.send_signal(signal.SIGTERM)
    return server, process, go_on


def test_what_breaks_off_leaves_nothing(buckets, start, tmp_path):
    server, process, go_on = stop_during(buckets, start, tmp_path, "partNumber")
    assert process.wait(PATIENCE) == 1
    go_on.set()
    assert "interrupted by a signal" in (tmp_path / "said").read_text()
    assert buckets.names("backups") == [] and buckets.unfinished("backups") == []
    assert last_backup(buckets, server)["failures"] == 1


def test_a_stop_while_it_begins_leaves_nothing(buckets, start, tmp_path):
    _server, process, go_on = stop_during(buckets, start, tmp_path, "?uploads=")
    # Time for it to end, if it wouldn't wait for the answer.
    time.sleep(0.5)
    go_on.set()
    assert process.wait(PATIENCE) == 1
    assert "interrupted by a signal" in (tmp_path / "said").read_text()
    wait(lambda: buckets.unfinished("backups") == [], lambda: buckets.unfinished("backups"))


def test_a_restart_makes_no_extra_backup(buckets, start, tmp_path):
    server = start()
    submit(buckets, server, "one")
    arguments = ["backup", "--to", PLACE, "--every", "1h", "-a", f"127.0.0.1:{server.port}"]
    for _ in range(2):
        process = spawn(buckets, tmp_path, *arguments)
        words = (tmp_path / "said").read_text
        wait(lambda: "the next backup is due" in words(), words)
        process.send_signal(signal.SIGTERM)
        assert process.wait(PATIENCE) == 0, words()
    assert len(buckets.names("backups")) == 1


def test_all_nodes_and_later_leaders_know(buckets, cluster):
    made = run(buckets, "backup", "--to", PLACE, "-a", cluster.addresses[0])

    def known():
        statuses = [run(buckets, "cluster", "status", "-a", cluster.addresses[node]) for node in cluster.processes]
        return [(status["last_backup"] or {}).get("place") for status in statuses]

    wait(lambda: known() == [made["file"]] * 3, known)
    cluster.kill(cluster.leader())
    cluster.leader()
    assert known() == [made["file"]] * 2


def test_a_directory_keeps_them_for_its_owner(buckets, start, tmp_path):
    server = start()
    submit(buckets, server, "one")
    place = tmp_path / "kept"
    address = f"127.0.0.1:{server.port}"
    refused = run(buckets, "backup", "--to", place, "-a", address, check=False)
    assert "the directory must exist" in refused and last_backup(buckets, server)["failures"] == 1
    place.mkdir()
    made = run(buckets, "backup", "--to", place, "--keep", 1, "-a", address)
    [file] = place.iterdir()
    assert made["file"] == str(file) and file.stat().st_mode & 0o777 == 0o600
    assert run(buckets, "restore", place, "--data-dir", tmp_path / "data")["live_tasks"] == 1


def test_the_charts_job_makes_one(buckets, start, tmp_path):
    """Runs the CronJob's container as a process, with this machine's addresses and files in place of the cluster's."""
    server = start()
    submit(buckets, server, "one")
    job = documents({"backup": {"to": PLACE}})["CronJob", "corndogs-backup"]["spec"]["jobTemplate"]["spec"]
    [container] = job["template"]["spec"]["containers"]
    variables = {entry["name"]: entry["value"] for entry in container["env"]}
    assert variables["CORNDOGS_ADDRESS"] == "corndogs-admin.corndogs.svc.cluster.local:5070"
    token = tmp_path / "token"
    token.write_text("token", encoding="utf-8")
    variables |= {"CORNDOGS_ADDRESS": f"127.0.0.1:{server.port}", "CORNDOGS_TOKEN_FILE": str(token)}
    ran = subprocess.run([BINARY, *container["args"]], env={**os.environ, **buckets.environment, **variables}, timeout=PATIENCE, check=False)
    assert ran.returncode == 0 and len(buckets.names("backups")) == 1
