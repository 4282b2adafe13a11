"""Pages stay within the memory budget, whatever the records hold. These tests need no browser."""

import contextlib
import http.client
import socket
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
import snappy

from harness import settings
from harness.checks import metrics
from harness.checks.console import create, write
from harness.clients import browser
from harness.clients.browser import ADDRESS, request, token
from harness.costs import pages, records, table
from harness.costs.measure import LOG, MEMORY, memory
from harness.ports import free_port
from harness.waiting import until
from harness.wire import requests
from harness.wire.connection import Connection
from harness.wire.raw import build_batch, resealed

pytestmark = pytest.mark.only("ottla", reason="Kafka has no console")

LIMIT = 100_000_000


@pytest.fixture
def start(new_broker):
    """Starts a broker with these kinds of records. With 8 GiB, the console has its largest memory pool."""

    def started(*kinds: str, budget: int = 8 << 30):
        own = {"ottla.memory.bytes": str(budget), "ottla.http.address": f"127.0.0.1:{free_port()}"}
        own |= {"offsets.topic.num.partitions": "1", "share.coordinator.state.topic.num.partitions": "1"}
        broker = new_broker(browser.address() | own).start()
        create(broker, "jobs")
        with Connection(broker) as connection:
            for kind in kinds:
                records.write(connection, kind, "jobs")
        # Pages could use the memory that the writes have freed.
        broker.terminate()
        return broker.start()

    return started


@contextlib.contextmanager
def within_limit(broker):
    Path(f"/proc/{broker.pid}/clear_refs").write_text("5")  # resets VmHWM
    before = memory(broker)["VmRSS"]
    yield
    grown = memory(broker)["VmHWM"] - before
    print(f"{grown / 1e6:.0f} MB", end=" ")
    assert grown < LIMIT


def ask(broker, url: str, form: bytes | None = None) -> http.client.HTTPConnection:
    address = broker.properties[ADDRESS]
    connection = http.client.HTTPConnection(address, timeout=settings.PATIENCE)
    connection.request("POST" if form else "GET", url, form, {"Origin": f"http://{address}"})
    return connection


def eight(broker, url: str, form: bytes | None = None) -> set[int]:
    """Opens a page eight times at once, and returns the statuses."""
    return at_once(broker, [url] * 8, form)


def pages_at_once(broker, urls: list[str], form: bytes | None = None) -> list[tuple[int, bytes]]:
    """Returns the status and the body of each page. Eight run at a time."""

    def page(url: str) -> tuple[int, bytes]:
        with contextlib.closing(ask(broker, url, form)) as connection:
            response = connection.getresponse()
            return response.status, response.read()

    with ThreadPoolExecutor(8) as threads:
        return list(threads.map(page, urls))


def at_once(broker, urls: list[str], form: bytes | None = None) -> set[int]:
    """Omits the status of pages that waited too long for the other pages."""
    return {status for status, _ in pages_at_once(broker, urls, form)} - {429}


def fetches(broker) -> float:
    found = metrics.of(broker).items()
    return sum(
        it for (name, labels), it in found if name.endswith("requestmetrics_requests_total") and "Fetch" in str(labels)
    )


def used(broker, part: str = "console") -> float:
    found = metrics.of(broker).items()
    [value] = [it for (name, labels), it in found if name == "ottla_memory_used_bytes" and part in str(labels)]
    return value


@pytest.mark.long
@pytest.mark.parametrize("kind", records.KINDS)
def test_adds_under_100_mb_when_eight_pages_run(start, kind):
    broker, is_too_large = start(kind), kind.startswith(("huge", "bomb"))
    for page in records.PAGES:
        with within_limit(broker):
            refuses = "copy" in page or (is_too_large and "offset=" in page)
            assert eight(broker, page.format(topic=kind)) == {400 if refuses else 200}, page
    url = f"/topics/resend?group={kind}"
    form = f"token={token(request(broker, url)[2])}&confirm={kind}&again=on"
    with within_limit(broker):
        assert eight(broker, url, form.encode()) == {400 if is_too_large else 303}
    until("the free memory", lambda: used(broker) == 0)


@pytest.mark.long
def test_adds_under_100_mb_when_many_threads_search_a_time(start):
    """Each search may run on another thread of the leader."""
    broker = start("quotes")
    with within_limit(broker):
        assert at_once(broker, ["/topics/records?topic=quotes&from=time&at=2020-01-01"] * 64) == {200}


def write_blocks(broker, partitions: int) -> str:
    """Writes a snappy block of 40 MB to each partition. Its second record is one millisecond after the first."""
    name = create(broker, "blocks", partitions, **{"max.message.bytes": "5000000", "retention.ms": "-1"})
    plain = bytearray(build_batch([bytes(40_000_000), b""], timestamp=1000, attributes=2))
    plain[-5], plain[35:43] = 2, (1001).to_bytes(8)
    batch = resealed(bytes(plain[:61]) + snappy.compress(bytes(plain[61:])))
    with Connection(broker) as connection:
        for index in range(partitions):
            answer = connection.ask(*requests.produce(8, name, batch, index, Acks=1))
            assert answer["Responses"][0]["PartitionResponses"][0]["ErrorCode"] == 0
    return name


def test_answers_in_100_mb_when_many_clients_search_a_time(start):
    broker = start()
    search = requests.list_offsets(7, write_blocks(broker, 1), 1001)

    def offset(_) -> int:
        with Connection(broker) as connection:
            return connection.ask(*search)["Topics"][0]["Partitions"][0]["Offset"]

    with within_limit(broker), ThreadPoolExecutor(4) as threads:
        assert list(threads.map(offset, range(4))) == [1] * 4


@pytest.mark.long
def test_ends_a_search_when_its_connection_ends(start):
    broker = start()
    search = requests.list_offsets(7, write_blocks(broker, 20), 1001)
    search.body["Topics"][0]["Partitions"] = [{"PartitionIndex": index, "Timestamp": 1001} for index in range(20)]
    read = lambda: int(Path(f"/proc/{broker.pid}/io").read_text().split()[1])
    before = read()
    with Connection(broker) as connection:
        connection.send(search)
        connection.socket.shutdown(socket.SHUT_WR)
        assert connection.closed()
    of_abandoned = read() - before
    with Connection(broker) as connection, ThreadPoolExecutor(1) as thread:
        answer = thread.submit(connection.ask, *search)
        until("the search in the budget", lambda: used(broker, "decompression") > 16 << 20)
        assert [it["Offset"] for it in answer.result()["Topics"][0]["Partitions"]] == [1] * 20
    assert of_abandoned < (read() - before) / 3
    search.body["Topics"][0]["Partitions"][19]["Timestamp"] = 2000
    with Connection(broker) as connection:
        connection.write(search.frame() + requests.produce(8, "blocks", build_batch([b"later"]), 19).frame())
        [topic] = search.response(connection.receive(), 1)["Topics"]
    assert topic["Partitions"][19]["Offset"] == -1, "the steps of a search come before the next request"


def commit_distinct_offsets(broker, groups: int) -> None:
    """Lets each group commit its own offset in 50 partitions."""
    name = create(broker, "wide", 50)
    with Connection(broker) as connection:
        connection.ask("FindCoordinator", 3, {"Key": "g"})
        batch = build_batch([b"x"] * groups)
        for index in range(50):
            connection.ask(*requests.produce(8, name, batch, index, Acks=1))
        for n in range(groups):
            topics = [{"Name": name, "Partitions": [{"PartitionIndex": it, "CommittedOffset": n} for it in range(50)]}]
            commit = lambda: connection.ask("OffsetCommit", 8, {"GroupId": f"g{n}", "Topics": topics})["Topics"][0]
            until("the commit", lambda: not commit()["Partitions"][0]["ErrorCode"])


@pytest.mark.parametrize("groups", [80, pytest.param(2000, marks=[pytest.mark.explore, pytest.mark.timeout(900)])])
def test_adds_under_100_mb_when_groups_have_many_offsets(start, groups):
    """No two offsets are the same, so each needs a lookup in a log. Even 80 groups make a large page."""
    kinds = ("quotes", "stored") if groups > 80 else ()
    broker = start(*kinds)
    commit_distinct_offsets(broker, groups)

    def is_whole(page: str) -> bool:
        """On a busy machine, a broker's report can arrive too late to be included in the page."""
        return f"1 to 50 of {groups + len(kinds):,}" in page and f"{50 * groups:,}" in page and "No answer" not in page

    def has_whole_list(urls: list[str]) -> bool:
        pages = pages_at_once(broker, urls)
        assert {status for status, _ in pages} <= {200, 429}
        return any(is_whole(body.decode(errors="replace")) for _, body in pages)

    last = {"Groups": [f"g{groups - 1}"]}
    of_records = [page.format(topic=kind) for page in records.PAGES[3:8:2] for kind in kinds]
    for urls in (["/groups", "/"] * 4, ["/groups", "/", *of_records]) if kinds else ():
        broker.terminate()
        with Connection(broker.start()) as connection:
            until("the loaded offsets", lambda: not connection.ask("DescribeGroups", 5, last)["Groups"][0]["ErrorCode"])
        with within_limit(broker):
            until("a whole list among the pages", lambda: has_whole_list(urls))
    with within_limit(broker):
        until("the whole list", lambda: has_whole_list(["/groups"]))
    if kinds:
        # The metrics of so many offsets take memory, too, so they are read after the measurement.
        with ThreadPoolExecutor(1) as thread:
            thread.submit(at_once, broker, ["/groups"] * 16)
            until("the offsets in the budget", lambda: used(broker) >= 12 << 20)
    until("the free memory", lambda: used(broker) == 0)


@pytest.mark.explore
@pytest.mark.timeout(900)
@pytest.mark.root("creates a cgroup")
def test_stays_within_its_container_after_many_pages(new_broker, memory_limit):
    """The allocator keeps memory that pages and scrapes have freed, so their sum counts."""
    own = {"ottla.http.address": f"127.0.0.1:{free_port()}", "offsets.topic.num.partitions": "1"}
    broker = new_broker(browser.address() | own | {"share.coordinator.state.topic.num.partitions": "1"})
    limit, kinds = memory_limit(broker, 320), ("quotes", "stored")
    create(broker.start(), "jobs")
    with Connection(broker) as connection:
        for kind in kinds:
            records.write(connection, kind, "jobs")
    commit_distinct_offsets(broker, 2000)
    before = limit.anonymous
    of_records = [page.format(topic=kind) for page in records.PAGES[3:8:2] for kind in kinds]
    for _ in range(5):
        at_once(broker, ["/groups", "/", *of_records])
        used(broker)
    print(f"{(limit.anonymous - before) >> 20} MiB", end=" ")
    assert limit.kills == 0 and limit.anonymous - before < 64 << 20, "exceeds the fifth that the parts leave free"


def test_adds_under_100_mb_when_different_pages_run(start):
    kinds = ("quotes", "huge-snappy-block", "huge-stored-20")
    broker = start(*kinds)
    # An export is slow without optimization.
    urls = [page.format(topic=kind) for page in records.PAGES for kind in kinds if "export" not in page]
    with within_limit(broker):
        assert at_once(broker, urls) == {200, 400}
    until("the free memory", lambda: used(broker) == 0)


@pytest.mark.long
def test_adds_under_100_mb_when_forms_are_hostile(start):
    broker = start()
    url = f"/topics/write?topic={create(broker, 'forms')}&partition=9"
    secret = f"token={token(request(broker, url)[2])}&".encode()
    with within_limit(broker):
        for form in (b"value=" + b"\xff" * 4_000_000, b"value=" + b"'\"" * 500_000, b"headers=" + b"a\n" * 500_000):
            assert eight(broker, url, secret + form) == {400}
        for name in (b"to=", b"partition=", b"copy="):
            assert eight(broker, url, secret + name + b'"' * 4_000_000) == {400}


@pytest.mark.long
def test_drops_unsent_pages_when_their_readers_stall(start):
    broker = start("quotes")
    url = "/topics/download?topic=quotes&partition=0&offset=0"
    with within_limit(broker):
        stalled = []
        for _ in range(14):
            stalled.append(ask(broker, url))
            stalled[-1].sock.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 1 << 16)
            stalled[-1] = stalled[-1].getresponse()
        assert records.LARGE <= used(broker) <= 64 << 20
        assert request(broker, url)[2] == '"' * records.LARGE
    with pytest.raises(http.client.IncompleteRead):
        stalled[0].read()
    for one in stalled:
        one.close()
    until("the free memory", lambda: used(broker) == 0)


@pytest.mark.long
def test_ends_a_page_when_its_connection_ends(start):
    """The filter is slow for these values, and each partition needs a fetch of its own."""
    broker, value = start(), "[" * 900_000
    slow = [{"value": value, "partition": n % 200} for n in range(1000)]
    write(broker, create(broker, "slow", 200), slow, **{"compression.type": "zstd"})

    connection = ask(broker, "/topics/export?topic=slow&where=a%3D1")
    until("the start of the page", lambda: fetches(broker))
    connection.sock.shutdown(socket.SHUT_WR)
    assert connection.sock.recv(1) == b""
    before = fetches(broker)
    until("the end of the page", lambda: used(broker) == 0)
    assert fetches(broker) <= before + 1


def test_shows_the_other_records_when_some_are_too_large(start):
    broker = start(budget=128 << 20)
    name = create(broker, "mixed", **{"max.message.bytes": "5000000"})
    large = {"message.max.bytes": 5_000_000, "batch.size": 5_000_000, "linger.ms": 1000}
    write(
        broker,
        name,
        [{"value": it} for it in ("first", "x" * 2_000_000, "second")],
        **large,
        **{"compression.type": "zstd"},
    )
    for value in ("x" * 2_000_000, "third" * 200_000):
        write(broker, name, [{"value": value}], **large)
    for order in ("newest", "oldest"):
        page = request(broker, f"/topics/records?topic=mixed&from={order}")[2]
        assert page.count("too large to read") == 2 and all(f">{it}" in page for it in ("first", "second", "third"))
    status, _, page = request(broker, "/topics/record?topic=mixed&partition=0&offset=3")
    assert status == 400 and "kafka-console-consumer" in page and "--offset 3" in page
    assert request(broker, "/topics/export?topic=mixed")[2].count('"omitted"') == 2
    with Connection(broker) as connection:
        for values in ([b"x" * 50_000] * 40, [b"last"]):
            connection.ask(*requests.produce(8, name, build_batch(values)))
    before, lines = fetches(broker), request(broker, "/topics/export?topic=mixed")[2]
    assert lines.count('"omitted"') == 42 and '"last"' in lines
    assert fetches(broker) - before < 10, "one fetch serves all offsets of a skipped batch"


@pytest.mark.explore
@pytest.mark.timeout(900)
def test_stays_within_memory_and_log_for_each_page(tmp_path):
    costs = [cost for of_page in pages.run(tmp_path) for cost in of_page]
    print(table.by_api(costs))
    assert {"/", "/topics/export", "/access/set-quota"} < {cost.shape.request.api for cost in costs}
    above = [cost for cost in costs if cost.failure or cost.memory > MEMORY or cost.log > LOG]
    assert not above, table.by_api(above)
