"""Fetch by topic id (KIP-516), in a session whose topic is deleted and created again with the same name."""

import uuid

import pytest
from confluent_kafka import TopicCollection
from confluent_kafka.admin import AdminClient

from harness import settings
from harness.clients.rdkafka import admin
from harness.waiting import until
from harness.wire.connection import Connection, Reader, Writer

FETCH = 1
UNKNOWN_TOPIC_OR_PARTITION, UNKNOWN_TOPIC_ID, INCONSISTENT_TOPIC_ID = 3, 100, 103

Partition = tuple[bytes, int]


@pytest.fixture
def connection(broker):
    with Connection(broker) as opened:
        yield opened


def fetch(connection: Connection, session: int, epoch: int, *partitions: Partition) -> tuple[int, dict[Partition, int]]:
    """Sends a Fetch version 13 without a wait. Returns the session, and the error of each partition in the response."""
    body = Writer().i32(-1).i32(0).i32(1).i32(1 << 20).i8(0).i32(session).i32(epoch).uvarint(len(partitions) + 1)
    for identity, index in partitions:
        body.raw(identity).uvarint(2).i32(index).i32(-1).i64(0).i32(-1).i64(-1).i32(1 << 20).tags().tags()
    answer = connection.call(FETCH, 13, body.uvarint(1).compact_string("").tags().data, header=2, response_header=1)
    assert (answer.i32(), answer.i16()) == (0, 0)
    session, errors = answer.i32(), {}
    for _ in range(answer.compact_count()):
        identity = answer.take(16)
        for _ in range(answer.compact_count()):
            index, error = _partition(answer)
            errors[identity, index] = error
        answer.tags()
    answer.tags()
    assert answer.done
    return session, errors


def _partition(answer: Reader) -> tuple[int, int]:
    index, error = answer.i32(), answer.i16()
    answer.i64(), answer.i64(), answer.i64()
    for _ in range(answer.compact_count()):
        answer.i64(), answer.i64(), answer.tags()
    answer.i32(), answer.take(max(answer.compact_count(), 0)), answer.tags()
    return index, error


def topic_id(client: AdminClient, name: str) -> bytes:
    [described] = client.describe_topics(TopicCollection([name])).values()
    wanted = described.result(settings.PATIENCE).topic_id
    high, low = wanted.get_most_significant_bits(), wanted.get_least_significant_bits()
    return (high % (1 << 64)).to_bytes(8, "big") + (low % (1 << 64)).to_bytes(8, "big")


def test_session_reports_a_deleted_topic_id(broker, connection, topic):
    name, client = topic(partitions=2), admin(broker.bootstrap)
    identity = topic_id(client, name)
    first, second = (identity, 0), (identity, 1)
    session, errors = fetch(connection, 0, 0, first, second)
    assert session != 0 and errors == {first: 0, second: 0}
    epochs = iter(range(1, 1 << 30))

    def reaches(*expected: int) -> bool:
        return fetch(connection, session, next(epochs)) == (session, dict(zip((first, second), expected)))

    client.delete_topics([name])[name].result(settings.PATIENCE)
    until("deletion", lambda: reaches(UNKNOWN_TOPIC_OR_PARTITION, UNKNOWN_TOPIC_OR_PARTITION))
    # The new topic has no second partition.
    topic(name=name, partitions=1)
    until("a new topic with the same name", lambda: reaches(INCONSISTENT_TOPIC_ID, UNKNOWN_TOPIC_OR_PARTITION))
    # A client that names the partition again gets the same error. The new id works next to the old one.
    anew = (topic_id(client, name), 0)
    _, errors = fetch(connection, session, next(epochs), first, anew)
    assert errors == {first: INCONSISTENT_TOPIC_ID, second: UNKNOWN_TOPIC_OR_PARTITION, anew: 0}
    # Without a session, the broker does not know the topic's name.
    assert fetch(connection, 0, -1, first) == (0, {first: UNKNOWN_TOPIC_ID})


def test_session_reports_an_unknown_topic_id(connection):
    unknown = (uuid.uuid4().bytes, 0)
    session, errors = fetch(connection, 0, 0, unknown)
    assert errors == {unknown: UNKNOWN_TOPIC_ID}
    assert fetch(connection, session, 1) == (session, {unknown: UNKNOWN_TOPIC_ID})
