"""The function `act` as a program. Its arguments are file descriptors: one for events, and one that `go` makes readable."""

import json
import os
import select
import signal
import sys
import time

EVENTS, GO = map(int, sys.argv[1:])
ATTEMPT, FAILED, MAXIMUM = (int(os.environ[f"CORNDOGS_TASK_{name}"]) for name in ("ATTEMPT", "FAILED_ATTEMPTS", "MAX_ATTEMPTS"))


def emit(event: str, **fields: object) -> None:
    os.write(EVENTS, json.dumps({"event": event, "task": os.environ["CORNDOGS_TASK_UUID"], **fields}).encode() + b"\n")


def report(**fields: object) -> None:
    with open(os.environ["CORNDOGS_TASK_REPORT"], "a", encoding="utf-8") as file:
        json.dump(fields, file)


def work(seconds: float, mode: str) -> None:
    signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGTERM])
    emit("start", attempt=ATTEMPT, at=time.time())
    end = time.monotonic() + seconds
    if mode == "crash":
        os.kill(os.getppid(), signal.SIGKILL)
        sys.exit(9)
    while time.monotonic() < end and not (signal.sigpending() and mode == "cooperative"):
        time.sleep(0.02)
    emit("stop", attempt=ATTEMPT, at=time.time(), finished=not signal.sigpending())


def main() -> None:
    steps = json.load(sys.stdin)["steps"]
    result, tokens = None, 0

    def cancel(*_: object) -> None:
        emit("cancelled")
        if {"do": "stay"} not in steps:
            sys.exit(1)

    signal.signal(signal.SIGTERM, signal.SIG_IGN if {"do": "block"} in steps else cancel)
    emit("begun", attempt=ATTEMPT, last=FAILED + 1 == MAXIMUM)
    for step in steps:
        match step["do"]:
            case "block" | "wait" | "stay":
                select.select([GO], [], [])
            # A program shares no thread with its worker, and has no progress reports.
            case "spin" | "report":
                time.sleep(step["s"])
            case "work":
                work(step["s"] if FAILED else step.get("first_s", step["s"]), step["mode"])
            case "child":
                emit("child", pid=os.spawnlp(os.P_NOWAIT, "sleep", "sleep", str(step["s"])))
            case "use":
                tokens += step["tokens"]
                report(used={"tokens": tokens})
            case "fail_first" | "refuse" if step["times"] < ATTEMPT:
                pass
            case "fail_first":
                sys.exit("not yet")
            case "refuse":
                report(retry_after=step["s"], pause_limits=[step["limit"]], not_tried=True)
                sys.exit("too many requests")
            case "fail":
                sys.exit(f"{step['text']}: {step['cause']}")
            case "return":
                result = step["value"]
            case "return_long":
                result = "x" * step["bytes"]
            case other:
                sys.exit(f"unsupported step {other}")
    emit("ended")
    json.dump(result, sys.stdout)


if __name__ == "__main__":
    main()
