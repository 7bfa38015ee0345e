"""Which schedules, pauses and limits belong to a settings file, and which to applications, operators and other teams."""

from typing import Any

import pytest
from polling import until
from servers import Server
from settings_callers import Company
from test_cli import DONE, USAGE
from test_settings_file import Settings, call

OTHER = "[queue.other]\nmax-attempts = 1\n"


@pytest.fixture
def sh(server: Server) -> Settings:
    return Settings(server.port)


def schedules(sh: Settings) -> list[str]:
    return [schedule["name"] for schedule in sh("schedule list")["schedules"]]


def test_pruning_follows_who_declared_a_schedule_and_not_its_name(server: Server, sh: Settings) -> None:
    for name in "weekly", "edited", "taken":
        call(server, "PutSchedule", {"name": name, "cron": "@daily"})
    sh("schedule update edited --priority 3")
    sh("schedule set weekly --cron @weekly")
    sh("schedule pause weekly")
    sh("schedule set billing.nightly --cron @daily --metadata app=billing")
    assert "over from an application" in sh.apply("[schedule.taken]\ncron = '@yearly'\n[schedule.old-client]\ncron = '@daily'")
    # A plain client pauses it by storing it again.
    task = call(server, "GetSchedule", {"name": "old-client"})["schedule"]["task"]
    call(server, "PutSchedule", {"name": "old-client", "cron": "@daily", "task": task, "paused": True})
    assert "metadata.app" in sh.export()
    assert "Declared by applications, and kept:\n    [schedule.edited]\n    [schedule.weekly]" in sh.apply(OTHER, "--prune --yes")
    assert schedules(sh) == ["edited", "weekly"]


def test_file_ends_only_the_pause_that_a_file_began(sh: Settings) -> None:
    def apply(paused: str) -> bool:
        sh.apply(f"[schedule.s]\ncron = '@daily'\n{paused}")
        sh.diff(f"[schedule.s]\ncron = '@daily'\n{paused}", code=DONE)
        return bool(sh.schedule("s")["paused"])

    assert [apply(line) for line in ("paused = true", "", "paused = true", "paused = false", "paused = true")] == [True, False] * 2 + [True]
    sh("schedule pause s")
    assert [apply(line) for line in ("paused = false", "paused = true\npriority = 1", "paused = false")] == [True] * 3


def test_options_of_a_queues_rate_limit_end_with_their_table(sh: Settings) -> None:
    queue = "[queue.g]\nrate-limit = '600/min'\n"
    sh.apply(queue + "[limit.g-rate-limit]\nqueue = 'g'\namount = 600\nper = 60\nsmooth = true")
    assert "kept unless you use --prune:\n    [limit.g-rate-limit]" in sh.diff(queue, code=DONE)
    sh.apply(queue.replace("600/min", "7/h"), "--prune --yes")
    [limit] = sh.limits().values()
    assert (limit["amount"], limit["per"], bool(limit["smooth"])) == (7, 3600, False)


def test_schedule_of_an_author_who_has_left_names_the_reason_and_is_taken_over(start: Any, tmp_path: Any) -> None:
    company, file = Company(start, tmp_path), "[schedule.a]\nevery = 1"
    company.oncall.apply(file)
    company.set_oncall(False)
    until(lambda: "no longer authorized" in company.deploy.schedule("a")["skip_reason"])
    assert "oncall (may no longer submit" in company.deploy.text("schedule get a")
    assert "author denied" in company.deploy.text("schedule list")
    assert "over from oncall" in company.deploy.diff(file)
    company.deploy.apply(file)
    submitted = company.deploy.schedule("a")["submitted"]
    until(lambda: company.deploy.schedule("a")["submitted"] > submitted)


def test_apply_takes_back_a_schedule_that_an_operator_has_changed_and_restored(start: Any, tmp_path: Any) -> None:
    company, file = Company(start, tmp_path), "[schedule.a]\ncron = '@daily'"
    company.deploy.apply(file)
    for command in "pause a", "resume a":
        company.oncall(f"schedule {command}")
    assert company.reader.diff(file, code=DONE) == "No changes.\n"
    for cron in "@hourly", "@daily":
        company.oncall(f"schedule update a --cron {cron}")
    assert "over from oncall" in company.reader.diff(file)
    company.deploy.apply(file)
    assert company.deploy.schedule("a")["author"] == "deploy"
    company.oncall("schedule pause a")
    assert "would end its pause" in company.reader.diff(file.replace(".a", ".b"), "--prune")


def test_file_of_a_team_is_rejected_before_any_change_if_a_name_is_taken(start: Any, tmp_path: Any) -> None:
    company = Company(start, tmp_path)
    company.deploy.apply("[limit.calls]\nqueue = 'mail'\n[schedule.nightly]\nevery = 60\nqueue = 'mail'")
    own, before = "[queue.bill-eu]\nmax-attempts = 1\n", company.deploy.export()
    assert "already exists for other queues" in company.blind.apply(own + "[limit.calls]\nqueue = 'bill-eu'", code=USAGE)
    for table, expected in [("[schedule.nightly]\nevery = 60\nqueue = 'bill-eu'", "already exists"), ("[limit.everywhere]", "excludes")]:
        assert expected in company.deploy.apply(own + table, "--only-queues bill-*", USAGE)
    assert company.deploy.export() == before


def test_export_for_a_team_can_be_applied_by_that_team(sh: Settings) -> None:
    objects = "[queue.{0}]\nrate-limit = '5/s'\n[limit.{0}]\nqueue = '{0}'\n[schedule.{0}]\ncron = '@daily'\nqueue = '{0}'\n"
    sh.apply(objects.format("bill-eu") + objects.format("mail") + "[limit.shared]\nqueue = ['bill-eu', 'mail']\n[limit.everywhere]")
    exported = sh.text("settings export --only-queues bill-*")
    tables = [line for line in exported.splitlines() if line.startswith("[")]
    assert tables == ["[queue.bill-eu]", "[limit.bill-eu]", "[schedule.bill-eu]"]
    assert sh.diff(exported, "--only-queues bill-* --prune", code=DONE) == "No changes.\n"
