"""The console with a large state. The tests print times: run them with `-n0 -s` on a quiet machine."""

import html
import re
import statistics
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
from bench.system import cpu

from harness.checks.console import create
from harness.clients import browser
from harness.clients.browser import request
from harness.waiting import until
from harness.wire import requests
from harness.wire.connection import Connection
from harness.wire.raw import build_batch

pytestmark = [pytest.mark.only("ottla", reason="Kafka has no console"), pytest.mark.explore, pytest.mark.heavy]


@pytest.mark.timeout(900)
def test_pages_lists_when_there_are_100000_partitions(new_tab, new_broker):
    broker = new_broker(browser.address()).start()
    with Connection(broker) as connection:
        for first in range(0, 10_000, 500):
            topics = [{"Name": f"t{n}", "NumPartitions": 10, "ReplicationFactor": 1} for n in range(first, first + 500)]
            answer = connection.ask("CreateTopics", 7, {"Topics": topics, "timeoutMs": 90_000})
            assert not any(topic["ErrorCode"] for topic in answer["Topics"])
        connection.ask("FindCoordinator", 3, {"Key": "g"})
        for n in range(1000):
            connection.ask(*requests.produce(8, f"t{n}", build_batch([b"x"]), Acks=1))
            topics = [{"Name": f"t{n}", "Partitions": [{"PartitionIndex": index} for index in range(10)]}]
            commit = lambda: connection.ask("OffsetCommit", 8, {"GroupId": f"g{n}", "Topics": topics})["Topics"][0]
            until("the commit", lambda: not commit()["Partitions"][0]["ErrorCode"])
    pages = (
        "/ /topics /topics?sort=size&page=99 /topics/show?topic=t7 /topics/records?topic=t7 /topics/configs?topic=t7"
    )
    pages += " /groups /groups/show?group=g7 /brokers /transactions /access/quotas"
    for path in (pages + " /brokers/balance /brokers/balance?plan=now").split():
        times = []
        for _ in range(7):
            begin, (status, _, page) = time.monotonic(), request(broker, path)
            times.append(1000 * (time.monotonic() - begin))
            assert status == 200 and len(page) < 100_000 and "No answer" not in page, path
        print(f"{path}: {statistics.median(times):.0f} ms ({min(times):.0f}-{max(times):.0f}), {len(page)} bytes")
    assert "1 to 50 of 10,000" in request(broker, "/topics")[2] and "1 to 50 of 1,000" in request(broker, "/groups")[2]
    tab = new_tab(broker)
    tab.open("/brokers/balance")
    tab.until_shown("Nothing needs to move")


@pytest.mark.timeout(900)
def test_judges_in_little_memory_when_2000_groups_lag(new_broker):
    """No two of the 20,000 offsets are the same, so each needs a lookup in a log."""
    broker = new_broker(browser.address()).start()
    name = create(broker, "wide", 10)
    with Connection(broker) as connection:
        connection.ask("FindCoordinator", 3, {"Key": "g"})
        for index in range(10):
            connection.ask(*requests.produce(8, name, build_batch([b"x"] * 2000), index, Acks=1))
        for n in range(2000):
            topics = [{"Name": name, "Partitions": [{"PartitionIndex": it, "CommittedOffset": n} for it in range(10)]}]
            commit = lambda: connection.ask("OffsetCommit", 8, {"GroupId": f"g{n}", "Topics": topics})["Topics"][0]
            until("the commit", lambda: not commit()["Partitions"][0]["ErrorCode"])
    peak = lambda: int(re.search(r"VmHWM:\s+(\d+)", Path(f"/proc/{broker.pid}/status").read_text())[1]) * 1024
    before, used = peak(), cpu(broker.pid)
    with ThreadPoolExecutor(8) as pool:
        pages = [page for _, _, page in pool.map(lambda _: request(broker, "/groups"), range(8))]
    print(f"{(cpu(broker.pid) - used) / 8:.2f} s of CPU for each list, {(peak() - before) / 1e6:.0f} MB for eight")
    assert all("1 to 50 of 2,000" in page and "20,000" in page for page in pages)
    assert peak() - before < 100_000_000


@pytest.mark.parametrize("size", [100, 1000])
def test_finds_one_record_when_a_gigabyte_is_searched(new_broker, size):
    broker = new_broker(browser.address()).start()
    batch = build_batch([(b'{"customer": 12345, "note": "nothing to see"} ' * 30)[:size]] * (100_000 // size))
    with Connection(broker) as connection:
        connection.ask(*requests.produce(8, create(broker, "large", 4), build_batch([b"the needle"])))
        for n in range(10_000):
            connection.ask(*requests.produce(8, "large", batch, n % 4, Acks=1))
    for order in ("newest", "oldest", "newest"):
        path, found, begin = f"/topics/records?topic=large&q=needle&from={order}", 0, time.monotonic()
        used = cpu(broker.pid)
        while path:
            page = request(broker, path)[2]
            found, more = found + page.count("the needle"), re.search(r'<a [^>]*id="more"[^>]*href="([^"]+)"', page)
            path = more and html.unescape(more[1])
        assert found == 1 and "Done." in page
        took, used = time.monotonic() - begin, cpu(broker.pid) - used
        print(f"records of {size} bytes, {order} first: {1000 / took:.0f} MB/s, with {used / took:.2f} processors")
