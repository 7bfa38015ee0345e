"""Logs outages of the server."""

import re
import time
from collections.abc import Sequence

from .._runtime import logs
from .._runtime.log_throttle import LogThrottle

log = logs.logger("corndogs_client")

# How long all nodes must be unreachable before that is logged (longer than an election), and the interval at which the
# message is repeated.
_SILENCE_S = 2.0
_REMIND_S = 300.0
# The same threshold if the error gives no reason, since a later try may provide one.
_LONG_SILENCE_S = 10.0
_HTTP_STATUS = re.compile(r"status:? [45]\d\d")
_START_HINT = "start one with `corndogs run`"
_TLS_HINT = "if it uses TLS, pass its CA certificate in CORNDOGS_TLS_CA for an App, or in `credentials` for a Client"


class OutageLog:
    """Logs when no node responds, and when one responds again."""

    def __init__(self, addresses: Sequence[str]) -> None:
        self._addresses = ", ".join(addresses)
        self._since: float | None = None
        self._notice = LogThrottle(_REMIND_S)

    @property
    def is_logged(self) -> bool:
        """Whether the current outage has been logged."""
        return self._notice.was_logged

    def record_failure(self, why: str, is_refusal: bool = False, reason: str = "") -> None:
        """Records that a node did not respond, had no space, or rejected the client's credentials."""
        now = time.monotonic()
        if self._since is None:
            self._since = now
        is_told_why = why or now - self._since > _LONG_SILENCE_S
        if now - self._since < _SILENCE_S or not is_told_why or not self._notice.is_due():
            return
        if is_refusal:
            log.warning(
                "the server at %s rejected this client: %s; set CORNDOGS_TOKEN_FILE to the path of a token file",
                self._addresses,
                why,
            )
        elif reason in ("disk_full", "records_full", "entries_full"):
            log.warning("the server at %s has no space for a write; retrying: %s", self._addresses, why)
        elif _HTTP_STATUS.search(why):
            log.warning("cannot reach a server through the gateway at %s; retrying: %s", self._addresses, why)
        else:
            hint = _START_HINT if "refused" in why.lower() else _TLS_HINT
            log.warning("cannot reach a server at %s (%s); retrying: %s", self._addresses, hint, why)

    def record_recovery(self, address: str) -> None:
        """Records that a node responded."""
        if self._since is None:
            return
        if self.is_logged:
            log.info("the server at %s is reachable again", address)
            self._notice = LogThrottle(_REMIND_S)
        self._since = None
