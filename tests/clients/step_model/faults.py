"""The interruptions. Each driver applies one of them to all of its runs."""

from harness import until

from .driver import Driver, attempt_of
from .run import Run


class Interruption(Driver):
    uses_attempt = True

    def strike(self, run, prompt):
        self.held[run] = prompt
        run.interrupted.add(attempt_of(prompt))


class Overlap(Interruption):
    """The handler continues after its task has started again, which takes another worker."""

    worker_options = {"grace_s": 600}

    def interrupt_all(self):
        self.worker.process.terminate()
        self.start_worker()


class LostLease(Overlap):
    def strike(self, run, prompt):
        super().strike(run, prompt)
        self.expire_lease(self.trial.task(prompt["task"])["task"])


class TimeLimit(Overlap):
    def __init__(self, trial, runs, limit_s=3):
        super().__init__(trial, runs)
        self.worker_options = {**self.worker_options, "time_limit_s": limit_s}

    def strike(self, run, prompt):
        super().strike(run, prompt)
        run.time_limit_at = prompt["tag"]

    def execute(self):
        """A busy machine also exceeds the limit at other places. The runs that this has changed get a longer one."""
        runs, limit_s = super().execute(), self.worker_options["time_limit_s"]
        disturbed = [run for run in runs if run.violations() and self.timeouts(run) - run.interrupted]
        if not disturbed or limit_s > 20:
            return runs
        self.trial.queue += "-again"
        again = [Run(run.program, run.boundary, run.cancels) for run in disturbed]
        return [run for run in runs if run not in disturbed] + TimeLimit(self.trial, again, 3 * limit_s).execute()

    def timeouts(self, run):
        return {
            (uuid, int(each["attempt"]))
            for uuid in {prompt["task"] for prompt in run.prompts}
            for each in self.trial.call("GetTaskHistory", uuid=uuid)["transitions"]
            if "time limit" in each.get("error", "")
        }


class Crash(Interruption):
    def interrupt_all(self):
        self.stop_worker()
        self.worker.listener.join()
        self.read_events()
        for run in self.held:
            run.interrupted |= {attempt_of(self.latest[prompt["task"]]) for prompt in run.prompts if run.interrupted}
        until(self.expire_leases, "the end of the worker's leases")
        self.start_worker()

    def stop_worker(self):
        self.worker.kill()

    def expire_leases(self):
        tasks = [listed["task"] for listed in self.tasks(isInFlight=True)]
        for task in tasks:
            if int(task["timeout"]) > 1:
                self.expire_lease(task)
        return not tasks


class Shutdown(Crash):
    """The grace period ends while the handlers wait."""

    uses_attempt = False

    def stop_worker(self):
        self.worker.process.terminate()
        self.serve_until_exit()

    def serve_until_exit(self):
        self.drive(lambda: self.worker.process.poll() is not None)
        assert self.worker.process.poll() == 0, self.worker.log()[-2000:]


class Deploy(Shutdown):
    """The running steps finish within the grace period, so none may run again."""

    worker_options = {"grace_s": 600}

    def stop_worker(self):
        self.worker.process.terminate()
        self.worker.logs("stopping")
        for run, prompt in self.held.items():
            run.interrupted.clear()
            self.respond(prompt, run.response(prompt))
        self.serve_until_exit()
