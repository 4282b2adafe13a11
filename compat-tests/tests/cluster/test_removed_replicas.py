"""A reassignment that only removes replicas is complete when its response arrives."""

import pytest

from harness.clients.rdkafka import produce
from harness.nodes import view
from harness.nodes.placement import make_topic_at, until_led
from harness.waiting import until
from harness.wire.connection import Connection

PARTITIONS = 5


@pytest.mark.parametrize("listener", ["port", "controller_port"])
def test_lists_no_reassignment_after_the_response(three, unique, listener):
    topic = unique("topic")
    make_topic_at(three, topic, dict.fromkeys(range(PARTITIONS), [1, 2, 3]))
    node = three.nodes[until("an active controller", lambda: view.active_controller(three))]
    with Connection(node, port=getattr(node, listener)) as connection:
        for index in range(PARTITIONS):
            until_led(three, topic, index, 1, {1, 2, 3})
            produce(three.bootstrap, topic, [{"value": "unsynced", "partition": index}])
            moved = [{"Name": topic, "Partitions": [{"PartitionIndex": index, "Replicas": [1, 2]}]}]
            answer = connection.ask("AlterPartitionReassignments", 0, {"Topics": moved, "TimeoutMs": 30_000})
            assert answer["ErrorCode"] == answer["Responses"][0]["Partitions"][0]["ErrorCode"] == 0
            asked = [{"Name": topic, "PartitionIndexes": [index]}]
            listed = connection.ask("ListPartitionReassignments", 0, {"Topics": asked, "TimeoutMs": 30_000})
            assert (listed["ErrorCode"], listed["Topics"]) == (0, [])
