"""A producer that bumps its epoch (KIP-360) must survive a duplicate of its InitProducerId request."""

import pytest

from harness.waiting import until
from harness.wire import requests
from harness.wire.connection import Connection, Request
from harness.wire.transactional import Client

pytestmark = pytest.mark.only("ottla", reason="Kafka fences the producer")

COORDINATOR_IS_NOT_READY = (14, 15, 16)
PRODUCER_FENCED = 90
PROPERTIES = {"transaction.state.log.num.partitions": "1"}


def raise_epoch(client: Client) -> Request:
    """Returns the request that has given the client its next epoch."""
    request = Request("InitProducerId", 4, client.producer() | {"TransactionTimeoutMs": client.timeout_ms})
    client.epoch += 1
    assert client.connection.ask(*request)["ProducerEpoch"] == client.epoch
    return request


def test_repeats_the_epoch_when_the_coordinator_is_new(new_broker):
    broker = new_broker(PROPERTIES).start()
    client = Client(broker, "payer")
    with client.connection:
        request = raise_epoch(client)
    broker.kill()
    broker.start()
    with Connection(broker) as connection:
        until("the coordinator", lambda: connection.ask(*request)["ErrorCode"] not in COORDINATOR_IS_NOT_READY)
        answer = connection.ask(*request)
    assert (answer["ErrorCode"], answer["ProducerEpoch"]) == (0, client.epoch)


def test_keeps_the_transaction_when_a_late_copy_arrives(new_broker):
    client = Client(new_broker(PROPERTIES).start(), "payer")
    with client.connection:
        client.connection.ask(*requests.create_topic(4, "t", [[1]]))
        request = raise_epoch(client)
        assert client.add("t") == 0
        assert client.connection.ask(*request)["ErrorCode"] == PRODUCER_FENCED
        assert client.end(commit=True) == 0


@pytest.mark.long
@pytest.mark.heavy
def test_kafka_loads_a_record_with_the_previous_epoch(new_cluster):
    cluster = new_cluster("1", overrides=PROPERTIES).start()
    [node] = cluster.brokers
    client = Client(node, "payer")
    with client.connection:
        raise_epoch(client)
    cluster.stop()
    node.become("kafka").start()
    successor = Client(node, "payer")
    successor.connection.close()
    assert (successor.id, successor.epoch) == (client.id, client.epoch + 1)
