"""A topic is deleted while a consumer waits for its next record. The consumer gets an error at once."""

import pytest
from confluent_kafka import KafkaError, TopicCollection

from harness import settings
from harness.clients.rdkafka import admin, consumer, producer
from harness.waiting import until
from harness.wire.connection import Connection
from harness.wire.fetching import VERSIONS, Asked, fetch, receive_fetch, send_fetch

UNKNOWN_TOPIC_OR_PARTITION = 3
#: A maximum wait that is longer than any test's timeout.
HOUR_MS = 3_600_000


def topic_id(broker, name: str) -> bytes:
    client = admin(broker.bootstrap)
    [described] = client.describe_topics(TopicCollection([name])).values()
    found = described.result(settings.PATIENCE).topic_id
    halves = found.get_most_significant_bits(), found.get_least_significant_bits()
    return b"".join((half % (1 << 64)).to_bytes(8, "big") for half in halves)


def delete(broker, name: str) -> None:
    client = admin(broker.bootstrap)
    client.delete_topics([name])[name].result(settings.PATIENCE)


@pytest.mark.parametrize("version", VERSIONS)
def test_deletion_of_the_topic_ends_a_waiting_fetch(broker, topic, version):
    name = topic()
    asked = Asked(name, topic_id(broker, name))
    with Connection(broker) as connection:
        if version >= 7:
            # A session remembers the topic. The response is therefore the same if the topic is deleted before the
            # request arrives.
            asked.session = (0, 0)
            response = fetch(connection, version, asked)
            assert response.error == 0
            asked.session = (response.session, 1)
        asked.wait_ms = HOUR_MS
        send_fetch(connection, version, asked)
        delete(broker, name)
        assert receive_fetch(connection, version).error == UNKNOWN_TOPIC_OR_PARTITION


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
