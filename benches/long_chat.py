"""Sends messages to one chat from concurrent senders, and prints the latency of replies and the task's size by tenth.

python benches/long_chat.py BINARY [MESSAGES [SENDERS]]

Fails unless each message is received once, in its sender's order.
"""

import asyncio
import logging
import statistics
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from datetime import timedelta
from typing import NamedTuple

from local_cluster import spawn, three_nodes

from corndogs_client import App, Submit, current_job

MESSAGES_PER_TASK = 50
BURST = 5
"""A sender waits for its replies only after this many messages, so that the inbox has to keep their order."""
app = App("chats")


class Sample(NamedTuple):
    position: int
    latency_ms: float
    values: int


@app.task(unique="chat-{room}")
def chat(room: str, received: int = 0) -> Submit:
    job = current_job()
    for number in range(MESSAGES_PER_TASK):
        message = job.receive(f"message-{number}", "say", int)
        job.reply(f"message-{number}", [message, received + number])
    return chat.task(room, received + MESSAGES_PER_TASK)


def work() -> None:
    logging.disable(logging.INFO)
    asyncio.run(app.worker().run())


def send(messages: range) -> list[Sample]:
    samples = []
    for start in range(0, len(messages), BURST):
        burst = messages[start : start + BURST]
        sent = [(each, time.monotonic(), chat.send({"room": "lobby"}, "say", each, submit=True)) for each in burst]
        values = len(app.steps(sent[-1][2].uuid))
        for message, since, receipt in sent:
            echo, position = app.reply(receipt, list[int], timeout=timedelta(minutes=2))
            assert echo == message, f"message {message} got the reply to {echo}"
            samples.append(Sample(position, 1000 * (time.monotonic() - since), values))
    assert samples == sorted(samples), "a sender's messages were reordered"
    return samples


def report(samples: list[Sample]) -> None:
    print("tenth  median ms  p99 ms  most values")
    for tenth in range(10):
        part = samples[len(samples) * tenth // 10 : len(samples) * (tenth + 1) // 10]
        percentiles = statistics.quantiles([each.latency_ms for each in part], n=100, method="inclusive")
        print(f"{tenth + 1:5} {percentiles[49]:10.0f} {percentiles[98]:7.0f} {max(each.values for each in part):12}")


def main(binary: str, messages: str = "10000", senders: str = "8") -> None:
    total, count = int(messages), int(senders)
    with three_nodes(binary), closing(app.client), ThreadPoolExecutor(count) as pool:
        for _ in range(2):
            spawn(work)
        start = time.monotonic()
        parts = pool.map(send, [range(sender, total, count) for sender in range(count)])
        samples = sorted(sample for part in parts for sample in part)
        # One more message exposes duplicates at the end.
        positions = [sample.position for sample in samples + send(range(1))]
        assert positions == list(range(total + 1)), "a message was received twice"
        print(f"{total} messages from {count} senders in {time.monotonic() - start:.0f} s, each once and in order")
        report(samples)


if __name__ == "__main__":
    main(*sys.argv[1:]) if sys.argv[1:] else sys.exit(__doc__)
