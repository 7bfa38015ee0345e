"""An agent that researches a topic, drafts a post, and publishes it once a person approves."""

import sys
import time
from dataclasses import dataclass
from datetime import timedelta

from corndogs_client import App, current_job

app = App("agent")


@dataclass
class Reply:
    """A response of the LLM."""

    text: str
    tokens: int


def ask_llm(prompt: str) -> Reply:
    """A mock LLM. Each line that it prints is a call that you would pay for."""
    print(f"LLM call: {prompt}", flush=True)
    time.sleep(0.1)
    return Reply(f"<{prompt}>", tokens=len(prompt))


@app.task
def publish(text: str) -> str:
    """A child task, with its own retries."""
    return f"published {text}"


@app.task(unique="post-{topic}", keep_result=True)
def write_post(topic: str) -> str:
    """Runs from the top after each wait or crash, and skips the steps that it has saved."""
    job = current_job()
    llm = job.retrying(max_attempts=5)
    notes = [llm.step(f"research-{n}", ask_llm, f"find fact {n} about {topic}").text for n in (1, 2)]
    draft = llm.step("draft", ask_llm, f"write a post from {' and '.join(notes)}")
    job.step("notify", print, f"to approve: corndogs task signal {job.task.uuid} approved --value true")
    if not job.wait("approved", bool, timeout=timedelta(days=3), default=False):
        return "rejected"
    receipt: str = job.call("publish", publish.task(draft.text))
    return receipt


def main(topic: str = "corndogs") -> None:
    """Starts the agent on one worker, approves its draft while no worker runs, and finishes it on another."""
    task = write_post.submit(topic)
    with app.working():
        app.value(task, "notify")
    print("the draft is", app.value(task, "draft", Reply).text)
    print("the worker has stopped; approving the draft")
    write_post.signal({"topic": topic}, "approved", True)
    with app.working():
        print(app.result(task))


if __name__ == "__main__":
    main(*sys.argv[1:])
