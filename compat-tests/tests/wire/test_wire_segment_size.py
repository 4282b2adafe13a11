"""Batches that do not fit into a segment are refused, because a follower could not store them."""

import gzip
import struct

import crc32c
import pytest

from harness.waiting import until
from harness.wire import requests
from harness.wire.connection import Connection
from harness.wire.raw import build_batch, produce_v8, stored_batches

UNKNOWN_SERVER_ERROR = -1
MESSAGE_TOO_LARGE, RECORD_LIST_TOO_LARGE = 10, 18
MIB = 1 << 20
#: The smallest segment size that Kafka allows. Batches may be larger.
SMALL_SEGMENTS = {"segment.bytes": str(MIB), "max.message.bytes": str(4 * MIB)}


@pytest.fixture
def produce(broker):
    """Sends one batch with acks=all. Returns the error code and the base offset."""
    with Connection(broker) as connection:
        yield lambda name, batch: produce_v8(connection, name, batch)


def batch_of(size: int) -> bytes:
    """Returns a batch with one record that has `size` bytes, including its header."""
    nearly = size - 100
    batch = build_batch([bytes(nearly + size - len(build_batch([bytes(nearly)])))])
    assert len(batch) == size
    return batch


def compressed(batch: bytes) -> bytes:
    """Returns the same batch with gzip compression."""
    covered = struct.pack(">h", 1) + batch[23:61] + gzip.compress(batch[61:])
    return (
        batch[:8]
        + struct.pack(">i", len(covered) + 9)
        + batch[12:17]
        + struct.pack(">I", crc32c.crc32c(covered))
        + covered
    )


def test_refuses_batches_larger_than_a_segment(broker, topic, produce):
    name = topic(config=SMALL_SEGMENTS)
    assert produce(name, batch_of(MIB + 1)) == (RECORD_LIST_TOO_LARGE, -1)
    assert produce(name, batch_of(MIB)) == (0, 0)
    assert produce(name, batch_of(4 * MIB + 1)) == (MESSAGE_TOO_LARGE, -1)
    assert produce(name, build_batch([b"small"])) == (0, 1)
    assert [batch.base_offset for batch in stored_batches(broker, name)] == [0, 1]


def test_limits_the_size_that_the_broker_writes(topic, produce):
    large = batch_of(2 * MIB)
    as_sent = topic(config=SMALL_SEGMENTS)
    assert produce(as_sent, compressed(large)) == (0, 0)
    shrinks = topic(config={**SMALL_SEGMENTS, "compression.type": "gzip"})
    assert produce(shrinks, large) == (0, 0)
    grows = topic(config={**SMALL_SEGMENTS, "compression.type": "uncompressed"})
    assert produce(grows, compressed(large)) == (RECORD_LIST_TOO_LARGE, -1)


def assign(connection: Connection, group: str, assignment: bytes) -> int:
    """Joins a group as its only member and stores an assignment. Returns the error code of SyncGroup."""
    joined = connection.ask(*requests.join_group(1, group, timeout_ms=60_000))
    if joined["ErrorCode"]:
        return joined["ErrorCode"]
    return connection.ask(*requests.sync_group(0, group, joined, {joined["MemberId"]: assignment}))["ErrorCode"]


def finds_coordinator(connection: Connection, group: str) -> bool:
    """True if the group has a coordinator. The first request creates `__consumer_offsets`."""
    return connection.ask("FindCoordinator", 1, {"Key": group})["ErrorCode"] == 0


def test_coordinator_refuses_groups_larger_than_a_segment(new_broker, unique):
    broker = new_broker(
        {
            "offsets.topic.segment.bytes": str(MIB),
            "offsets.topic.num.partitions": "1",
            "message.max.bytes": str(4 * MIB),
        }
    ).start()
    with Connection(broker) as connection:
        name = unique("group")
        until("a coordinator", lambda: finds_coordinator(connection, name))
        until("the coordinator to have loaded its groups", lambda: assign(connection, name, b"small") == 0)
        assert assign(connection, unique("group"), bytes(2 * MIB)) == UNKNOWN_SERVER_ERROR
        assert assign(connection, unique("group"), b"small") == 0
