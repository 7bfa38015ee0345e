"""The adapter of Celery or Django, as the first argument says. It has only the request `work`, and the step `work`."""

import json
import os
import signal
import sys
import time
from contextlib import suppress
from datetime import timedelta
from typing import Any

# Celery prints messages to stdout.
EVENTS = os.dup(1)
os.dup2(2, 1)


def say(**fields: Any) -> None:
    os.write(EVENTS, json.dumps(fields).encode() + b"\n")


def work(step: dict[str, Any], uuid: str, attempt: int, failures: int) -> None:
    say(event="start", task=uuid, attempt=attempt, at=time.time())
    if step["mode"] == "crash":
        os.killpg(0, signal.SIGKILL)
    end = time.monotonic() + (step["s"] if failures else step.get("first_s", step["s"]))
    while (left_s := end - time.monotonic()) > 0:
        # Celery interrupts a canceled task with an exception.
        with suppress(Exception):
            time.sleep(left_s)
    say(event="stop", task=uuid, attempt=attempt, at=time.time(), finished=True)


def run_celery(options: dict[str, Any]) -> None:
    import corndogs_client.celery  # noqa: F401
    from celery import Celery

    app = Celery(broker=[f"corndogs://{address}" for address in os.environ["CORNDOGS_ADDRESS"].split(",")])
    app.conf.broker_transport_options = {"lease": options["lease_s"]}
    prefetch = 0 if options.get("prefetch") == "auto" else options.get("prefetch", 0)
    app.conf.worker_prefetch_multiplier = 1 + prefetch // options["concurrency"]

    @app.task(name="act", bind=True, acks_late=not options.get("acks_early"))
    def act(self: Any, steps: list[dict[str, Any]]) -> None:
        uuid, attempt = self.request.properties["delivery_tag"].split("/")
        # A Celery task cannot see its failed attempts, so releases count too.
        work(steps[0], uuid, int(attempt), int(attempt) - 1)

    pool = "prefork" if options["concurrency"] <= 8 else "threads"
    flags = f"-q worker -Q {options['queue']} -c {options['concurrency']} -P {pool} -n celery-{os.getpid()}@test"
    app.worker_main([*flags.split(), "--without-mingle", "--without-gossip", "--without-heartbeat"])


def act(steps: list[dict[str, Any]]) -> None:
    from corndogs_client import current_job

    task = current_job().task
    work(steps[0], task.uuid, task.attempt, task.failed_attempts)


def run_django(options: dict[str, Any]) -> None:
    import django
    from corndogs_client import App
    from django.conf import settings
    from django.core.management import call_command

    limit = {"time_limit": timedelta(seconds=options["time_limit_s"])} if "time_limit_s" in options else {}
    backend = {"BACKEND": "corndogs_client.django.Backend", "QUEUES": [options["queue"]], "OPTIONS": limit}
    settings.configure(INSTALLED_APPS=["corndogs_client.django", "django_tasks"], TASKS={"default": backend})
    django.setup()
    from django_tasks import task

    globals()["act"] = task(queue_name=options["queue"])(act)
    # The command has no option for the lease.
    worker, lease = App.worker, timedelta(seconds=options["lease_s"])
    App.worker = lambda *arguments, **others: worker(*arguments, **{**others, "lease": lease})
    flags = f"-c {options['concurrency']} --grace {options['grace_s']}"
    optional = {"prefetch": "--prefetch", "max_abandoned": "--max-abandoned", "default_time_limit_s": "--time-limit"}
    flags += "".join(f" {flag}={options[name]}" for name, flag in optional.items() if name in options)
    call_command("corndogs_worker", *flags.split())


if __name__ == "__main__":
    os.setpgrp()
    request = json.loads(sys.stdin.readline())
    say(id=request["id"], ok=None)
    {"celery": run_celery, "django": run_django}[sys.argv[1]](request)
