"""Which records and text are captured. Each program runs in its own process, because logging is global."""

import subprocess
import sys
from pathlib import Path

import pytest

PRELUDE = """
import logging, logging.config, logging.handlers, os, sys
from corndogs_client._task_logs import capture
def selecting(handler):
    handler.name = "corndogs"
    return handler
early = selecting(logging.FileHandler(os.devnull))
capture.install()
captured, log = [], logging.getLogger("shop")
def sink(source, text):
    level = getattr(source, "level", source)
    captured.append(f"{level} {text}" if isinstance(level, str) and level else text)
capture.current.set(sink)
class Mask(logging.Formatter):
    def format(self, record):
        return super().format(record).replace("hunter2", "***")
def masking(handler):
    handler.setLevel("INFO")
    handler.setFormatter(Mask("%(asctime)s %(levelname)s %(message)s order=%(order)s", defaults={"order": 0}))
    return handler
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
    assert captured == "WARNING last resort|INFO basic one|INFO two|three"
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
    captured, stderr = run('log.warning("%d", "text")')
    assert f"{captured}\n" == f"WARNING {stderr}"


@pytest.mark.parametrize(
    "silence",
    [
        "log.addHandler(logging.NullHandler())",
        "log.addHandler(logging.StreamHandler(open(os.devnull, 'w')))",
        "log.addHandler(logging.FileHandler(os.devnull))",
        "log.addHandler(logging.FileHandler(os.devnull, delay=True))",
        "sys.stderr = open(os.devnull, 'w'); capture.install(); print('password', file=sys.stderr)",
    ],
)
def test_silenced_logger_is_not_captured(silence: str) -> None:
    captured, stderr = run(f"""
logging.basicConfig()
{silence}
log.propagate = False
log.error("password")
""")
    assert (captured, stderr) == ("", "")


@pytest.mark.parametrize(
    "handlers",
    [
        "masking(logging.StreamHandler())",
        "masking(early)",
        "masking(selecting(logging.handlers.WatchedFileHandler(os.devnull, delay=True)))",
        "masking(logging.FileHandler(file.name, delay=True))",
        "masking(logging.handlers.SysLogHandler(syslog.getsockname()))",
        "logging.handlers.MemoryHandler(10, target=masking(early))",
        "masking(logging.StreamHandler(sys.stderr)), masking(logging.StreamHandler()), masking(early)",
        "queued(masking(logging.StreamHandler()))",
        "queued(masking(early)), masking(logging.StreamHandler())",
    ],
)
def test_record_is_stored_once_as_a_handler_writes_it(handlers: str) -> None:
    captured, _ = run(f"""
import queue, socket, tempfile
file = tempfile.NamedTemporaryFile()
syslog, waiting = socket.socket(type=socket.SOCK_DGRAM), queue.Queue()
syslog.bind(("127.0.0.1", 0))
def queued(handler):
    logging.handlers.QueueListener(waiting, handler).start()
    return logging.handlers.QueueHandler(waiting)
log.handlers, log.level = [{handlers}], logging.INFO
log.info("password hunter2")
log.error("declined", extra=dict(order=4711))
waiting.join()
""")
    assert captured == "INFO password *** order=0|ERROR declined order=4711"


def test_printed_colors_are_not_stored() -> None:
    assert run(r"sys.stderr.write('\x1b[36morder\x1b[0m=7')") == ("order=7", "\x1b[36morder\x1b[0m=7")


def test_console_wins_over_a_file() -> None:
    captured, _ = run('log.handlers = [early, masking(logging.StreamHandler())]\nlog.error("hunter2")')
    assert captured == "ERROR *** order=0"


def test_bridge_to_another_library_decides_what_is_stored_and_finds_the_caller() -> None:
    captured, stderr = run("""
class Bridge(logging.Handler):
    def emit(self, record):
        text, frame = self.format(record), sys._getframe(1)
        while frame.f_code.co_filename == logging.__file__:
            frame = frame.f_back
        if record.levelno >= logging.INFO:
            print(record.levelname, frame.f_code.co_name, text, file=sys.stderr)
logging.basicConfig(handlers=[Bridge()], level=0, format="%(message)s")
log.debug("secret")
log.info("shown")
""")
    assert (captured, stderr) == ("INFO <module> shown", "INFO <module> shown\n")


def test_buffered_record_of_another_task_is_not_stored() -> None:
    captured, _ = run("""
log.addHandler(logging.handlers.MemoryHandler(10, target=early))
capture.call_with(None, log.warning, "other")
log.error("own")
""")
    assert captured == "ERROR own"


def test_wrapper_of_a_stream_masks_printed_text() -> None:
    captured, _ = run("""
class Masking:
    write = lambda _, text: sys.__stderr__.write(text.replace("hunter2", "***"))
    flush = lambda _: None
sys.stderr = Masking()
capture.install()
sys.stderr.write("hunter2")
""")
    assert captured == "***"


def test_subclass_of_str_reaches_the_sink_without_its_attributes() -> None:
    captured, _ = run("""
capture.current.set(lambda _, text: captured.append(type(text).__name__))
sys.stderr.write(type("Message", (str,), {})("text"))
""")
    assert captured == "str"


def test_subprocess_output_is_copied_only_if_it_is_inherited() -> None:
    captured, stderr = run("""
import asyncio, subprocess
from corndogs_client._task_logs import subprocesses
subprocesses.install()
subprocesses._DRAIN_S = 60
assert subprocess.run("echo private; echo a >&2", shell=True, stdout=subprocess.PIPE).stdout == b"private\\n"
subprocess.run(["echo", "b"], stdout=sys.stderr)
assert os.system("echo c >&2; exit 3") == 3 << 8
async def main():
    await (await asyncio.create_subprocess_shell("echo d >&2")).wait()
asyncio.run(main())
subprocesses.drain()
""")
    assert (captured.replace("|", "").split(), stderr) == (list("abcd"), "a\nb\nc\nd\n")


def test_detached_subprocess_keeps_its_output_after_the_exit() -> None:
    _, stderr = run("""
import subprocess
from corndogs_client._task_logs import subprocesses
subprocesses.install()
reader, writer = os.pipe()
subprocess.Popen("cat; echo survived >&2", shell=True, stdin=reader)
subprocesses.detach()
""")
    assert stderr == "survived\n"


def test_os_system_accepts_and_rejects_the_same_arguments() -> None:
    run("""
from pathlib import Path
from corndogs_client._task_logs import subprocesses
def outcome(command):
    try:
        return os.system(command=command)
    except Exception as error:
        return type(error)
commands = Path("false"), b"exit 3", "", "kill $$", ["true"], None, "a\\0", ": " + "x" * (4 << 20)
expected = [outcome(command) for command in commands]
subprocesses.install()
assert (actual := [outcome(command) for command in commands]) == expected, (actual, expected)
""")


def test_background_process_that_keeps_the_pipe_delays_nothing() -> None:
    captured, stderr = run("""
import subprocess, time
from corndogs_client._task_logs import subprocesses
subprocesses.install()
subprocesses._DRAIN_S = 5
reader, writer = os.pipe()
began = time.monotonic()
for command in "true", "printf a >&2":
    subprocess.run(f"cat /dev/fd/{reader} & {command}", shell=True, pass_fds=[reader])
    print("b", file=sys.stderr, flush=True)
assert time.monotonic() - began < 5
""")
    assert (captured.replace("|", "").split(), stderr) == (list("bab"), "b\nab\n")


@pytest.mark.parametrize("logger", ["log", "forwarding"])
def test_signal_handler_that_logs_does_not_reenter_the_sink(logger: str) -> None:
    captured, _ = run(f"""
import signal
class Forward(logging.Handler):
    def emit(self, record):
        log.handle(record)
forwarding = logging.getLogger("forwarding")
forwarding.handlers, log.handlers = [Forward()], [early]
signal.signal(signal.SIGUSR1, lambda *_: log.error("signal"))
def interrupted(source, text):
    captured.append("begin")
    if text == "record":
        signal.raise_signal(signal.SIGUSR1)
    captured.append("end")
capture.current.set(interrupted)
{logger}.error("record")
""")
    assert captured == "begin|end"


def test_signal_handler_that_logs_does_not_split_a_task_process_message() -> None:
    captured, _ = run("""
import signal, threading
from types import SimpleNamespace
from corndogs_client._processes.task_process import TaskProcess
signal.signal(signal.SIGUSR1, lambda *_: log.error("signal"))
socket = SimpleNamespace(sendall=lambda _: signal.raise_signal(signal.SIGUSR1))
process = SimpleNamespace(_pid=os.getpid(), _lock=threading.RLock(), _socket=socket)
assert TaskProcess.send(process, SimpleNamespace(is_reported=False), "a step")
""")
    assert captured == ""
