"""Transactions while all brokers restart, one after the other. The leaders of partitions move, and so do the
coordinators of the transaction and of the group. Readers see the committed records, each once and in order."""

import pytest
from confluent_kafka import KafkaException, TopicPartition

from harness import settings
from harness.clients.rdkafka import consumer, producer, repeated, until_stable, values
from harness.nodes import view
from harness.topics import make_topic

TOPIC, PARTITIONS, GROUP = "transfers", 3, "transfers"


class Transfers:
    """A producer whose transactions write to all partitions and commit an offset. It aborts every third one."""

    def __init__(self, cluster):
        self.cluster, self.number, self.committed = cluster, 0, []
        self.members = consumer(cluster.bootstrap, GROUP, isolation_level="read_committed")
        # If the group's coordinator has disappeared from the metadata, librdkafka can wait for it until one of its
        # other connections opens or closes (librdkafka issue 5511). The idle timeout forces such an event.
        self.client = producer(
            cluster.bootstrap, transactional_id="transfers", message_timeout_ms=30_000, connections_max_idle_ms=3000
        )
        repeated(lambda: self.client.init_transactions(settings.PATIENCE))

    def run(self, count: int) -> None:
        for _ in range(count):
            self.number += 1
            try:
                self._transfer(str(self.number))
            except KafkaException as refused:
                assert refused.args[0].txn_requires_abort(), refused
                repeated(lambda: self.client.abort_transaction(settings.PATIENCE))

    def _transfer(self, value: str) -> None:
        client = self.client
        client.begin_transaction()
        for partition in range(PARTITIONS):
            client.produce(TOPIC, value, partition=partition)
        places = [TopicPartition(TOPIC, 0, self.number)]
        repeated(
            lambda: client.send_offsets_to_transaction(
                places, self.members.consumer_group_metadata(), settings.PATIENCE
            )
        )
        if self.number % 3 == 0:
            repeated(lambda: client.abort_transaction(settings.PATIENCE))
        else:
            repeated(lambda: client.commit_transaction(settings.PATIENCE))
            self.committed.append(value)


@pytest.mark.long
def test_transactions_survive_a_rolling_restart(new_cluster):
    cluster = new_cluster("3").start()
    make_topic(cluster, TOPIC, PARTITIONS, config={"min.insync.replicas": "2"})
    transfers = Transfers(cluster)
    transfers.run(10)
    for node in cluster.brokers:
        node.terminate()
        transfers.run(20)
        node.begin()
        node.wait_started()
        view.until_whole(cluster, TOPIC, PARTITIONS)
        view.until_whole(cluster, "__transaction_state", 50)
        view.until_whole(cluster, "__consumer_offsets", 50)
        transfers.run(10)
    until_stable(cluster.bootstrap, TOPIC, PARTITIONS)
    assert values(cluster.bootstrap, TOPIC, PARTITIONS) == {p: transfers.committed for p in range(PARTITIONS)}
    [place] = transfers.members.committed([TopicPartition(TOPIC, 0)], timeout=settings.PATIENCE)
    assert place.offset == int(transfers.committed[-1])
    transfers.members.close()


@pytest.mark.parametrize("scenario", ["outcomes", "pipeline"])
def test_java_client_writes_to_several_leaders(three, java, scenario):
    """The leaders add their partitions to the transaction, whose coordinator is on one of three brokers."""
    topic = f"java-{scenario}"
    for name in (topic, f"{topic}-out"):
        make_topic(three, name, 4)
    java.run("Transactions", scenario, three.bootstrap, topic, topic).ok()
