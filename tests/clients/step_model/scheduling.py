"""Runs programs under limits and ordering keys, which must hold and must not change any outcome."""

import itertools

from rows_limits import limit, use

from .driver import Driver

CONCURRENCY = 4
TOKENS = 10


class TwoQueues(Driver):
    def __init__(self, trial, runs):
        super().__init__(trial, runs)
        self.child_queue = f"{trial.queue}-children"
        self.worker_options = {"queue_weights": {self.child_queue: 1}}


class Limits(TwoQueues):
    """Parents and children share a concurrency limit, the children's queue is too short, and each attempt has a cost."""

    def submit_all(self):
        limit(self.trial, "slots", amount=CONCURRENCY, queues=[self.trial.queue, self.child_queue])
        self.quota = limit(self.trial, "tokens", unit="tokens", amount=10**6, per=3600)
        self.trial.call("SetQueue", queue=self.child_queue, maxWaiting=1)
        for run in self.runs:
            self.submit(run, [{"do": "use", "tokens": TOKENS}], costs={"tokens": 400})

    def execute(self):
        runs = super().execute()
        changes = []
        for uuid in self.latest:
            for one, following in itertools.pairwise(self.trial.call("GetTaskHistory", uuid=uuid)["transitions"]):
                if one["kind"] == "claimed" and one["attempt"] == following["attempt"]:
                    changes += [(int(one["time"]), 1), (int(following["time"]), -1)]
        assert max(itertools.accumulate(change for _, change in sorted(changes))) <= CONCURRENCY
        usage, attempts = use(self.trial, self.quota), sum(len(self.worker.of("begun", run.uuid)) for run in runs)
        assert (usage["reserved"], usage["spent"]) == (0, TOKENS * attempts)
        return runs


class OrderingKeys(TwoQueues):
    """Each pair of runs shares a key. The second has a higher priority, and arrives when the first has begun."""

    def submit_all(self):
        self.trial.call("SetQueue", queue=self.trial.queue, orderBy=["account"])
        self.trial.call("SetQueue", queue=self.trial.queue, stage={"stage": "dead", "releasesKey": True})
        self.pairs = dict(zip(self.runs[::2], self.runs[1::2], strict=True))
        for first, second in self.pairs.items():
            # A dead task gives up its key.
            first.requeues = second.requeues = False
            self.submit(first, labels={"account": str(first.program.seed)})

    def on_prompt(self, run, prompt):
        if run in self.pairs and not run.prompts:
            self.submit(self.pairs[run], labels={"account": str(run.program.seed)}, priority=9)
        super().on_prompt(run, prompt)

    def execute(self):
        runs = super().execute()
        for first, second in self.pairs.items():
            order = [event["task"] for event in self.worker.of("begun") if event["task"] in (first.uuid, second.uuid)]
            assert [uuid for uuid, _ in itertools.groupby(order)] == [first.uuid, second.uuid], first.report()
        return runs
