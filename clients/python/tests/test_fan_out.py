"""Functions that end their task with many next ones."""

from datetime import timedelta
from uuid import UUID, uuid4

import pytest
from polling import until

from corndogs_client import App, Gather, Next, Submit, current_job, gather
from pytest_corndogs import corndogs

__all__ = ["corndogs"]

WAIT = timedelta(seconds=60)
app = App("fan-out")


@app.task(queue="pay")
def pay(order: int) -> int:
    return 10 * order


@app.task(keep_result=True)
def total() -> int:
    return sum(part.result for part in app.client.parts(current_job().task))


@app.task(keep_result=True)
def import_orders(count: int, join: UUID) -> Gather:
    return gather((pay.task(number) for number in range(count)), then=total.using(uuid=join).task())


@app.task(keep_result=True)
async def report_orders(count: int) -> Next:
    return Next(gather([pay.task(number) for number in range(count)]), result="paid")


@app.task(max_attempts=1)
def send_all(count: int, size: int) -> Gather:
    return gather([Submit("letters", "x" * size) for _ in range(count)])


def counts():
    return {queue: found.count for queue, found in app.client.counts().items()}


def test_all_are_submitted_as_the_task_ends(corndogs):
    with app.working():
        join = uuid4()
        task = import_orders.submit(5, join)
        until(lambda: app.client.get(task).current_state == "completed")
        assert app.result(join, timeout=WAIT) == 100
        assert app.result(report_orders.submit(3), timeout=WAIT) == "paid"
        until(lambda: not counts())


def test_while_a_queue_is_full_none_is_submitted(corndogs, caplog):
    app.client.queues.set("letters", max_waiting=3)
    first = [app.client.submit(Submit("letters")) for _ in range(2)]
    with app.working():
        task = send_all.submit(3, 1)
        until(lambda: "held until the queue has capacity" in caplog.text)
        assert counts()["letters"] == 2
        for each in first:
            app.client.cancel(each)
        until(lambda: app.client.get(task).current_state == "completed")
        assert counts()["letters"] == 3
        never = send_all.submit(4, 1)
        until(lambda: app.client.get(never).current_state == "dead")
        assert '4 tasks can never fit in queue "letters", whose max_waiting is 3' in app.client.get(never).last_error


@pytest.mark.parametrize(
    ("count", "size", "why"), [(1001, 1, "1000 next tasks are allowed, got 1001"), (5, 900_000, "4194304 bytes")]
)
def test_more_than_one_message_takes_fails_the_attempt(corndogs, count, size, why):
    with app.working():
        task = send_all.submit(count, size)
        until(lambda: app.client.get(task).current_state == "dead")
        assert why in app.client.get(task).last_error
    assert "letters" not in counts()


def test_in_place():
    with app.in_place() as tasks:
        import_orders.submit(4, uuid4())
        assert app.result(tasks[-1]) == 60
        assert [task.metadata["function"] for task in tasks] == ["import_orders", *4 * ["pay"], "total"]


def test_only_tasks_are_gathered():
    for wrong in ([pay.task(1), 2], pay.task(1)):
        with pytest.raises(TypeError, match="gather"):
            gather(wrong)
