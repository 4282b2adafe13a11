"""Kafka and Ottla replicas whose logs diverge, because an elected leader lacked records of the other replica. The
returning replica truncates its extra records (KIP-101, KIP-279, KIP-320) and then has the same bytes as the leader."""

import pytest
from confluent_kafka import TopicPartition

from harness import settings
from harness.checks import replicas
from harness.clients.rdkafka import consumer, read_all
from harness.nodes import view
from harness.nodes.mixed import KAFKA_NEW, KAFKA_OLD, OTTLA, RELEASE, TOPIC, named, there, version
from harness.nodes.placement import make_topic_at, until_led
from harness.nodes.restarts import SESSIONS, start_again
from harness.waiting import until
from harness.wire.connection import Connection
from harness.wire.raw import build_batch, produce_v8

pytestmark = [pytest.mark.long, pytest.mark.heavy]

NOT_LEADER = 6
OTHER = OTTLA if settings.TARGET == "ottla" else KAFKA_NEW
#: (the controller's kind, the first leader's kind, the other replica's kind)
KINDS = [
    (controller, *pair)
    for controller in dict.fromkeys([OTHER, KAFKA_NEW])
    for pair in ((KAFKA_OLD, OTHER), (OTHER, KAFKA_OLD))
]
#: The release run has each kind of controller and each kind of first leader once.
SOME_KINDS = [KINDS[0], *(pytest.param(kinds, marks=pytest.mark.explore) for kinds in KINDS[1:-1]), KINDS[-1]]


class Pair:
    """A partition with replicas on nodes 2 and 3, which have different kinds.
    Node 1 is the controller and always runs."""

    def __init__(self, cluster):
        self.cluster = cluster.start()
        until("the brokers to join", lambda: there(cluster, {2, 3}))
        make_topic_at(cluster, TOPIC, {0: [2, 3]}, min_insync_replicas="1", unclean_leader_election_enable="true")

    def write(self, leader: int, word: str, count: int, acks: int = 1) -> list[bytes]:
        """Writes records in several batches, by default with acks=1. It builds the requests itself, because a client
        may reorder its batches after a refusal by a new leader."""
        values = [f"{word} {n}".encode() for n in range(count)]
        with Connection(self.cluster.nodes[leader]) as connection:
            for at in range(0, count, 7):
                batch = build_batch(values[at : at + 7])
                until(
                    "the batch to be accepted", lambda: self._taken(produce_v8(connection, TOPIC, batch, acks=acks)[0])
                )
        return values

    @staticmethod
    def _taken(error: int) -> bool:
        assert error in (0, NOT_LEADER), error
        return error == 0

    def alone(self, node: int) -> None:
        """Stops the other node. This node is elected as leader, although it may lack records of the other."""
        for other in self.cluster.brokers:
            if other.number != node and other.alive():
                other.kill()
        if not self.cluster.nodes[node].alive():
            start_again(self.cluster.nodes[node])
        until_led(self.cluster, TOPIC, 0, node, {node})

    def both(self, leader: int) -> None:
        """Starts the other node again and waits until it is in sync."""
        start_again(self.cluster.nodes[5 - leader])
        until_led(self.cluster, TOPIC, 0, leader, {2, 3})

    def bytes_of(self, node: int) -> bytes:
        return replicas.partition_bytes(self.cluster.nodes[node].data, TOPIC, 0)

    def holds(self, values: list[bytes]) -> None:
        """Checks that both replicas are equal byte for byte, and that a consumer reads these values."""
        until("equal replicas", lambda: len(self.bytes_of(2)) == len(self.bytes_of(3)))
        assert self.bytes_of(2) == self.bytes_of(3)
        stored = replicas.stored(self.bytes_of(2))
        assert all(batch.valid for batch in stored) and stored[-1].last == len(values) - 1, stored
        assert [message.value() for message in read_all(self.cluster.bootstrap, TOPIC)] == values


@pytest.fixture
def pair(request, new_cluster):
    kinds = dict(enumerate(((kind[0], version(kind)) for kind in request.param), 1))
    overrides = {"auto.leader.rebalance.enable": "false", **SESSIONS}
    return Pair(new_cluster("1+2", kinds=kinds, release=RELEASE, overrides=overrides))


def kinds_named(kinds) -> str:
    return "-".join(map(named, kinds))


@pytest.mark.parametrize("pair", SOME_KINDS, ids=kinds_named, indirect=True)
def test_old_leader_truncates_its_extra_records(pair):
    """Each kind truncates once. One of them has fewer records than it gets from the leader, the other has more."""
    values = pair.write(2, "both", 50, acks=-1)
    for turn, (old, new, tail, instead) in enumerate(((2, 3, 20, 60), (3, 2, 60, 20))):
        pair.alone(old)
        pair.write(old, f"lost {turn}", tail)
        lost = pair.bytes_of(old)
        pair.alone(new)
        values += pair.write(new, f"kept {turn}", instead)
        assert not pair.bytes_of(new).startswith(lost)
        pair.both(new)
        pair.holds(values)
        values += pair.write(new, f"then {turn}", 10, acks=-1)
        pair.holds(values)
    pair.cluster.stop()
    pair.cluster.start()
    view.until_whole(pair.cluster, TOPIC, 1)
    pair.holds(values)


@pytest.mark.explore
@pytest.mark.parametrize("pair", KINDS, ids=kinds_named, indirect=True)
def test_logs_are_equal_after_alternating_leaders(pair):
    """The epochs of both nodes alternate. The last leader may not know an epoch of the other. Its own records of that
    time end before that epoch (KIP-279)."""
    values = pair.write(2, "both", 30, acks=-1)
    for turn, (last, other) in enumerate(((2, 3), (3, 2))):
        pair.alone(last)
        values += pair.write(last, f"first {turn}", 20)
        pair.alone(other)
        pair.write(other, f"lost {turn}", 30)
        # A later epoch of the same leader.
        pair.cluster.nodes[other].kill()
        pair.alone(other)
        pair.write(other, f"lost again {turn}", 30)
        pair.alone(last)
        values += pair.write(last, f"second {turn}", 15)
        pair.both(last)
        pair.holds(values)
        values += pair.write(last, f"then {turn}", 10, acks=-1)
        pair.holds(values)


@pytest.mark.parametrize("pair", SOME_KINDS, ids=kinds_named, indirect=True)
def test_consumer_of_truncated_records_continues(pair):
    """A consumer's position has the epoch of the record (KIP-320). The new leader returns the end of that epoch."""
    values = pair.write(2, "both", 30, acks=-1)
    pair.alone(2)
    lost = pair.write(2, "lost", 20)
    # While librdkafka queries a dead leader for epochs, it looks for a new leader only at this interval.
    client = consumer(pair.cluster.bootstrap, topic_metadata_refresh_interval_ms=1000)
    seen: list[bytes] = []

    def reads(count: int) -> bool:
        seen.extend(message.value() for message in client.consume(100, 0.2) if not message.error())
        return len(seen) >= count

    try:
        client.assign([TopicPartition(TOPIC, 0, 0)])
        until("all records of the first leader", lambda: reads(50))
        assert seen == values + lost
        pair.alone(3)
        kept = pair.write(3, "kept", 60)
        until("all records of the second leader", lambda: reads(110))
        assert seen == values + lost + kept
    finally:
        client.close()
    pair.both(3)
    pair.holds(values + kept)
