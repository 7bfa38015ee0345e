"""How much processor time three nodes take while ten people look at their dashboard, after an outage.

python benches/dashboard_cpu.py

CORNDOGS_BIN names the program. To compare two, run this with one after the other, on a machine that does nothing else.
"""

import argparse
import os
import sys
import tempfile
from pathlib import Path

ROOT = Path(__file__).resolve().parents[1]
sys.path += [str(ROOT / "tests" / "python" / "support"), str(ROOT / "tests" / "python" / "dashboard")]

from browsers import launch
from outage_scenario import Outage
from playwright.sync_api import sync_playwright
from scenario import access_file
from servers import BINARY, Cluster

PAGES = ["", "queue/charges", "tasks", "dead", "limits", "workers", "schedules", "cluster", "audit"]
# Failed payments are tried again, and done, within this time.
SETTLED_S = 200


def processor_s(cluster: Cluster) -> float:
    """What all nodes have taken since their start."""
    stats = [Path(f"/proc/{process.pid}/stat").read_text().rsplit(")", 1)[1] for process in cluster.processes.values()]
    ticks = sum(int(field) for stat in stats for field in stat.split()[11:13])
    return ticks / os.sysconf("SC_CLK_TCK")


def measure(cluster: Cluster, day: Outage, seconds: int) -> float:
    """Milliseconds of processor time a second."""
    before = processor_s(cluster)
    day.wait(seconds)
    return (processor_s(cluster) - before) / seconds * 1000


def look(cluster: Cluster, day: Outage, seconds: int) -> None:
    """Compares the nodes with and without open pages."""
    alone = measure(cluster, day, seconds)
    with sync_playwright() as playwright:
        browser = launch(playwright)
        address = f"http://127.0.0.1:{cluster.http_ports[0]}/#/"
        for path in PAGES:
            browser.new_page().goto(address + path)
        # The tenth watches the day.
        chart = browser.new_page()
        chart.goto(address)
        chart.get_by_text("History", exact=True).click()
        chart.get_by_label("Time range").select_option("24 hours, by minute")
        opened = measure(cluster, day, seconds)
        browser.close()
    print(f"{BINARY}: {alone:.0f} ms a second alone, {opened:.0f} with ten pages: {opened - alone:.0f} for them")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--seconds", metavar="N", type=int, default=60, help="how long each of the two parts takes")
    options = parser.parse_args()
    day = Outage(payments=900, minutes=0)
    with tempfile.TemporaryDirectory(prefix="corndogs-day-") as home:
        cluster = Cluster(Path(home), "--access", str(access_file(Path(home))))
        day.node.http_port = cluster.http_ports[0]
        try:
            day.pass_by(cluster, Path(home))
            day.wait(SETTLED_S)
            look(cluster, day, options.seconds)
        finally:
            day.end()
            cluster.stop()


if __name__ == "__main__":
    main()
