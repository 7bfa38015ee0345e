"""A broker and a result backend for Celery. Importing this module registers the URL schemes `corndogs://` and, for TLS,
`corndogss://`. It requires `corndogs-client[celery]`.
"""

from typing import Any

from ._extra import requiring_extra

with requiring_extra():
    from celery import signals

    from . import _producers, _requirements

__all__: list[str] = []


def _on_worker_init(sender: Any, **_: Any) -> None:
    try:
        if sender.app.connection_for_read().transport.driver_type != "corndogs":
            return
        _requirements.check_worker()
    except _requirements.UnsupportedCelery as error:
        # Celery would only log an Exception, and start the worker.
        raise SystemExit(f"error: {error}") from None
    from ._worker import install

    install(sender.app)


signals.worker_init.connect(_on_worker_init)
_producers.install()
