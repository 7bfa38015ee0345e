"""Times the search for the newest, the oldest and a missing order among finished tasks, and its effect on submits.

CORNDOGS_BIN=target/release/corndogs python benches/task_search.py TASKS [TASKS ...]

Each size has its own server. The search is one `corndogs task search NUMBER` over all queues and statuses.
"""

import argparse
import base64
import json
import statistics
import subprocess
import tempfile
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

# The first module puts the second on the path.
from large_queues import BATCH, Caller
from servers import BINARY, Server, environment, metric

FIRST_ORDER = 1000
SUBMITS_PER_S = 100
PRODUCERS = 10
MEMORY_INTERVAL_S = 0.5


def order_task(order: int) -> dict[str, object]:
    arguments = {"order": order, "email": "ann@example.com", "items": [{"sku": "corndog", "count": 2}]}
    payload = base64.b64encode(json.dumps(arguments).encode()).decode()
    return {"queue": "orders", "payload": payload, "metadata": {"function": "confirm_order", "tenant": "acme"}}


def fill(server: Server, orders: range) -> None:
    call = Caller(server)
    call("SetQueue", queue="orders", payloadRetention=86400)
    for first in range(0, len(orders), BATCH):
        call("SubmitTasks", tasks=[order_task(order) for order in orders[first : first + BATCH]])
        while tasks := call("GetNextTasks", next={"queue": "orders"}, maxTasks=BATCH).get("tasks"):
            call("CompleteTasks", tasks=[{"uuid": task["uuid"]} for task in tasks])
    assert metric(server.http_port, "corndogs_archive_tasks") == len(orders)


def search_times(server: Server, order: int, exists: bool, seconds: float) -> list[float]:
    """Repeats a short search, so that enough submits overlap it."""
    command = [BINARY, "task", "search", str(order), "--with-payload", "-o", "json", "-a", f"127.0.0.1:{server.port}"]
    times: list[float] = []
    while sum(times) < seconds:
        began = time.monotonic()
        ran = subprocess.run(command, capture_output=True, env=environment(), check=False)
        times.append(time.monotonic() - began)
        assert ran.stdout, ran.stderr
        payloads = [listed["task"]["payload"] for listed in json.loads(ran.stdout)["tasks"]]
        assert payloads == [order_task(order)["payload"]] * exists, ran
    return times


def submit_times_ms(server: Server, producer: int, is_done: Callable[[], bool]) -> list[float]:
    """A latency counts from the time when the submit was due, so a stall affects all the submits that it delays."""
    time.sleep(producer / SUBMITS_PER_S)
    call, due, latencies = Caller(server), time.monotonic(), []
    while not is_done():
        call("SubmitTask", queue="other")
        latencies.append(1000 * (time.monotonic() - due))
        due += PRODUCERS / SUBMITS_PER_S
        time.sleep(max(0, due - time.monotonic()))
    return latencies


def observe(server: Server, work: Callable[..., object], *arguments: object) -> tuple:
    """Returns the work's result, and the submits' p99 and the server's peak memory in MiB while it runs."""
    with ThreadPoolExecutor(1 + PRODUCERS) as pool:
        result = pool.submit(work, *arguments)
        producers = [pool.submit(submit_times_ms, server, number, result.done) for number in range(PRODUCERS)]
        memory = 0.0
        while not result.done():
            memory = max(memory, metric(server.http_port, "process_resident_memory_bytes") / 2**20)
            time.sleep(MEMORY_INTERVAL_S)
    latencies = [latency for producer in producers for latency in producer.result()]
    return result.result(), statistics.quantiles(latencies, n=100, method="inclusive")[98], memory


def measure(server: Server, orders: range, seconds: float) -> None:
    # The checkpoint is still writing the last tasks.
    time.sleep(seconds)
    for name, order in {"newest": orders[-1], "oldest": orders[0], "missing": orders.stop}.items():
        _, idle_p99_ms, idle_memory = observe(server, time.sleep, seconds)
        times, p99_ms, memory = observe(server, search_times, server, order, order in orders, seconds)
        print(
            f"  {name:<7} {times[0]:.2f} s (median of {len(times)}: {statistics.median(times):.2f} s);"
            f" memory {idle_memory:.0f} -> {memory:.0f} MiB;"
            f" submit p99 {idle_p99_ms:.1f} -> {p99_ms:.1f} ms ({p99_ms / idle_p99_ms:.1f}x)",
            flush=True,
        )


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("tasks", type=int, nargs="+")
    parser.add_argument("--seconds", type=float, default=10, help="the minimum duration of each measurement")
    options = parser.parse_args()
    for tasks in options.tasks:
        with tempfile.TemporaryDirectory() as home:
            server = Server(Path(home), "--max-archive", "off")
            try:
                orders = range(FIRST_ORDER, FIRST_ORDER + tasks)
                fill(server, orders)
                print(f"{tasks:,} finished tasks (without a search -> during the search)", flush=True)
                measure(server, orders, options.seconds)
            finally:
                server.stop()


if __name__ == "__main__":
    main()
