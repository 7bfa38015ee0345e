"""A broker and a result backend for Celery. Importing this module registers the URL schemes `corndogs://` and, for TLS,
`corndogss://`. It requires `corndogs-client[celery]`.
"""

import functools
from typing import Any

from celery import _state, group, signals
from celery.app import backends, defaults
from kombu.transport import TRANSPORT_ALIASES

from ._endpoint import SCHEMES
from ._submits import batched

__all__: list[str] = []


def _register() -> None:
    for scheme in SCHEMES:
        TRANSPORT_ALIASES[scheme] = f"{__name__}._broker:Transport"
        backends.BACKEND_ALIASES[scheme] = f"{__name__}._backend:Backend"
    signals.worker_init.connect(_on_worker_init)

    # None acts like Celery's default, False, but lets a worker recognize an explicit False.
    defaults.DEFAULTS["task_acks_late"] = defaults._OLD_DEFAULTS["CELERY_ACKS_LATE"] = None
    for app in _state._get_active_apps():
        if app.configured:
            builtin = app.conf.maps[-1]
            builtin.update(dict.fromkeys({"task_acks_late", "CELERY_ACKS_LATE"} & builtin.keys() - app._preconf.keys()))

    apply_async = group.apply_async

    @functools.wraps(apply_async)
    def apply_in_batches(self: Any, *args: Any, **kwargs: Any) -> Any:
        # A generator may be slow, or wait for its earlier tasks.
        with batched(type(self.tasks) in (list, tuple)):
            return apply_async(self, *args, **kwargs)

    group.apply_async = apply_in_batches


def _on_worker_init(sender: Any, **_: Any) -> None:
    if sender.app.connection_for_read().transport.driver_type == "corndogs":
        from ._worker import install

        install(sender.app)


_register()
