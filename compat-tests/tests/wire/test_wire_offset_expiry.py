"""Offsets that expire, after the lifetime that the client sets, or after the broker's retention time."""

import struct

import pytest

from harness.clients.rdkafka import create_topic
from harness.waiting import until
from harness.wire.connection import Connection, Reader, Writer

OFFSET_COMMIT, OFFSET_FETCH, FIND_COORDINATOR = 8, 9, 10
JOIN_GROUP, LEAVE_GROUP, SYNC_GROUP, LIST_GROUPS = 11, 13, 14, 16
READ, UNREAD = "expiry-read", "expiry-unread"


@pytest.fixture(scope="module")
def connection(tmp_path_factory):
    """A connection to a broker that looks for expired offsets every 100 ms."""
    from harness.nodes.broker import Broker

    # With one partition, all groups are ready as soon as one is.
    overrides = {
        "offsets.retention.check.interval.ms": "100",
        "offsets.retention.minutes": "1",
        "offsets.topic.num.partitions": "1",
    }
    made = Broker(tmp_path_factory.mktemp("expiry"), overrides).start()
    create_topic(made.bootstrap, READ)
    create_topic(made.bootstrap, UNREAD)
    with Connection(made) as connection:
        until("a coordinator", lambda: connection.call(FIND_COORDINATOR, 0, Writer().string("g").data).i16() == 0)
        until("the offsets", lambda: fetch(connection, "g", READ) == -1)
        yield connection
    made.kill()


def call(connection: Connection, key: int, version: int, body: Writer) -> Reader:
    """Returns the answer behind its throttle time."""
    answer = connection.call(key, version, body.data)
    answer.i32()
    return answer


def commit(connection: Connection, group: str, topic: str, lifetime: int, member: str = "") -> int:
    """Commits offset 7 for some milliseconds, or with -1 for the broker's retention time. Returns the error."""
    generation = 1 if member else -1
    body = Writer().string(group).i32(generation).string(member).i64(lifetime)
    body.i32(1).string(topic).i32(1).i32(0).i64(7).string("")
    answer = call(connection, OFFSET_COMMIT, 3, body)
    assert (answer.i32(), answer.string(), answer.i32(), answer.i32()) == (1, topic, 1, 0)
    return answer.i16()


def fetch(connection: Connection, group: str, topic: str) -> int:
    """Returns the committed offset, -1 for none and -2 for an error."""
    answer = call(connection, OFFSET_FETCH, 3, Writer().string(group).i32(1).string(topic).i32(1).i32(0))
    if answer.i32() == 0:  # the coordinator is not ready
        return -2
    assert (answer.string(), answer.i32(), answer.i32()) == (topic, 1, 0)
    offset, _, error = answer.i64(), answer.string(), answer.i16()
    assert error == 0
    return offset


def listed(connection: Connection) -> set[str]:
    """Returns the ids of all groups."""
    answer = call(connection, LIST_GROUPS, 1, Writer())
    assert answer.i16() == 0
    return {(answer.string(), answer.string())[0] for _ in range(answer.i32())}


def join(connection: Connection, group: str, topic: str) -> str:
    """Joins a new group as its only consumer, which reads one topic. Returns the member id."""
    subscription = struct.pack(">hih", 0, 1, len(topic)) + topic.encode() + struct.pack(">i", -1)
    return join_as(connection, group, "consumer", subscription)


def join_as(connection: Connection, group: str, protocol_type: str, metadata: bytes) -> str:
    """Joins a new group as its only member, for half an hour. Returns the member id of generation 1."""
    body = Writer().string(group).i32(1_800_000).i32(10_000).string("").string(protocol_type)
    answer = call(connection, JOIN_GROUP, 3, body.i32(1).string("p").bytes(metadata))
    assert (answer.i16(), answer.i32(), answer.string()) == (0, 1, "p")
    member = answer.string()
    given = Writer().string(group).i32(1).string(member).i32(1).string(member).bytes(b"")
    assert call(connection, SYNC_GROUP, 2, given).i16() == 0
    return member


def test_expires_offset_when_client_set_its_lifetime(connection):
    assert commit(connection, "short", READ, 1) == 0
    assert commit(connection, "long", READ, 1) == 0
    assert commit(connection, "long", UNREAD, -1) == 0
    until("the offset to expire", lambda: fetch(connection, "long", READ) == -1)
    until("the group to be deleted", lambda: "short" not in listed(connection))
    assert fetch(connection, "long", UNREAD) == 7 and "long" in listed(connection)


def test_keeps_offset_when_a_member_reads_its_topic(connection):
    member = join(connection, "live", READ)
    assert commit(connection, "live", READ, 1, member) == 0
    assert commit(connection, "live", UNREAD, 1, member) == 0
    until("the offset of the other topic to expire", lambda: fetch(connection, "live", UNREAD) == -1)
    assert fetch(connection, "live", READ) == 7
    assert call(connection, LEAVE_GROUP, 1, Writer().string("live").string(member)).i16() == 0
    until("the group to be deleted", lambda: "live" not in listed(connection))


def test_keeps_offsets_when_members_are_no_consumers(connection):
    member = join_as(connection, "workers", "connect", b"")
    assert commit(connection, "workers", READ, 1, member) == 0
    # The later commit can only expire in a check that has also seen the first one.
    assert commit(connection, "later", READ, 1) == 0
    until("a later offset to expire", lambda: fetch(connection, "later", READ) == -1)
    assert fetch(connection, "workers", READ) == 7


def test_expires_offset_after_the_brokers_retention_time(connection):
    member = join(connection, "default-live", READ)
    assert commit(connection, "default-live", READ, -1, member) == 0
    assert commit(connection, "default", READ, -1) == 0
    until("the offset to expire", lambda: fetch(connection, "default", READ) == -1, patience=2 * 60)
    until("the group to be deleted", lambda: "default" not in listed(connection))
    assert fetch(connection, "default-live", READ) == 7
