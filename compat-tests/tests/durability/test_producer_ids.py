"""Ottla never issues a producer id that another cluster, or an earlier state of this one, may have issued."""

import shutil

import pytest

from harness import mirroring, settings, tiering
from harness.mirroring import filled, producer_id
from harness.nodes import kafka3
from harness.waiting import until
from harness.wire import transactional
from harness.wire.groups import Client, hand_over

pytestmark = pytest.mark.only("ottla", reason="Kafka counts producer ids from 0")

LOWEST, BEYOND_JAVASCRIPT = 1 << 40, 1 << 53
INVALID_PRODUCER_ID_MAPPING, PRODUCER_FENCED = 49, 90


def test_issues_other_ids_when_the_node_starts_from_an_old_disk(new_broker):
    node = new_broker().start()
    filled(node, "orders", 0)
    first = producer_id(node)
    assert LOWEST <= first < BEYOND_JAVASCRIPT
    assert node.terminate() == 0
    old_disk = shutil.copytree(node.data, node.directory / "old")
    issued = [first, producer_id(node.start())]
    node.kill()
    shutil.rmtree(node.data)
    old_disk.rename(node.data)
    assert producer_id(node.start()) not in issued


def check_replaces_old_id(broker, old: transactional.Client) -> None:
    """Checks that a new instance of a producer with an open transaction gets a new id, and fences the old one."""
    new = transactional.Client(broker, old.name)
    assert old.id < LOWEST <= new.id
    assert (old.add("orders"), old.end(True)) == (INVALID_PRODUCER_ID_MAPPING,) * 2
    assert old.produce("orders", b"fenced") != 0
    bump = old.producer() | {"TransactionTimeoutMs": 60_000}
    assert old.connection.ask("InitProducerId", 4, bump)["ErrorCode"] == PRODUCER_FENCED
    assert (new.add("orders"), new.produce("orders", b"new"), new.end(True)) == (0, 0, 0)
    until("the commit", lambda: [value for _, value in tiering.consume(broker, "orders")] == [b"new"])


@pytest.mark.long
@pytest.mark.heavy
def test_replaces_old_ids_when_the_controller_changes_under_a_running_broker(new_cluster):
    cluster = new_cluster("1+1", kinds={1: ("kafka", settings.KAFKA_BROKER_VERSION)}, overrides=mirroring.SMALL).start()
    [controller], [broker] = cluster.controllers, cluster.brokers
    Client(broker).create("orders", 1)
    old = transactional.Client(broker, "app")
    assert (old.add("orders"), old.produce("orders", b"open")) == (0, 0)
    assert producer_id(broker) < LOWEST
    controller.terminate()
    controller.become("ottla").start()
    until("a new id", lambda: producer_id(broker) >= LOWEST)
    check_replaces_old_id(broker, old)


@pytest.mark.long
@pytest.mark.heavy
def test_continues_with_high_ids_when_kafka_takes_the_directory_back(new_broker):
    node = new_broker(mirroring.SMALL | kafka3.PATIENT, target="kafka").start()
    client = Client(node)
    client.create("orders", 1)
    old = transactional.Client(node, "app")
    assert (old.add("orders"), old.produce("orders", b"open")) == (0, 0)
    hand_over(node, client, "ottla")
    old.connection = client.connection
    check_replaces_old_id(node, old)
    before = producer_id(node)

    hand_over(node, client, "kafka")
    assert before < producer_id(node) < BEYOND_JAVASCRIPT
    new = transactional.Client(node, "app")
    assert new.id >= LOWEST and (new.add("orders"), new.produce("orders", b"kafka"), new.end(True)) == (0, 0, 0)
