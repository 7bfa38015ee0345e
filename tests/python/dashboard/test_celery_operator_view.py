"""Celery tasks on the command line and the dashboard. The messages are built by hand, and no worker runs."""

import base64
import json
import subprocess
import zlib
from urllib.error import HTTPError
from uuid import uuid4

import pytest
from dashboard_support import call, encode, visit
from playwright.sync_api import expect
from servers import BINARY, environment
from test_dashboard_daily_use import claim, confirm

QUEUE = "shop.mail.urgent"
EMBED = {"chain": [{"task": "successor", "kwargs": {"token": "s3cr3t"}}]}
PICKLE = {"content-type": "application/x-python-serialize"}


@pytest.fixture
def shop(start):
    return start("--mask-fields", "token", "--payload-retention", "1d")


def envelope(args=(4711,), is_compressed=False, **fields) -> str:
    kwargs = {"token": "s3cr3t", "name": "Müller"}
    body = json.dumps([args, kwargs, EMBED])
    headers, properties = ({"task": "sync", "origin": "gen7896@web", "kwargsrepr": repr(kwargs)}, {})
    if is_compressed:
        body = base64.b64encode(zlib.compress(body.encode())).decode()
        headers["compression"], properties["body_encoding"] = ("application/x-gzip", "base64")
    return json.dumps(
        {"body": body, "content-type": "application/json", "headers": headers, "properties": properties, **fields}
    )


def submit(server, payload="", celery_id="", **fields) -> tuple[str, str]:
    """Returns the uuid and the Celery id."""
    metadata = {"function": "sync", "celery_id": celery_id or str(uuid4())}
    request = {"queue": QUEUE, "payload": encode(payload or envelope()), "metadata": metadata, **fields}
    return call(server, "SubmitTask", request)["task"]["uuid"], metadata["celery_id"]


def run(server, *words, code=0) -> str:
    command = [BINARY, *words, "--address", f"127.0.0.1:{server.port}"]
    done = subprocess.run(
        command, env=environment(), stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=60, check=False
    )
    assert done.returncode == code, done.stderr
    return done.stdout + done.stderr


def stored(server, uuid) -> dict:
    return json.loads(base64.b64decode(call(server, "GetTask", {"uuid": uuid})["task"]["payload"]))


def store_result(server, celery_id, result) -> None:
    write = {
        "key": f"celery-task-meta-{celery_id}",
        "value": encode(json.dumps({"status": "SUCCESS", "result": result})),
        "ttl": 600,
    }
    call(server, "WriteRecords", {"namespace": "shop.celery.results", "writes": [write]}, "RecordService")


def notices(server) -> set[str]:
    request = {"namespace": QUEUE, "queries": [{"key": "corndogs.canceled", "entries": True}]}
    found = set()
    while page := call(server, "ReadRecords", request, "RecordService").get("records"):
        found |= {record["entry"] for record in page}
        request["queries"][0]["afterEntry"] = page[-1]["entry"]
    return found


def test_search_matches_only_decoded_arguments(shop):
    decodable = [envelope(), envelope(is_compressed=True), '{"name":"M\\u00fcller"}']
    others = [
        envelope(**PICKLE),
        envelope(body="", corndogs_body="key"),
        envelope(["x" * 5_000_000], is_compressed=True),
    ]
    uuids = [submit(shop, payload)[0] for payload in decodable + others]
    for text, matches in [('"name": "Müller"', 3), ("4711", 2), ("7896", 0), ("successor", 0), ("args", 0)]:
        output = run(shop, "task", "list", "--payload-contains", text)
        assert [uuid for uuid in uuids if uuid in output] == uuids[:matches], text
        assert "could not be searched" in output
    for uuid, reason in zip(uuids[3:], ["not JSON", "stored separately", "too large"], strict=True):
        assert reason in run(shop, "task", "get", uuid)


# The index lacks finished tasks with a unique key.
@pytest.mark.parametrize("fields", [{}, {"celery_id": "order-1", "uniqueKey": "key"}])
def test_commands_accept_a_celery_id_and_show_its_result(shop, fields):
    uuid, celery_id = submit(shop, notBefore=str(4 * 10**18), **fields)
    assert uuid in run(shop, "task", "run-now", celery_id)
    call(shop, "CompleteTask", claim(shop, QUEUE))
    assert "completed" in run(shop, "task", "history", celery_id)
    assert "another result backend" in run(shop, "task", "get", celery_id)
    store_result(shop, celery_id, [42])
    output = run(shop, "task", "get", celery_id)
    assert "[42]" in output and "Müller" in output and "result_missing" not in output

    run(shop, "task", "rerun", celery_id, "--payload", "[1]")
    copy = call(shop, "CompleteTask", claim(shop, QUEUE))["task"]["uuid"]
    store_result(shop, copy, 43)
    assert run(shop, "task", "get", copy, "--wait") == "43\n"


def test_update_replaces_only_the_arguments(shop):
    uuid, celery_id = submit(shop, envelope(is_compressed=True))
    run(shop, "task", "update", celery_id, "--payload", json.dumps({"n": 10**30}))
    message = stored(shop, uuid)
    assert json.loads(zlib.decompress(base64.b64decode(message["body"]))) == [[], {"n": 10**30}, EMBED]
    assert json.loads(message["headers"]["kwargsrepr"]) == {"n": 10**30}
    run(shop, "task", "update", uuid, "--payload", envelope(**PICKLE))
    assert "not JSON" in run(shop, "task", "update", uuid, "--payload", "[]", code=1)
    assert stored(shop, uuid) == json.loads(envelope(**PICKLE))


def test_every_cancellation_leaves_notices(shop, open_page):
    (running, celery_id), (named, _), (selected, _) = (submit(shop) for _ in range(3))
    claim(shop, QUEUE)
    assert "prefork" in run(shop, "task", "cancel", celery_id)
    assert "1 canceled" in run(shop, "task", "cancel-many", "--uuid", named)
    purged = {submit(shop, celery_id="twice")[0] for _ in range(2)}
    assert "several live tasks" in run(shop, "task", "cancel", "twice", code=1)

    page = open_page(shop, "tasks")
    page.get_by_label(f"Select {selected}").check()
    page.get_by_role("button", name="Cancel tasks").click()
    confirm(page, "Cancel 1 task")
    expect(page.locator(".receipts")).to_contain_text("1 canceled")
    run(shop, "queue", "purge", QUEUE, "--yes")
    submit(shop)
    run(shop, "queue", "delete", QUEUE, "--yes")
    assert notices(shop) == {running, named, selected, *purged}


def submit_mixed(server, count) -> set[str]:
    """Submits Celery tasks with large payloads between native ones, and returns the uuids of the former."""
    labels = [{"celery_id": str(number)} if number % 50 >= 10 else {} for number in range(count)]
    tasks = [{"queue": QUEUE, "payload": encode("x" * 4000), "metadata": each} for each in labels]
    submitted = call(server, "SubmitTasks", {"tasks": tasks})["tasks"]
    return {task["uuid"] for task in submitted if "metadata" in task}


def test_cancellation_by_filter_leaves_notices_in_several_steps(shop):
    uuids = submit_mixed(shop, 600)
    target = {"filter": {"queue": QUEUE}, "everything": True}
    first = call(shop, "CancelTasks", {"target": {**target, "maxTasks": 15}})
    assert first["changed"] == "15" and len(notices(shop)) == 5
    assert call(shop, "CancelTasks", {"target": target}) == {"matched": "585", "changed": "585"}
    assert notices(shop) == uuids


def test_cancellation_reports_the_notices_that_do_not_fit(start):
    server = start("--max-results", "2MiB")
    uuids = submit_mixed(server, 300)
    output = run(server, "queue", "purge", QUEUE, "--yes")
    written = len(notices(server))
    assert 100 < written < 140
    assert "300 canceled" in output and f"notify Celery of {len(uuids) - written} canceled tasks" in output


@pytest.mark.parametrize(("has_entries", "reason"), [(True, "entries_full"), (False, "records_full")])
def test_rejection_shows_whether_eviction_can_make_space(start, has_entries, reason):
    server = start("--max-results", "1MiB")

    def write(key, entry):
        writes = [{"key": key, "entry": entry, "value": encode("x" * 100_000), "ttl": 600}]
        call(server, "WriteRecords", {"namespace": "celery.results", "writes": writes}, "RecordService")

    with pytest.raises(HTTPError):
        for number in range(20):
            write(*(("chord", str(number)) if has_entries else (str(number), "")))
    with pytest.raises(HTTPError) as rejected:
        write("chord", "last")
    assert (rejected.value.code, rejected.value.headers["corndogs-reason"]) == (503, reason)


def test_task_is_found_by_its_active_job_id(shop):
    job_id = str(uuid4())
    metadata = {"function": "MailJob", "sidekiq_jid": "0a1b", "active_job_id": job_id}
    task = call(shop, "SubmitTask", {"queue": "default", "metadata": metadata})["task"]
    assert task["uuid"] in run(shop, "task", "get", job_id)


def test_pages_mask_and_edit_arguments(shop, new_page):
    uuid, celery_id = submit(shop, maxAttempts=1)
    call(shop, "FailTask", claim(shop, QUEUE))
    store_result(shop, celery_id, {"token": "s3cr3t"})
    pickled, _ = submit(shop, envelope(**PICKLE))
    schedule = {"name": "yearly", "cron": "0 3 1 6 *", "task": {"queue": QUEUE, "payload": encode(envelope())}}
    call(shop, "PutSchedule", schedule, "ScheduleService")
    page = new_page()
    for place, text in [
        ("schedules/yearly", "kwargsrepr"),
        (f"task/{pickled}", "not JSON"),
        ("tasks", '{"args": [4711]'),
    ]:
        visit(page, shop, place)
        expect(page.locator("main")).to_contain_text(text)
        assert "s3cr3t" not in page.content()

    page.get_by_placeholder("Search (press /)").fill(celery_id)
    page.keyboard.press("Enter")
    for text in ["Celery result (SUCCESS)", '"name": "Müller"', "1 (1 failure)"]:
        expect(page.locator("main")).to_contain_text(text)
    page.get_by_role("button", name="Edit payload").click()
    field = page.get_by_role("textbox", name="Arguments")
    assert "s3cr3t" not in page.content() + field.input_value()
    confirm(page, "Reveal and edit")
    field.fill(field.input_value().replace("4711", "4712"))
    confirm(page, "Save payload")
    expect(page.locator("pre").first).to_contain_text("4712")
    assert json.loads(stored(shop, uuid)["body"]) == [[4712], {"token": "s3cr3t", "name": "Müller"}, EMBED]
