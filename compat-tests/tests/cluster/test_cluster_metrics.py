"""Metrics of several nodes: sums over all nodes are correct, because only one node exports each value."""

import pytest
from confluent_kafka import TopicPartition
from confluent_kafka.admin import NewTopic

from harness.checks.metrics import get, parse, sample
from harness.clients.rdkafka import admin, commit, produce
from harness.ports import free_port
from harness.waiting import until

pytestmark = pytest.mark.only("ottla", reason="Kafka has no HTTP server")

CONTROLLER, BROKERS = 1, (2, 3)


def test_one_node_shows_each_value(new_cluster):
    cluster = new_cluster("1+2")
    ports = {number: free_port() for number in cluster.nodes}
    for number, node in cluster.nodes.items():
        node.overrides["ottla.http.address"] = f"127.0.0.1:{ports[number]}"
        node.configure()
    cluster.start()
    # The group's coordinator has a replica of only one of these partitions.
    topic = NewTopic("spread", len(BROKERS), replica_assignment=[[broker] for broker in BROKERS])
    client = admin(cluster.bootstrap)
    client.create_topics([topic])["spread"].result()
    produce(
        cluster.bootstrap, "spread", [{"value": b"x", "partition": partition} for partition in (0, 1) for _ in range(5)]
    )
    commit(cluster.bootstrap, "watched", *(TopicPartition("spread", partition, 2) for partition in (0, 1)))

    def shown(name: str, **labels: object) -> list[float]:
        """Returns the value of a sample on each node that has it."""
        pages = [parse(get(port, "/metrics")[1]) for port in ports.values()]
        return [page[sample(name, **labels)] for page in pages if sample(name, **labels) in page]

    for partition in (0, 1):
        of_partition = {"topic": "spread", "partition": partition}
        # The first scrape omits the lag if a coordinator or a leader takes more than a second to respond.
        assert until("the lag", lambda: shown("kafka_consumergroup_lag", consumergroup="watched", **of_partition)) == [
            3
        ]
        assert shown("kafka_topic_partition_current_offset", **of_partition) == [5]
    assert shown("kafka_topic_partitions", topic="spread") == [2]
    assert shown("kafka_controller_kafkacontroller_activecontrollercount") == [1]
    assert shown("kafka_server_raftmetrics_current_state", current_state="leader") == [1]
    assert shown("kafka_server_raftmetrics_current_state", current_state="observer") == [1, 1]
    assert shown("kafka_server_raftmetrics_current_leader") == [CONTROLLER] * 3
    until("metadata requests", lambda: min(shown("kafka_server_raftchannelmetrics_response_total")[1:]) > 0)
