"""Rows of the contract about calls."""

import threading
import time
from contextlib import suppress

import pytest
from grpc import StatusCode
from harness import ADAPTERS, Refused, until

S = 10**9


def row_01_clients_spread_over_the_nodes(trial):
    gates = [trial.gate() for _ in range(3)]
    nodes = [gate.address for gate in gates]
    adapter = trial.adapter(",".join(nodes))
    for _ in range(30):
        assert sorted(adapter.do("open")) == sorted(nodes)
        adapter.do("submit", function="act", arguments={"steps": []}, queue=trial.queue)
    assert all(gate.of("SubmitTask") for gate in gates)
    # Nothing is called there.
    assert adapter.do("open", addresses=["localhost", "[::1]:21000"]) == ["localhost:5080", "[::1]:21000"]
    assert trial.adapter("").do("open") == ["127.0.0.1:5080"]


def row_02_the_next_node_is_asked(trial):
    gates = [trial.gate(), trial.gate()]
    codes = [StatusCode.UNAVAILABLE, StatusCode.UNKNOWN, StatusCode.DEADLINE_EXCEEDED, StatusCode.CANCELLED]
    for gate in gates:
        gate.refuse = lambda call: codes.pop() if codes else None
    adapter = trial.adapter(",".join(gate.address for gate in gates))
    task = {"function": "act", "arguments": {"steps": []}, "queue": trial.queue}
    adapter.do("submit", **task)
    tries = sorted((call.time, number) for number, gate in enumerate(gates) for call in gate.calls)
    asked = [number for _, number in tries]
    assert asked in ([0, 1, 0, 1, 0], [1, 0, 1, 0, 1])

    hung, over = gates[asked[-1]], threading.Event()
    hung.refuse = lambda call: over.wait(60) and None
    before, began = len(hung.calls), time.monotonic()
    adapter.do("submit", **task)
    over.set()
    assert time.monotonic() - began > 4
    assert len(hung.calls) == before + 1


def row_02_a_frozen_node_is_left_despite_short_deadlines(trial):
    gates = [trial.gate(), trial.gate()]
    proxies = {gate: trial.proxy(gate.port) for gate in gates}
    adapter = trial.adapter(",".join(proxy.address for proxy in proxies.values()))
    task = {"function": "act", "arguments": {"steps": []}, "queue": trial.queue}
    uuid = adapter.do("submit", **task)
    healthy, frozen = sorted(gates, key=lambda gate: [call.time for call in gate.calls[-1:]])
    proxies[frozen].deaf = True
    for _ in range(3):
        with suppress(Refused):
            adapter.do("submit", **task, timeout_s=0.5)
    # A client that is still on the frozen node would fail over only after the 5 s of a try.
    adapter.do("submit", **task, timeout_s=4)
    adapter.do("signal", uuid=uuid, name="one", value=1)
    assert healthy.of("SignalTask")
    assert not frozen.of("SignalTask")


def row_03_no_proxy_of_the_environment(trial):
    # Nothing listens there any more.
    with trial.proxy() as gone:
        pass
    names = ["http_proxy", "https_proxy", "all_proxy", "grpc_proxy", "HTTP_PROXY", "HTTPS_PROXY", "ALL_PROXY"]
    proxies = {**dict.fromkeys(names, f"http://{gone.address}"), "no_proxy": "", "NO_PROXY": "", "no_grpc_proxy": ""}
    adapter = trial.adapter(**proxies)
    adapter.do("open")
    uuid = adapter.do("submit", function="act", arguments={"steps": []}, queue=trial.queue)
    adapter.do("work", queue=trial.queue, concurrency=1, lease_s=30, grace_s=1)
    trial.ends(uuid)


def row_04_a_lost_answer_makes_no_second_task(trial):
    gate = trial.gate()
    lost = [StatusCode.UNAVAILABLE, StatusCode.UNKNOWN]
    gate.lose = lambda call: lost.pop() if lost else None
    adapter = trial.adapter(gate.address)
    adapter.do("submit", function="act", arguments={"steps": []}, queue=trial.queue)
    keys = [call.key for call in gate.of("SubmitTask")]
    assert len(keys) == 3
    assert keys[0]
    assert set(keys) == {keys[0]}
    assert trial.call("GetTaskStateCounts", queue=trial.queue)["count"] == "1"
    adapter.do("submit", function="act", arguments={"steps": []}, queue=trial.queue)
    assert gate.calls[-1].key != keys[0]


def row_05_other_errors_have_names(trial):
    gate = trial.gate()
    adapter = trial.adapter(gate.address)

    def kind(queue, **options):
        before = len(gate.calls)
        with pytest.raises(Refused) as refused:
            adapter.do("submit", function="act", arguments={"steps": []}, queue=queue, **options)
        assert len(gate.calls) == before + 1
        return refused.value.kind

    uuid = trial.submit()
    trial.call("SetQueue", queue=trial.queue, maxWaiting=1)
    assert kind("x" * 256) == "invalid"
    assert kind(f"{trial.queue}-other", uuid=uuid) == "exists"
    assert kind(trial.queue) == "full"


def row_06_a_new_token_is_shown(trial):
    file = trial.home / "token"
    gate = trial.gate()

    def replace(call):
        """Refuses the old token, which is replaced at that moment."""
        is_new = call.metadata.get("authorization") == "Bearer two"
        file.with_suffix(".new").write_text("two", encoding="utf-8")
        file.with_suffix(".new").rename(file)
        return None if is_new else StatusCode.UNAUTHENTICATED

    def shown():
        return [call.metadata.get("authorization") for call in gate.calls]

    file.write_text("one", encoding="utf-8")
    adapter = trial.adapter(gate.address, CORNDOGS_TOKEN_FILE=str(file))
    task = {"function": "act", "arguments": {"steps": []}, "queue": trial.queue}
    adapter.do("submit", **task)
    gate.refuse = replace
    adapter.do("submit", **task)
    assert shown() == ["Bearer one", "Bearer one", "Bearer two"]
    # Without a refusal, too.
    gate.refuse = lambda call: None
    file.write_text("three", encoding="utf-8")
    until(lambda: adapter.do("submit", **task) and shown()[-1] == "Bearer three", "the new token")

    gate.refuse = replace
    adapter.do("work", queue=trial.queue, concurrency=1, lease_s=30, grace_s=1)
    trial.ends(trial.submit())
    assert adapter.process.poll() is None


def row_07_attempts_end(trial):
    adapter = trial.adapter()

    def submitted():
        uuid = adapter.do("submit", function="act", arguments={"steps": []}, queue=trial.queue)
        task = trial.task(uuid)["task"]
        waits = task["retryBackoff"]
        return task["maxAttempts"], waits["initial"], waits["factorPercent"], waits["cap"]

    assert submitted() == ("25", "1", "200", "3600")
    trial.call("SetQueue", queue=trial.queue, defaultMaxAttempts=3, defaultRetryBackoff={"initial": 7, "cap": 8})
    assert submitted() == ("3", "7", "200", "8")


def row_08_what_is_rounded_and_cut(trial):
    adapter = trial.adapter()
    large = 2**53 + 1
    options = {"expires_in_s": 1.5, "backoff_s": 1.5, "priority": large}
    steps = [{"do": "return", "value": large}]
    other = f"{trial.queue}-other"
    uuid = adapter.do("submit", function="act", arguments={"steps": steps}, queue=other, **options)
    task = trial.task(uuid)["task"]
    assert int(task["startBy"]) - int(task["submitTime"]) == 2 * S
    assert (task["retryBackoff"]["initial"], task["priority"]) == ("2", str(large))

    adapter.do("work", queue=trial.queue, concurrency=1, lease_s=30, grace_s=1)
    uuid = trial.submit(*steps)
    assert trial.result(uuid) == large
    assert adapter.do("result", uuid=uuid, timeout_s=10) == large
    uuid = trial.submit({"do": "fail", "text": "x" + "ü" * 1000, "cause": "none"}, maxAttempts=1)
    error = trial.ends(uuid, "dead")["task"]["lastError"]
    assert 1020 <= len(error.encode()) <= 1024
    assert error.endswith("ü")


VALUES = {
    "integer": 2**53 + 1,
    "number": 0.1,
    "text": "übung 🐕",
    "truth": False,
    "day": "2024-02-29",
    "moment": "2026-03-29T01:30:00Z",
    "price": "19.90",
    "key": "0192f5e0-1234-7abc-8def-0123456789ab",
    "color": "red",
    "days": ["2026-01-01", "2026-12-31"],
    "keys": {"a": "0192f5e0-1234-7abc-8def-0123456789ab"},
    "nothing": None,
}


def row_09_each_works_on_the_others_tasks(trial):
    adapter = trial.adapter()
    wanted = {**VALUES, "integer": str(2**53 + 1), "number": 0.2, "text": "ÜBUNG 🐕", "truth": True}
    for other in ADAPTERS:
        queue = f"{trial.queue}-{other}"
        trial.worker(client=other, queue=queue)
        uuid = adapter.do("submit", function="values", arguments=VALUES, queue=queue)
        assert trial.result(uuid) == wanted, other
    with pytest.raises(Refused) as refused:
        adapter.do("submit", function="values", arguments={**VALUES, "integer": "seven"}, queue=trial.queue)
    assert refused.value.kind == "arguments"
    assert trial.call("GetTaskStateCounts", queue=trial.queue).get("count", "0") == "0"


def row_27_an_unreachable_server_is_logged(trial):
    between = trial.proxy()
    worker = trial.worker(between.address)
    trial.ends(trial.submit())
    began = time.monotonic()
    between.close()
    worker.logs("cannot reach a server")
    assert time.monotonic() - began > 1.5
    between.reopen()
    worker.logs("is reachable again")
    assert worker.log().count("cannot reach a server") == 1
    until(lambda: trial.ends(trial.submit()), "work as before")


def row_60_a_large_submit_asks_for_a_new_payload_placeholder(trial):
    gate = trial.gate()
    adapter = trial.adapter(gate.address)
    for size in (1, 2000, 100_000):
        steps = [{"do": "return", "value": "x" * size}]
        adapter.do("submit", function="act", arguments={"steps": steps}, queue=trial.queue)
    small, *large = {call.key: call.metadata.get("corndogs-payload-placeholder") for call in gate.calls}.values()
    assert small is None
    assert len(set(large) - {None}) == 2
