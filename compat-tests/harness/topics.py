"""Creates and rearranges the topics of a cluster, and collects the files of their replicas for the history checker."""

from pathlib import Path

from harness import settings
from harness.checks import replicas
from harness.checks.history import History
from harness.clients.rdkafka import admin
from harness.nodes import view
from harness.nodes.cluster import Cluster
from harness.wire.connection import Connection

#: The usual names of the topic and the group of a load.
TOPIC, GROUP = "numbers", "readers"


def make_topic(
    cluster: Cluster, name: str, partitions: int, copies: int = 3, config: dict[str, str] | None = None
) -> None:
    """Creates a topic and waits until all its replicas are in sync."""
    from confluent_kafka import KafkaError, KafkaException
    from confluent_kafka.admin import NewTopic

    new = NewTopic(name, num_partitions=partitions, replication_factor=copies, config=config or {})
    client = admin(cluster.bootstrap, cluster.login)
    create = lambda: client.create_topics([new], request_timeout=settings.PATIENCE)[name].result(settings.PATIENCE)
    try:
        create()
    except KafkaException as error:
        # librdkafka leaves its first connection when it learns the brokers' names, sometimes with this request on it.
        if error.args[0].code() != KafkaError._DESTROY_BROKER:
            raise
        try:
            create()
        except KafkaException as again:
            if again.args[0].code() != KafkaError.TOPIC_ALREADY_EXISTS:
                raise
    view.until_whole(cluster, name, partitions)


def reassign(cluster: Cluster, topic: str, assignment: dict[int, list[int]]) -> None:
    """Starts a reassignment of partitions to other replicas, or to another order of them."""
    partitions = [{"PartitionIndex": index, "Replicas": brokers} for index, brokers in assignment.items()]
    body = {"TimeoutMs": 30_000, "Topics": [{"Name": topic, "Partitions": partitions}]}
    with Connection(cluster.brokers[0]) as connection:
        answer = connection.ask("AlterPartitionReassignments", 0, body)
    assert answer["ErrorCode"] == 0, answer


def elect_preferred(cluster: Cluster) -> None:
    """Moves the leaders back to their preferred nodes, so that the next failure hits some of them on any node."""
    body = {"ElectionType": 0, "TopicPartitions": None, "TimeoutMs": 20_000}
    for node in view.askable(cluster):
        try:
            with Connection(node, 25) as connection:
                connection.ask("ElectLeaders", 1, body)
                return
        except OSError, AssertionError:
            continue  # not required: the rounds also work with the present leaders


def forgive_kafkas_gaps(cluster: Cluster, history: History) -> None:
    """Accepts the batches that a client wrote twice after a Kafka broker had reported a gap (ADR 0012)."""
    history.forgiven = [
        gap for gap in history.gaps if gap.explained and cluster.nodes[gap.node].kind_at(gap.at) == "kafka"
    ]


def collect(cluster: Cluster, topic: str, partitions: int) -> dict:
    """Returns the batches of a topic on every broker."""
    return replicas.collect({n.number: Path(n.data) for n in cluster.brokers}, topic, range(partitions))


def settled(cluster: Cluster, topic: str, partitions: int) -> bool:
    """True if the replicas' segments have the same length. Then all followers have fetched the last write."""
    for p in range(partitions):
        sizes = set()
        for node in cluster.brokers:
            logs = list((Path(node.data) / f"{topic}-{p}").glob("*.log"))
            if logs:
                sizes.add(sum(path.stat().st_size for path in logs))
        if len(sizes) > 1:
            return False
    return True
