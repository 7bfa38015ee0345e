"""The private names of Celery, kombu and billiard that the integration replaces or relies on."""

import functools
import pkgutil
import platform

import celery
from celery.exceptions import ImproperlyConfigured

_CLIENT = {
    "celery._state": "_get_active_apps get_current_worker_task",
    "celery.app.defaults": "_OLD_DEFAULTS",
    "celery.backends.base:KeyValueStoreBackend": "_store_result _get_result_meta _ensure_not_eager",
    "celery.result:AsyncResult": "_maybe_set_cache",
    "kombu.transport.virtual:Channel": "_inplace_augment_message _next_delivery_tag _purge _size",
}
_WORKER = {
    "billiard.common": "_should_have_exited",
    "billiard.pool": "soft_timeout_sighandler SIG_SOFT_TIMEOUT",
    "celery:current_app": "_preconf",
    "celery.app.trace": "task_has_custom",
    "celery.worker.consumer:Consumer": "update_strategies",
    "celery.worker.control": "_revoke",
    "celery.worker.request:Request": "_announce_revoked _already_cancelled _context",
    "celery.worker.state": "requests active_requests reserved_requests revoked should_terminate task_ready",
}
# Celery declares its slots only on CPython.
_SLOTS = {"celery.worker.request:Request": "_eta _on_ack _on_reject"}
_SINCE_5_7 = {"celery.worker.request:Request": "_success_was_stored _retry_worker_lost"}


class UnsupportedCelery(ImproperlyConfigured):
    """Raised only in programs that use Corndogs."""


@functools.cache
def check_client() -> None:
    _check(_CLIENT)


def check_worker() -> None:
    tables = [_CLIENT, _WORKER]
    if platform.python_implementation() == "CPython":
        tables.append(_SLOTS)
    if celery.VERSION[:2] >= (5, 7):
        tables.append(_SINCE_5_7)
    _check(*tables)


def _check(*tables: dict[str, str]) -> None:
    wanted = [(owner, name) for table in tables for owner, names in table.items() for name in names.split()]
    if missing := [f"{owner.replace(':', '.')}.{name}" for owner, name in wanted if not _exists(owner, name)]:
        raise UnsupportedCelery(
            f"corndogs-client doesn't support this installation of Celery {celery.__version__}, which lacks "
            f"{', '.join(missing)}; upgrade corndogs-client, or install Celery 5.4 to 5.7"
        )


def _exists(owner: str, name: str) -> bool:
    try:
        return hasattr(pkgutil.resolve_name(owner), name)
    except (ImportError, AttributeError):
        return False
