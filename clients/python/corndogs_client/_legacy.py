"""Fallbacks for released servers, which announce no capabilities and report no reasons."""

import re

from ._status import Code

# A message may quote user input, such as a worker's name, so each pattern is anchored.
_REASONS = (
    (Code.FAILED_PRECONDITION, r"^the lease is no longer valid", "lease_lost"),
    (Code.FAILED_PRECONDITION, r"; finish the upgrade (of all nodes )?and retry$", "cluster_version"),
    (Code.RESOURCE_EXHAUSTED, r"is full: max_waiting_per_group is \d+[^\"]*$", "group_full"),
    (Code.RESOURCE_EXHAUSTED, r"is full: max_waiting is \d+[^\"]*$", "queue_full"),
    (Code.RESOURCE_EXHAUSTED, r"^the request: at most \d+ bytes", "message_too_large"),
    (Code.ALREADY_EXISTS, r"^[^\"]*is not the one with unique_key", "unique_key_taken"),
    (Code.ALREADY_EXISTS, r"^[^\"]*a task with uuid \S+ already exists", "uuid_taken"),
    (Code.UNAVAILABLE, r"until space is freed, writes that need more space", "disk_full"),
)


def reason(code: Code, message: str) -> str:
    """Derives the reason of a rejection from its text. The default is the name of the code."""
    known = (reason for its_code, pattern, reason in _REASONS if its_code is code and re.search(pattern, message))
    return next(known, code.name.lower())
