"""Clients read remote records and find their offsets, as they do with local ones."""

import random

import pytest

from harness import tiering
from harness.checks.commands import MAIN
from harness.clients import rdkafka
from harness.tiering import BATCH_BYTES, EARLIEST, EARLIEST_LOCAL, FIRST_PENDING, LAST_TIERED, MAX_TIMESTAMP
from harness.waiting import until
from harness.wire import dead_letters, requests
from harness.wire.connection import Connection
from harness.wire.groups import Client
from harness.wire.raw import batches, build_batch
from harness.wire.share import REJECT, ShareGroup, ack, acquired, delivered, results

pytestmark = pytest.mark.xdist_group("tiered")

OUT_OF_ORDER_SEQUENCE_NUMBER = 45
#: The time of the first batch of `orders`. Each later batch is a second newer.
FIRST_TIME = 1_700_000_000_000


@pytest.fixture(scope="module")
def orders(tiered):
    """A topic with three partitions. Each has the offsets 0 to 29 only in remote storage, and 30 to 34 on the disk."""
    topic = tiering.create(tiered, "reads", replicas=[[1]] * 3)
    for partition in range(3):
        for batch in range(7):
            tiering.fill(tiered, topic, 5, partition, timestamp=FIRST_TIME + 1000 * batch)
    for partition in range(3):
        tiering.until_remote(tiered, topic, 30, partition)
    return topic


@pytest.fixture(scope="module")
def history(tiered):
    """A topic with committed and aborted transactions."""
    return tiering.History(tiered, tiering.create(tiered, "transactions")).mix()


def fetch_all(broker, topic: str, starts: list[int], limit: int) -> list[bytes]:
    """Returns the records of each partition from one Fetch, whose response has at most `limit` bytes of records."""
    wanted = [{"Partition": p, "FetchOffset": at, "PartitionMaxBytes": 10_000} for p, at in enumerate(starts)]
    body = {"MaxWaitMs": 100, "MinBytes": 1, "MaxBytes": limit, "Topics": [{"Topic": topic, "Partitions": wanted}]}
    with Connection(broker) as connection:
        found = sorted(results(connection.ask("Fetch", 12, body)), key=lambda one: one["PartitionIndex"])
    assert [one["ErrorCode"] for one in found] == [0] * len(starts)
    return [one["Records"] or b"" for one in found]


def place(broker, topic: str, timestamp: int) -> tuple[int, int]:
    """Returns offset and leader epoch from ListOffsets."""
    found = tiering.list_offset(broker, topic, timestamp)
    assert found["ErrorCode"] == 0, found
    return found["Offset"], found["LeaderEpoch"]


# ---- Fetch


def test_librdkafka_reads_across_the_local_start(tiered, orders):
    # A broker first advances the local log start offset, and removes the files afterwards.
    until("the removal of the files", lambda: [int(file.stem) for file in tiered.segments(orders)] == [30])
    tiering.check(tiered, orders, 0, 35)


@pytest.mark.long
def test_java_reads_across_the_local_start(tiered, tools, history):
    expected = [tiering.value(at).decode() for at in history.written if at not in history.aborted]
    source = ["--bootstrap-server", tiered.bootstrap, "--topic", history.topic, "--partition", "0"]
    extent = ["--offset", "earliest", "--max-messages", str(len(expected)), "--isolation-level", "read_committed"]
    assert tools.run(MAIN["kafka-console-consumer"], *source, *extent).ok().out.splitlines() == expected


def test_waits_for_download_when_fetch_has_no_wait(tiered, unique):
    topic = tiering.offloaded(tiered, unique("cold"))
    found = tiering.fetch(tiered, topic, 17, MaxWaitMs=0)
    marks = [found[field] for field in ("ErrorCode", "LogStartOffset", "HighWatermark", "LastStableOffset")]
    assert marks == [0, 0, 35, 35]
    assert batches(found["Records"])[0].base_offset == 15


@pytest.mark.parametrize("limit, expected", [(1, [0]), (BATCH_BYTES + 100, [0]), (2 * BATCH_BYTES, [0, 5])])
def test_gives_whole_first_batch_and_keeps_limit(tiered, orders, limit, expected):
    records = tiering.fetch_records(tiered, orders, 3, limit=limit)["Records"]
    assert [batch.base_offset for batch in batches(records)] == expected
    assert len(records) <= max(limit, BATCH_BYTES)


@pytest.mark.parametrize("starts", [[0, 10, 25], [5, 30, 20]], ids=["remote", "mixed"])
def test_serves_all_partitions_in_one_fetch(tiered, orders, starts):
    found = until("records of all", lambda: all(seen := fetch_all(tiered, orders, starts, 1 << 20)) and seen)
    assert [batches(records)[0].base_offset for records in found] == starts


@pytest.mark.parametrize("limit", [1, 3 * BATCH_BYTES])
def test_shares_one_limit_among_remote_partitions(tiered, orders, limit):
    until("records of all", lambda: all(fetch_all(tiered, orders, [0, 0, 0], 1 << 20)))
    size = until("records", lambda: sum(map(len, fetch_all(tiered, orders, [0, 0, 0], limit))))
    assert BATCH_BYTES <= size <= max(limit, BATCH_BYTES)


@pytest.mark.long
@pytest.mark.parametrize("codec", ["gzip", "snappy", "lz4", "zstd"])
def test_reads_and_searches_compressed_batches(tiered, unique, codec):
    topic, first = tiering.create(tiered, unique(codec)), tiering.minutes_ago(1)
    values = [random.Random(at).randbytes(40).ljust(200) for at in range(100)]
    rows = [{"value": value, "partition": 0, "timestamp": first + at} for at, value in enumerate(values)]
    rdkafka.produce(tiered.bootstrap, topic, rows, compression_type=codec, batch_num_messages=5, linger_ms=200)
    tiering.until_remote(tiered, topic, 50)
    assert any(batch.codec for batch in tiering.fetch_batches(tiered, topic, 0, 50))
    assert tiering.consume(tiered, topic) == list(enumerate(values))
    assert tiering.offset(tiered, topic, first + 23) == 23


# ---- ListOffsets


def test_lists_offsets_of_both_tiers(tiered, orders):
    expected = {EARLIEST: 0, MAX_TIMESTAMP: 30, EARLIEST_LOCAL: 30, LAST_TIERED: 29, FIRST_PENDING: 30}
    assert {which: place(tiered, orders, which) for which in expected} == {k: (v, 0) for k, v in expected.items()}


def test_finds_offsets_by_time_in_both_tiers(tiered, orders):
    for after, offset, found_after in [(-5, 0, 0), (1000, 5, 1000), (1001, 10, 2000), (5001, 30, 6000)]:
        found = tiering.list_offset(tiered, orders, FIRST_TIME + after)
        seen = found["ErrorCode"], found["Offset"], found["Timestamp"], found["LeaderEpoch"]
        assert seen == (0, offset, FIRST_TIME + found_after, 0)
    assert place(tiered, orders, FIRST_TIME + 6001) == (-1, -1)


def test_lists_offsets_when_nothing_is_copied(tiered, unique):
    special = lambda topic: [place(tiered, topic, which) for which in (EARLIEST_LOCAL, LAST_TIERED, FIRST_PENDING)]
    topic = tiering.create(tiered, unique("young"))
    # As in a search by timestamp, the next offset to upload is not returned until a record has that offset.
    assert special(topic) == [(0, 0), (-1, -1), (-1, -1)]
    tiering.fill(tiered, topic, 5)
    tiering.until_offset(tiered, topic, FIRST_PENDING, 0)
    assert special(topic) == [(0, 0), (-1, -1), (0, 0)]
    local = tiering.create(tiered, unique("local"), {"remote.storage.enable": None})
    tiering.fill(tiered, local, 15)
    assert special(local) == [(0, 0), (-1, -1), (-1, -1)]


@pytest.mark.long
def test_finds_greatest_timestamp_only_in_local_log(tiered, unique):
    topic = tiering.create(tiered, unique("peak"))
    tiering.fill(tiered, topic, 10, timestamp=FIRST_TIME + 1000)
    tiering.fill(tiered, topic, 5, timestamp=FIRST_TIME)
    tiering.until_remote(tiered, topic, 10)
    assert place(tiered, topic, MAX_TIMESTAMP) == (10, 0)


# ---- transactions and producers


def test_hides_aborted_records_of_both_tiers(history):
    history.check()


def test_names_transaction_whose_marker_is_in_later_segment(tiered, history):
    local_start = tiering.offset(tiered, history.topic, EARLIEST_LOCAL)
    last_remote = max(at for at in history.aborted if at < local_start)
    # The first marker is in remote storage, and the second on the disk.
    for start, producer in [(0, 1000), (last_remote, 1002)]:
        found = tiering.fetch_records(tiered, history.topic, start, limit=1, IsolationLevel=1)
        first = batches(found["Records"])[0].base_offset
        assert {"ProducerId": producer, "FirstOffset": first} in found["AbortedTransactions"]


@pytest.mark.long
def test_copies_nothing_beyond_open_transaction(tiered, shared_store, unique):
    history = tiering.History(tiered, tiering.create(tiered, unique("open")))
    history.fill(15)
    history.write(7)
    history.fill(15)
    tiering.until_remote(tiered, history.topic, 10)
    tiering.let_tasks_run(tiered, history.topic)
    assert tiering.segments(shared_store, history.topic) == [0]
    history.end(7, commit=False)
    tiering.until_remote(tiered, history.topic, 30)
    history.check()


def test_detects_duplicate_when_its_batch_is_remote(tiered, unique):
    topic = tiering.create(tiered, unique("idempotent"))
    tiering.fill(tiered, topic, 5)
    batch = lambda sequence: build_batch([b"once"], producer_id=7, epoch=0, sequence=sequence)
    assert tiering.append(tiered, topic, batch(0))["BaseOffset"] == 5
    end = tiering.fill(tiered, topic, 20)
    tiering.until_remote(tiered, topic, 10)
    again = tiering.append(tiered, topic, batch(0))
    assert (again["ErrorCode"], again["BaseOffset"], again["LogStartOffset"]) == (0, 5, 0)
    assert tiering.append(tiered, topic, batch(2))["ErrorCode"] == OUT_OF_ORDER_SEQUENCE_NUMBER
    assert tiering.append(tiered, topic, batch(1))["BaseOffset"] == end


# ---- share groups


@pytest.fixture
def shares(tiered, unique):
    """A new share group that reads from the log start."""
    client = Client(tiered)
    yield ShareGroup(client, unique("shares"))
    client.connection.close()


def session_of(shares: ShareGroup, topic: str):
    """Joins the group, and returns a session for a topic that another client has created."""
    shares.client.topic_names[shares.client.ask(*requests.metadata(12, topic))["Topics"][0]["TopicId"]] = topic
    return shares.consumer(topic)


def test_share_group_gets_remote_records(tiered, shares, unique):
    topic = tiering.offloaded(tiered, unique("jobs"))
    with session_of(shares, topic) as session:
        assert session.take(35) == delivered(0, 34)
        assert session.acknowledge(ack(0, 34)) == 0
    until("the end of the records", lambda: shares.progress(topic)[1] == 0)


@pytest.mark.long
def test_share_group_skips_aborted_remote_records(shares, history):
    shares.configure({"share.isolation.level": "read_committed"})
    committed, taken = set(history.written) - history.aborted, set()
    with session_of(shares, history.topic) as session:
        while not committed <= taken:
            taken |= acquired(session.next()).keys()
    assert not taken & history.aborted


def test_copies_remote_record_into_dead_letter(tiered, shares, unique):
    topic, dead = tiering.offloaded(tiered, unique("jobs")), dead_letters.create(shares, unique("dlq.jobs"))
    shares.configure({dead_letters.COPY: "true"})
    with session_of(shares, topic) as session:
        session.take(35)
        assert session.acknowledge(ack(12, 12, REJECT)) == 0
        [letter] = dead_letters.letters(tiered, dead, 1)
    assert (letter.value(), letter.headers()) == (tiering.value(12), dead_letters.headers(shares, topic, 12))
