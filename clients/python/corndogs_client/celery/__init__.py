"""A broker and a result backend for Celery. Importing this module registers the URL schemes `corndogs://` and, for TLS,
`corndogss://`. It requires `corndogs-client[celery]`.
"""

from typing import Any

from ._extra import requiring_extra

with requiring_extra():
    from celery import signals

    from . import _producers

__all__: list[str] = []


def _on_worker_init(sender: Any, **_: Any) -> None:
    if sender.app.connection_for_read().transport.driver_type == "corndogs":
        from ._worker import install

        install(sender.app)


signals.worker_init.connect(_on_worker_init)
_producers.install()
