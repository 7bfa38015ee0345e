"""The role that each call requires, from the server's table of routes."""

import re

from tools.manual.reference import markup, source, values
from tools.manual.reference.source import SourceError

_AUTHORIZATION = "api/request/authorization.rs"
_SERVICE = r'"([\w.]+)" \{\n((?s:.*?))\n    \}'
# An entry ends with the first semicolon that is followed by the next entry.
_CALL = r"(\w+): \w+\([\w:]+\)((?s:.*?));(?=\s*\Z|\s*\n {8}\w+: )"

# Checks that name several sets of roles. The first set is always required; the note explains the others.
_NOTES = {
    "SubmitTask": (
        ["SUBMIT", "INSPECT"],
        "`after` requires {INSPECT} on the queues of the tasks that it names, and `before` requires {SUBMIT} on them.",
    ),
    "CleanUpTimedOut": (
        ["WORK", "OPERATE"],
        "A time more than {skew} ahead ends leases early, and requires {OPERATE}.",
    ),
    "SignalTask": (["SUBMIT", "OPERATE"], "`ends_wait` requires {OPERATE} instead."),
    "WriteRecords": (["CANCEL", "WORK"], "The record `corndogs.canceled` requires {WORK}."),
    "ReadRecords": (["INSPECT"], "The records `corndogs.canceled` and `corndogs.bodies` require {WORK} or {READ}."),
    "FinishAttempt": (["WORK"], "Its tasks and records require the roles of the equivalent calls."),
    "UpdateTasks": (
        ["OPERATE", "WORK"],
        "If the filter selects exactly one uuid, {WORK} is sufficient, unless the task is moved or rescheduled.",
    ),
}
# Calls whose checks are next to their handlers.
_CHECKED_ELSEWHERE = {
    "Work": ("api/tasks/work/mod.rs", "Claims and worker operations require the roles of the equivalent calls."),
    **dict.fromkeys(
        ["IsActive", "StreamIsActive", "GetMetricSpec", "GetMetrics"], ("api/monitoring/scaler/mod.rs", "")
    ),
}


class Roles:
    """The authorization checks of all calls."""

    def __init__(self) -> None:
        names = dict(re.findall(r'Self::(\w+) => "(\w+)"', source.find("access/roles.rs", r"fn name\((.*?)^    \}")))
        self._sets = {
            constant: list(names.values())
            if roles == "Role::ALL"
            else [names[r] for r in re.findall(r"::(\w+)", roles)]
            for constant, roles in re.findall(r"const (\w+): &\[Role\] = &([^;]*);", source.read(_AUTHORIZATION))
        }
        self._all = list(names.values())
        self._skew = values.formatted("nanoseconds", "api/routes.rs", "MAX_CLOCK_SKEW_NS")
        self._checks: dict[str, str] = {}
        for service in source.parse_all(_SERVICE, source.block("api/routes.rs", "calls!"), "the routes"):
            for call in source.parse_all(_CALL, service[2], f"the routes of {service[1]}"):
                self._checks[call[1]] = call[2].partition("audit:")[0]
        for name, (file, _) in _CHECKED_ELSEWHERE.items():
            self._checks[name] = "\n".join(re.findall(r"needs\.require.*", source.read(file)))

    def calls(self) -> set[str]:
        """Returns the names of the calls that the server has."""
        return set(self._checks)

    def required(self, call: str) -> list[str]:
        """Returns the roles of which a caller needs one."""
        return self._sets[self._main_set(call)]

    def describe(self, call: str) -> str:
        """Returns the requirement of a call as Markdown."""
        main = self._main_set(call)
        scope = " on all queues" if f"require({main}, RoleScope::AllQueues)" in self._checks[call] else ""
        note = _NOTES[call][1] if call in _NOTES else _CHECKED_ELSEWHERE.get(call, ("", ""))[1]
        note = note.format(skew=self._skew, **{constant: self._text(constant) for constant in self._sets})
        return f"{self._text(main)}{scope}. {note}".strip()

    def _main_set(self, call: str) -> str:
        check = self._checks[call].replace("require_for_bulk", "OPERATE")
        named = set(re.findall(r"\w+", check)) & self._sets.keys()
        expected = _NOTES[call][0] if call in _NOTES else sorted(named)[:1]
        if not named or named != set(expected):
            raise SourceError(f"the check of {call} names the roles {sorted(named)}: update _NOTES in {__name__}")
        return expected[0]

    def _text(self, constant: str) -> str:
        roles = self._sets[constant]
        if roles == self._all:
            return "any"
        # The page's introduction states which roles these two include.
        basic = [role for role in roles if role not in ("operate", "admin")]
        return " or ".join(map(markup.code, basic or roles))
