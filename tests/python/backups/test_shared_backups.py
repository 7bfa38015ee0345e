"""Several clusters keep their backups in one place: each finds and deletes only its own, whatever the clocks say."""

import json
import os
import re
import signal
import struct
import subprocess
import threading
import time
from pathlib import Path

from buckets import Gate
from servers import BINARY, PATIENCE, ROOT, Server, environment, free_ports, is_ready

PLACE = "s3://backups/shared"
MONTH_S = 30 * 24 * 3600
# The whole show has a hundred.
BACKUPS = int(os.environ.get("BACKUPS", "30"))


class Clock:
    """A wall clock for processes, which can be set while they run."""

    def __init__(self, home):
        self.file, library = home / "ahead", home / "clock.so"
        source = ROOT / "tests" / "common" / "wall_clock.c"
        subprocess.run(["cc", "-shared", "-fPIC", "-O1", "-o", str(library), str(source)], check=True)
        self.file.write_bytes(struct.pack("q", 0))
        self.variables = {"LD_PRELOAD": str(library), "WALL_CLOCK_FILE": str(self.file)}

    def set_ahead(self, seconds):
        # Processes have mapped it: it never gets shorter.
        with open(self.file, "r+b") as file:
            file.write(struct.pack("q", seconds))


def run(variables, *arguments, check=True):
    command = [BINARY, *map(str, arguments), "--format", "json"]
    ran = subprocess.run(command, capture_output=True, text=True, env=variables, timeout=PATIENCE, check=False)
    assert (ran.returncode == 0) == check, ran
    return json.loads(ran.stdout) if check else ran.stderr


class Kept(threading.Thread):
    """A cluster, and the process that backs it up again and again. Its clock jumps, and now and then it is restarted."""

    def __init__(self, home, variables, server, backups):
        super().__init__(daemon=True)
        self.server, self.backups, self.clock = server, backups, Clock(home)
        self.address = f"127.0.0.1:{server.port}"
        self.variables, self.said = variables | self.clock.variables, home / "said"
        self.id = run(environment(), "cluster", "status", "-a", self.address)["cluster_id"]
        self.submitted = self.starts = 0
        self.last = None

    def submit(self):
        run(environment(), "submit-task", "-q", "mail", "-a", self.address)
        self.submitted += 1

    def made(self):
        return len(re.findall("^file", self.said.read_text(), re.MULTILINE)) if self.said.exists() else 0

    def run(self):
        jumps = [0, MONTH_S, -MONTH_S, 0, -MONTH_S, MONTH_S]
        turn = 0
        while self.made() < self.backups:
            with open(self.said, "a", encoding="utf-8") as said:
                command = [BINARY, "backup", "--to", PLACE, "--every", "1s", "--keep", "2", "-a", self.address]
                process = subprocess.Popen(command, stdout=said, stderr=said, env=self.variables)
            self.starts += 1
            until = min(self.made() + 4, self.backups)
            while self.made() < until:
                assert process.poll() is None, self.said.read_text()
                self.submit()
                self.clock.set_ahead(jumps[turn % len(jumps)])
                turn += 1
                time.sleep(0.3)
            process.send_signal(signal.SIGTERM)
            process.wait(PATIENCE)
        # A signal may come when a backup is stored, and older ones aren't deleted yet.
        self.last = run(self.variables, "backup", "--to", PLACE, "--keep", 2, "-a", self.address)["file"]


def found_together(home, count):
    """Servers that a script starts at once."""
    homes = [home / f"server{number}" for number in range(count)]
    servers = {}

    def start(one):
        one.mkdir()
        servers[one] = Server(one)

    starting = [threading.Thread(target=start, args=[one]) for one in homes]
    for thread in starting:
        thread.start()
    for thread in starting:
        thread.join()
    return [servers[one] for one in homes]


def test_three_clusters_share_a_bucket(buckets, tmp_path):
    servers = found_together(tmp_path, 3)
    began = time.monotonic()
    kept = [Kept(server.home, buckets.environment, server, BACKUPS // 3 + 1) for server in servers]
    for one in kept:
        one.start()
    for one in kept:
        one.join()
        assert one.made() >= one.backups, one.said.read_text()
    made, took = sum(one.made() for one in kept), time.monotonic() - began
    names = buckets.names("backups")
    print(f"\n{made} backups in {took:.0f} s; left:", *names, sep="\n  ")
    for one in kept:
        # One a second, and one more for a start with a wrong clock.
        assert one.made() <= took + 1 + one.starts
        assert len([name for name in names if one.id in name]) == 2, names
    assert len(names) == 6

    refused = run(buckets.environment, "restore", PLACE, "--data-dir", tmp_path / "none", check=False)
    print(refused)
    assert all(one.id in refused for one in kept) and "--cluster" in refused and not (tmp_path / "none").exists()
    for one in kept:
        data = one.server.home / "restored"
        restored = run(buckets.environment, "restore", PLACE, "--cluster", one.id.upper(), "--data-dir", data)
        print(restored)
        assert (restored["backup"], restored["live_tasks"], restored["cluster_id"]) == (one.last, one.submitted, one.id)
        assert one.server.stop() == 0


def test_a_restored_cluster_succeeds_the_other(buckets, tmp_path):
    """Also after a second restore; but not if the other one goes on."""
    def backup(server):
        return run(buckets.environment, "backup", "--to", PLACE, "--keep", 1, "-a", f"127.0.0.1:{server.port}")["file"]

    def submit(server):
        run(environment(), "submit-task", "-q", "mail", "-a", f"127.0.0.1:{server.port}")

    def restore(home, *options):
        (tmp_path / home).mkdir()
        return run(buckets.environment, "restore", PLACE, "--data-dir", tmp_path / home / "data", *options)

    [first] = found_together(tmp_path, 1)
    files, servers = [], [first]
    for number in range(3):
        submit(servers[-1])
        files.append(backup(servers[-1]))
        restored = restore(f"restored{number}")
        assert (restored["backup"], restored["live_tasks"]) == (files[-1], number + 1)
        servers.append(Server(tmp_path / f"restored{number}"))
    # Each has deleted only its own.
    assert len(buckets.names("backups")) == 3
    submit(first)
    backup(first)
    refused = run(buckets.environment, "restore", PLACE, "--data-dir", tmp_path / "none", check=False)
    assert "several clusters" in refused
    for server in servers:
        assert server.stop() == 0


def test_a_new_node_knows_where_the_cluster_came_from(buckets, tmp_path):
    """The file had no telling name, and the node that was restored is gone."""
    [server] = found_together(tmp_path, 1)
    address = f"127.0.0.1:{server.port}"
    first = run(environment(), "cluster", "status", "-a", address)["cluster_id"]
    run(environment(), "backup", "--out", tmp_path / "now.backup", "-a", address)
    assert server.stop() == 0
    restored = run(environment(), "restore", tmp_path / "now.backup", "--data-dir", tmp_path / "node1")
    assert restored["cluster_id"] == first

    peers, ports, http_ports = free_ports(2), free_ports(2), free_ports(2)
    members = ",".join(f"{number}=127.0.0.1:{port}" for number, port in enumerate(peers, 1))
    nodes = []
    for number in range(2):
        command = [BINARY, "run", "--node-id", str(number + 1), "--members", members, "--data-dir", str(tmp_path / f"node{number + 1}")]
        command += ["--peer-listen", f"127.0.0.1:{peers[number]}", "--listen", f"127.0.0.1:{ports[number]}"]
        command += ["--http-listen", f"127.0.0.1:{http_ports[number]}"]
        with open(tmp_path / f"stderr{number}", "w", encoding="utf-8") as stderr:
            nodes.append(subprocess.Popen(command, stderr=stderr, env=environment()))
        if number == 0:
            assert is_ready(nodes[0], http_ports[0]), (tmp_path / "stderr0").read_text()
    run(environment(), "cluster", "add-node", f"2=127.0.0.1:{peers[1]}", "-a", f"127.0.0.1:{ports[0]}")
    assert is_ready(nodes[1], http_ports[1]), (tmp_path / "stderr1").read_text()
    run(environment(), "cluster", "remove-node", 1, "-a", f"127.0.0.1:{ports[1]}")
    nodes[0].terminate()
    nodes[0].wait(PATIENCE)
    made = run(buckets.environment, "backup", "--to", PLACE, "-a", f"127.0.0.1:{ports[1]}")
    assert f"-from-{first}-{restored['log_index']}." in made["file"]
    nodes[1].terminate()
    nodes[1].wait(PATIENCE)
    made = run(buckets.environment, "backup", "--to", PLACE, "--data-dir", tmp_path / "node2")
    assert f"-from-{first}-{restored['log_index']}." in made["file"]


def test_a_damaged_backup_is_named_with_the_one_before(buckets, tmp_path):
    [server] = found_together(tmp_path, 1)
    address = f"127.0.0.1:{server.port}"
    directory = tmp_path / "kept"
    directory.mkdir()
    for place in [PLACE, directory]:
        files = []
        for _ in range(2):
            run(environment(), "submit-task", "-q", "mail", "-a", address)
            files.append(run(buckets.environment, "backup", "--to", place, "-a", address)["file"])
        if place == directory:
            Path(files[1]).write_bytes(Path(files[1]).read_bytes()[:-20])
        else:
            key = files[1].removeprefix("s3://backups/")
            whole = buckets.client.get_object(Bucket="backups", Key=key)["Body"].read()
            buckets.client.put_object(Bucket="backups", Key=key, Body=whole[:-20])
        data = tmp_path / "restored"
        refused = run(buckets.environment, "restore", place, "--data-dir", data, check=False)
        assert f"{files[1]} is corrupt" in refused and "restore.tmp" not in refused
        assert f"`corndogs restore {files[0]} --data-dir {data}`" in refused
        assert not data.exists()
    run(buckets.environment, "backup", "--to", PLACE, "-a", address)
    deleted = threading.Event()

    def delete(method, path):
        """Somebody deletes the backup as soon as it was found."""
        if method == "GET" and ".backup" in path and not deleted.is_set():
            deleted.set()
            return 404
        return None

    buckets.gate.decide = delete
    refused = run(buckets.environment, "restore", PLACE, "--data-dir", data, check=False)
    assert "was deleted during the download; try again" in refused and "restore.tmp" not in refused
    assert run(buckets.environment, "restore", PLACE, "--data-dir", data)["live_tasks"] == 4
    assert server.stop() == 0


def test_others_keep_many_files_there(buckets, tmp_path):
    """An S3 server lists at most 1,000 objects in one response, and this one at most 5."""

    class ShortLists(Gate):
        def do_GET(self):
            if "list-type=" in self.path:
                self.path += "&max-keys=5"
                lists.append(self.path)
            self.pass_on()

    lists, buckets.gate.RequestHandlerClass = [], ShortLists
    [server] = found_together(tmp_path, 1)
    for number in range(12):
        # They come first in the list.
        buckets.client.put_object(Bucket="backups", Key=f"shared/a{number}", Body=b"x")
    for deleted in [0, 0, 1]:
        run(environment(), "submit-task", "-q", "mail", "-a", f"127.0.0.1:{server.port}")
        made = run(buckets.environment, "backup", "--to", PLACE, "--keep", 2, "-a", f"127.0.0.1:{server.port}")
        assert made["deleted"] == deleted
    assert run(buckets.environment, "restore", PLACE, "--data-dir", tmp_path / "restored")["live_tasks"] == 3
    assert run(buckets.environment, "verify", PLACE)["backup"] == made["file"]
    assert any("continuation-token=" in path for path in lists), lists
    assert server.stop() == 0


def test_a_server_that_refuses_checksums(buckets, tmp_path):
    [server] = found_together(tmp_path, 1)
    address = f"127.0.0.1:{server.port}"
    passes = buckets.gate.RequestHandlerClass.pass_on

    class Plain(buckets.gate.RequestHandlerClass):
        """As such servers answer."""

        def pass_on(self):
            sums = [name.lower() for name in self.headers if "checksum" in name.lower()]
            if not sums and "?delete" not in self.path:
                return passes(self)
            self.rfile.read(int(self.headers.get("Content-Length", 0)))
            why = f"<Error><Code>InvalidArgument</Code><Message>Unsupported header '{sums}' received for this API call.</Message></Error>"
            return self.answer(400, {}, why.encode())

        do_GET = do_PUT = do_POST = do_DELETE = do_HEAD = pass_on

    buckets.gate.RequestHandlerClass = Plain
    refused = run(buckets.environment, "backup", "--to", PLACE, "-a", address, check=False)
    assert "AWS_CHECKSUM_ALGORITHM" in refused and "none" in refused
    for word in ["none", "None", "NONE"]:
        plain = buckets.environment | {"AWS_CHECKSUM_ALGORITHM": word}
        made = run(plain, "backup", "--to", PLACE, "--keep", 1, "-a", address)
    assert made["deleted"] == 1 and len(buckets.names("backups")) == 1
    assert run(plain, "restore", PLACE, "--data-dir", tmp_path / "restored")["live_tasks"] == 0
    assert server.stop() == 0
