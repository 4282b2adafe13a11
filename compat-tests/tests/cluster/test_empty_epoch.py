"""A leader that received no records becomes a follower again.
Its leader epoch history differs, but it loses nothing."""

import pytest

from harness.clients.rdkafka import produce
from harness.nodes.placement import make_topic_at, replicas_are, until_led
from harness.wire.connection import Connection

pytestmark = pytest.mark.only("ottla", reason="Kafka has other log lines")


def test_logs_no_truncation_when_nothing_is_removed(three, unique):
    topic = unique("topic")
    make_topic_at(three, topic, {0: [1, 2]})
    until_led(three, topic, 0, 1, {1, 2})
    produce(three.bootstrap, topic, [{"value": "before"}])
    for replicas in ([2, 1], [1, 2]):
        with Connection(three.nodes[1]) as connection:
            moved = [{"Name": topic, "Partitions": [{"PartitionIndex": 0, "Replicas": replicas}]}]
            connection.ask("AlterPartitionReassignments", 0, {"Topics": moved})
            replicas_are(three, topic, 0, replicas)
            elected = [{"Topic": topic, "Partitions": [0]}]
            connection.ask("ElectLeaders", 2, {"ElectionType": 0, "TopicPartitions": elected})
        until_led(three, topic, 0, replicas[0], {1, 2})
    # The acknowledgement requires node 2, so by then that node has compared its epoch history with the leader's.
    produce(three.bootstrap, topic, [{"value": "after"}])
    assert f"{topic}-0: truncated" not in three.nodes[2].log
