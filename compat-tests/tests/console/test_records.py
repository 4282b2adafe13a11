"""The console lists, searches, tails and shows records."""

import json

import pytest
from confluent_kafka import Producer

from harness import tiering
from harness.checks.console import create, record_at, write
from harness.clients import browser
from harness.waiting import until

pytestmark = [pytest.mark.only("ottla", reason="Kafka has no console"), pytest.mark.xdist_group("console-records")]

#: 2026-01-01 00:00:00 UTC in milliseconds.
NEW_YEAR = 1_767_225_600_000
COUNT = 130


@pytest.fixture(scope="module")
def orders(broker) -> str:
    """Record N has the value `order N` and the time N seconds after NEW_YEAR. Partition 0 has most of them."""
    record = lambda n: {"key": f"k{n % 7}", "value": f"order {n}", "timestamp": NEW_YEAR + 1000 * n}
    records = [record(n) | {"partition": 0 if n % 5 or n > 60 else 1 + n % 2} for n in range(COUNT)]
    write(broker, create(broker, "orders", 3, **{"retention.ms": "-1"}), records, **{"compression.type": "zstd"})
    return "orders"


def numbers(tab) -> list[int]:
    return [int(row[4].split()[-1]) for row in tab.rows("Records")]


def all_pages(tab, link: str) -> list[int]:
    found = numbers(tab)
    while tab.page.get_by_role("link", name=link, exact=True).count():
        tab.click(link)
        found += numbers(tab)
    return found


@pytest.mark.long
def test_shows_each_record_once_when_pages_are_turned(tab, orders):
    tab.open("/topics")
    tab.click(orders)
    assert [row[4] for row in tab.rows("Partitions")] == ["117", "7", "6"]
    tab.inspect("topic")
    tab.click("Records")
    tab.inspect("records")
    assert all_pages(tab, "Older") == list(reversed(range(COUNT)))
    tab.submit(**{"from": "oldest"})
    assert all_pages(tab, "Newer") == list(range(COUNT))


def test_begins_there_when_offset_or_time_is_given(tab, orders):
    tab.open("/topics/records", topic=orders)
    # The page chooses the order that fits the value.
    tab.submit(at="4", partition="1")
    assert numbers(tab) == [40, 50, 60]
    tab.submit(**{"from": "time", "at": "2026-01-01 00:00:58", "partition": ""})
    assert all_pages(tab, "Newer") == list(range(58, COUNT))
    tab.submit(at="yesterday")
    assert "Write the time in UTC" in tab.text


def test_finds_all_matches_when_text_or_key_is_searched(tab, orders):
    tab.open("/topics/records", topic=orders)
    tab.submit(q="k3", match="key")
    assert numbers(tab) == [n for n in reversed(range(COUNT)) if n % 7 == 3]
    assert f"Done. Searched {COUNT} of {COUNT} offsets" in tab.text
    tab.inspect("search")
    tab.submit(q="order", match="text")
    while "Done." not in tab.text:
        before = len(numbers(tab))
        tab.page.get_by_role("link", name="Continue").click()
        until("more matches", lambda: len(numbers(tab)) > before and not tab.page.get_by_text("Stop").count())
    assert sorted(numbers(tab)) == list(range(COUNT))


def test_ends_a_search_when_it_is_stopped(tab, broker, orders):
    """Each step of this search has one page of matches. The test holds the second step back."""
    name, held = create(broker, "many"), []
    write(broker, name, [{"value": f"match {n}"} for n in range(300)])
    tab.open("/topics/records", topic=name, q="match")
    tab.page.route("**/*cursor=*", lambda route: held.append(route))
    tab.page.get_by_role("link", name="Continue").click()
    tab.page.get_by_role("button", name="Stop").click()
    held[0].fulfill(body=held[0].fetch().text().replace("<tbody>", "<tfoot>").replace("</tbody>", "</tfoot>"))
    until("the end of the search", lambda: not tab.page.get_by_role("button", name="Stop").count())
    assert len(held) == 1 and "Searched 100 of 300 offsets" in tab.text and "Continue" in tab.text


def test_ends_a_search_when_its_records_are_large(tab, broker):
    """The first window of each partition has too many bytes."""
    name = create(broker, "large", 3)
    records = [{"value": "x" * 900_000 + f" {n}", "partition": n % 3} for n in range(120)]
    write(broker, name, records, **{"compression.type": "zstd"})
    tab.open("/topics/records", topic=name, q="x 7")
    tab.until_shown("Done. Searched 120 of 120")
    assert len(tab.rows("Records")) == 11


def test_adds_new_records_when_the_tail_runs(tab, broker):
    name = create(broker, "tail", 2)
    tab.open("/topics/records", topic=name)
    tab.inspect("records-empty")
    tab.page.get_by_role("button", name="Start live tail").click()
    for n in range(3):
        write(broker, name, [{"value": f"new {n}", "partition": n % 2}])
        tab.until_shown(f"new {n}")
    assert numbers(tab) == [2, 1, 0]
    write(broker, name, [{"value": f"new {n}", "partition": 0} for n in range(3, 1000)], **{"linger.ms": 500})
    tab.until_shown("new 999")
    assert "Left out" in tab.text


def test_marks_records_when_their_transaction_is_not_committed(tab, broker):
    name, producer = create(broker, "money"), Producer({"bootstrap.servers": broker.bootstrap, "transactional.id": "t"})
    producer.init_transactions()
    for value, end in (("kept", producer.commit_transaction), ("dropped", producer.abort_transaction), ("open", list)):
        producer.begin_transaction()
        producer.produce(name, value)
        producer.flush()
        end()
    tab.open("/topics/records", topic=name)
    assert [row[4] for row in tab.rows("Records")] == ["undecided open", "aborted dropped", "kept"]
    tab.open("/topics/record", topic=name, partition=0, offset=1)
    assert "is a marker" in tab.text and "aborted" in tab.text and "dropped" in tab.text


def test_shows_json_text_and_hex_when_a_link_is_followed(tab, broker):
    record = {"key": b"\x00\xffk", "value": '{"z":1,"a":[2.50]}', "headers": [("trace", b"abc"), ("none", None)]}
    write(broker, create(broker, "formats"), [record])
    tab.open("/topics/records", topic="formats")
    tab.click("0")
    shown = lambda name: tab.page.get_by_role("region", name=name).inner_text()
    assert shown("Value") == '{\n  "z": 1,\n  "a": [\n    2.50\n  ]\n}' and "00 ff 6b" in shown("Key")
    assert tab.rows("Headers") == [["trace", "abc"], ["none", "null"]]
    tab.inspect("record")
    tab.click("Text")
    assert shown("Value") == record["value"]
    tab.click("Hex")
    assert "7b 22 7a 22" in shown("Value")


TRACE = "Listener failed\n" + "\tat Frame.run\n" * 40 + "Caused by: ROOT"


def payment(n: int) -> dict:
    value = {"id": n, "state": "FAILED" if n % 3 == 0 else "PAID", "items": [{"price": 10 * n, "note": "gift " * 30}]}
    record = {"key": n.to_bytes(8), "value": json.dumps(value, separators=",:"), "headers": [("trace", TRACE.encode())]}
    return record | {"timestamp": NEW_YEAR + 120 + n}


@pytest.fixture(scope="module")
def payments(broker) -> str:
    write(broker, create(broker, "payments", **{"retention.ms": "-1"}), [payment(n) for n in range(12)])
    return "payments"


def listed(tab) -> list[int]:
    return [int(row[0]) for row in tab.rows("Records")]


def test_finds_a_record_when_its_page_is_copied_from(tab, payments):
    tab.open("/topics/records", topic=payments)
    _, _, time, key, _ = tab.rows("Records")[2]
    assert (time, key) == ("2026-01-01 00:00:00.129", "0x0000000000000009")
    tab.page.locator("summary").nth(2).click()
    tab.until_shown(TRACE)
    tab.inspect("records-unfolded")
    value = tab.page.get_by_role("region", name="Value").inner_text()
    for text, match in ((value, "text"), (key, "key")):
        tab.submit(q=text, match=match)
        assert listed(tab) == [9]
    tab.submit(q="", at=time.replace(" ", "T"))
    assert listed(tab) == [9, 10, 11]


def test_filters_list_and_tail_when_fields_are_given(tab, broker):
    write(broker, create(broker, "filtered", **{"retention.ms": "-1"}), [payment(n) for n in range(7)])
    assert tab.open("/topics/records", topic="filtered", where="state") == 400 and "Write the filter" in tab.text
    tab.submit(where='state = "FAILED" and items.price > 9')
    tab.page.get_by_role("button", name="Start live tail").click()
    write(broker, "filtered", [payment(n) for n in range(7, 11)] + [payment(1)] * 200)
    tab.until_shown('"id":9')
    assert listed(tab) == [9, 6, 3]


def test_exports_the_matches_when_a_list_is_filtered(tab, payments):
    tab.open("/topics/records", topic=payments, where="id >= 10")
    with tab.page.expect_download() as download:
        tab.page.get_by_role("link", name="Export").click()
    first, second = map(json.loads, download.value.path().read_text().splitlines())
    place = {"partition": 0, "offset": 10, "timestamp": NEW_YEAR + 130, "key_base64": "AAAAAAAAAAo="}
    assert first == place | {"value": payment(10)["value"], "headers": [{"key": "trace", "value": TRACE}]}
    assert (second["offset"], download.value.suggested_filename) == (11, "payments.jsonl")


@pytest.mark.long
def test_links_the_next_file_when_an_export_is_full(new_broker):
    broker = new_broker(browser.address() | {"ottla.memory.bytes": str(128 << 20)}).start()
    write(broker, create(broker, "long", 2), [{"value": f"{n:0300000}", "partition": n // 7} for n in range(9)])
    _, headers, body = browser.request(broker, "/topics/export?topic=long")
    *lines, last = map(json.loads, body.splitlines())
    lines += map(json.loads, browser.request(broker, last["next"])[2].splitlines())
    assert [int(it["value"][-1]) for it in lines] == list(range(9)) and "incomplete" in headers["Content-Disposition"]


@pytest.mark.long
def test_keeps_binary_parts_when_a_copy_is_written(tab, broker, payments):
    name, first = create(broker, "copies", **{"cleanup.policy": "compact"}), payment(3)
    tab.open("/topics/record", topic=payments, partition=0, offset=3)
    tab.click("Write a copy")
    form = tab.page.url
    tab.change(to=name, value=tab.main.locator("[name=value]").input_value().replace("FAILED", "NEW"))
    assert record_at(broker, name, 0) == (
        first["key"],
        first["value"].replace("FAILED", "NEW").encode(),
        first["headers"],
    )
    tab.page.goto(form)
    tab.submit(to=name, tombstone=True)
    assert "needs a confirmation" in tab.text and "all earlier records with the key 0x" in tab.text
    tab.inspect("write-copy")
    tab.change(confirm=name)
    assert record_at(broker, name, 1) == (first["key"], None, first["headers"])


def test_shows_tiered_bytes_and_records_when_they_are_remote(new_tab, new_broker, tmp_path):
    broker = new_broker(browser.address() | tiering.properties(tmp_path / "store")).start()
    name, tab = tiering.offloaded(broker, "cold"), new_tab(broker)
    until("the tiered bytes", lambda: tab.open("/topics/show", topic=name) and tab.tile("Tiered") != "0 B")
    tab.open("/topics/records", topic=name)
    assert [int(row[0]) for row in tab.rows("Records")] == list(reversed(range(35)))
