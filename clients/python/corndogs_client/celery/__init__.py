"""A broker and a result backend for Celery. Importing this module registers the URL schemes `corndogs://` and, for TLS,
`corndogss://`. It requires `corndogs-client[celery]`.
"""

import functools
from typing import Any

from ._extra import requiring_extra

with requiring_extra():
    from celery import Task, _state, group, signals
    from celery.app import backends, defaults
    from kombu import Producer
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
    add_to_chord = Task.add_to_chord

    @functools.wraps(add_to_chord)
    def submit_to_chord(self: Any, sig: Any, lazy: bool = False) -> Any:
        if lazy or not self.request.chord or not hasattr(type(self.backend), "submit_to_chord"):
            return add_to_chord(self, sig, lazy)
        return self.backend.submit_to_chord(self.request, sig)

    Task.add_to_chord = submit_to_chord
    maybe_declare = Producer.maybe_declare

    @functools.wraps(maybe_declare)
    def declare_once(self: Any, entity: Any, *args: Any, **kwargs: Any) -> Any:
        # kombu copies the queue before it consults this cache, which takes a seventh of a submit's CPU time.
        connection = self.connection
        is_ours = entity and connection and connection.transport_cls in SCHEMES
        if is_ours and entity.can_cache_declaration and hash(entity) in connection.declared_entities:
            return False
        return maybe_declare(self, entity, *args, **kwargs)

    Producer.maybe_declare = declare_once


def _on_worker_init(sender: Any, **_: Any) -> None:
    if sender.app.connection_for_read().transport.driver_type == "corndogs":
        from ._worker import install

        install(sender.app)


_register()
