"""Kafka takes over Ottla's data directories, or the reverse, and completes the open, abandoned and prepared
transactions in them."""

import pytest
from confluent_kafka import TopicPartition
from confluent_kafka.admin import NewTopic

from harness import settings
from harness.clients.rdkafka import admin, commit, consumer, end_offsets, producer, repeated, values
from harness.nodes import view
from harness.nodes.mixed import there
from harness.waiting import until

#: With one replica, the logs of both coordinators are only on node 2.
OVERRIDES = {
    **{
        f"{log}.{key}": "1"
        for log in ("offsets.topic", "transaction.state.log")
        for key in ("replication.factor", "num.partitions")
    },
    "transaction.state.log.min.isr": "1",
    "transaction.abort.timed.out.transaction.cleanup.interval.ms": "500",
}
#: `near` is on node 2, `far` on node 3.
TOPICS = ("near", "far")
LEFT = {"open": "Ongoing", "abandoned": "Ongoing", "prepared": "PrepareCommit"}
ENDED = {"open": "CompleteCommit", "abandoned": "CompleteAbort", "prepared": "CompleteCommit"}


class Transactions:
    """Transactions on both brokers, one for each outcome."""

    def __init__(self, cluster, turn: int):
        self.cluster, self.turn, self.clients = cluster, turn, {}
        self.members = consumer(cluster.bootstrap, "group", isolation_level="read_committed")
        for name in LEFT:
            # The first timeout expires after Kafka has started, because Kafka 4.4.0 would otherwise forget the marker
            # (KAFKA-20734).
            timeout = 30_000 if name == "abandoned" else 600_000
            client = self.clients[name] = producer(
                cluster.bootstrap, transactional_id=name, transaction_timeout_ms=timeout
            )
            repeated(lambda: client.init_transactions(settings.PATIENCE))
            client.begin_transaction()
            for topic in TOPICS:
                client.produce(topic, f"{name} {turn}")
            assert client.flush(settings.PATIENCE) == 0

    def leave(self) -> None:
        """Kills all nodes. One transaction is prepared, but one of its partitions has no marker."""
        offsets = [TopicPartition("near", 0, self.turn)]
        repeated(
            lambda: self.clients["open"].send_offsets_to_transaction(
                offsets, self.members.consumer_group_metadata(), settings.PATIENCE
            )
        )
        self.cluster.nodes[3].kill()
        reader = consumer(self.cluster.bootstrap, isolation_level="read_uncommitted")
        [end] = end_offsets(reader, "near").values()
        self.clients["prepared"].commit_transaction(settings.PATIENCE)
        until("the marker on the other partition", lambda: end_offsets(reader, "near") == {0: end + 1})
        reader.close()
        assert view.transactions(self.cluster.nodes[2]) == LEFT
        for number in (2, 1):
            self.cluster.nodes[number].kill()

    def end(self) -> None:
        repeated(lambda: self.clients["open"].commit_transaction(settings.PATIENCE))
        until("the end of all transactions", lambda: view.transactions(self.cluster.nodes[2]) == ENDED)
        expected = [f"{name} {turn}" for turn in range(1, self.turn + 1) for name in ("open", "prepared")]
        for topic in TOPICS:
            assert values(self.cluster.bootstrap, topic, 1) == {0: expected}
        [place] = self.members.committed([TopicPartition("near", 0)], timeout=settings.PATIENCE)
        assert place.offset == self.turn
        self.members.close()


@pytest.mark.only("ottla", reason="it runs both brokers")
@pytest.mark.long
@pytest.mark.heavy
def test_other_kind_ends_transactions(new_cluster):
    """The directories go from Ottla to Kafka and back."""
    cluster = new_cluster("1+1", kind="ottla", overrides=OVERRIDES).start()
    administrator = admin(cluster.bootstrap)

    def create(topic: str, node: int) -> None:
        [created] = administrator.create_topics([NewTopic(topic, 1, replica_assignment=[[node]])]).values()
        created.result(settings.PATIENCE)

    # Creates the logs of the coordinators while there is only one broker.
    create("near", 2)
    client = producer(cluster.bootstrap, transactional_id="open")
    repeated(lambda: client.init_transactions(settings.PATIENCE))
    commit(cluster.bootstrap, "group", TopicPartition("near", 0, 0))
    cluster.add(3, "broker", "ottla")
    cluster.start()
    until("the second broker", lambda: there(cluster, {2, 3}))
    create("far", 3)
    for turn, kind in enumerate(("kafka", "ottla"), 1):
        transactions = Transactions(cluster, turn)
        transactions.leave()
        # The coordinator starts last, because Kafka 4.4.0 forgets the markers of partitions without a leader
        # (KAFKA-20734).
        for number in (1, 3, 2):
            cluster.nodes[number].become(kind).start()
        transactions.end()
