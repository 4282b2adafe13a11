"""Clients that may create topics ask for a deleted topic by name. The broker first reports the deletion, and then
creates a new topic (docs/adr/0007)."""

import pytest
from confluent_kafka import KafkaError

from harness import settings
from harness.clients.rdkafka import Deliveries, admin, producer, read_all
from harness.waiting import until
from harness.wire import requests
from harness.wire.connection import Connection


def delete(broker, name: str) -> None:
    client = admin(broker.bootstrap)
    client.delete_topics([name])[name].result(settings.PATIENCE)


def error_of(connection: Connection, version: int, name: str) -> int:
    """Returns the error of a topic in Metadata, for a client that allows the creation of topics."""
    [topic] = connection.ask(*requests.metadata(version, name, may_create=True))["Topics"]
    assert topic["Name"] == name
    return topic["ErrorCode"]


@pytest.mark.parametrize("version", [3, 4])
def test_deleted_topic_is_missing_and_then_created_again(broker, topic, version):
    name = topic()
    with Connection(broker) as connection:
        assert error_of(connection, version, name) == KafkaError.NO_ERROR
        delete(broker, name)
        until("the topic to be gone", lambda: error_of(connection, version, name) == KafkaError.UNKNOWN_TOPIC_OR_PART)
        until("the topic to be created again", lambda: error_of(connection, version, name) == KafkaError.NO_ERROR)


def test_librdkafka_notices_a_deleted_topic(broker, topic):
    # A client that does not know the topic sends two requests.
    # The first may create the topic before the second arrives.
    name, client, reports = topic(), producer(broker.bootstrap), Deliveries()
    client.produce(name, "old", on_delivery=reports)
    reports.wait(client)
    delete(broker, name)
    until("the topic to be gone", lambda: client.list_topics(name, timeout=settings.PATIENCE).topics[name].error)


def test_producer_continues_after_its_topic_was_deleted(broker, topic):
    name, client = topic(), producer(broker.bootstrap)

    def is_written(value: str) -> bool:
        reports = Deliveries()
        client.produce(name, value, on_delivery=reports)
        assert client.flush(settings.PATIENCE) == 0
        return not reports.errors

    assert is_written("old")
    delete(broker, name)
    until("the producer to write again", lambda: is_written("new"))
    assert b"new" in [message.value() for message in read_all(broker.bootstrap, name)]
