"""The alert rules and the Grafana dashboard: each alert fires by its fault and is silent without, and all metrics exist.

A real Prometheus scrapes a real cluster. promtool plays the metrics of the faults in `SIMULATED_ALERTS`, which can't be caused from here.
"""

import datetime
import json
import os
import re
import shutil
import subprocess
import threading
import time
import urllib.error
import urllib.request
from pathlib import Path

import pytest
import trustme
import yaml
from chart import CHART
from databases import sql
from document_reader import blocks
from prometheus import MINUTE_S, PROMETHEUS, PROMTOOL, Prometheus, quick_rules
from relays import create_table, fill_up, insert
from servers import BINARY, PATIENCE, ROOT, Cluster, ServerClock, environment

RULES = ROOT / "statefulset" / "prometheus-rules.yaml"
DASHBOARD = json.loads((CHART / "files" / "dashboard.json").read_text(encoding="utf-8"))
needs_prometheus = pytest.mark.skipif(None in (PROMETHEUS, PROMTOOL), reason="needs Prometheus")
# Small disks and slow syncs need root, and strace.
CAN_HARM_DISKS = os.geteuid() == 0 and shutil.which("strace") is not None
DISK_BYTES = 512 << 20
SIMULATED_ALERTS = {
    "CorndogsStatesDiffer",
    "CorndogsClockIsWrong",
    "CorndogsIssuerKeysStale",
    "CorndogsReplicationStalled",
    "CorndogsRetentionAtRisk",
    "CorndogsValuesDamaged",
    "CorndogsValuesLost",
    "CorndogsRecordsEvicted",
    "CorndogsRecordsRejected",
    "CorndogsCallerLockedOut",
    "CorndogsDiskStalled",
    "CorndogsDiskRejectsSubmits",
    "CorndogsMemoryRejectsSubmits",
}
RELAY_ALERTS = {"CorndogsRelayLags", "CorndogsRelayRefusedRows", "CorndogsNoRelay"}


def alerts():
    [group] = yaml.safe_load(RULES.read_text(encoding="utf-8"))["groups"]
    return {rule["alert"]: rule for rule in group["rules"] if "alert" in rule}


def queries():
    """All expressions of the dashboard, with its variables filled in."""
    filled = {"$namespace": ".*", "$job": "corndogs", "$__rate_interval": "1m"}
    for panel in DASHBOARD["panels"]:
        for target in panel["targets"]:
            expression = target["expr"]
            for variable, value in filled.items():
                expression = expression.replace(variable, value)
            yield panel["title"], expression


def test_each_alert_has_its_page_in_the_runbook():
    sections = (ROOT / "docs" / "operations" / "alerts.md").read_text(encoding="utf-8").split("\n### ")[1:]
    pages = {section.split("\n")[0]: " ".join(section.split()) for section in sections}
    assert set(pages) == set(alerts())
    for name, rule in alerts().items():
        assert rule["annotations"]["runbook"] in pages[name], name


@needs_prometheus
def test_promtool_finds_no_fault():
    cases = [Path(__file__).with_name(name) for name in ("alerts.test.yaml", "days.test.yaml")]
    # By default, promtool spends much of its time on garbage collection.
    variables = environment(GOGC="800")
    for command in (["check", "rules", RULES], ["test", "rules", *cases]):
        ran = subprocess.run([PROMTOOL, *command], env=variables, capture_output=True, text=True, check=False, timeout=5 * PATIENCE)
        assert ran.returncode == 0, ran.stdout + ran.stderr


@needs_prometheus
def test_the_manuals_query_for_stages_gives_the_expected_value(tmp_path):
    [failure_rate] = [it.text for it in blocks("docs/operations/monitoring.md") if it.language == "promql"]
    stage, events = 'queue="orders",state="review"', {"claimed": 9, "failed": 2, "moved": 5, "completed": 1}
    values = {f'corndogs_stage_recent_events{{{stage},event="{event}"}}': count for event, count in events.items()}
    series = [{"series": name.replace("{", f'{{instance="{n}",'), "values": str(value)} for name, value in values.items() for n in (1, 2)]
    test = {
        "input_series": series,
        "promql_expr_test": [{"eval_time": "1m", "expr": failure_rate, "exp_samples": [{"labels": f"{{{stage}}}", "value": 0.25}]}],
    }
    (tmp_path / "test.yaml").write_text(yaml.safe_dump({"tests": [{"interval": "1m", **test}]}))
    ran = subprocess.run([PROMTOOL, "test", "rules", tmp_path / "test.yaml"], capture_output=True, text=True, check=False, timeout=PATIENCE)
    assert ran.returncode == 0, ran.stdout + ran.stderr


def assert_within(part, whole, path=""):
    """All that a part has must be in the whole, which may have more fields."""
    if isinstance(part, dict):
        assert part.keys() <= whole.keys(), f"{path}: {part.keys() - whole.keys()}"
        for key, value in part.items():
            assert_within(value, whole[key], f"{path}.{key}")
    elif isinstance(part, list):
        assert len(part) == len(whole), path
        for at, (one, other) in enumerate(zip(part, whole)):
            assert_within(one, other, f"{path}[{at}]")
    else:
        assert part == whole, path


def test_grafana_knows_every_field_of_the_dashboard():
    """Its published types drop what they don't know, and add defaults."""
    from grafana_foundation_sdk.cog.encoder import JSONEncoder
    from grafana_foundation_sdk.cog.plugins import register_default_plugins
    from grafana_foundation_sdk.models.dashboard import Dashboard

    register_default_plugins()
    assert_within(DASHBOARD, json.loads(json.dumps(Dashboard.from_json(DASHBOARD), cls=JSONEncoder)))


def call(port, method, request, service="CorndogsService"):
    """A call by HTTP and JSON."""
    url = f"http://127.0.0.1:{port}/corndogs.v1alpha1.{service}/{method}"
    asked = urllib.request.Request(url, json.dumps(request).encode(), {"content-type": "application/json"})
    with urllib.request.urlopen(asked, timeout=PATIENCE) as answer:
        return json.load(answer)


def work(port, has_ended):
    """A queue that does well, also while some calls fail."""
    while not has_ended.wait(0.05):
        try:
            call(port, "SubmitTask", {"queue": "mail"})
            task = call(port, "GetNextTask", {"queue": "mail"}).get("task")
            if task:
                call(port, "CompleteTask", {"uuid": task["uuid"], "attempt": task["attempt"]})
        except OSError:
            pass


def write_certificate(home, authority, days):
    """A certificate that ends after so many days."""
    ends = datetime.datetime.now(datetime.timezone.utc) + datetime.timedelta(days=days)
    issued = authority.issue_cert("127.0.0.1", not_after=ends)
    issued.private_key_pem.write_to_path(home / "tls.key")
    issued.cert_chain_pems[0].write_to_path(home / "tls.crt")


@pytest.fixture
def disk(tmp_path_factory):
    """A small disk for all nodes, on which nobody else writes."""
    home = tmp_path_factory.mktemp("disk")
    if CAN_HARM_DISKS:
        subprocess.run(["mount", "-t", "tmpfs", "-o", f"size={DISK_BYTES}", "corndogs-test", home], check=True)
    yield home
    if CAN_HARM_DISKS:
        subprocess.run(["umount", "--lazy", home], check=True)


class Watched:
    """A cluster with a queue that is worked on, and a Prometheus that watches it."""

    def __init__(self, disk, home):
        rules = quick_rules(waitingSeconds=5 * MINUTE_S, backupSeconds=25 * MINUTE_S)
        self.disk, self.home = disk, home
        self.authority = trustme.CA()
        self.authority.cert_pem.write_to_path(home / "ca.crt")
        write_certificate(home, self.authority, 400)
        self.clock = ServerClock(home)
        self.cluster = Cluster(disk, "--tls-cert", str(home / "tls.crt"), "--tls-key", str(home / "tls.key"), clock=self.clock)
        self.port = self.cluster.http_ports[0]
        self.prometheus = Prometheus(home, self.cluster.http_ports, rules)
        self.has_ended = threading.Event()
        self.worker = threading.Thread(target=work, args=(self.port, self.has_ended), daemon=True)
        self.worker.start()

    def back_up(self, to, check=True):
        address = ["-a", self.cluster.addresses[0], "--tls-ca", self.home / "ca.crt"]
        subprocess.run([BINARY, "backup", *address, "--out", to], check=check, capture_output=True, env=environment())

    def stop(self):
        self.has_ended.set()
        self.worker.join()
        self.prometheus.stop()
        self.cluster.stop()


@pytest.fixture
def watched(disk, tmp_path):
    one = Watched(disk, tmp_path)
    yield one
    one.stop()


def harm_queues(watched):
    """One queue without a worker, a pipeline whose stage has lost its worker, and a queue whose scheduled task dies."""
    for _ in range(2):
        call(watched.port, "SubmitTask", {"queue": "orders", "currentState": "paid"})
    task = call(watched.port, "GetNextTask", {"queue": "orders", "currentState": "paid"})["task"]
    call(watched.port, "CompleteTask", {"uuid": task["uuid"], "attempt": task["attempt"]})
    for _ in range(3):
        call(watched.port, "SubmitTask", {"queue": "alone"})
    schedule = {"name": "leap", "cron": "0 0 29 2 *", "task": {"queue": "sick", "maxAttempts": "1"}}
    call(watched.port, "PutSchedule", schedule, "ScheduleService")
    call(watched.port, "RunSchedule", {"name": "leap"}, "ScheduleService")
    task = call(watched.port, "GetNextTask", {"queue": "sick"})["task"]
    call(watched.port, "FailTask", {"uuid": task["uuid"], "attempt": task["attempt"], "message": "no route to host"})
    with pytest.raises(urllib.error.HTTPError):
        call(watched.port, "GetTask", {"uuid": "unknown"})
    return {"CorndogsNobodyClaims", "CorndogsOldBacklog", "CorndogsDeadTasksGrow", "CorndogsScheduleFails"}


def harm_disks(watched):
    """Fills more than half of the disk, and slows a node's syncs down until the returned process ends."""
    with open(watched.disk / "filler", "wb") as filler:
        os.posix_fallocate(filler.fileno(), 0, DISK_BYTES * 6 // 10)
    slow = ["-e", "trace=fdatasync", "-e", "inject=fdatasync:delay_exit=300000"]
    process = watched.cluster.processes[1].pid
    strace = subprocess.Popen(["strace", "-f", "-qq", "-o", "/dev/null", *slow, "-p", str(process)])
    return {"CorndogsDiskFillsUp", "CorndogsSlowSyncs"}, strace


def missing_metrics(ports):
    """What the rules, the dashboard and the documents name, but no scrape of these ports has."""
    known = set()
    for port in ports:
        with urllib.request.urlopen(f"http://127.0.0.1:{port}/metrics", timeout=PATIENCE) as answer:
            known |= set(re.findall(r"^# TYPE (\w+)", answer.read().decode(), re.MULTILINE))
    used = [rule["expr"] for rule in alerts().values()] + [query for _, query in queries()]
    used += [(ROOT / "docs" / "operations" / page).read_text(encoding="utf-8") for page in ("alerts.md", "monitoring.md")]
    named = {name.removesuffix("_bucket") for name in re.findall(r"(?<![:\w])(?<!FROM )corndogs_\w+", " ".join(used))}
    return named - known


def assert_all_metrics_exist(watched):
    """The nodes must have all metrics but the relay's, and each query of the dashboard must find something."""
    assert not [name for name in missing_metrics(watched.cluster.http_ports) if not name.startswith("corndogs_relay_")]
    empty = [title for title, query in queries() if not watched.prometheus.query(query)]
    assert not empty


@needs_prometheus
def test_each_alert_fires_by_its_fault_and_is_silent_without(watched):
    prometheus = watched.prometheus
    watched.back_up(watched.home / "good.backup")
    # Long enough for every alert that would fire.
    time.sleep(12 * MINUTE_S)
    assert prometheus.query("count(corndogs_ready == 1)")[0]["value"][1] == "3"
    assert prometheus.query('count_over_time(ALERTS{alertstate="firing"}[10m])') == []

    expected = harm_queues(watched)
    # A dead task counts once its minute has ended. The last seconds pass in real time, so that this test covers a real minute boundary.
    watched.clock.advance(max(0, 55 - watched.clock.now() % 60))
    write_certificate(watched.home, watched.authority, 3)
    expected |= {"CorndogsCertificateEnds", "CorndogsBackupIsOld", "CorndogsBackupFails"}
    watched.back_up(watched.home / "missing" / "bad.backup", check=False)
    strace = None
    if CAN_HARM_DISKS:
        more, strace = harm_disks(watched)
        expected |= more
    prometheus.until(lambda: expected <= prometheus.firing())
    assert prometheus.firing() == expected
    assert_all_metrics_exist(watched)

    if strace:
        strace.terminate()
        strace.wait(PATIENCE)
    (watched.home / "tls.crt").write_text("not a certificate", encoding="utf-8")
    expected |= {"CorndogsConfigReloadFailed"}
    watched.cluster.kill(1)
    prometheus.until(lambda: {"CorndogsNodeNotReady", "CorndogsConfigReloadFailed"} <= prometheus.firing())
    watched.cluster.kill(2)
    prometheus.until(lambda: "CorndogsNoQuorum" in prometheus.firing())
    assert "CorndogsNodeNotReady" not in prometheus.firing()
    rest = set(alerts()) - expected - RELAY_ALERTS - {"CorndogsNodeNotReady", "CorndogsNoQuorum"}
    assert rest <= {*SIMULATED_ALERTS, *(() if CAN_HARM_DISKS else ("CorndogsDiskFillsUp", "CorndogsSlowSyncs"))}


@needs_prometheus
def test_the_relays_alerts_fire_by_their_faults_and_are_silent_without(launch, database, server, tmp_path, request):
    relay = launch("relay", create_table(database), server.port)
    prometheus = Prometheus(tmp_path, [relay.http_port], quick_rules())
    request.addfinalizer(prometheus.stop)
    prometheus.until(lambda: prometheus.query('corndogs_relay_reaches{peer="postgres"} == 1'))
    prometheus.until(lambda: not prometheus.ask("alerts")["alerts"])
    assert not [name for name in missing_metrics([relay.http_port]) if name.startswith("corndogs_relay_")]

    fill_up(server, "full")
    insert(database, {"queue": "full"}, {"colour": "red"})
    sql(database, "UPDATE corndogs_outbox SET at = at - interval '6 minutes'")
    prometheus.until(lambda: prometheus.firing() == {"CorndogsRelayLags", "CorndogsRelayRefusedRows"})
    relay.kill()
    prometheus.until(lambda: prometheus.firing() == {"CorndogsNoRelay"})
