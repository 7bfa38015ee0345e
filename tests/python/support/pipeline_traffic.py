"""Passes tasks through the stages of a queue, over HTTP."""

import json
import urllib.request

from polling import until
from servers import PATIENCE


class Traffic:
    def __init__(self, server, queue="orders", token=""):
        self.server, self.queue = server, queue
        # Moves are counted from cluster version 10.
        until(lambda: int(self.call("Status", "cluster.v1alpha1.ClusterService", token).get("clusterVersion", 0)) >= 10)

    def call(self, method, service="v1alpha1.CorndogsService", token="", **request):
        url = f"http://127.0.0.1:{self.server.http_port}/corndogs.{service}/{method}"
        headers = {"content-type": "application/json", **({"authorization": f"Bearer {token}"} if token else {})}
        with urllib.request.urlopen(urllib.request.Request(url, json.dumps(request).encode(), headers), timeout=PATIENCE) as response:
            return json.load(response)

    def submit(self, state, count=1, **fields):
        """Submits tasks that can be claimed again immediately after a failure."""
        task = {"queue": self.queue, "currentState": state, "queueRetryBackoff": False, **fields}
        return self.call("SubmitTasks", tasks=[task] * count)["tasks"]

    def claim(self, state, count=1, working=""):
        """Returns the leases."""
        claim = {"queue": self.queue, "currentState": state, "overrideCurrentState": working, "overrideTimeout": 10**7}
        tasks = self.call("GetNextTasks", next={**claim, "worker": f"{state}-worker"}, maxTasks=count)["tasks"]
        assert len(tasks) == count
        return [{"uuid": task["uuid"], "attempt": task["attempt"]} for task in tasks]

    def move(self, state, to, count=1, working=""):
        for lease in self.claim(state, count, working):
            self.call("UpdateTask", **lease, newState=to)

    def fail(self, state, count=1, working="", **fields):
        for lease in self.claim(state, count, working):
            self.call("FailTask", **lease, message="declined", **fields)

    def complete(self, state, count=1, working="", **fields):
        self.call("CompleteTasks", tasks=[{**lease, **fields} for lease in self.claim(state, count, working)])
