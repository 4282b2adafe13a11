"""Dead letters (KIP-1191) whose topic is led by another broker."""

import pytest

from harness.checks.queue import DEAD_LETTER_TOPIC, dead_letters_to
from harness.clients.rdkafka import read_all
from harness.nodes import view
from harness.waiting import until
from harness.wire import requests
from harness.wire.connection import Connection
from harness.wire.groups import Client
from harness.wire.share import REJECT, ShareGroup, ack, coordinator


def test_sends_letters_to_the_leader_of_their_partition(new_cluster):
    cluster = new_cluster("1+2").start()
    with Connection(cluster.brokers[0]) as connection:
        own, place = coordinator(connection, "workers")
    [other] = [node.number for node in cluster.brokers if node.number != own]
    client = Client(place)
    for name, leaders in [("jobs", [own] * 4), ("dlq.jobs", [own, other])]:
        assignments = [{"PartitionIndex": index, "BrokerIds": [leader]} for index, leader in enumerate(leaders)]
        configs = [{"Name": key, "Value": value} for key, value in DEAD_LETTER_TOPIC.items()]
        new = {"Name": name, "NumPartitions": -1, "ReplicationFactor": -1, "Assignments": assignments}
        [made] = client.ask("CreateTopics", 7, {"Topics": [new | {"Configs": configs}], "timeoutMs": 30_000})["Topics"]
        client.topic_names[made["TopicId"]] = name
        view.until_whole(cluster, name, len(leaders))
    group = ShareGroup(client, "workers", dead_letters_to("dlq.jobs"))
    group.write("jobs", 2, index=3)
    with group.consumer("jobs", indexes=[3]) as session:
        session.take(2)
        assert session.acknowledge(ack(0, 0), ack(1, 1, REJECT)) == 0
    [letter] = until("the dead letter", lambda: read_all(cluster.bootstrap, "dlq.jobs"))
    assert (letter.partition(), letter.value()) == (1, b"record 1")
    assert letter.headers() == [
        ("__dlq.errors.topic", b"jobs"),
        ("__dlq.errors.partition", b"3"),
        ("__dlq.errors.offset", b"1"),
        ("__dlq.errors.group", b"workers"),
        ("__dlq.errors.delivery.count", b"1"),
        ("__dlq.errors.message", b"Offset rejected by client."),
    ]


@pytest.mark.only("ottla", reason="Kafka takes the controller's defaults for this topic")
def test_creates_topic_with_broker_defaults_when_set(new_cluster):
    cluster = new_cluster("1+2", overrides={"errors.deadletterqueue.auto.create.topics.enable": "true"})
    cluster.nodes[1].overrides["default.replication.factor"] = None
    cluster.nodes[1].configure()
    with Connection(cluster.start().brokers[0]) as connection:
        own, place = coordinator(connection, "workers")
    client = Client(place)
    [made] = client.ask(*requests.create_topic(7, "jobs", [[own]]))["Topics"]
    client.topic_names[made["TopicId"]] = "jobs"
    group = ShareGroup(client, "workers", dead_letters_to("dlq.jobs"))
    group.write("jobs", 1)
    with group.consumer("jobs") as session:
        session.take(1)
        assert session.acknowledge(ack(0, 0, REJECT)) == 0
    assert len(until("the topic", lambda: view.partitions(cluster, "dlq.jobs"))[0].replicas) == 2
