"""Fetch by topic id (KIP-516), in a session whose topic is deleted and created again with the same name."""

import pytest

from harness import settings
from harness.clients.rdkafka import admin
from harness.waiting import until
from harness.wire import requests
from harness.wire.connection import Connection

UNKNOWN_TOPIC_OR_PARTITION, UNKNOWN_TOPIC_ID, INCONSISTENT_TOPIC_ID = 3, 100, 103

Partition = tuple[str, int]


@pytest.fixture
def connection(broker):
    with Connection(broker) as opened:
        yield opened


def fetch(connection: Connection, session: int, epoch: int, *partitions: Partition) -> tuple[int, dict[Partition, int]]:
    """Sends a Fetch version 13 without a wait. Returns the session, and the error of each partition in the response."""
    topics = [
        {"TopicId": identity, "Partitions": [{"Partition": index, "PartitionMaxBytes": 1 << 20}]}
        for identity, index in partitions
    ]
    body = {"MinBytes": 1, "MaxBytes": 1 << 20, "SessionId": session, "SessionEpoch": epoch, "Topics": topics}
    answer = connection.ask("Fetch", 13, body)
    assert (answer["ThrottleTimeMs"], answer["ErrorCode"]) == (0, 0)
    errors = {(t["TopicId"], p["PartitionIndex"]): p["ErrorCode"] for t in answer["Responses"] for p in t["Partitions"]}
    return answer["SessionId"], errors


def topic_id(connection: Connection, name: str) -> str:
    [topic] = connection.ask(*requests.metadata(12, name))["Topics"]
    assert topic["ErrorCode"] == 0
    return topic["TopicId"]


def test_session_reports_a_deleted_topic_id(broker, connection, topic):
    name, client = topic(partitions=2), admin(broker.bootstrap)
    identity = topic_id(connection, name)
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
    anew = (topic_id(connection, name), 0)
    _, errors = fetch(connection, session, next(epochs), first, anew)
    assert errors == {first: INCONSISTENT_TOPIC_ID, second: UNKNOWN_TOPIC_OR_PARTITION, anew: 0}
    # Without a session, the broker does not know the topic's name.
    assert fetch(connection, 0, -1, first) == (0, {first: UNKNOWN_TOPIC_ID})


def test_session_reports_an_unknown_topic_id(connection):
    unknown = ("bm8gdG9waWMgaGFzIHRoaQ", 0)
    session, errors = fetch(connection, 0, 0, unknown)
    assert errors == {unknown: UNKNOWN_TOPIC_ID}
    assert fetch(connection, session, 1) == (session, {unknown: UNKNOWN_TOPIC_ID})
