"""A zero, an empty list, a missing unit or an omitted field never lifts a limit, deletes tasks or ends a pause."""

import json
from typing import Any
from urllib.error import HTTPError

import pytest
from polling import until
from servers import Server
from test_cli import DONE, FAILED, USAGE
from test_settings_file import Settings, call

QUEUE_LIMITS = {
    "max-in-flight": "maxInFlight",
    "max-in-flight-per-group": "maxInFlightPerGroup",
    "max-claims-per-s": "maxClaimsPerS",
    "max-waiting": "maxWaiting",
    "max-waiting-per-group": "maxWaitingPerGroup",
    "max-bytes": "maxBytes",
    "max-attempts": "defaultMaxAttempts",
    "dead-retention": "deadRetention",
}


@pytest.fixture
def sh(server: Server) -> Settings:
    return Settings(server.port)


def rejection(server: Server, method: str, request: Any) -> str:
    with pytest.raises(HTTPError) as raised:
        call(server, method, request)
    with raised.value as response:
        error = json.load(response)
    assert error["code"] == "invalid_argument"
    return str(error["message"])


def test_server_rejects_a_queue_limit_of_zero_and_removes_it_with_minus_one(server: Server) -> None:
    def settings(**fields: Any) -> Any:
        return call(server, "SetQueue", {"queue": "q", **fields})["settings"]

    before = settings(groupBy="org", rateLimit={"amount": 5, "per": 60}, **dict.fromkeys(QUEUE_LIMITS.values(), 5))
    for field in QUEUE_LIMITS.values():
        assert "use -1" in rejection(server, "SetQueue", {"queue": "q", field: 0})
    assert "pause the queue" in rejection(server, "SetQueue", {"queue": "q", "rateLimit": {"amount": 0, "per": 60}})
    assert settings() == before
    assert settings(rateLimit={"amount": -1}, **dict.fromkeys(QUEUE_LIMITS.values(), -1)) == {"queue": "q", "groupBy": "org"}


def test_server_rejects_an_amount_of_zero_and_accepts_its_own_response(server: Server) -> None:
    limit = {"name": "calls", "queues": ["q"], "by": ["org"]}
    for zero in {"amount": 0}, {"amounts": {"unpaid": 0}}, {"tiers": {"*": 0}}:
        assert "pause" in rejection(server, "SetLimit", {"limit": limit | zero})
    assert "also in" in rejection(server, "SetLimit", {"limit": limit | {"amounts": {"vip": 5}, "unlimitedKeys": ["vip"]}})
    for given in {"amount": 1, "unlimitedKeys": ["vip"]}, {"amount": -1, "unlimitedTiers": ["*"]}:
        [stored] = call(server, "SetLimit", {"limit": limit | given})["limits"]
        assert call(server, "SetLimit", {"limit": stored})["limits"] == [stored]
        for _ in range(2):
            call(server, "SubmitTask", {"queue": "q", "metadata": {"org": "vip"}})
            assert "task" in call(server, "GetNextTask", {"queue": "q"})
    assert "amount" not in stored


def test_commands_and_files_reject_zero_and_accept_off(sh: Settings) -> None:
    sh("queue set q --group-by org --rate-limit 5/min")
    for key in [*QUEUE_LIMITS, "rate-limit"]:
        assert "or forever" in (error := sh.text(f"queue set q --{key} 0", code=USAGE)) or "use off" in error
        assert f"line 2: [queue.q] {key}" in sh.apply(f"[queue.q]\n{key} = 0", code=USAGE)
    for words in "limit set l --amount 0", "limit set l --by org --for a=0", "task submit --max-attempts 0", "task submit --expires-in 0":
        assert "use off" in sh.text(words, code=USAGE)
    sh("queue set q --rate-limit off")
    sh("queue set q " + " ".join(f"--{key} off" for key in QUEUE_LIMITS))
    assert sh("settings export") == {"queue": {"q": {"group-by": "org"}}}


def test_unlimited_keys_and_attempts_are_exported_as_off(sh: Settings) -> None:
    sh("limit set l -q q --by org --amount 2 --for vip=off --tier *=off")
    sh("schedule set s --every 1h --max-attempts off")
    file = sh.export()
    assert file.count('= "off"') == 3
    sh("limit set l --for vip=1 --tier *=default")
    sh.apply(file.replace("amount = 2", "amount = 'off'"))
    assert sh.export() == file.replace("amount = 2\n", "")


def test_empty_queue_list_does_not_mean_all_queues(sh: Settings) -> None:
    assert "omit the key" in sh.apply("[limit.l]\nqueue = []\namount = 1", code=USAGE)
    assert "empty name" in sh.text("limit set l --queue= --amount 1", code=FAILED)
    assert sh.limits() == {}


@pytest.mark.parametrize("key", ["retention", "payload-retention", "dead-retention"])
def test_retention_requires_a_unit_and_its_deletions_require_yes(sh: Settings, key: str) -> None:
    assert "7d" in sh.text(f"queue set mail --{key} 7", code=USAGE)
    assert "requires a unit" in sh.apply(f"[queue.mail]\n{key} = 7", code=USAGE)
    sh("queue set mail --retention 1d --payload-retention 1d --dead-retention 1d")
    sh(f"task complete {sh.submit('--payload kept')}")
    sh.failed("broken", -1)
    before = sh.export()
    file = before.replace(f'\n{key} = "1d"', f'\n{key} = "1s"')
    until(lambda: "would delete" in sh.diff(file))
    for error in sh.text(f"queue set mail --{key} 1s", code=USAGE), sh.apply(file, code=USAGE):
        assert "would delete" in error and "--yes" in error
    assert sh.export() == before
    sh.apply(file, "--yes")
    sh.diff(file, code=DONE)


def test_redeclared_schedule_keeps_an_operators_pause(server: Server, sh: Settings) -> None:
    def put(**fields: Any) -> bool:
        return bool(call(server, "PutSchedule", {"name": "s", "cron": "@yearly", **fields})["schedule"].get("paused"))

    assert not put()
    sh("schedule pause s")
    assert put() and put(keepPause=True) and put(cron="@monthly")
    assert sh("schedule set s --every 1h")["schedule"]["paused"]
    assert not sh("schedule resume s")["schedule"]["paused"]
    assert put(paused=True) and not put(paused=False)
    sh("schedule pause s")
    assert not put(declaredBy="unchanged")
