"""Creates topics on chosen brokers, and waits for their replicas and leaders."""

from confluent_kafka.admin import NewTopic

from harness import settings
from harness.clients.rdkafka import admin
from harness.nodes import view
from harness.nodes.cluster import Cluster
from harness.waiting import until


def make_topic_at(cluster, name: str, assignment: dict[int, list[int]], **config: str) -> None:
    """Creates a topic with the given replicas and waits until all are in sync.
    Config names have `_` instead of a dot."""
    new = NewTopic(
        name,
        num_partitions=len(assignment),
        replica_assignment=[assignment[p] for p in sorted(assignment)],
        config={key.replace("_", "."): value for key, value in config.items()},
    )
    client = admin(cluster.bootstrap, cluster.login)
    client.create_topics([new])[name].result(settings.PATIENCE)
    view.until_whole(cluster, name, len(assignment))


def replicas_are(cluster, topic: str, partition: int, replicas: list[int]):
    """True if every broker reports these replicas, all in sync."""

    def seen() -> bool:
        views = [view.partitions_by(node, topic).get(partition) for node in cluster.brokers]
        return all(p and list(p.replicas) == replicas and set(p.isr) == set(replicas) for p in views)

    return seen


def until_led(cluster: Cluster, topic: str, partition: int, leader: int, isr: set[int] | None = None) -> None:
    """Waits until all running brokers report this leader and this ISR. -1 means no leader."""

    def seen() -> bool:
        views = [view.partitions_by(node, topic).get(partition) for node in view.askable(cluster)]
        return all(p and p.leader == leader and (isr is None or set(p.isr) == isr) for p in views)

    until(f"{topic}-{partition} to be led by {leader}, in sync {isr}", seen, 2 * settings.PATIENCE)
