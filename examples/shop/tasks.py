"""The background jobs of a web shop. See README.md for how to run them."""

from datetime import timedelta
from typing import Any

from corndogs_client import App, RetryBackoff, Submit, current_job

app = App("shop")


@app.task(queue="mail", max_attempts=5, backoff=RetryBackoff(timedelta(seconds=1)), unique="mail-{order}")
def send_mail(order: int) -> None:
    """Up to five attempts with exponential backoff; unique per order."""
    print("a mail about order", order)


@app.task(queue="images", keep_result=True)
def resize(name: str) -> int:
    """CPU-bound work: use `--processes` to run it on several cores."""
    return sum(byte * byte for byte in name.encode() * 10_000)


@app.task(keep_result=True)
def album() -> int:
    """Sums the results of the `resize` tasks."""
    return sum(part.result for part in app.client.parts(current_job().task))


@app.task
def charge(order: int) -> Submit:
    """The first of three steps; each returns the next."""
    return pack.task(order)


@app.task
def pack(order: int) -> Submit:
    """The second step."""
    return ship.task(order)


@app.task(keep_result=True)
def ship(order: int) -> str:
    """The last step."""
    return f"order {order} is on its way"


@app.task(queue="exports", labels=["customer"])
def export(customer: str) -> None:
    """At most two run concurrently per customer, as configured in `main`."""
    print("the data of", customer)


@app.task
def report() -> None:
    """Runs every night at 03:00."""
    print("all is well")


app.every("0 3 * * *", report, time_zone="Europe/Berlin")


def main() -> None:
    """Submits one task of each kind."""
    app.client.queues.set("exports", group_by="customer", max_in_flight_per_group=2)
    send_mail.submit(order=7)
    export.submit(customer="Ada")
    images: Any = app.client.gather([resize.task(f"{number}.jpg") for number in range(50)], then=album.task())
    print("the album:", app.result(images))
    charge.using(run="order-7").submit(7)
    print("order 7 is done:", app.client.run("order-7", timeout=timedelta(minutes=1)))


if __name__ == "__main__":
    main()
