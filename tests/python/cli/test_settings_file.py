"""`corndogs settings`: how the file is read and validated, and what applying it changes."""

import base64
import json
import os
import random
import re
import subprocess
import textwrap
import urllib.request
from pathlib import Path
from typing import Any

import pytest
from document_reader import blocks
from seeds import case_seeds
from servers import BINARY, PATIENCE, Server, environment
from test_cli import DONE, FAILED, USAGE
from test_command_tree import at_terminal
from test_guesses import Shell

DIFFERS = 3
SAMPLE = """\
[queue.mail]
rate-limit = "100/min"
max-attempts = 10
retention = "7d"

[limit.calls]
queue = ["sms"]
by = ["customer"]
amount = 1000000
per = "1m"

[schedule.nightly]
cron = "0 3 * * *"
queue = "reports"
payload = '''
Grüße
'''
"""


class Settings(Shell):
    """Passes settings files on stdin."""

    def export(self) -> str:
        return self.text("settings export")

    def apply(self, file: str | bytes, options: str = "", code: int = DONE) -> str:
        return self.text(f"settings apply - {options}", stdin=file.encode() if isinstance(file, str) else file, code=code)

    def diff(self, file: str | bytes, options: str = "", code: int = DIFFERS) -> str:
        command = [BINARY, "settings", "diff", "-", *options.split(), *self.address]
        stdin = file.encode() if isinstance(file, str) else file
        ran = subprocess.run(command, input=stdin, capture_output=True, timeout=PATIENCE, env=environment(), check=False)
        assert ran.returncode == code, ran
        return (ran.stdout + ran.stderr).decode()

    def queue(self, name: str) -> Any:
        return self(f"queue get {name}")["settings"]

    def schedule(self, name: str) -> Any:
        return self(f"schedule get {name}")["schedule"]

    def limits(self) -> dict[str, Any]:
        return {limit["name"]: limit for limit in self("limit list")["limits"]}


@pytest.fixture
def sh(server: Server) -> Settings:
    return Settings(server.port)


def call(server: Server, method: str, request: Any = None) -> Any:
    """Calls the API without the command line's parsers."""
    service = "ScheduleService" if "Schedule" in method else "CorndogsService"
    url = f"http://127.0.0.1:{server.port}/corndogs.v1alpha1.{service}/{method}"
    message = urllib.request.Request(url, json.dumps(request or {}).encode(), {"Content-Type": "application/json"})
    with urllib.request.urlopen(message, timeout=PATIENCE) as response:
        return json.load(response)


ODD = ["a.b", 'say "hi"', "it's", "-q", "--help", "größe 日本", "a,b", "k=v", " padded ", "back\\slash", "#1", "[x]", "1e3", "true"]
PAYLOADS = [b"", b"\xff\x00\xfe", b"a\r\nb\n\nc\r", b"\n'''\"\"\"\\\n", b"\x00\x1b[2J\x7f", "\ufeff\u202e\x85".encode(), b'{"a": 1.0}']


class Generator:
    """Creates settings of every kind."""

    def __init__(self, server: Server, seed: int) -> None:
        self.server, self.random = server, random.Random(seed)

    def some(self, **fields: Any) -> dict[str, Any]:
        return {name: value for name, value in fields.items() if self.random.random() < 0.6}

    def number(self, highest: int = 1 << 40) -> int:
        return min(self.random.choice([1, 2, 60, 90, 1024, 3600, 86_401, 1 << 20, 1 << 40]), highest)

    def backoff(self) -> dict[str, int]:
        return {"initial": 2, **self.some(cap=2 + self.number(9999), factorPercent=150, jitterPercent=self.number(100))}

    def queue(self, name: str, keys: list[str]) -> None:
        numbers = "maxInFlight maxInFlightPerGroup maxWaiting maxBytes defaultTimeout defaultClaimTimeout retention deadRetention"
        rate = {"amount": self.number(1000), "per": self.random.choice([1, 1, 60, 90, 3600, 86_400])}
        request = self.some(
            **{field: self.number() for field in [*numbers.split(), "defaultMaxAttempts"]},
            **{field: self.random.choice([-1, self.number(86_400)]) for field in ["payloadRetention", "acceptableWait"]},
            timeLimit=self.number(86_400),
            rateLimit=rate,
            defaultRetryBackoff=self.backoff(),
            orderBy=keys,
            deadStopsOrder=True,
            dueOrder=True,
            fair=True,
            maxWaitingPerGroup=self.number(),
            weights={group: self.number(1000) for group in self.random.sample(ODD, 3)},
        )
        call(self.server, "SetQueue", {"queue": name, "groupBy": keys[0], **request})
        if "rateLimit" in request:
            call(self.server, "SetLimit", {"limit": {"name": f"{name}-rate-limit", **self.some(smooth=True)}})

        for stage in self.random.sample(ODD, 2):
            self.stage(name, stage, rate)

    def stage(self, queue: str, name: str, rate: dict[str, int]) -> None:
        change = self.some(
            **{field: self.number(86_400) for field in ["maxAttempts", "claimTimeout", "timeLimit", "maxInFlight", "maxWait"]},
            acceptableWait=self.random.choice([-1, self.number(86_400)]),
            retryBackoff=self.backoff(),
            rateLimit=rate,
            releasesKey=True,
        )
        change |= self.some(afterMaxWait=f"after {name}") if "maxWait" in change else {}
        call(self.server, "SetQueue", {"queue": queue, "stage": {"stage": name, **change}})

    def limit(self, name: str, keys: list[str]) -> None:
        limit = self.some(amount=self.number(), unit=self.random.choice(ODD), per=self.number(86_400), by=keys, stage=self.random.choice(ODD))
        if "per" in limit:
            limit |= self.some(smooth=True, countFromEnd=True)
        if "by" in limit:
            amounts = {f"{key}/a%2Fb": self.random.choice([0, self.number()]) for key in self.random.sample(ODD, 3)}
            limit |= self.some(amounts=amounts, tiers={"*/paid": self.number(), "a.b/*": 0})
            for entries, unlimited in ("amounts", "unlimitedKeys"), ("tiers", "unlimitedTiers"):
                limit[unlimited] = [key for key, amount in limit.get(entries, {}).items() if amount == 0]
        call(self.server, "SetLimit", {"limit": {"name": name, "queues": [name, f"{name}, too"], **limit}})

    def schedule(self, name: str) -> None:
        pick = self.random.choice
        task = self.some(
            **{field: pick(ODD) for field in ["queue", "currentState", "autoTargetState", "uniqueKey", "run"]},
            **{field: self.number() for field in ["claimTimeout", "expiresIn"]},
            timeout=pick([-1, self.number()]),
            priority=pick([-(1 << 63), 5]),
            payload=base64.b64encode(pick(PAYLOADS)).decode(),
            metadata={"function": pick([*ODD, ""]), pick(ODD): "a=b\n", pick(ODD): ""},
            costs={pick(ODD): self.number()},
            keepResult=True,
        )
        task |= self.some(uniqueMode=pick([1, 2])) if "uniqueKey" in task else {}
        attempts = [{"maxAttempts": 25, "queueMaxAttempts": defers} for defers in (False, True)]
        backoffs = [{"retryBackoff": self.backoff(), "queueRetryBackoff": defers} for defers in (False, True)]
        task |= pick([{}, {"queueMaxAttempts": False}, *attempts]) | pick([{}, {"queueRetryBackoff": False}, *backoffs])
        cron = pick(["0 3 29 2 *", "@yearly", "@every 300d", "1 2 3 */2 jan mon"])
        options = self.some(timeZone="Europe/Berlin", paused=True, missed=pick([1, 2]))
        call(self.server, "PutSchedule", {"name": name, "cron": cron, "task": task, "declaredBy": "command", **options})

    def populate(self) -> None:
        call(self.server, "SetLimit", {"limit": {"name": "everywhere"}})
        for name in ODD:
            keys = self.random.sample(ODD, 2)
            self.queue(name, keys)
            self.limit(name, keys)
            self.schedule(name)


def stored(server: Server) -> Any:
    schedules = call(server, "ListSchedules")["schedules"]
    return [call(server, "ListQueueSettings"), call(server, "GetLimits"), [{**one, "nextTick": 0, "declaredBy": "", "isPausedByFile": False} for one in schedules]]


@pytest.mark.parametrize("seed", case_seeds(3))
def test_export_recreates_generated_settings(start: Any, seed: int) -> None:
    production, staging = start(), start()
    Generator(production, seed).populate()
    source, target = Settings(production.port), Settings(staging.port)
    exported = source.run("settings", "export").stdout
    assert source.diff(exported, "--prune", DONE).startswith("No changes.\n")
    target.apply(exported)
    assert stored(staging) == stored(production)
    assert target.run("settings", "export").stdout == exported


@pytest.mark.slow
def test_export_has_all_pages(sh: Settings) -> None:
    file = "".join(f"\n[queue.q{number:04}]\nmax-attempts = 1\n" for number in range(1001))
    sh.apply(file)
    assert sh.export().split("\n", 1)[1] == file


def test_file_is_read_as_people_save_it(sh: Settings) -> None:
    sh.apply(SAMPLE)
    assert base64.b64decode(sh.schedule("nightly")["task"]["payload"]) == "Grüße\n".encode()
    windows = SAMPLE.replace("\n", "\r\n")
    for variant in [
        windows.encode("utf-8-sig"),
        windows.encode("utf-16"),
        ("\ufeff" + windows).encode("utf-16-be"),
        SAMPLE.replace("max-attempts", "max_attempts").replace("rate-limit", "rateLimit").replace("[queue", "[Queues"),
        SAMPLE.replace('"7d"', '"604800s"').replace('"1m"', '"60"').replace("= 10\n", '= "10"\n').replace('["sms"]', '"sms"'),
        SAMPLE.replace("= 10\n", "= 10.0\n").replace("1000000", "1e+06").replace("[queue.mail]\n", '[queue]\n  [queue."mail"]\n    '),
        SAMPLE.replace("max-attempts = 10", "retries = 9").replace('cron = "0 3 * * *"', 'cron = " 0 3  * * * "'),
    ]:
        assert sh.diff(variant, code=DONE) == "No changes.\n"
    for encoding, line in [("latin-1", 16), ("utf-16-le", 1)]:
        assert f"line {line}: the encoding is neither UTF-8" in sh.diff(SAMPLE.encode(encoding), code=USAGE)


def test_spellings_of_kubernetes_and_crontabs_are_read_as_they_are_meant(sh: Settings) -> None:
    file = "[queue.q]\nmax-bytes = '1Gi'\n[schedule.s]\ncron = 'CRON_TZ=Europe/Berlin 0 3 * * *'\npayload = 1.0\nmetadata.version = 2.0\npriority = 2.0"
    sh.apply(file)
    schedule = sh.schedule("s")
    assert (sh.queue("q")["max_bytes"], schedule["cron"], schedule["time_zone"]) == (1 << 30, "0 3 * * *", "Europe/Berlin")
    task = schedule["task"]
    assert (base64.b64decode(task["payload"]), task["metadata"], task["priority"]) == (b"1.0", {"version": "2.0"}, 2)
    assert sh.diff(file, code=DONE) == "No changes.\n"


@pytest.mark.slow
@pytest.mark.parametrize("line", ["[queue.q{}]", "q{} = {{ a = 1 }}", "q{}.fair = true", "a.a.q{}.a = 1"])
def test_too_many_objects_are_rejected_before_they_take_memory(line: str, tmp_path: Path) -> None:
    (tmp_path / "file").write_text("[queue]\n" + "".join(line.format(number) + "\n" for number in range(600_000)))
    script = 'ulimit -d 400000; exec "$0" settings diff file'
    ran = subprocess.run(["sh", "-c", script, BINARY], cwd=tmp_path, env=environment(), capture_output=True, check=False)
    assert ran.returncode == USAGE and b"more than 21000" in ran.stderr, ran


def test_explicit_defaults_are_no_difference(sh: Settings) -> None:
    queue, limit = '[queue.q]\nretry-initial = "1s"\n', "[limit.l]\n"
    schedule = '[schedule.s]\ncron = "@daily"\n'
    sh.apply(queue + limit + schedule)
    queue += 'max-in-flight = "off"\nfair = false\nweight.a = 1\nretry-cap = 0\nretry-factor-percent = 200\nrate-limit = "off"\n'
    queue += 'order-by = []\ngroup-by = ""\npayload-retention = "default"\ndead-retention = "forever"\n[queue.plain]\n'
    limit += "amount = 'off'\nsmooth = false\nfor = {}\n"
    schedule += 'time-zone = "UTC"\nmissed = "Last"\nstate = "submitted"\nqueue = "default"\npaused = false\npriority = 0\n'
    assert sh.diff(queue + limit + schedule, code=DONE) == "No changes.\n"


# Each table is appended to a valid one. Its last line has the mistake.
MISTAKES = [
    ("[queue.q]\nmax-atempts = 3", "max-atempts: unknown key: did you mean max-attempts?"),
    ("[queue.q]\nmax-attempts = 3\nmax_attempts = 4", "max-attempts: given twice"),
    ("[queue.q]\nconcurrency = 3\nmax-in-flight = 4", "max-in-flight: given twice"),
    ("[queues.valid]", "declared twice"),
    ("[queue.mail.eu]", 'needs quotes, as in [queue."mail.eu"]'),
    ("[queue.q.stgae.s]", "stgae: unknown key: did you mean stage?"),
    ("[queue.q.review]", "a stage is [queue.q.stage.review]"),
    ("[queue.q.stage]\nmax-attempts = 3", "name the stage in the header"),
    ("[queue.q.stage.s]\nmax-atempts = 3", "[queue.q.stage.s] max-atempts: unknown key: did you mean max-attempts?"),
    ("[queue.q.stage.s]\nmax-waiting = 3", "max-waiting: is a setting of the whole queue"),
    ("[queue.q]\nmax-wait = '1d'", "max-wait: is a setting of a stage"),
    ("[queue.q.stage.s]\nmax-wait = 7", "requires a unit"),
    ("[queue.q.stage.s]\nmax-attempts = 2000000000000", "[queue.q.stage.s] max-attempts: must be from 1 to"),
    ("[queu.q]", "expected a table [queue.NAME]"),
    ("[queue.q]\nretention = 7d", "durations need quotes"),
    ("[queue.q]\nretention = 'soon'", 'retention: invalid value "soon": must be whole seconds with a unit'),
    ("[queue.q]\nmax-attempts = 1.5", 'max-attempts: invalid value "1.5": must be a whole number'),
    ("[queue.q]\nmax-attempts = -1", "must be greater than 0"),
    ("[queue.q]\nmax-attempts = 2000000000000", "max-attempts: must be from 1 to"),
    ("[queue.q]\nmax-attempts = [1]", "max-attempts: must be a single"),
    ("[queue.q]\nfair = true", "fair: fair scheduling requires group_by"),
    ("[queue.q]\nfair = 'yes'", "must be one of true, false"),
    ("[queue.q]\nweight.acme = 1001", 'weight["acme"]: must be from 0 to 1000'),
    ("[queue.q]\nretry-initial = 5\nretry-jitter-percent = 101", "retry-jitter-percent: must be from 0 to 100"),
    ("[queue.q]\npaused = true", "use `corndogs queue pause`"),
    ('[queue."a\\u001bb"]', "must not contain control characters"),
    ("[limit.l]\nsmooth = true", "smooth: has no effect without `per`"),
    ("[limit.l]\nby = 'a'\nfor.a = 1\nfor.b = 'many'", 'for: invalid value "b=many": must be a whole number'),
    ("[limit.l]\nby = 'a'\nfor.acme.com = 1", "for: a name with a dot needs quotes"),
    ("[limit.l]\nby = 'a'\nfor.'x/y' = 1", "for: "),
    ("[queue.q]\ngroup-by = 'a'\n[limit.l]\nqueue = 'q'\nby = 'b'", "crosses"),
    ("[limit.q-rate-limit]\nqueue = 'q'\nper = 1\namount = 1\n[queue.q]\nrate-limit = '2/s'", "make them equal"),
    ("[schedule.s]", "cron: missing"),
    ("[schedule.s]\ncron = '0 25 * * *'", "cron: "),
    ("[schedule.s]\ncron = '@daily'\ntime-zone = 'Berlin'", "time-zone: must be an IANA name"),
    ("[schedule.s]\ncron = 'CRON_TZ=Asia/Tokyo @daily'\ntime-zone = 'UTC'", "time-zone: differs from the zone in the cron"),
    ("[schedule.s]\ncron = '@daily'\npayload-file = '-'", "reads no other files"),
    ("[schedule.s]\ncron = '@daily'\ndelay = 5", "delay: unknown key"),
    ("[schedule.s]\ncron = '@daily'\nclaim-timeout = -5", "claim-timeout: must not be negative"),
]


def test_mistakes_name_their_line_and_nothing_is_applied(sh: Settings) -> None:
    empty = sh.export()
    for table, expected in MISTAKES:
        file = f"[queue.valid]\nmax-attempts = 1\n{table}\n"
        error = sh.apply(file, code=USAGE)
        assert re.search(rf"line {len(file.splitlines())}\b", error) and expected in error and "\x1b" not in error, error
    assert sh.export() == empty


def test_oversized_files_are_rejected(sh: Settings) -> None:
    assert "larger than 32 MiB" in sh.text("settings apply /dev/zero", code=USAGE)
    assert "more than 21000" in sh.apply("".join(f"[queue.q{number}]\n" for number in range(21_001)), code=USAGE)
    limits = "".join(f"[limit.l{number}]\n" for number in range(9))
    assert "maximum of 8 limits per queue" in sh.apply(limits, code=USAGE) and not sh.limits()


def test_omitted_keys_return_to_their_defaults(sh: Settings, server: Server) -> None:
    Generator(server, 0).populate()
    headers = [line for line in sh.export().splitlines() if line.startswith("[queue.") and ".stage." not in line]
    sh.apply("\n".join(headers))
    assert not call(server, "ListQueueSettings").get("queues")


def test_overrides_change_only_with_their_table(sh: Settings) -> None:
    limit = '[limit.l]\nby = "customer"\namount = 5\n'
    sh.apply(limit + "for = { acme = 7, globex = 8 }\ntier.'*' = 6")
    sh.apply(limit.replace("5", "4"))
    assert (sh.limits()["l"]["amounts"], sh.limits()["l"]["tiers"]) == ({"acme": 7, "globex": 8}, {})
    sh.apply(limit + "for = { acme = 9 }")
    assert sh.limits()["l"]["amounts"] == {"acme": 9}
    sh.apply(limit + "for = {}")
    assert sh.limits()["l"]["amounts"] == {}


def test_claims_per_second_are_a_spelling_of_the_rate_limit(sh: Settings) -> None:
    sh.apply("[queue.q]\nrate-limit = '100/min'")
    sh.apply("[queue.q]\nmax-claims-per-s = 5")
    assert sh("settings export") == {"queue": {"q": {"rate-limit": "5/s"}}}
    for rate, claims in [("5/s", 5), ("off", 5), ("5/s", "off")]:
        sh.diff(f"[queue.q]\nrate-limit = '{rate}'\nmax-claims-per-s = '{claims}'", code=DONE)
    sh.apply("[queue.q]\nrate-limit = '100/min'\nmax-claims-per-s = 5")
    assert {name: (one["amount"], one["per"]) for name, one in sh.limits().items()} == {"q-rate-limit": (100, 60), "q-claims-per-second": (5, 1)}
    sh.apply("[queue.q]", "--prune --yes")
    assert sh("settings export") == {} and not sh.limits()


STAGES = """
[queue.docs]

[queue.docs.stage.extracted]
max-attempts = 20
time-limit = "10s"
max-in-flight = 2
rate-limit = "5/s"

[queue.docs.stage.review]
acceptable-wait = "1d"
max-wait = "7d"
after-max-wait = "lapsed"
"""


def test_stages_are_exported_as_declared_and_pruning_keeps_their_limits(sh: Settings) -> None:
    sh.apply(STAGES.replace("[queue.docs]\n", ""))
    assert sh.export().split("\n", 1)[1] == STAGES
    assert sh.diff(STAGES, "--prune", DONE) == "No changes.\n"
    assert sorted((limit["stage"], limit["amount"]) for limit in sh.limits().values()) == [("extracted", 2), ("extracted", 5)]


def test_stage_and_limit_with_colliding_names_are_both_applied(sh: Settings) -> None:
    file = STAGES + '\n[limit.docs-extracted-rate-limit]\nqueue = ["other"]\namount = 9\n'
    sh.apply(file)
    assert sh.export().split("\n", 1)[1] == file
    assert sh.diff(file, "--prune", DONE) == "No changes.\n"


def test_removed_key_or_table_resets_a_stage(sh: Settings) -> None:
    sh.apply(STAGES)
    assert 'stage.review.max-wait = "7d" -> "3d"' in sh.diff(STAGES.replace("7d", "3d"))
    lines = STAGES.splitlines(keepends=True)
    while "[queue.docs.stage.review]" not in lines.pop():
        sh.apply("".join(lines))
        sh.diff("".join(lines), code=DONE)
    sh.apply("[queue.docs.stage.extracted]\nrate-limit = '5/s'")
    assert sh("settings export") == {"queue": {"docs": {"stage": {"extracted": {"rate-limit": "5/s"}}}}}
    sh.apply("[queue.docs]")
    assert sh("settings export") == {} and not sh.limits()


def test_diff_reports_the_effects_on_a_stage(start: Any, clock: Any) -> None:
    sh = Settings(start(clock=clock).port)
    sh.apply("[queue.docs.stage.extracted]\nconcurrency = 5")
    for state in "extracted", "review", "other":
        sh(f"task submit -q docs --state {state} --timeout -1")
        sh(f"task submit -q docs --state {state} --timeout -1")
        sh(f"task claim -q docs --state {state}")
    clock.advance(120)
    diff = sh.diff("[queue.docs.stage]\nextracted = { concurrency = 1, time-limit = '1m' }\nreview.max-wait = '1m'\nohter.retries = 1")
    assert "would block claims for all tasks (1 of 1) in the stage extracted" in diff
    assert "would end the attempt of 1 running task," in diff
    assert "would move 1 waiting task from review to dead" in diff
    assert "no task has waited in the state ohter: did you mean other?" in diff


def test_full_tables_can_be_replaced(sh: Settings) -> None:
    for prefix in "ab":
        weights = "".join(f"weight.{prefix}{number} = 2\n" for number in range(1000))
        tiers = "".join(f"tier.'{prefix}{number}/*' = 2\n" for number in range(100))
        file = f"[queue.q]\n{weights}[limit.l]\nby = ['a', 'b']\n{tiers}"
        sh.apply(file)
        sh.diff(file, code=DONE)


def test_stage_of_a_limit_cannot_change(sh: Settings) -> None:
    limit = "[limit.l]\nqueue = 'q'\namount = 1\n"
    sh.apply(limit + "stage = 'a'")
    for changed in limit, limit + "stage = 'b'":
        assert "stage: cannot be changed" in sh.apply(changed, code=USAGE)


def test_immutable_fields_of_a_limit_are_rejected(sh: Settings) -> None:
    keys = {"queue": "queue = 'q'", "by": "by = 'a'", "unit": "unit = 'u'", "per": "per = 5"}
    limit = "[queue.q]\nretention = '5s'\n[limit.l]\n" + "\n".join(keys.values())
    sh.apply(limit)
    before = sh.export()
    changes = [(key, line, "") for key, line in keys.items()] + [("by", "'a'", "'b'"), ("per", "per = 5", "per = 6")]
    for key, old, new in changes:
        error = sh.apply(limit.replace(old, new).replace("'5s'", "'6s'"), code=USAGE)
        assert f"{key}: cannot be changed" in error and "--prune" in error
    assert sh.export() == before


def test_writes_are_ordered_so_that_keys_never_cross(sh: Settings) -> None:
    def file(key: str) -> str:
        return f"[queue.q]\ngroup-by = '{key}'\n[limit.by-{key}]\nqueue = 'q'\nby = '{key}'\n"

    sh.apply(file("org"))
    assert "crosses" in sh.apply(file("user"), code=USAGE)
    sh.apply(file("user"), "--prune --yes")
    assert (sh.queue("q")["group_by"], list(sh.limits())) == ("user", ["by-user"])


def test_prune_needs_confirmation_and_keeps_what_is_not_the_files(sh: Settings, server: Server, tmp_path: Path) -> None:
    sh.apply(SAMPLE + "[queue.kept]\nrate-limit = '5/s'")
    call(server, "PutSchedule", {"name": "shop.sync", "cron": "@yearly", "task": {"metadata": {"app": "shop"}}})
    sh("queue pause mail")
    task, before, file = sh.submit(), sh.export(), "[queue.kept]\nrate-limit = '5/s'"
    assert re.search(r'omits.*\n +\[schedule."shop.sync"\]', before) and "app = " not in before and "[limit.kept" not in before
    assert "belongs to the application shop" in sh.apply("[schedule.'shop.sync']\ncron = '@daily'", code=USAGE)

    for empty in ["", "# nothing\n[queue]\n"]:
        assert sh.apply(empty).endswith("No changes.\n")
        assert "has no queue" in sh.apply(empty, "--prune --yes", USAGE)
    unnamed = ["[queue.mail]", "[limit.calls]", "[schedule.nightly]"]
    assert re.findall(r"\[.*\]", sh.diff(file, code=DONE)) == [*unnamed, '[schedule."shop.sync"]']
    assert re.findall(r"^- (.*)", sh.apply(file, "--prune", USAGE), re.MULTILINE) == unnamed
    (tmp_path / "file").write_text(file)
    code, shown = at_terminal(sh, b"n\n", "settings", "apply", str(tmp_path / "file"), "--prune")
    assert code == FAILED and "- [limit.calls]" in shown
    assert sh.export() == before

    sh.apply(file, "--prune --yes")
    assert re.findall(r"^\[.*", sh.export(), re.MULTILINE) == ["[queue.kept]"]
    assert sh.queue("mail")["paused"] and sh.listed("") == [task]
    assert list(sh.limits()) == ["kept-rate-limit"] and sh.schedule("shop.sync")


def test_pauses_survive_changes(sh: Settings) -> None:
    sh.apply(SAMPLE)
    pauses = ["queue pause mail --reason why", "queue pause mail --function send", "queue pause mail --state paid", "schedule pause nightly"]
    pauses += [f"limit pause {limit} --indefinitely" for limit in ("calls", "calls --key acme", "mail-rate-limit")]
    for pause in pauses:
        sh(pause)
    assert re.findall(r"\[.*\]", sh.diff(SAMPLE, code=DONE)) == ["[queue.mail]", "[schedule.nightly]"]
    changed = SAMPLE.replace("100/min", "5/s").replace("1000000", "7").replace("0 3", "0 4") + "paused = false"
    assert "3 updated" in sh.apply(changed)
    queue = sh.queue("mail")
    assert (queue["pause_reason"], len(queue["paused_functions"]), sh.schedule("nightly")["paused"]) == ("why", 1, True)
    assert [pause["state"] for pause in queue["paused_states"]] == ["paid"] and "paid" not in sh.export()
    paused = {(use["limit"], use["key"]) for use in sh("limit list")["uses"] if use["paused_until"]}
    assert paused == {("calls", ""), ("calls", "acme"), ("mail-rate-limit", "")}


def test_unchanged_objects_are_not_written(sh: Settings) -> None:
    def audited() -> list[str]:
        return [record["call"] for record in sh("audit")["records"]]

    sh.apply(SAMPLE)
    before = audited()
    sh.apply(SAMPLE)
    assert audited() == before and len(before) == 3
    sh.apply(SAMPLE.replace("1000000", "5"))
    assert sorted(audited()) == sorted([*before, "SetLimit"])


def test_json_output(sh: Settings) -> None:
    sh.apply("[queue.q]\nmax-attempts = 1\nweight.a = 2\n[limit.l]")
    assert sh("settings export") == {"queue": {"q": {"max-attempts": 1, "weight": {"a": 2}}}, "limit": {"l": {}}}
    plan = json.loads(sh.diff("[queue.q]\nmax-attempts = 1", "--json"))
    [change] = plan["changes"]
    assert (change["name"], change["action"], change["keys"]) == ("q", "update", [{"key": "weight.a", "old": 2, "new": None}])
    assert plan["unnamed"] == [{"kind": "limit", "name": "l"}]
    assert json.loads(sh.apply("[queue.q]\nmax-attempts = 1", "--json")) == plan


def test_diff_escapes_control_characters(sh: Settings) -> None:
    shown = sh.diff('[schedule."a\\u202eb"]\ncron = "@daily"\npayload = "\\u001b[2J\\u009b\\u00a0\\n"\nmetadata."k\\u200b" = 1')
    assert shown.isascii() and all(line.isprintable() for line in shown.split("\n")), shown


@pytest.fixture
def guarded(start: Any, tmp_path: Path) -> Server:
    """Each caller's token is in the file with its name."""
    rules = ""
    for name, role, queues in [("reader", "read", "*"), ("team", "operate", "mail*"), ("deployer", "operate", "*")]:
        subprocess.run([BINARY, "access", "token", tmp_path / name], check=True, capture_output=True, env=environment())
        rules += f'[[caller]]\nname = "{name}"\ntoken_files = ["{name}"]\nmay = [{{ roles = ["{role}"], queues = ["{queues}"] }}]\n'
    (tmp_path / "access.toml").write_text(rules)
    server: Server = start("--access", str(tmp_path / "access.toml"))
    return server


def test_missing_roles_are_reported_before_any_change(guarded: Server, tmp_path: Path) -> None:
    reader, team, deployer = (Settings(guarded.port) for _ in range(3))
    for sh, name in [(reader, "reader"), (team, "team"), (deployer, "deployer")]:
        sh.address += ["--token-file", str(tmp_path / name)]
    own = "[queue.mail]\nretention = '5s'\n[limit.own]\nqueue = 'mail-eu'\n"
    assert "3 to create" in reader.diff(SAMPLE)
    assert "requires the role operate" in reader.apply(SAMPLE, code=FAILED)
    for other, place in [("[queue.sms]", "the queue sms"), ("[limit.l]", "all queues"), ("[schedule.s]\nevery = 60", "all queues")]:
        assert f"on {place}; nothing was done" in team.apply(own + other, code=FAILED)
    assert "[" not in reader.export()
    deployer.apply(SAMPLE)
    team.apply(own, "--prune --yes")
    assert list(deployer.limits()) == ["calls", "own"] and "incomplete" in team.export()


def test_documented_ci_job_shows_the_diff_and_applies_it(guarded: Server, tmp_path: Path) -> None:
    [workflow] = [block.text for block in blocks("docs/operations/settings-file.md") if block.language == "yaml"]
    diff, apply = (textwrap.dedent(script) for script in re.findall(r"run: \|\n((?: {10}.*\n)+)", workflow))
    (tmp_path / "corndogs").symlink_to(BINARY)

    def run(script: str, caller: str, file: str) -> tuple[int, str]:
        (tmp_path / "jobs.toml").write_text(file, encoding="utf-8")
        (summary := tmp_path / "summary").write_text("")
        variables = environment(
            PATH=f"{tmp_path}:{os.environ['PATH']}",
            CORNDOGS_ADDRESS=f"127.0.0.1:{guarded.port}",
            RUNNER_TEMP=str(tmp_path),
            TOKEN=(tmp_path / caller).read_text().strip(),
            GITHUB_STEP_SUMMARY=str(summary),
        )
        ran = subprocess.run(["bash", "-ec", script], cwd=tmp_path, env=variables, stdin=subprocess.DEVNULL, check=False)
        return ran.returncode, summary.read_text(encoding="utf-8")

    code, summary = run(diff, "reader", SAMPLE)
    assert code == 0 and "+ [queue.mail]" in summary
    assert run(diff, "reader", SAMPLE + "typo = 1")[0] != 0
    assert run(apply, "deployer", SAMPLE)[0] == 0
    assert run(diff, "reader", SAMPLE) == (0, "~~~diff\nNo changes.\n~~~\n")


def test_calls_beyond_the_callers_limit_are_retried(start: Any, tmp_path: Path) -> None:
    rules = '[anybody]\nmay = [{ roles = ["operate"], queues = ["*"] }]\nlimits = { calls = 2 }\n'
    (tmp_path / "access.toml").write_text(rules)
    sh = Settings(start("--access", str(tmp_path / "access.toml")).port)
    assert "12 created" in sh.apply("".join(f"[queue.q{number}]\nretention = '5s'\n" for number in range(12)))
