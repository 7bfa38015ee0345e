"""Compares the requests per second of `corndogs work --post` with those of wrk, on the same receiver.

python benches/http_push.py target/release/corndogs [--receiver express|node] [--tasks N] [--connections N] [--rounds N]

Requires wrk and Node.js, and `npm install express standardwebhooks` in a directory that NODE_PATH names. The Express receiver
verifies each signature; `node` responds without doing anything. wrk repeats one of the worker's signed requests, and the receiver
measures both. The server is one node on the same machine, so it competes with the receiver for the CPU.
"""

import argparse
import base64
import contextlib
import json
import os
import statistics
import subprocess
import sys
import tempfile
import time
import urllib.request
from pathlib import Path
from typing import Any

sys.path.append(str(Path(__file__).resolve().parents[1] / "tests" / "python" / "support"))

import servers

PAYLOAD = json.dumps({"to": "ada@example.com", "text": "x" * 200})
BATCH = 1000
RECEIVER = """
let count = 0, first, last, headers;
function accept(request, response) {
  last = performance.now();
  if (count++ === 0) first = last;
  headers = request.headers;
  response.end();
}
let handle = (request, response) => request.resume().on("end", () => accept(request, response));
if (process.env.RECEIVER === "express") {
  const express = require("express");
  const webhook = new (require("standardwebhooks").Webhook)(process.env.KEY);
  handle = express().post("/", express.raw({ type: "*/*" }), (request, response) => {
    webhook.verify(request.body, request.headers);
    accept(request, response);
  });
}
const server = require("node:http").createServer((request, response) => {
  if (request.method === "POST") return handle(request, response);
  response.end(JSON.stringify({ count, headers, rate: (1000 * (count - 1)) / (last - first) }));
  if (request.url === "/reset") count = 0;
});
server.listen(0, "127.0.0.1", () => console.log(server.address().port));
"""


def fetch(url: str, message: object = None) -> Any:
    body = None if message is None else json.dumps(message).encode()
    with urllib.request.urlopen(urllib.request.Request(url, body, {"content-type": "application/json"}), timeout=60) as response:
        return json.load(response)


def measure_push(server: servers.Server, url: str, options: argparse.Namespace) -> Any:
    task = {"queue": "push", "payload": base64.b64encode(PAYLOAD.encode()).decode()}
    for start in range(0, options.tasks, BATCH):
        batch = {"tasks": [task] * min(BATCH, options.tasks - start)}
        fetch(f"http://127.0.0.1:{server.port}/corndogs.v1alpha1.CorndogsService/SubmitTasks", batch)
    fetch(url + "reset")
    command = [servers.BINARY, "work", "-a", f"127.0.0.1:{server.port}", "-q", "push", "--post", url]
    command += ["-j", str(options.connections), "--secret-file", str(server.home / "key")]
    worker = subprocess.Popen(command, stderr=subprocess.PIPE, text=True, env=servers.environment())
    try:
        deadline = time.monotonic() + 60 + options.tasks / 100
        while fetch(url)["count"] < options.tasks and worker.poll() is None and time.monotonic() < deadline:
            time.sleep(0.25)
    finally:
        worker.terminate()
    log = worker.communicate()[1]
    assert f"stopped: {options.tasks} completed, 0 failed" in log, log[-2000:]
    return fetch(url + "reset")


def measure_wrk(home: Path, url: str, pushed: Any, connections: int) -> Any:
    script = home / "post.lua"
    script.write_text(f"wrk.method = 'POST'\nwrk.body = [[{PAYLOAD}]]\n")
    seconds = max(2, round(pushed["count"] / pushed["rate"]))
    headers = [f"-H{name}: {value}" for name, value in pushed["headers"].items() if name not in ("host", "content-length")]
    output = subprocess.check_output(["wrk", "-t1", f"-c{connections}", f"-d{seconds}s", f"-s{script}", *headers, url], text=True)
    assert "Non-2xx" not in output, output
    return fetch(url + "reset")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("binary")
    parser.add_argument("--receiver", choices=["express", "node"], default="express")
    parser.add_argument("--tasks", type=int, default=30_000)
    parser.add_argument("--connections", type=int, default=64)
    parser.add_argument("--rounds", type=int, default=3)
    options = parser.parse_args()
    servers.BINARY = options.binary
    key = "whsec_" + base64.b64encode(os.urandom(32)).decode()
    with contextlib.ExitStack() as stack:
        home = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        (home / "key").write_text(key)
        variables = servers.environment(KEY=key, RECEIVER=options.receiver, NODE_ENV="production")
        receiver = stack.enter_context(subprocess.Popen(["node", "-e", RECEIVER], stdout=subprocess.PIPE, env=variables))
        stack.callback(receiver.terminate)
        url = f"http://127.0.0.1:{int(receiver.stdout.readline())}/"
        server = servers.Server(home)
        stack.callback(server.stop)
        measure_push(server, url, options)  # Warms up the receiver's JIT compiler.
        ratios = []
        for _ in range(options.rounds):
            pushed = measure_push(server, url, options)
            plain = measure_wrk(home, url, pushed, options.connections)
            ratios.append(pushed["rate"] / plain["rate"])
            print(f"push {pushed['rate']:,.0f}/s, wrk {plain['rate']:,.0f}/s, ratio {ratios[-1]:.2f}", flush=True)
        print(f"{options.receiver}, {options.connections} connections: median ratio {statistics.median(ratios):.2f}")


if __name__ == "__main__":
    main()
