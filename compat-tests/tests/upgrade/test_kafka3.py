"""Ottla replaces Kafka 3, and Kafka 3 replaces it again, following the steps of docs/migration.md."""

import pytest

from harness.checks import takeover
from harness.nodes import kafka3, view
from harness.nodes.cluster import Node
from harness.wire.connection import Connection

pytestmark = [
    pytest.mark.only("ottla", reason="Ottla and Kafka 3 take turns"),
    pytest.mark.long,
    pytest.mark.heavy,
    pytest.mark.timeout(1800),
]
each_version = pytest.mark.parametrize(
    "version", [kafka3.NEWEST, pytest.param(kafka3.OLDEST, marks=pytest.mark.explore)]
)
UNSUPPORTED_VERSION = 35


def started(new_cluster, layout: str, version: str):
    """Returns a cluster of Kafka with its first contents. Each node passes the check while it runs."""
    cluster = new_cluster(layout, kind="kafka", version=kafka3.installed(version), overrides=takeover.PROPERTIES)
    contents = takeover.Contents(cluster)
    cluster.start()
    contents.turn()
    for node in cluster.nodes.values():
        errors, warnings = kafka3.check_data(node)
        assert not errors
        for key in takeover.OUTDATED_OF_TOPIC | takeover.OUTDATED_OF_BROKERS:
            assert any(f"The stored value of {key} for" in line for line in warnings), warnings
    return cluster, contents


def replace(node: Node, kind: str) -> None:
    """Stops a node, and starts the other kind with the same file."""
    node.terminate()
    node.become(kind, node.version).start()


def upgrade(node: Node, *arguments: str):
    return kafka3.ottla("kafka-features", "--bootstrap-server", node.bootstrap, "upgrade", *arguments)


@each_version
def test_one_node_changes_hands_three_times(new_cluster, version):
    cluster, contents = started(new_cluster, "1", version)
    node = cluster.nodes[1]
    levels = kafka3.features(node)
    for kind in ("ottla", "kafka", "ottla"):
        replace(node, kind)
        contents.turn()
        assert kafka3.features(node) == levels
        if kind == "ottla":
            # Kafka 3 could not read the records of such a group.
            joining = {"GroupId": "new", "MemberId": "m", "RebalanceTimeoutMs": 9000, "TopicPartitions": []}
            answer = Connection(node).ask("ConsumerGroupHeartbeat", 1, joining | {"SubscribedTopicNames": ["plain"]})
            assert answer["ErrorCode"] == UNSUPPORTED_VERSION
        if kind == "ottla" and version == kafka3.OLDEST:
            assert upgrade(node, "--feature", "kraft.version=1").returncode == 1


@pytest.mark.explore
@each_version
def test_nodes_change_one_by_one_with_a_single_controller(new_cluster, version):
    cluster, contents = started(new_cluster, "1+2", version)
    controller, first, second = cluster.nodes.values()
    levels = kafka3.features(first)
    for kind, nodes in (("ottla", [first]), ("ottla", [second, controller]), ("kafka", [controller, second, first])):
        for node in nodes:
            replace(node, kind)
            view.until_whole(cluster, "plain", takeover.PARTITIONS)
        contents.turn()
        assert kafka3.features(first) == levels
