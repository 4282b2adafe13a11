"""Metrics stay accurate during failures: lag is still reported, offline partitions are named, and dead brokers are not
counted."""

import pytest
from confluent_kafka import TopicPartition
from confluent_kafka.admin import NewTopic

from harness.checks import metrics
from harness.checks.metrics import sample
from harness.clients.rdkafka import admin, commit, produce, serves
from harness.nodes.cluster import Cluster, Node
from harness.ports import free_port
from harness.waiting import until
from harness.wire.connection import Connection, Request
from harness.wire.raw import build_batch, produce_v8

pytestmark = pytest.mark.only("ottla", reason="Kafka has no HTTP server")

OFFSETS = "__consumer_offsets"
#: Groups in the partitions 0 and 1 of two partitions of `__consumer_offsets`.
GROUPS = ("b", "a")


def start(cluster: Cluster, topics: dict[str, list[list[int]]]) -> None:
    """Starts the nodes with metrics, and creates topics with these replicas. Each partition of `read` gets five
    records, of which each group has read two."""
    for node in cluster.nodes.values():
        node.overrides["ottla.http.address"] = f"127.0.0.1:{free_port()}"
        node.configure()
    cluster.start()
    client = admin(cluster.bootstrap)
    for name, replicas in topics.items():
        client.create_topics([NewTopic(name, len(replicas), replica_assignment=replicas)])[name].result()
        until(f"the partitions of {name}", lambda: serves(client, name, len(replicas)))
    partitions = range(len(topics["read"]))
    produce(cluster.bootstrap, "read", [{"value": b"x", "partition": partition} for partition in partitions] * 5)
    for group in GROUPS:
        commit(cluster.bootstrap, group, *(TopicPartition("read", partition, 2) for partition in partitions))


def lags(page: dict) -> list[float | None]:
    """Returns the lag of each group."""
    return [page.get(sample("kafka_consumergroup_lag_sum", consumergroup=group, topic="read")) for group in GROUPS]


def page_with(node: Node, name: str, value: int) -> dict:
    """Waits until a metric of the node has a value, and returns that scrape."""
    return until(f"{name} to be {value}", lambda: (page := metrics.of(node))[sample(name)] == value and page)


def leaders(page: dict, partitions: int) -> list[float | None]:
    """Returns the leader of each partition of `read`, if the scrape shows it."""
    name = "kafka_topic_partition_leader"
    return [page.get(sample(name, topic="read", partition=partition)) for partition in range(partitions)]


def offset_commit(group: str, offset: int) -> Request:
    """Returns a commit for the first partition of `read`."""
    offsets = [{"Name": "read", "Partitions": [{"PartitionIndex": 0, "CommittedOffset": offset}]}]
    return Request("OffsetCommit", 8, {"GroupId": group, "GenerationIdOrMemberEpoch": -1, "Topics": offsets})


def slow_page(node: Node) -> dict:
    """Starts committing offset 4 for the first group, and returns a scrape taken while that commit is pending."""
    commits = sample("kafka_server_group_coordinator_metrics_offset_commit_count")
    before = metrics.of(node)[commits]
    with Connection(node) as connection:
        connection.send(offset_commit(GROUPS[0], 4))
        until("the commit's record", lambda: metrics.of(node)[commits] > before)
        return metrics.of(node)


def test_keeps_lag_when_partition_is_offline(new_cluster):
    cluster = new_cluster("1+3")
    start(cluster, {OFFSETS: [[3], [3]], "read": [[4], [3]]})
    lowest, coordinator, victim = cluster.brokers
    until("the lag", lambda: lags(metrics.of(coordinator)) == [6, 6])
    victim.terminate()
    page = page_with(coordinator, "kafka_brokers", 2)
    assert lags(page) == [6, 6]
    assert page[sample("kafka_consumergroup_lag", consumergroup=GROUPS[0], topic="read", partition=0)] == 3
    # Only one broker names the offline partition.
    assert leaders(page_with(coordinator, "ottla_offline_partitions", 1), 2) == [None, coordinator.number]
    page = page_with(lowest, "ottla_offline_partitions", 1)
    assert leaders(page, 2) == [-1, None]
    assert page[sample("kafka_topic_partitions", topic="read")] == 2
    # A new process has never seen the end of the offline partition.
    coordinator.terminate()
    coordinator.start()
    until("the lag of the other partition", lambda: lags(metrics.of(coordinator)) == [3, 3])


def test_keeps_lag_when_coordinator_is_slow(new_cluster):
    # The paused follower stays in the ISR.
    patient = {"broker.session.timeout.ms": "600000", "replica.lag.time.max.ms": "600000"}
    cluster = new_cluster("1+3", overrides=patient)
    start(cluster, {OFFSETS: [[2, 4], [2, 3]], "read": [[2]]})
    coordinator, _, follower = cluster.brokers
    until("the lag", lambda: lags(metrics.of(coordinator)) == [3, 3])
    follower.pause()
    assert lags(slow_page(coordinator)) == [3, 3]
    # The lag of the slow group grows, and the other group shows its new offset.
    with Connection(coordinator) as connection:
        assert produce_v8(connection, "read", build_batch([b"x"])) == (0, 5)
        assert connection.ask(*offset_commit(GROUPS[1], 5))["Topics"][0]["Partitions"][0]["ErrorCode"] == 0
    assert lags(page_with(coordinator, "ottla_stale_groups", 1)) == [4, 1]
    follower.resume()
    assert lags(page_with(coordinator, "ottla_stale_groups", 0)) == [2, 1]


@pytest.mark.parametrize("layout", ["3", pytest.param("1+3", marks=pytest.mark.long)])
def test_shows_dead_brokers_when_quorum_is_lost(new_cluster, layout):
    cluster = new_cluster(layout)
    *dead, survivor = cluster.nodes.values()
    one, two, last = (node.number for node in cluster.brokers)
    led = [last, one, two]
    start(cluster, {OFFSETS: [led, led], "read": [[last, one], [one, last], [two, one]]})
    until("the lag", lambda: lags(metrics.of(survivor)) == [9, 9])
    # The nodes are paused first, so that the survivors cannot fence a node between the kills.
    for node in dead:
        node.pause()
    for node in dead:
        node.kill()
    page = page_with(survivor, "kafka_server_raftmetrics_current_leader", -1)
    assert page.get(sample("kafka_controller_kafkacontroller_activecontrollercount"), 0) == 0
    page = slow_page(survivor)
    expected = {
        "kafka_brokers": 1,
        "ottla_offline_partitions": 2,
        "kafka_server_replicamanager_underminisrpartitioncount": 3,
        "kafka_server_replicamanager_underreplicatedpartitions": 3,
    }
    assert {name: page.get(sample(name)) for name in expected} == expected
    assert leaders(page, 3) == [last, -1, -1]
    assert lags(page) == [9, 9]
    port = int(survivor.properties["ottla.http.address"].rpartition(":")[2])
    assert metrics.get(port, "/health/ready")[0] == 200
    cluster.start()
    page_with(survivor, "kafka_brokers", 3)
    page_with(survivor, "ottla_offline_partitions", 0)
