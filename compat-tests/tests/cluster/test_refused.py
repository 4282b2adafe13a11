"""The response to a batch whose preceding batch was just rejected (docs/adr/0012)."""

import os
import signal

from harness import settings
from harness.nodes.view import TOPIC_CONFIGS, configure, partitions
from harness.topics import elect_preferred, make_topic
from harness.waiting import until
from harness.wire.connection import Connection
from harness.wire.raw import build_batch
from harness.wire.raw import produce_v8 as produce

NOT_LEADER_OR_FOLLOWER, NOT_ENOUGH_REPLICAS, OUT_OF_ORDER_SEQUENCE_NUMBER = 6, 19, 45
TOPIC, PRODUCER_ID, UNKNOWN_ID = "refused", 4711, 4712


def test_batch_after_a_refused_one(new_cluster):
    """Kafka reports a sequence gap, after which librdkafka bumps its epoch and may write records twice
    (tests/librdkafka/test_librdkafka_duplicates.py). Ottla returns the error of the preceding batch instead."""
    cluster = new_cluster("1+2").start()
    make_topic(cluster, TOPIC, 1, 2, {"min.insync.replicas": "2"})
    leader = cluster.nodes[partitions(cluster, TOPIC)[0].leader]
    follower = next(node for node in cluster.brokers if node is not leader)

    def send(on: Connection, sequence: int, producer_id: int = PRODUCER_ID) -> int:
        return produce(on, TOPIC, build_batch([b"v"], producer_id=producer_id, epoch=0, sequence=sequence))[0]

    def plain(on: Connection) -> int:
        return produce(on, TOPIC, build_batch([b"v"]))[0]

    with Connection(leader) as one, Connection(leader) as other:
        assert send(one, 0) == 0
        os.kill(follower.pid, signal.SIGTERM)
        follower.process.wait(timeout=2 * settings.PATIENCE)
        until("too few replicas", lambda: plain(one) == NOT_ENOUGH_REPLICAS)
        assert send(one, 1) == NOT_ENOUGH_REPLICAS
        assert send(one, 0, UNKNOWN_ID) == NOT_ENOUGH_REPLICAS
        configure(leader, TOPIC_CONFIGS, TOPIC, {"min.insync.replicas": "1"})
        until("enough replicas", lambda: plain(one) == 0)
        # On another connection, or after another batch, no refusal explains the gap.
        assert [send(other, 2), send(one, 3)] == [OUT_OF_ORDER_SEQUENCE_NUMBER] * 2
        behind = NOT_ENOUGH_REPLICAS if settings.TARGET == "ottla" else OUT_OF_ORDER_SEQUENCE_NUMBER
        assert [send(one, 2), send(one, 3)] == [behind] * 2
        assert [send(one, sequence) for sequence in (1, 2, 3, 5)] == [0, 0, 0, OUT_OF_ORDER_SEQUENCE_NUMBER]
        # An unknown producer may start with any sequence number. Kafka therefore accepts the second batch, and never
        # the first.
        if settings.TARGET == "ottla":
            assert [send(one, sequence, UNKNOWN_ID) for sequence in (1, 0, 1)] == [NOT_ENOUGH_REPLICAS, 0, 0]
        else:
            assert [send(one, sequence, UNKNOWN_ID) for sequence in (1, 0, 1)] == [0, OUT_OF_ORDER_SEQUENCE_NUMBER, 0]


def test_batch_before_one_that_the_old_leader_refused(new_cluster):
    """librdkafka can send a batch to the new leader before it has requeued the preceding, rejected one. Kafka then
    reports a sequence gap, and librdkafka bumps its epoch. If the partition does not know the producer yet, Kafka
    accepts the batch, and librdkafka reports the earlier one as written. A new Ottla leader rejects the batch once,
    because the old leader may have rejected the preceding one."""
    cluster = new_cluster("1+2").start()
    make_topic(cluster, TOPIC, 1, 2)
    first = cluster.nodes[partitions(cluster, TOPIC)[0].leader]
    second = next(node for node in cluster.brokers if node is not first)

    def send(on: Connection, sequence: int, producer_id: int = PRODUCER_ID) -> int:
        return produce(on, TOPIC, build_batch([b"v"], producer_id=producer_id, epoch=0, sequence=sequence))[0]

    def led_by(node) -> bool:
        seen = partitions(cluster, TOPIC).get(0)
        return seen is not None and seen.leader == node.number and len(seen.isr) == 2

    with Connection(first) as one:
        assert [send(one, 0), send(one, 2)] == [0, OUT_OF_ORDER_SEQUENCE_NUMBER], (
            "the leader knows the order of batches that it accepted itself"
        )
    os.kill(first.pid, signal.SIGTERM)
    first.process.wait(timeout=2 * settings.PATIENCE)
    until("the other leader", lambda: partitions(cluster, TOPIC)[0].leader == second.number)
    once = NOT_LEADER_OR_FOLLOWER if settings.TARGET == "ottla" else OUT_OF_ORDER_SEQUENCE_NUMBER
    with Connection(second) as one:
        until("the new leader", lambda: send(one, 0) == 0)
        assert [send(one, 2), send(one, 3)] == [once] * 2
        assert [send(one, 2), send(one, 3)] == [OUT_OF_ORDER_SEQUENCE_NUMBER] * 2, (
            "the gap is reported when the batch comes again"
        )
        assert [send(one, sequence) for sequence in (1, 2, 3, 5)] == [0, 0, 0, OUT_OF_ORDER_SEQUENCE_NUMBER]
        if settings.TARGET == "ottla":
            assert [send(one, sequence, UNKNOWN_ID) for sequence in (3, 4)] == [NOT_LEADER_OR_FOLLOWER] * 2
            assert [send(one, sequence, UNKNOWN_ID) for sequence in (0, 2, 1, 2)] == [
                0,
                OUT_OF_ORDER_SEQUENCE_NUMBER,
                0,
                0,
            ]
            assert [send(one, 3, UNKNOWN_ID + 1) for _ in "ab"] == [NOT_LEADER_OR_FOLLOWER, 0], (
                "the batch is accepted when it comes again"
            )
        else:
            assert [send(one, sequence, UNKNOWN_ID) for sequence in (3, 4, 0)] == [0, 0, OUT_OF_ORDER_SEQUENCE_NUMBER]
    first.begin()
    first.wait_started()
    until("both in sync", lambda: len(partitions(cluster, TOPIC)[0].isr) == 2)
    elect_preferred(cluster)
    until("the first leader again", lambda: led_by(first))
    with Connection(first) as one:
        until("its lead", lambda: send(one, 3) == 0)
        assert [send(one, sequence) for sequence in (5, 4, 5)] == [once, 0, 0]
