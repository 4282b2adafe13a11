"""Retention: segments are deleted by time and size, and readers continue meanwhile."""

import os
import threading
import time
from concurrent.futures import ThreadPoolExecutor

import pytest
from confluent_kafka import TopicPartition

from harness.clients.rdkafka import Deliveries, consumer, create_topic, producer, read, read_all
from harness.nodes import compaction
from harness.nodes.broker import Broker
from harness.nodes.retention import BUSY, BUSY_WITH_READERS, SMALL, append, configure, range_of, start
from harness.settings import PATIENCE
from harness.waiting import until
from harness.wire.connection import Connection
from harness.wire.offsets import EARLIEST, LATEST, offset
from harness.wire.raw import build_batch, produce_v8

DAY_MS = 24 * 3_600_000


@pytest.fixture(scope="module")
def busy(tmp_path_factory):
    broker = Broker(tmp_path_factory.mktemp("retention"), BUSY_WITH_READERS).start()
    yield broker
    broker.kill()


def test_deletes_by_time_after_a_change_of_settings(busy):
    name = create_topic(busy.bootstrap, "by-time", 1, SMALL | {"message.timestamp.after.max.ms": str(9 * DAY_MS)})
    now = int(time.time() * 1000)
    append(busy, name, 3, now - 2 * DAY_MS)
    append(busy, name, 1, now + DAY_MS)
    append(busy, name, 2, now - 2 * DAY_MS)
    configure(busy, name, retention_ms=str(DAY_MS))
    until("old segments to go", lambda: range_of(busy, name) == (3, 6))
    # The record from the future keeps all later ones.
    append(busy, "by-time", 1, now)
    assert [message.offset() for message in read_all(busy.bootstrap, name)] == [3, 4, 5, 6]
    until("their files to go", lambda: [int(file.stem) for file in busy.segments(name)] == [3, 4, 5, 6])


def test_records_without_timestamps_are_as_old_as_their_file(busy):
    name = create_topic(busy.bootstrap, "timeless", 1, SMALL)
    with Connection(busy) as connection:
        for _ in range(3):
            assert produce_v8(connection, name, build_batch([b"x" * 150], timestamp=-1))[0] == 0
    configure(busy, name, retention_ms=str(DAY_MS))
    append(busy, name, 1)
    assert range_of(busy, name) == (0, 4)
    before = time.time() - 2 * DAY_MS / 1000
    for file in busy.segments(name)[:2]:
        os.utime(file, (before, before))
    until("old files to go", lambda: range_of(busy, name) == (2, 4))


def test_deletes_by_size(busy):
    name = create_topic(busy.bootstrap, "by-size", 1, SMALL)
    append(busy, name, 6)
    # Each record takes 220 bytes. Segments are deleted as long as the remaining ones still have the configured size.
    configure(busy, name, retention_bytes="441")
    until("old segments to go", lambda: range_of(busy, name) == (3, 6))
    configure(busy, name, retention_bytes="440")
    until("another segment to go", lambda: range_of(busy, name) == (4, 6))


def test_deletes_by_the_size_in_the_brokers_settings(new_broker):
    broker = new_broker(BUSY | {"log.retention.bytes": "441"}).start()
    create_topic(broker.bootstrap, "unlimited", 1, SMALL | {"retention.bytes": "-1"})
    create_topic(broker.bootstrap, "limited", 1, SMALL)
    for name in ("unlimited", "limited"):
        append(broker, name, 6)
    until("old segments to go", lambda: range_of(broker, "limited") == (3, 6))
    assert range_of(broker, "unlimited") == (0, 6)


def test_deletes_records_of_compacted_topics_by_policy(busy):
    old = int(time.time() * 1000) - 2 * DAY_MS
    policies = {"both": "compact,delete", "neither": "", "deleted": "delete"}
    for name, policy in policies.items():
        create_topic(busy.bootstrap, name, 1, SMALL | {"cleanup.policy": policy, "retention.ms": str(9 * DAY_MS)})
        # The keys differ, so the result is the same if the cleaner comes first.
        for key in "abcd":
            append(busy, name, 1, old, key=key)
        configure(busy, name, retention_ms=str(DAY_MS))
    for name in ("deleted", "both"):
        until(f"old segments of {name} to go", lambda: range_of(busy, name) == (4, 4))
    assert range_of(busy, "neither") == (0, 4)


@pytest.mark.only("ottla", reason="in Kafka, an empty segment keeps all later ones until its file is old")
def test_deletes_old_records_behind_emptied_segments(busy):
    name = create_topic(busy.bootstrap, "emptied", 1, SMALL | {"retention.ms": "-1"})
    append(busy, name, 4, int(time.time() * 1000) - 2 * DAY_MS, key="k")
    configure(busy, name, cleanup_policy="compact,delete")
    until("the cleaner", lambda: [message.offset() for message in read_all(busy.bootstrap, name)] == [2, 3])
    configure(busy, name, retention_ms=str(DAY_MS))
    until("old segments to go", lambda: range_of(busy, name) == (4, 4))


def test_readers_go_on_while_segments_are_deleted(busy):
    """A reader at the end gets every record. One that begins at the earliest offset gets no error and no gap."""
    name, total = create_topic(busy.bootstrap, "read", 1, SMALL | {"retention.bytes": "3000"}), 600
    tail = consumer(busy.bootstrap)
    tail.assign([TopicPartition(name, 0, 0)])
    writer, reports = producer(busy.bootstrap), Deliveries()
    # Retention keeps 14 records. The writer is at most 10 ahead, so that retention cannot overtake a slow reader.
    for first in range(0, total, 10):
        for _ in range(10):
            writer.produce(name, b"x" * 150, on_delivery=reports)
            reports.wait(writer)
        seen = [(message.error(), message.offset()) for message in tail.consume(10, PATIENCE)]
        assert seen == [(None, at) for at in range(first, first + 10)]
    tail.close()
    until("old segments to go", lambda: range_of(busy, name) == (total - 14, total))
    assert [message.offset() for message in read_all(busy.bootstrap, name)] == list(range(total - 14, total))


def test_readers_go_on_while_segments_are_deleted_and_compacted(new_broker):
    """A reader at the end, and readers that begin at the earliest offset, find the last record of each key."""
    broker = new_broker(BUSY_WITH_READERS | compaction.BUSY).start()
    policy = {"cleanup.policy": "compact,delete", "retention.bytes": "150000", "retention.ms": "-1"}
    name = create_topic(broker.bootstrap, "both", 1, compaction.COMPACTED | policy)
    last, keys, done = {}, {}, threading.Event()
    # Each read has its last offset, the log end directly after it, and the keys that it missed.
    reads: list[tuple[int, int, list[bytes]]] = []

    def read_from_the_start() -> None:
        asker = Connection(broker)
        while not done.is_set():
            known = dict(last)
            found = [compaction.record_fields(message) for message in read_all(broker.bootstrap, name)]
            # Segments may be deleted during the read.
            end, start = offset(asker, name, LATEST), offset(asker, name, EARLIEST)
            offsets, kept = [record[0] for record in found], compaction.last_per_key(found)
            assert offsets == sorted(set(offsets))
            missed = [key for key, at in known.items() if at >= start and (key not in kept or kept[key][0] < at)]
            reads.append((max(offsets, default=-1), end, missed))

    tail = consumer(broker.bootstrap)
    tail.assign([TopicPartition(name, 0, 0)])
    with ThreadPoolExecutor() as others:
        reader = others.submit(read_from_the_start)
        try:
            for first in range(0, 4_800, 400):
                # Compaction removes records of the few keys that repeat. Retention removes the others.
                # The keys that repeat come first, because compaction never reaches the active segment.
                records = [compaction.record(first + n, keys=40 if n < 200 else 1_000_000) for n in range(400)]
                sent = compaction.produce(broker.bootstrap, name, records)
                written = {message.key(): message.offset() for message in sent}
                seen = read(tail, lambda ends: ends.get(0) == first + 399)
                assert {message.key(): message.offset() for message in seen} == written
                keys |= {message.offset(): message.key() for message in sent}
                last |= written
                # This read has no newer record that could excuse a missed key. The next read overlaps with the next
                # round.
                until("a read to the end", lambda: reader.done() or (reads and reads[-1][0] == first + 399))
        finally:
            done.set()
        reader.result()
    # Compaction removes a record during a read only if its key already has a newer one, which this read did not reach.
    for reached, end, missed in reads:
        assert set(missed) <= {keys[at] for at in range(reached + 1, end)}, f"read to {reached} of {end}"
    tail.close()
    until("old segments to go", lambda: range_of(broker, name)[0] > 0)
    offsets = [record[0] for record in compaction.compacted(broker, name)]
    assert offsets[0] > 0
    assert len(offsets) < offsets[-1] - offsets[0]


def test_log_start_survives_a_kill(new_broker):
    broker = new_broker(BUSY).start()
    name = create_topic(broker.bootstrap, "killed", 1, SMALL | {"retention.bytes": "500"})
    append(broker, name, 9)
    until("old segments to go", lambda: range_of(broker, name) == (6, 9))
    broker.kill()
    start(broker, name)
    assert range_of(broker, name) == (6, 9)
    assert [message.offset() for message in read_all(broker.bootstrap, name)] == [6, 7, 8]
