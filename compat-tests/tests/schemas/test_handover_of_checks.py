"""A topic with schema validation moves to Kafka, and back."""

import pytest
from confluent_kafka import KafkaError

from harness.clients import rdkafka
from harness.clients.registry import Api, address, record
from harness.nodes import own_state
from harness.nodes.view import TOPIC_CONFIGS
from harness.waiting import until
from harness.wire import requests
from harness.wire.connection import Connection
from harness.wire.group_log import ONE_PARTITION
from harness.wire.groups import Client, hand_over
from harness.wire.raw import build_batch

pytestmark = [
    pytest.mark.long,
    pytest.mark.heavy,
    pytest.mark.timeout(600),
    pytest.mark.only("ottla", reason="it runs both brokers"),
]

KEYS = {
    "confluent.value.schema.validation": "true",
    "confluent.value.subject.name.strategy": "io.confluent.kafka.serializers.subject.RecordNameStrategy",
    "confluent.schema.validation.context.name": "default",
    "ottla.value.payload.validation": "true",
    "ottla.schema.validation.mode": "refuse",
}
RETRIED = KafkaError.NOT_LEADER_FOR_PARTITION, KafkaError.UNKNOWN_TOPIC_OR_PART, KafkaError.NOT_ENOUGH_REPLICAS


def test_checks_again_when_the_topic_returns_from_kafka(new_broker):
    """Kafka ignores the validation configs and the id reservations, but keeps them."""
    broker = new_broker(ONE_PARTITION | address(), target="ottla").start()
    name, client = rdkafka.create_topic(broker.bootstrap, "checked", config=KEYS), Client(broker)
    good = b"\0" + Api(broker).register("Order", record("Order")).to_bytes(4)

    def write(value: bytes) -> dict | None:
        with Connection(broker) as connection:
            answer = requests.only_partition(connection.ask(*requests.produce(9, name, build_batch([value]))), name)
        return None if answer["ErrorCode"] in RETRIED else answer

    def codes() -> list[int]:
        return [until("the leader", lambda value=it: write(value))["ErrorCode"] for it in (good, b"plain")]

    assert codes() == [0, KafkaError.INVALID_RECORD]

    note = own_state.stored(broker)[own_state.NOTE]

    hand_over(broker, client, "kafka")
    assert codes() == [0, 0]
    with Connection(broker) as connection:
        (described,) = connection.ask(*requests.describe_configs(4, TOPIC_CONFIGS, name, None))["Results"]
    assert described["ErrorCode"] == 0

    hand_over(broker, client, "ottla")
    with Connection(broker) as connection:
        # The controller accepts this write only if it still has the reservation.
        assert own_state.send(connection, own_state.change(own_state.NOTE, note, note)) == 0
    assert codes() == [0, KafkaError.INVALID_RECORD]
    assert [it.value() for it in rdkafka.read_all(broker.bootstrap, name)] == [good, good, b"plain", good]
