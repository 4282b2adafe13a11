"""A consumer reads from the replica in its rack (KIP-392)."""

import json

from confluent_kafka import TopicPartition

from harness.clients.rdkafka import consumer, produce, read
from harness.nodes.view import partitions
from harness.topics import make_topic
from harness.waiting import until
from harness.wire import requests
from harness.wire.connection import Connection
from harness.wire.raw import batches

NOBODY = -1
TOPIC = "near"


def fetch(node, rack: str, offset: int = 0) -> tuple[int, list]:
    """Sends a Fetch version 11 as a consumer in that rack. Returns the preferred read replica and the batches."""
    with Connection(node) as connection:
        found = requests.only_partition(connection.ask(*requests.fetch(11, TOPIC, offset, RackId=rack)), TOPIC)
    assert found["ErrorCode"] == 0
    return found["PreferredReadReplica"], batches(found["Records"] or b"")


def test_consumer_reads_from_the_follower_in_its_rack(new_cluster):
    selector = {"replica.selector.class": "org.apache.kafka.common.replica.RackAwareReplicaSelector"}
    cluster = new_cluster("1+2", overrides=selector)
    for node in cluster.brokers:
        node.overrides = {"broker.rack": f"rack{node.number}"}
        node.configure()
    cluster.start()
    make_topic(cluster, TOPIC, 1, 2)
    leader = cluster.nodes[partitions(cluster, TOPIC)[0].leader]
    follower = next(node for node in cluster.brokers if node is not leader)
    values = [b"%d" % n for n in range(1000)]
    produce(cluster.bootstrap, TOPIC, [{"value": value} for value in values])

    # These requests show which replica the leader names, and which one returns batches.
    until("the leader to name the follower", lambda: fetch(leader, f"rack{follower.number}") == (follower.number, []))
    for rack in (f"rack{leader.number}", "rack9", ""):
        preferred, given = fetch(leader, rack)
        assert preferred == NOBODY and given, rack
    # A follower learns the high watermark, up to which it may serve consumers, with its next fetch.
    preferred, given = until(
        "the follower to return batches", lambda: (answer := fetch(follower, f"rack{follower.number}"))[1] and answer
    )
    assert preferred == NOBODY and all(batch.crc_holds for batch in given)

    # librdkafka's statistics count the requests to each broker.
    reports: list[dict] = []
    rack, note = f"rack{follower.number}", lambda text: reports.append(json.loads(text))
    near = consumer(cluster.bootstrap, client_rack=rack, statistics_interval_ms=50, stats_cb=note)

    def counted() -> dict:
        """Returns the next statistics."""
        reports.clear()
        until("statistics", lambda: near.poll(0.05) or reports)
        return reports[-1]

    def fetches(seen: dict, node) -> int:
        return sum(b["req"].get("Fetch", 0) for b in seen["brokers"].values() if b["nodeid"] == node.number)

    try:
        near.assign([TopicPartition(TOPIC, 0, 0)])
        assert [m.value() for m in read(near, lambda seen: seen.get(0) == 999)] == values
        before = counted()
        partition = before["topics"][TOPIC]["partitions"]["0"]
        assert (partition["leader"], partition["broker"]) == (leader.number, follower.number)
        produce(cluster.bootstrap, TOPIC, [{"value": value} for value in values])
        assert [m.value() for m in read(near, lambda seen: seen.get(0) == 1999)] == values
        after = counted()
        assert fetches(after, follower) > fetches(before, follower), "the consumer fetches from the follower"
        assert fetches(after, leader) == fetches(before, leader), "the consumer does not fetch from the leader"
    finally:
        near.close()
