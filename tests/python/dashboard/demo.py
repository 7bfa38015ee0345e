"""A cluster with a believable day, to look at the dashboard as the person on call does: mails are late, and why?

It runs until Ctrl+C, or takes the documentation's screenshots.
"""

import argparse
import signal
import sys
import tempfile
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[1] / "support"))

from backlog_scenario import MailBacklog
from healthy_scenario import HealthyQueue
from outage_scenario import Outage
from scenario import Scenario, access_file
from screenshots import take_screenshots
from servers import Cluster


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    scenario = parser.add_mutually_exclusive_group()
    scenario.add_argument("--healthy", action="store_true", help="one queue without incidents")
    scenario.add_argument("--outage", action="store_true", help="a payment service fails, in place of the late mails")
    parser.add_argument(
        "--payments", metavar="N", type=int, default=3000, help="so many fail; on the real day, it was 60000"
    )
    parser.add_argument("--screenshots", metavar="DIR", type=Path, help="take the documentation's screenshots, and end")
    parser.add_argument("--files", metavar="DIR", type=Path, help="take them with the dashboard's files from here")
    options = parser.parse_args()
    day: Scenario = Outage(options.payments) if options.outage else HealthyQueue() if options.healthy else MailBacklog()
    # An exception could come while the nodes start or stop, and some would stay.
    for kind in (signal.SIGINT, signal.SIGTERM):
        signal.signal(kind, lambda *_: setattr(day, "is_over", True))
    with tempfile.TemporaryDirectory(prefix="corndogs-day-") as home:
        # On a busy machine, the default timeout would add elections to the scenario.
        cluster = Cluster(Path(home), "--election-timeout", "2s", "--access", str(access_file(Path(home))))
        day.node.http_port = cluster.http_ports[0]
        try:
            print(f"The day takes about {day.minutes} minutes.", flush=True)
            day.pass_by(cluster, Path(home))
            if options.screenshots:
                take_screenshots(cluster, options.screenshots, options.files, day)
            else:
                print(f"http://127.0.0.1:{day.node.http_port} until Ctrl+C", flush=True)
                day.wait(float("inf"))
        except (Exception, KeyboardInterrupt):
            # Ctrl+C in a terminal ends the nodes and the browser, too: then anything fails.
            if not day.is_over:
                raise
        finally:
            day.end()
            cluster.stop()


if __name__ == "__main__":
    main()
