"""The Celery application of these tests."""

import json
import logging
import os
import subprocess
import sys
import time
from contextlib import suppress
from pathlib import Path

from celery import Celery, Task, chord, signals
from celery.exceptions import Ignore, Reject, SoftTimeLimitExceeded
from celery.utils.log import get_task_logger
from kombu import Exchange, Queue
from kombu.common import Broadcast

import corndogs_client.celery

URL = os.environ["CORNDOGS_TEST_CELERY_URL"]
app = Celery("shop", broker=URL, backend=URL)
app.conf.update(
    accept_content=["json", "pickle"],
    broker_transport_options={"lease": 3},
    task_queues=[Queue("celery"), Queue("eu", Exchange("regions", "topic"), "eu.#"), Broadcast("everyone")],
    worker_lost_wait=0.1,
)
app.conf.update(json.loads(os.environ["CORNDOGS_TEST_CELERY_SETTINGS"]))


@app.task(name="echo")
def echo(value):
    return value


@app.task(name="fail")
def fail():
    raise KeyError("sold out")


@app.task(name="expected", throws=(KeyError,))
def expected():
    raise KeyError("sold out")


@app.task(name="large")
def large(raises):
    if raises:
        raise ValueError("x" * 2_000_000)
    return "x" * 2_000_000


@app.task(name="again", bind=True)
def again(self):
    if not self.request.retries:
        raise self.retry(countdown=0)
    if not self.request.delivery_info["redelivered"]:
        raise Reject(requeue=True)
    return "third run"


@app.task(name="requeued", bind=True, max_retries=1)
def requeued(self, log):
    """Logs its number of retries. It requeues itself before and after its only retry, and then fails."""
    note(log, self.request.retries)
    raise Reject(requeue=True) if len(Path(log).read_text().split()) % 2 else self.retry(countdown=0)


def block(self, path):
    self.update_state(state="BLOCKED", meta={"pid": os.getpid()})
    while not Path(path).exists():
        time.sleep(0.02)
    return self.request.delivery_info["redelivered"]


app.task(block, name="block", bind=True)
app.task(block, name="block_early", bind=True, acks_late=False)


@app.task(name="clean_up", bind=True)
def clean_up(self, path):
    try:
        block(self, "/missing")
    except SoftTimeLimitExceeded:
        while not Path(path).exists():
            time.sleep(0.02)


@app.task(name="hourly", rate_limit="1/h")
def hourly():
    pass


@app.task(name="crash")
def crash():
    os._exit(1)


@app.task(name="exit", reject_on_worker_lost=True)
def call_exit(gate=None):
    raise SystemExit(3)


@signals.task_failure.connect
def block_failure(sender, args, **_):
    while sender is app.tasks["exit"] and args and not Path(args[0]).exists():
        time.sleep(0.02)


@app.task(name="crash_in_chord", bind=True)
def crash_in_chord(self, method):
    """Dies after it has stored its result, when the backend reaches this method."""
    if not self.request.delivery_info["redelivered"]:
        setattr(self.backend, method, lambda *_: os._exit(1))
    return method


@app.task(name="crash_after_count", bind=True)
def crash_after_count(self):
    """Its first delivery dies once another backend has counted it, and has a different result."""
    if self.request.delivery_info["redelivered"]:
        return "second"

    def count_and_exit(*args, **options):
        type(self.backend).on_chord_part_return(self.backend, *args, **options)
        os._exit(1)

    self.backend.on_chord_part_return = count_and_exit
    return "first"


@app.task(name="backend_outage", bind=True)
def backend_outage(self):
    """Its first delivery can count neither its success nor the resulting failures."""

    def unavailable(request, *args):
        if request.delivery_info["redelivered"]:
            return type(self.backend).on_chord_part_return(self.backend, request, *args)
        raise corndogs_client.Unavailable("no response")

    self.backend.on_chord_part_return = unavailable


@app.task(name="extend", bind=True)
def extend(self, crash_at):
    """Adds a task, a chain, a chord and a lazy task. Its first delivery dies at this signal."""
    if crash_at and not self.request.delivery_info["redelivered"]:
        getattr(signals, crash_at).connect(lambda **_: os._exit(1), weak=False)
    for part in (echo.s(1), echo.s(2) | echo.s(), chord([echo.s(0)], echo.si(3))):
        self.add_to_chord(part)
    self.add_to_chord(echo.s(4), lazy=True).delay()
    return 0


def note(path, text):
    with open(path, "a") as file:
        print(text, file=file)


@app.task(name="note")
def note_call(path, text):
    note(path, text)


def filler(log, size):
    note(log, "part")
    return os.urandom(size // 2).hex()


app.task(filler, name="filler")
app.task(filler, name="filler_early", acks_late=False)


@app.task(name="length")
def length(value):
    return len(value)


@app.task(name="flaky", bind=True, max_retries=12)
def flaky(self, failures, options=None):
    if self.request.retries < failures:
        raise self.retry(exc=ConnectionError("refused"), **{"countdown": 0, **(options or {})})
    return self.request.retries


@app.task(name="gated", bind=True)
def gated(self, folder, ending="return"):
    """Logs its start, and waits for a file with the number of its attempt."""
    attempt = self.request.properties["delivery_tag"].partition("/")[2]
    note(f"{folder}/log", f"start-{attempt}")
    try:
        while not Path(folder, attempt).exists():
            time.sleep(0.02)
    finally:
        note(f"{folder}/log", f"stop-{attempt}")
    if ending == "retry" and not self.request.retries:
        raise self.retry(countdown=0)
    if ending == "replace":
        return self.replace(echo.s(attempt))
    return attempt


@signals.task_postrun.connect
def note_end(sender, args, **_):
    if sender.name == "gated":
        note(f"{args[0]}/log", "end")


def mail(folder):
    with suppress(FileNotFoundError):
        note(f"{folder}/log", "sent")


app.task(mail, name="mail")
app.task(mail, name="limited_mail", rate_limit="1/s")


@signals.task_prerun.connect
def wait_in_hook(sender, args, **_):
    if sender.name.endswith("mail") and Path(args[0]).exists():
        note(f"{args[0]}/log", "hook")
        while not Path(args[0], "go").exists():
            with suppress(SoftTimeLimitExceeded):
                time.sleep(0.02)


@signals.task_revoked.connect
def note_revocation(request, **_):
    if request.task == "note":
        note(request.args[0], "revoked")


@app.task(name="noting_errback")
def noting_errback(request, error, traceback):
    note(f"{request.args[0]}/log", f"errback-{type(error).__name__}")


@app.task(name="broken_errback")
def broken_errback(request, error, traceback):
    raise RuntimeError


class Hooked(Task):
    def __call__(self, *args):
        return self.run(*args)

    def on_success(self, retval, task_id, args, kwargs):
        while not Path(args[0]).exists():
            time.sleep(0.02)


@app.task(name="hooked", base=Hooked)
def hooked(path):
    return 1


def trace(hook, log, ending, crash_at=None):
    """Logs a hook. The process ends in the first run of the hook `crash_at`, or raises SystemExit in `task_postrun`."""
    note(log, hook)
    if hook == crash_at and Path(log).read_text().split().count(hook) == 1:
        while not Path(log).with_name("crash").exists():
            time.sleep(0.02)
        (sys.exit if hook == "task_postrun" else os._exit)(1)


class Traced(Task):
    def on_success(self, retval, task_id, args, kwargs):
        trace("on_success", *args)

    def on_failure(self, exc, task_id, args, kwargs, einfo):
        trace("on_failure", *args)

    def on_retry(self, exc, task_id, args, kwargs, einfo):
        trace("on_retry", *args)

    def after_return(self, status, retval, task_id, args, kwargs, einfo):
        trace("after_return", *args)


@app.task(name="traced", base=Traced, bind=True)
def traced(self, log, ending, crash_at=None):
    note(log, "run")
    if ending == "retry" and not self.request.retries:
        raise self.retry(countdown=0)
    if error := {"raise": KeyError, "ignore": Ignore, "exit": SystemExit, "memory": MemoryError}.get(ending):
        raise error


def trace_signal(signal, sender, args, **_):
    if sender.name == "traced":
        trace(signal.name, *args)


signals.task_failure.connect(trace_signal)
signals.task_postrun.connect(trace_signal)


@app.task(name="poll", bind=True, acks_late=True, max_retries=3)
def poll(self, log, method):
    """Returns to its queue until the task `note` has logged "mail", or the log is long."""
    note(log, "poll")
    if "mail" not in (earlier := Path(log).read_text().split()) and len(earlier) < 20:
        raise self.retry(countdown=0) if method == "retry" else Reject(requeue=True)


# Only test_lowest.sh installs it.
with suppress(ImportError):
    from celery_batches import Batches

    @app.task(name="batch", base=Batches, flush_every=2, flush_interval=0.5)
    def batch(requests):
        if not requests[0].delivery_info["redelivered"]:
            os._exit(1)
        for request in requests:
            app.backend.mark_as_done(request.id, "done")


@app.task(name="talk")
def talk(ending):
    print("row", 7, "hunter2")
    get_task_logger("talk").warning("from the task logger")
    logging.getLogger("shop").warning("password hunter2")
    if ending == "raise":
        raise KeyError("sold out")
    if ending == "subprocess":
        for done in range(100):
            sys.stderr.write(f"\r{done + 1}%")
        sys.stderr.write("\n")
        subprocess.run("echo no space left >&2; exit 3", shell=True, check=True)
    while ending and not os.path.exists(ending):
        time.sleep(0.01)


@signals.after_setup_logger.connect
def redact_secrets(logger, **_):
    def redact(record):
        record.msg = record.msg.replace("hunter2", "***") if isinstance(record.msg, str) else record.msg
        return True

    for handler in logger.handlers:
        handler.addFilter(redact)
