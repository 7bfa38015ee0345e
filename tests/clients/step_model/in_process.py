"""Executes a run in a client's in-process test mode."""

from .generator import NEVER_S, value_of, walk


def inputs(run):
    """Late inputs arrive after the short timers. A cancellation follows them, and precedes only its boundary's signal."""
    program = run.program
    timed = [{"at_s": 0, "signal": name, "value": value_of(name)} for name in program.early_signals]
    for name in program.late_signals:
        at_s = NEVER_S // 2 if run.boundary == (name, 0) else 100 * value_of(name)
        timed.append({"at_s": at_s, "signal": name, "value": value_of(name)})
    for number in range(1, 1 + sum(step.get("topic") == "chat" for step in walk(program.steps))):
        timed.append({"at_s": 150 * max(0, number - program.early_messages), "topic": "chat", "value": number})
    if run.cancels:
        timed.append({"at_s": NEVER_S // 4, "cancel": True})
    return sorted(timed, key=lambda each: each["at_s"])


def execute(adapter, run, replay, timed=None):
    def respond(event):
        if event["event"] == "prompt":
            run.prompts.append({**event, "tag": event["tag"].partition(":")[2]})
            adapter.begin("respond", prompt=event["prompt"], **run.response(run.prompts[-1]))

    adapter.on_event = respond
    request = {"function": run.program.function, "steps": run.steps(0, "children"), "inputs": timed or inputs(run)}
    ending = adapter.do("in_place", replay=replay, **request)
    run.state, run.result, run.error = ending["state"], ending.get("result"), ending.get("error", "")
    run.was_dead, run.has_struck = run.state == "dead", run.cancels
    return run
