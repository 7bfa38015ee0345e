"""The stage that uses the Python client."""

from corndogs_client import App, Move, current_job
from order_ledger import work_on

app = App("orders")


@app.task(state="checked")
def charge(order: int, trail: list[str]) -> Move:
    return Move("paid", work_on(order, trail, f"checked:{current_job().task.attempt}"))
