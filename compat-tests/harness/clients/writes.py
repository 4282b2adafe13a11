"""Tries single writes over fresh connections. The results show the state of the cluster, without a client's backoff."""

from harness.nodes import view
from harness.nodes.cluster import Cluster, Node
from harness.waiting import until
from harness.wire import raw, requests
from harness.wire.connection import Connection

#: The timeout in seconds for one attempt.
LIMIT = 2


def create(cluster: Cluster, topic: str, replicas: list[list[int]], config: dict[str, str] | None = None) -> None:
    """Creates a topic with these replicas for each partition, and waits until all are in sync."""

    def created() -> bool:
        with Connection(view.askable(cluster)[0]) as connection:
            [result] = connection.ask(*requests.create_topic(7, topic, replicas, config))["Topics"]
        return result["ErrorCode"] in (0, view.TOPIC_ALREADY_EXISTS)

    until(f"the creation of {topic}", created)
    view.until_whole(cluster, topic, len(replicas))


def accepts(node: Node, topic: str, partition: int, acks: int = -1) -> bool:
    """True if the broker acknowledges a record."""
    request = requests.produce(8, topic, raw.build_batch([b"probe"]), partition, Acks=acks, TimeoutMs=LIMIT * 1000)
    try:
        with Connection(node, LIMIT) as connection:
            answer = connection.ask(*request)
    except OSError, AssertionError:
        return False
    return requests.only_partition(answer, topic, partition)["ErrorCode"] == 0


def working_leader(cluster: Cluster, topic: str, partition: int) -> Node | None:
    """Returns the broker that acknowledges a record with acks=all, if there is one."""
    return next((node for node in view.askable(cluster) if accepts(node, topic, partition)), None)
