"""Share partitions follow their log: transactions, deleted records, compaction and deleted topics."""

import time

import pytest

from harness.nodes import compaction, retention
from harness.nodes.broker import Broker
from harness.nodes.view import TOPIC_CONFIGS, configure
from harness.waiting import until
from harness.wire import share, transactional
from harness.wire.group_log import ONE_PARTITION
from harness.wire.groups import Client
from harness.wire.raw import batches, stored_batches
from harness.wire.share import GAP, RELEASE, ShareGroup, ack, acquired, delivered, results

COMMITTED = {"share.isolation.level": "read_committed"}


@pytest.fixture
def producer(broker, unique):
    """A transactional producer."""
    made = transactional.Client(broker, unique("producer"))
    yield made
    made.connection.close()


@pytest.fixture(scope="module")
def busy(tmp_path_factory):
    """A broker that compacts and checks retention all the time."""
    properties = compaction.BUSY | retention.BUSY_WITH_READERS | ONE_PARTITION
    made = Broker(tmp_path_factory.mktemp("busy"), properties).start()
    yield made
    made.kill()
    assert "panicked at" not in made.log, made.complaints()


def transact(producer, topic: str, value: bytes, commit: bool | None) -> None:
    """Writes one record in a transaction, and waits for its marker. None leaves the transaction open."""
    assert (producer.add(topic), producer.produce(topic, value)) == (0, 0)
    if commit is not None:
        assert producer.end(commit) == 0
        state = lambda: producer.connection.ask("DescribeTransactions", 0, {"TransactionalIds": [producer.name]})
        until("the marker", lambda: state()["TransactionStates"][0]["TransactionState"].startswith("Complete"))


def delete_records(group: ShareGroup, topic: str, offset: int) -> None:
    topics = [{"Name": topic, "Partitions": [{"PartitionIndex": 0, "Offset": offset}]}]
    answer = group.client.ask("DeleteRecords", 2, {"Topics": topics, "TimeoutMs": 30_000})
    assert answer["Topics"][0]["Partitions"][0]["ErrorCode"] == 0


def test_delivers_all_offsets_when_reading_uncommitted(shares, jobs, session, producer):
    for commit in (True, False, None):
        transact(producer, jobs, b"value", commit)
    assert session.take(5) == delivered(0, 4), "markers are inside the ranges"
    assert session.acknowledge(ack(0, 4, share.ACCEPT, GAP, share.ACCEPT, GAP, share.ACCEPT)) == 0
    assert shares.progress(jobs)[1] == 0


def test_omits_aborted_records_when_reading_committed(shares, jobs, session, producer):
    shares.configure(COMMITTED)
    for commit in (True, False, True):
        transact(producer, jobs, b"value", commit)
    taken = session.take(4)
    assert {0, 1, 4, 5} <= taken.keys() and 2 not in taken
    assert session.acknowledge(*(ack(offset, offset) for offset in sorted(taken))) == 0
    until("the end of all records", lambda: shares.progress(jobs)[1] == 0)


def test_waits_for_open_transaction_when_reading_committed(shares, jobs, session, producer):
    shares.configure(COMMITTED)
    shares.write(jobs)
    transact(producer, jobs, b"value", None)
    shares.write(jobs)
    assert (session.take(), session.poll()) == ({0: 1}, {})
    assert producer.end(True) == 0
    assert session.take(3) == delivered(1, 3)


@pytest.mark.only("ottla", reason="Kafka delivers the marker, which librdkafka never acknowledges")
def test_finishes_marker_when_it_would_come_alone(shares, jobs, session, producer):
    shares.configure(COMMITTED)
    transact(producer, jobs, b"value", False)
    until("the end of the marker", lambda: session.poll() == {} and shares.progress(jobs) == (2, 0))


@pytest.mark.only("ottla", reason="Kafka may send the bytes of aborted batches")
def test_sends_no_aborted_batch_when_reading_committed(shares, jobs, session, producer):
    shares.configure(COMMITTED)
    for value, commit in ((b"first", True), (b"aborted", False), (b"last", True)):
        transact(producer, jobs, value, commit)
    data = b""
    while b"last" not in data:
        data += results(session.next())[0]["Records"]
    assert b"first" in data and b"aborted" not in data


def test_starts_at_log_start_when_it_is_inside_a_batch(shares, jobs, session):
    shares.write(jobs, 10)
    delete_records(shares, jobs, 4)
    assert session.take(6) == delivered(4, 9)


def test_skips_released_records_when_they_are_deleted(shares, jobs, session, other):
    shares.write(jobs, 5)
    session.take(5)
    assert session.acknowledge(ack(0, 4, RELEASE)) == 0
    shares.write(jobs, 5)
    shares.write(jobs, 5)
    delete_records(shares, jobs, 10)
    assert other.take(5) == delivered(10, 14)
    assert other.acknowledge(ack(10, 14)) == 0
    assert shares.progress(jobs)[1] == 0


@pytest.mark.parametrize("kind", [share.ACCEPT, RELEASE])
def test_takes_acknowledgement_when_record_is_deleted(shares, jobs, session, kind):
    """KAFKA-19476: the log start moved while a record was acquired, and its old state came back."""
    shares.write(jobs, 5)
    session.take(5)
    shares.write(jobs, 5)
    shares.write(jobs, 5)
    delete_records(shares, jobs, 10)
    assert session.take(5) == delivered(10, 14)
    assert session.acknowledge(ack(0, 4, kind)) == 0
    shares.write(jobs)
    assert session.take() == {15: 1}


def test_starts_anew_when_topic_is_created_again(shares, jobs, session):
    shares.write(jobs, 3)
    session.take(3)
    assert session.acknowledge(ack(0, 1)) == 0
    shares.client.drop(jobs)
    assert session.acknowledge(ack(2, 2)) == share.UNKNOWN_TOPIC_ID
    shares.client.create(jobs, 1)
    shares.write(jobs, 2)
    assert acquired(session.fetch()) == {}, "the old id must not read the new topic"
    with shares.consumer(jobs, "b") as consumer:
        assert consumer.take(2) == delivered(0, 1)


def finish(session, last: int) -> set[int]:
    """Acknowledges like a client up to an offset. Returns the acquired offsets that had a record."""
    seen: set[int] = set()
    while last not in seen:
        response = session.next()
        taken, present = acquired(response), {one.base_offset for one in batches(results(response)[0]["Records"])}
        assert not seen & taken.keys()
        seen |= present & taken.keys()
        assert session.acknowledge(*(ack(n, n, share.ACCEPT if n in present else GAP) for n in sorted(taken))) == 0
    return seen


def test_skips_offsets_when_compaction_removed_them(busy):
    """One group has released the removed records before, and the other has never seen them."""
    broker, client = busy, Client(busy)
    topic = client.create("compacted", 1)
    early, late = ShareGroup(client, "early"), ShareGroup(client, "late")
    for key in b"abbbcb":
        early.write(topic, key=bytes([key]), timestamp=int(time.time() * 1000) - 60_000)
    with early.consumer(topic) as session:
        session.take(6)
        assert session.acknowledge(ack(0, 5, RELEASE)) == 0
        configure(broker, TOPIC_CONFIGS, topic, {"cleanup.policy": "compact", "segment.ms": "30000"})
        client.catch_up()
        early.write(topic, key=b"d")
        until("the compaction", lambda: [one.base_offset for one in stored_batches(broker, topic)] == [0, 4, 5, 6])
        assert finish(session, 6) == {0, 4, 5, 6}
    with late.consumer(topic) as session:
        assert finish(session, 6) == {0, 4, 5, 6}
    until("no lag", lambda: [group.progress(topic)[1] for group in (early, late)] == [0, 0])


def test_skips_open_records_when_retention_removed_them(busy):
    group = ShareGroup(Client(busy), "retained")
    topic = group.client.create("retained", 1)
    group.write(topic, 5, timestamp=int(time.time() * 1000) - 7_200_000)
    with group.consumer(topic) as session:
        session.take(5)
        assert session.acknowledge(ack(0, 1), ack(2, 4, RELEASE)) == 0
        configure(busy, TOPIC_CONFIGS, topic, {"retention.ms": "3600000"})
        until("the retention", lambda: retention.range_of(busy, topic) == (5, 5))
        group.write(topic, 2)
        assert session.take(2) == delivered(5, 6)
        assert session.acknowledge(ack(5, 6)) == 0
    assert group.progress(topic)[1] == 0
