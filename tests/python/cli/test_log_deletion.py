"""`corndogs task delete-logs` and `queue delete-logs`."""

from pathlib import Path

from servers import Server
from test_cli import FAILED, USAGE
from test_task_logs import Shop


def test_operator_deletes_the_logs_of_a_task_and_then_of_its_queue(server: Server, tmp_path: Path) -> None:
    shop, uuids = Shop(server.port, tmp_path).wait_for_version(10), []
    for _ in range(3):
        shop.call("SubmitTask", queue="q")
        uuids.append(shop.call("GetNextTask", queue="q")["task"]["uuid"])
        shop.call("WriteTaskLogs", writes=[{"uuid": uuids[-1], "attempt": 1, "text": "secret"}])
        shop.call("FailTask", uuid=uuids[-1], attempt=1, retryAfter=-1)

    deleted = shop.run("task", "delete-logs", uuids[0])
    assert deleted.stdout == b"deleted the log of 1 attempt\n" and b"errors are not part of a log" in deleted.stderr
    shown = shop.run("task", "logs", uuids[0])
    assert b"secret" not in shown.stdout and b"an operator has deleted it" in shown.stderr
    assert b"CORNDOGS_TASK_LOGS" not in shown.stderr

    assert b"nothing was done" in shop.run("queue", "delete-logs", "q", code=USAGE).stderr
    assert b"qq" in shop.run("queue", "delete-logs", "qq", "--yes", code=FAILED).stderr
    assert b"secret" in shop.run("task", "logs", uuids[1]).stdout
    assert shop.json("queue", "delete-logs", "q", "--yes") == {"deleted": 2}
    assert b"secret" not in shop.run("task", "logs", uuids[1]).stdout
