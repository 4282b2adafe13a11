"""A coordinator that does not hear from its follower may be deposed. It must not return stable offsets."""

import pytest
from confluent_kafka import TopicPartition

from harness.checks.chaos import make_topic
from harness.clients.rdkafka import commit
from harness.nodes import view
from harness.waiting import until
from harness.wire.connection import Connection

NOT_COORDINATOR, NEVER = 16, "600000"
OVERRIDES = {
    "offsets.topic.num.partitions": "1",
    "offsets.topic.replication.factor": "2",
    "offsets.commit.timeout.ms": "1000",
    "broker.session.timeout.ms": NEVER,
    "replica.lag.time.max.ms": NEVER,
}


def fetch(node, stable: bool) -> tuple[int, list[int]]:
    """Returns the error and the offsets of the group."""
    with Connection(node) as connection:
        answer = connection.ask("OffsetFetch", 7, {"GroupId": "g", "Topics": None, "RequireStable": int(stable)})
    return answer["ErrorCode"], [one["CommittedOffset"] for topic in answer["Topics"] for one in topic["Partitions"]]


@pytest.mark.only("ottla", reason="Kafka's coordinator does not confirm its leadership")
def test_refuses_stable_offsets_when_follower_is_silent(new_cluster):
    cluster = new_cluster("1+2", overrides=OVERRIDES).start()
    make_topic(cluster, "t", 1, 2)
    commit(cluster.bootstrap, "g", TopicPartition("t", 0, 5))
    view.until_whole(cluster, "__consumer_offsets", 1)
    coordinator = cluster.nodes[view.coordinator(cluster, "g")]
    follower = next(node for node in cluster.brokers if node is not coordinator)
    until("the stable offset", lambda: fetch(coordinator, stable=True) == (0, [5]))
    follower.pause()
    assert fetch(coordinator, stable=False) == (0, [5])
    assert fetch(coordinator, stable=True) == (NOT_COORDINATOR, [])
    follower.resume()
    until("the stable offset", lambda: fetch(coordinator, stable=True) == (0, [5]))
