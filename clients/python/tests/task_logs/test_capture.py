"""Which records and text are captured. Each program runs in its own process, because logging is global."""

import subprocess
import sys
from pathlib import Path

PRELUDE = """
import logging, logging.config, sys
from corndogs_client._task_logs import capture
capture.install()
captured, log = [], logging.getLogger("shop")
capture.current.set(lambda source, text: captured.append(f"{source} {text}" if isinstance(source, str) else text))
"""


def run(program: str) -> tuple[str, str]:
    """Returns what was captured, and the program's own stderr."""
    script = f"{PRELUDE}{program}\ncapture.current.set(None)\nprint('|'.join(captured), end='')"
    ran = subprocess.run([sys.executable, "-c", script], cwd=Path(__file__).parents[2], capture_output=True, text=True)
    assert ran.returncode == 0, ran.stderr
    return ran.stdout, ran.stderr


def test_logging_works_unchanged_without_handlers_and_after_later_configuration() -> None:
    captured, stderr = run("""
log.info("hidden")
log.warning("last resort")
logging.basicConfig(level="INFO", format="basic %(message)s")
log.info("one")
handlers = {"console": {"class": "logging.StreamHandler", "level": "INFO"}}
shop = {"handlers": ["console"], "level": "DEBUG", "propagate": False}
logging.config.dictConfig({"version": 1, "handlers": handlers, "loggers": {"shop": shop}})
log.debug("below the handler's level")
log.info("two")
sys.stderr.writelines(["three"])
""")
    assert captured == "WARNING last resort|INFO one|INFO two|three"
    assert stderr == "last resort\nbasic one\ntwo\nthree"


def test_filters_of_the_programs_handlers_apply_once() -> None:
    captured, stderr = run("""
def redact(record):
    record.msg, record.args = record.getMessage().replace("hunter2", "***") + "!", ()
    return "private" not in record.msg
logging.basicConfig(format="%(message)s")
logging.root.handlers[0].addFilter(redact)
log.addHandler(logging.NullHandler())
log.warning("password %s", "hunter2")
log.warning("private")
""")
    assert (captured, stderr) == ("WARNING password ***!", "password ***!\n")


def test_invalid_record_raises_nothing() -> None:
    captured, _ = run('log.warning("%d", "text")')
    assert captured.startswith("WARNING cannot format the record from <string>:")


def test_silenced_logger_is_not_captured() -> None:
    captured, stderr = run("""
logging.basicConfig()
log.addHandler(logging.NullHandler())
log.propagate = False
log.error("password")
""")
    assert (captured, stderr) == ("", "")
