"""Registers the URL schemes with Celery, without loading the integration.

The `celery` command imports this module as a plugin, so that it accepts these URLs without an application.
"""

from contextlib import suppress

from celery.app import backends, defaults
from click import Command
from kombu.transport import TRANSPORT_ALIASES

SCHEMES = ("corndogs", "corndogss")

plugin = Command("corndogs", help="Registers the URL schemes of Corndogs.", hidden=True)


def _register() -> None:
    for scheme in SCHEMES:
        TRANSPORT_ALIASES[scheme] = "corndogs_client.celery._broker:Transport"
        backends.BACKEND_ALIASES[scheme] = "corndogs_client.celery._backend:Backend"


def _unset_acks_late() -> None:
    """None acts like Celery's default, False, but lets a worker recognize an explicit False."""
    from celery import _state

    defaults.DEFAULTS["task_acks_late"] = defaults._OLD_DEFAULTS["CELERY_ACKS_LATE"] = None
    for app in _state._get_active_apps():
        if app.configured:
            builtin = app.conf.maps[-1]
            builtin.update(dict.fromkeys({"task_acks_late", "CELERY_ACKS_LATE"} & builtin.keys() - app._preconf.keys()))


_register()
# Programs with other brokers must keep working. `_requirements` reports a missing name to those that use Corndogs.
with suppress(AttributeError, ImportError):
    _unset_acks_late()
