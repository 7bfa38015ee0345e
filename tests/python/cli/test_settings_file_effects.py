"""`corndogs settings diff` shows what a change would do to the current tasks."""

import re
from pathlib import Path
from typing import Any

import pytest
from polling import until
from servers import Server
from test_cli import DONE, FAILED, USAGE
from test_command_tree import at_terminal
from test_settings_file import Settings, call


@pytest.fixture
def sh(server: Server) -> Settings:
    return Settings(server.port)


def effects(sh: Settings, file: str, options: str = "") -> list[str]:
    return re.findall(r"^    ! (.*)", sh.diff(file, options), re.MULTILINE)


def finish(sh: Settings) -> str:
    uuid: str = sh.submit("--payload kept")
    sh(f"task complete {uuid}")
    return uuid


def test_shorter_retentions_count_the_tasks_that_they_delete(sh: Settings, tmp_path: Path) -> None:
    sh.apply("[queue.mail]\npayload-retention = '1d'")
    finished, dead = [finish(sh), finish(sh)], sh.failed("broken", -1)
    assert effects(sh, "[queue.mail]\nretention = '1h'\ndead-retention = '1h'\npayload-retention = '1h'") == []
    expected = ["would delete 2 finished tasks", "would delete the kept payloads of 2 finished tasks", "would delete 1 dead task"]
    file = "[queue.mail]\nretention = '1s'\ndead-retention = '1s'\npayload-retention = '1s'"
    until(lambda: effects(sh, file) == expected)

    (tmp_path / "file").write_text(file)
    code, shown = at_terminal(sh, b"\n", "settings", "apply", str(tmp_path / "file"))
    assert code == FAILED and expected[0] in shown
    sh("limit set obsolete --amount 1")
    assert expected[0] in sh.apply(file, "--prune", USAGE)
    for options in "", "--prune --confirm-prune":
        assert sh.apply(file + "\nmax-attempts = 2", options, USAGE).count("would delete") == 3
    assert (sh.queue("mail")["payload_retention"], sh.queue("mail")["default_max_attempts"]) == (86_400, 0)
    assert (sh.listed("--status completed"), sh.listed("--status dead")) == (finished, [dead])


def test_omitted_queue_or_retention_never_deletes_tasks(start: Any) -> None:
    sh = Settings(start("--archive-retention", "1s").port)
    sh.apply("[queue.mail]\nretention = '1d'")
    uuid = finish(sh)
    until(lambda: effects(sh, "[queue.mail]\nretention = '1s'") == ["would delete 1 finished task"])
    for file, attempts in ("[queue.mail]\nmax-attempts = 3", 3), ("[queue.other]", 0):
        shown = sh.apply(file, "--prune --yes")
        assert "[queue.mail] keeps its retention, because the default would delete 1 finished task" in shown
        assert (sh.queue("mail")["retention"], sh.queue("mail")["default_max_attempts"]) == (86_400, attempts)
        sh.diff(file, "--prune", DONE)
    assert sh.listed("--status completed") == [uuid]
    sh(shown.split("or run: corndogs ")[1].splitlines()[0] + " --yes")
    assert sh.queue("mail")["retention"] == 0


def test_omitted_retention_is_kept_if_the_archives_size_limit_would_delete_tasks(start: Any) -> None:
    server = start("--max-archive", "64KiB")
    sh = Settings(server.port)
    sh.apply("[queue.mail]\nretention = '90d'")
    assert "retention = " in sh.diff("[queue.mail]")
    tasks = call(server, "SubmitTasks", {"tasks": [{"queue": "mail", "metadata": {"note": "x" * 400}}] * 400})["tasks"]
    call(server, "CompleteTasks", {"tasks": [{"uuid": task["uuid"]} for task in tasks]})
    assert "oldest of 400 finished tasks, because the archive is full" in sh.apply("[queue.other]", "--prune --yes")
    assert sh.queue("mail")["retention"] == 90 * 86_400


def test_waiting_tasks_that_lose_their_order_or_a_limit_are_counted(sh: Settings) -> None:
    limit = "[limit.calls]\nqueue = ['mail', 'sms']\namount = 5\n"
    sh.apply("[queue.mail]\norder-by = 'account'\nmax-in-flight = 2\n" + limit)
    assert effects(sh, "[queue.mail]") == []
    for _ in range(3):
        sh.submit("--metadata account=a")
    lost = {"would no longer keep the current order of 3 waiting tasks", "would no longer restrict 3 waiting tasks by max-in-flight"}
    assert set(effects(sh, "[queue.mail]")) == set(effects(sh, limit, "--prune")) == lost
    assert effects(sh, limit.replace("'mail', ", "")) == ["would no longer restrict 3 waiting tasks of the queue mail"]


def test_queues_that_have_never_had_a_task_are_named(sh: Settings) -> None:
    sh.submit()
    for table in "[queue.{}]\nmax-attempts = 1", "[limit.l]\nqueue = '{}'", "[schedule.s]\nevery = 60\npaused = true\nqueue = '{}'":
        assert effects(sh, table.format("mial")) == ["the queue mial has had no tasks yet: did you mean mail?"]
        assert effects(sh, table.format("mail")) == []


def test_lower_limits_name_the_tenants_that_they_block(sh: Settings) -> None:
    queue = "[queue.mail]\ngroup-by = 'org'\nrate-limit = '100/h'\n"
    limit = "[limit.calls]\nqueue = 'mail'\nby = 'org'\nper = '1h'\namount = 100\n"
    sh.apply(queue + limit)
    for org in ["acme", "acme", "globex", "globex", "initech"]:
        sh.submit(f"--metadata org={org} --cost tokens=10")
        sh("task claim -q mail")
    for _ in range(2):
        sh.submit("--metadata org=initech")

    assert effects(sh, limit.replace("100", "2") + "for.globex = 3") == ["would block claims for acme (2 of 2)"]
    assert effects(sh, limit.replace("100", "3")) == []
    both = "would block claims for acme ({0} of {1}), globex ({0} of {1})"
    assert effects(sh, "[limit.new]\nby = 'org'\nunit = 'tokens'\namount = 15") == [both.format(20, 15)]
    assert effects(sh, queue + "max-in-flight-per-group = 2") == [both.format(2, 2)]
    assert effects(sh, queue + "max-in-flight = 4") == ["would block claims: 5 running, limit 4"]
    assert effects(sh, queue.replace("100", "4")) == ["would block claims for all tasks (5 of 4)"]
    assert effects(sh, queue + "max-waiting = 1") == ["would reject submits: 2 waiting, limit 1"]
    assert effects(sh, queue + "max-waiting-per-group = 2") == ["would reject submits for initech (2 of 2)"]
    assert effects(sh, queue + "max-waiting = 3\nmax-in-flight = 6\ntime-limit = '1h'") == []
    until(lambda: "would end the attempt of 5 running tasks" in "".join(effects(sh, queue + "time-limit = 1")))
    sh("limit pause calls --indefinitely")
    assert effects(sh, queue, "--prune") == ["would no longer restrict 2 waiting tasks", "would end the limit's pauses"]


def test_schedules_show_their_next_tick(sh: Settings) -> None:
    file = "[schedule.leap]\ncron = '0 3 29 2 *'\n"
    [created] = effects(sh, file + "time-zone = 'Asia/Tokyo'")
    assert re.fullmatch(r"next tick: \d{4}-02-28T18:00:00[^,]*", created)
    sh.apply(file)
    sh.diff(file, code=DONE)
    [changed] = effects(sh, file.replace("0 3", "0 4"))
    assert re.match(r"next tick: .*-02-29T04:00.*, instead of .*-02-29T03:00", changed)
    for stopping in [effects(sh, file + "paused = true"), effects(sh, "[queue.q]", "--prune")]:
        assert re.match(r"would no longer tick at .*-02-29T03:00", stopping[0])


@pytest.mark.parametrize("option", ["--rate-limit 5/s", "--concurrency 2", "--rate-limit 5/m --concurrency 2"])
def test_export_of_a_queue_with_only_limits_of_a_stage_is_accepted(sh: Settings, option: str) -> None:
    sh(f"queue set docs --stage enrich {option}")
    file = sh.export()
    assert sh.diff(file, "--prune", DONE) == "No changes.\n"
    sh.apply("[queue.docs]")
    assert not sh.limits()
    sh.apply(file)
    assert sh.export() == file


def test_likely_mistakes_get_warnings(sh: Settings) -> None:
    for state in "review", "lapsed":
        sh(f"task submit -q docs --state {state} --metadata tenant=acme")
    stage, typo = "[queue.docs.stage.review]\nmax-wait = '1d'\n", "no sampled task has the metadata key tennant: did you mean tenant?"
    for file in "[queue.docs]\norder-by = 'tennant'", "[limit.l]\nby = 'tennant'\namount = 1":
        assert typo in effects(sh, file)
        assert "sampled" not in sh.diff(file.replace("tennant", "tenant"))
    assert effects(sh, stage + "after-max-wait = 'lapsd'") == ["no task has waited in the state lapsd: did you mean lapsed?"]
    assert effects(sh, stage + "after-max-wait = 'escalate'") == []
    assert "shorter than its acceptable-wait" in sh.diff(stage + "acceptable-wait = '2d'")
    assert "[limit.NAME]" in sh.apply(stage + "smooth = true", code=USAGE)
