"""Pages stay within the memory budget, whatever the records hold. These tests need no browser."""

import contextlib
import http.client
import socket
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from harness import settings
from harness.checks import metrics
from harness.checks.console import create, write
from harness.clients import browser
from harness.clients.browser import ADDRESS, request, token
from harness.costs import pages, records, table
from harness.costs.measure import LOG, MEMORY, memory
from harness.ports import free_port
from harness.waiting import until
from harness.wire.connection import Connection

pytestmark = pytest.mark.only("ottla", reason="Kafka has no console")

LIMIT = 100_000_000


@pytest.fixture
def start(new_broker):
    """Starts a broker with these kinds of records. With 8 GiB, the console has its largest part."""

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


def at_once(broker, urls: list[str], form: bytes | None = None) -> set[int]:
    """Leaves out the status of pages that have waited too long for the others."""

    def status(url: str) -> int:
        with contextlib.closing(ask(broker, url, form)) as connection:
            response = connection.getresponse()
            response.read()
            return response.status

    with ThreadPoolExecutor(8) as threads:
        return set(threads.map(status, urls)) - {429}


def used(broker) -> float:
    found = metrics.of(broker).items()
    [value] = [it for (name, labels), it in found if name == "ottla_memory_used_bytes" and "console" in str(labels)]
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


def test_adds_under_100_mb_when_different_pages_run(start):
    kinds = ("quotes", "huge-snappy-block", "huge-stored-20")
    broker = start(*kinds)
    # An export is slow without optimisation.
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

    def fetches() -> float:
        found = metrics.of(broker).items()
        return sum(
            it
            for (name, labels), it in found
            if name.endswith("requestmetrics_requests_total") and "Fetch" in str(labels)
        )

    connection = ask(broker, "/topics/export?topic=slow&where=a%3D1")
    until("the start of the page", fetches)
    connection.sock.shutdown(socket.SHUT_WR)
    assert connection.sock.recv(1) == b""
    before = fetches()
    until("the end of the page", lambda: used(broker) == 0)
    assert fetches() <= before + 1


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


@pytest.mark.long
@pytest.mark.timeout(900)
def test_stays_within_memory_and_log_for_each_page(tmp_path):
    costs = [cost for of_page in pages.run(tmp_path) for cost in of_page]
    print(table.by_api(costs))
    assert {"/", "/topics/export", "/access/set-quota"} < {cost.shape.request.api for cost in costs}
    above = [cost for cost in costs if cost.failure or cost.memory > MEMORY or cost.log > LOG]
    assert not above, table.by_api(above)
