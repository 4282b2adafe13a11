"""A topic is deleted while a consumer waits for its next record. The consumer gets an error at once."""

import pytest
from confluent_kafka import KafkaError

from harness import settings
from harness.clients.rdkafka import admin, consumer, producer
from harness.waiting import until
from harness.wire import requests
from harness.wire.connection import Connection

UNKNOWN_TOPIC_OR_PARTITION = 3
#: A maximum wait that is longer than any test's timeout.
HOUR_MS = 3_600_000


def error_of(response: dict) -> int:
    """Returns the error code of the only partition in a Fetch response."""
    [topic] = response["Responses"]
    [partition] = topic["Partitions"]
    return partition["ErrorCode"]


def delete(broker, name: str) -> None:
    client = admin(broker.bootstrap)
    client.delete_topics([name])[name].result(settings.PATIENCE)


@pytest.mark.parametrize("version", range(4, 19))
def test_deletion_of_the_topic_ends_a_waiting_fetch(broker, topic, version):
    name, session = topic(), {}
    with Connection(broker) as connection:
        identity = connection.ask(*requests.metadata(12, name))["Topics"][0]["TopicId"]
        if version >= 7:
            # A session remembers the topic. The response is therefore the same if the topic is deleted before the
            # request arrives.
            response = connection.ask(*requests.fetch(version, name, topic_id=identity, SessionEpoch=0))
            assert error_of(response) == 0
            session = {"SessionId": response["SessionId"], "SessionEpoch": 1}
        connection.send(requests.fetch(version, name, topic_id=identity, MaxWaitMs=HOUR_MS, **session))
        delete(broker, name)
        assert error_of(connection.response()) == UNKNOWN_TOPIC_OR_PARTITION


def test_waiting_consumer_reads_a_topic_that_was_created_again(broker, topic, unique):
    name = topic()

    def write(value: bytes) -> None:
        writer = producer(broker.bootstrap)
        writer.produce(name, value)
        assert writer.flush(settings.PATIENCE) == 0

    write(b"old")
    reader = consumer(
        broker.bootstrap,
        unique("group"),
        **{
            "auto.offset.reset": "earliest",
            "fetch.wait.max.ms": 290_000,
            "socket.timeout.ms": 300_000,
            "topic.metadata.refresh.interval.ms": 500,
            "allow.auto.create.topics": False,
        },
    )
    reader.subscribe([name])

    def reads(value: bytes) -> bool:
        message = reader.poll(0.1)
        return message is not None and not message.error() and message.value() == value

    def misses_its_topic() -> bool:
        message = reader.poll(0.1)
        return (
            message is not None
            and message.error() is not None
            and message.error().code() == KafkaError.UNKNOWN_TOPIC_OR_PART
        )

    until("the old record", lambda: reads(b"old"))
    delete(broker, name)
    until("the consumer to miss its topic", misses_its_topic)
    topic(name=name)
    write(b"new")
    until("the new record", lambda: reads(b"new"))
    reader.close()
