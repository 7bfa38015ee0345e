"""`ListTasksRequest.query`, as a generated gRPC client uses it."""

from itertools import permutations

import grpc
import pytest
from search_data import FILLERS, Shop


@pytest.fixture
def shop(server):
    return Shop(server)


def pages(shop, **request):
    responses = [shop.call("ListTasks", **request)]
    while token := responses[-1].next_page_token:
        responses.append(shop.call("ListTasks", **request, page_token=token))
    return responses


def find(shop, query="", **request):
    return [listed.task.uuid for page in pages(shop, query=query, **request) for listed in page.tasks]


def test_query_covers_all_statuses_newest_first_unless_the_request_selects(shop):
    completed, dead = shop.finish("4711"), shop.finish("4711", error="declined")
    paid, waiting = shop.submit("4711", current_state="paid"), shop.submit("4711")
    shop.submit("4712", current_state="paid")
    assert find(shop, "4711") == [waiting, paid, dead, completed]
    assert find(shop, "4711", order="submit_time") == [completed, dead, paid, waiting]
    assert find(shop, "4711", status="dead") == [dead]
    assert find(shop, "4711", filter={"statuses": ["completed"]}) == [completed]
    assert find(shop, "4711", filter={"current_state": "paid"}) == [paid]
    assert find(shop, "4711", filter={"is_archived": False}) == [waiting, paid, dead]


def test_search_field_keeps_its_released_scope_order_and_matching(shop):
    shop.finish("order 14711")
    live = [shop.submit("order 14711") for _ in range(3)]
    assert find(shop, search=["4711"]) == sorted(live)
    assert find(shop, search=["14711 order"]) == []


def test_order_of_terms_does_not_matter(shop):
    wanted = shop.finish('{"name": "Ann Lee"}', error="KeyError: 'vat'", metadata={"tenant": "acme"})
    shop.finish('{"name": "Ann Lee"}', error="KeyError: 'vat'", metadata={"tenant": "other"})
    shop.finish('{"name": "Ann Lee"}', error="Timeout", metadata={"tenant": "acme"})
    for terms in [["acme", "KeyError"], ["tenant=acme", "KeyError", 'name="ann lee"']]:
        for ordered in permutations(terms):
            assert find(shop, " ".join(ordered)) == [wanted], ordered


def test_number_matches_as_a_whole_unless_it_has_asterisks(shop):
    whole = [shop.submit('{"order": 4711}'), shop.submit(unique_key="INV-004711"), shop.submit("14711 or 4711")]
    longer = [shop.submit('{"order": 104711}'), shop.submit(unique_key="INV-47110")]
    assert find(shop, "4711") == whole[::-1]
    assert find(shop, "*4711*") == (whole + longer)[::-1]


def test_phrases_and_pasted_errors_find_only_their_task(shop):
    errors = [
        "connection refused",
        "refused a connection",
        'level="very bad" body={"id":"a b"} key=""',
        'a 5" nail, 100% größer: C:\\tmp #33 *',
        " ".join(f"word{number}" for number in range(30)),
    ]
    uuids = [shop.finish(error=error) for error in errors]
    assert find(shop, "connection  refused") == uuids[1::-1]
    assert find(shop, '"connection refused"') == uuids[:1]
    for error, uuid in zip(errors[2:], uuids[2:]):
        assert find(shop, error) == [uuid], error
    with pytest.raises(grpc.RpcError, match="query: must contain a term"):
        find(shop, " ")


def test_long_search_reports_its_progress_and_reads_payloads_only_if_needed(shop):
    oldest = shop.finish('{"order": 4711}')
    shop.add_fillers()
    first, second, last = pages(shop, query="4711")
    (found,) = [listed.task for page in (first, second, last) for listed in page.tasks]
    assert found.uuid == oldest
    assert first.progress.reached_time > second.progress.reached_time > found.submit_time
    assert last.progress.reached_time == 0
    assert sum(page.progress.searched_tasks for page in (first, second, last)) == FILLERS + 1

    # These terms match without the payloads. Reading those would end the page early.
    assert len(shop.call("ListTasks", search=["filler"], status="all").tasks) == FILLERS
    page = shop.call("ListTasks", query="filler", page_size=1, with_payload=True, max_payload_bytes=3)
    assert page.tasks[0].task.payload == b"xxx"


def test_results_and_progress_cover_only_the_callers_queues(start, tmp_path):
    access = tmp_path / "access"
    access.write_text(
        '[anybody]\nmay = [{ roles = ["submit", "operate", "read"], queues = ["orders"] },'
        ' { roles = ["submit"], queues = ["secret"] }]\n'
    )
    shop = Shop(start("--access", str(access)))
    visible, _ = shop.submit("4711"), shop.submit("4711", queue="secret")
    assert find(shop, "4711") == [visible]
    assert shop.call("ListTasks", query="4711").progress.searched_tasks == 1
