"""Usage: patch_order.py LIBRARY... Lets the libraries patch threads in this order, and checks what threads inherit."""

import sys

if "gevent" in sys.argv:
    from gevent import monkey

    monkey.patch_all()

import sentry_sdk
from opentelemetry import baggage, context
from opentelemetry.instrumentation.threading import ThreadingInstrumentor
from thread_uses import call_in_threads
from unused_libraries import hide_unused_libraries

from corndogs_client import App, current_job
from corndogs_client._runtime import thread_context

PATCHES = {"corndogs": thread_context.install, "sentry": sentry_sdk.init, "otel": ThreadingInstrumentor().instrument}
app = App("shop")


def inherited() -> tuple[object, object]:
    return sentry_sdk.get_isolation_scope()._tags.get("user"), baggage.get_baggage("user")


@app.task
def check(user: str) -> None:
    sentry_sdk.set_tag("user", user)
    context.attach(baggage.set_baggage("user", user))
    assert call_in_threads(lambda: current_job().task.uuid) == [current_job().task.uuid] * 4
    thread, subclass, _, pool = call_in_threads(inherited)
    # Even without Corndogs, these two libraries disable parts of each other's propagation to threads and timers.
    assert (thread[0], subclass[0], pool) == (user, user, (user, user if "otel" in sys.argv else None))


hide_unused_libraries()
for library in sys.argv[1:]:
    if library != "gevent":
        PATCHES[library]()
with app.in_place():
    check.submit("ann")
    check.submit("bob")
