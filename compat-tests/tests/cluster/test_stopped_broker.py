"""Clients and tools keep working while one broker is stopped, as in a rolling restart."""

from confluent_kafka import TopicPartition

from harness import settings
from harness.clients import rdkafka, writes
from harness.nodes import view
from harness.topics import make_topic
from harness.waiting import until
from harness.wire import requests
from harness.wire.connection import Connection

OVERRIDES = {"offsets.topic.num.partitions": "1"}


def knows_fencing(node, number: int) -> bool:
    """True if the node has read that this broker is fenced."""
    with Connection(node) as connection:
        brokers = connection.ask("DescribeCluster", 2, {"EndpointType": 1, "IncludeFencedBrokers": 1})["Brokers"]
    return any(broker["BrokerId"] == number and broker["IsFenced"] for broker in brokers)


def test_lists_groups_when_a_broker_has_stopped_cleanly(new_cluster):
    cluster = new_cluster("1+2", overrides=OVERRIDES).start()
    staying, stopping = cluster.brokers
    make_topic(cluster, "t", 2, 2)
    rdkafka.commit(cluster.bootstrap, "g", TopicPartition("t", 0, 0))
    view.until_whole(cluster, "__consumer_offsets", 1)
    stopping.terminate()
    until("the broker to be fenced", lambda: knows_fencing(staying, stopping.number))
    client = rdkafka.admin(staying.bootstrap)
    assert list(client.list_topics(timeout=settings.PATIENCE).brokers) == [staying.number]
    # A commit succeeds only after the new coordinator has loaded the group.
    rdkafka.commit(staying.bootstrap, "g", TopicPartition("t", 0, 0))
    listed = client.list_consumer_groups(request_timeout=settings.PATIENCE).result()
    assert ([group.group_id for group in listed.valid], listed.errors) == (["g"], [])


def test_omits_a_stopped_broker_when_it_led_nothing(new_cluster):
    """Such a broker may stop at once, so its connections can close before the others have read that it is fenced."""
    staying, stopping = new_cluster("1+2").start().brokers
    stopping.terminate()
    until("the broker to be fenced", lambda: knows_fencing(staying, stopping.number))
    client = rdkafka.admin(staying.bootstrap)
    assert list(client.list_topics(timeout=settings.PATIENCE).brokers) == [staying.number]


def test_answers_no_waiting_fetch_without_controlled_shutdown(new_cluster):
    """A response would name the new leader, and a closing Java consumer would then omit the partition's commit."""
    cluster = new_cluster("1+2", overrides={"controlled.shutdown.enable": "false"}).start()
    staying, stopping = cluster.brokers
    writes.create(cluster, "t", [[stopping.number, staying.number]])
    with Connection(stopping) as connection:
        until(
            "a leader",
            lambda: requests.only_partition(connection.ask(*requests.fetch(12, "t")), "t", 0)["ErrorCode"] == 0,
        )
        connection.send(requests.fetch(12, "t", MinBytes=1, MaxWaitMs=600_000))
        stopping.terminate()
        assert connection.closed()
