"""Shared code for tests of mixed clusters: the kinds and versions, their common release, and the check of a load."""

from harness import settings
from harness.checks.history import anomalies
from harness.clients.load import Load
from harness.clients.rdkafka import admin
from harness.nodes import view
from harness.nodes.cluster import Cluster
from harness.topics import collect, elect_preferred, forgive_kafkas_gaps, reassign, settled
from harness.waiting import until

#: (kind, version)
OTTLA, KAFKA_OLD, KAFKA_NEW = (
    ("ottla", ""),
    ("kafka", settings.KAFKA_TOOLS_VERSION),
    ("kafka", settings.KAFKA_BROKER_VERSION),
)
#: The newest release whose features all kinds and versions support.
RELEASE = "4.3-IV0"
#: The newest release that both Ottla and the newer Kafka support.
NEWEST = "4.4-IV2"
TOPIC = "numbers"

#: (the quorum's kind, the joining broker's kind)
PAIRS = [(OTTLA, KAFKA_OLD), (KAFKA_NEW, OTTLA)] if settings.TARGET == "ottla" else [(KAFKA_NEW, KAFKA_OLD)]


def named(value) -> str:
    """Returns the name of a kind in a test's id."""
    return "-".join(filter(None, value)) if isinstance(value, tuple) else value


def version(kind: tuple[str, str]) -> str:
    """Returns a version for Cluster, which needs one forevery kind."""
    return kind[1] or settings.KAFKA_BROKER_VERSION


def there(cluster: Cluster, brokers: set[int]) -> bool:
    """True if clients see exactly these brokers."""
    return set(admin(cluster.bootstrap, cluster.login).list_topics(timeout=settings.PATIENCE).brokers) == brokers


def start_joined(cluster: Cluster) -> None:
    """Starts a cluster that has got more brokers, and waits until clients see all of them."""
    for node in cluster.nodes.values():
        node.configure()
    cluster.start()
    until("the brokers to join", lambda: there(cluster, {node.number for node in cluster.brokers}))


def judge(cluster: Cluster, load: Load, partitions: int) -> None:
    """Checks the history of a load. Segments must be equal byte for byte. If a Kafka broker reported a gap to a client,
    that client may have written batches twice (see harness/checks/history.py)."""
    history = load.finish()
    forgive_kafkas_gaps(cluster, history)
    until("equal replicas", lambda: settled(cluster, TOPIC, partitions))
    history.replicas = collect(cluster, TOPIC, partitions)
    assert all(len(nodes) >= 2 for nodes in history.replicas.values()) and len(history.replicas) == partitions
    assert len(history.acked) > 500
    found = anomalies(history)
    assert not found, "\n".join([*map(str, found), *map(str, history.gaps), load.words()])


def rearrange(cluster: Cluster, topic: str, assignment: dict[int, list[int]]) -> None:
    """Reassigns partitions to other replicas or another order, and moves the leaders to the first ones."""
    reassign(cluster, topic, assignment)

    def arranged() -> bool:
        seen = view.partitions(cluster, topic)
        return all(
            p in seen and list(seen[p].replicas) == r and set(seen[p].isr) == set(r) for p, r in assignment.items()
        )

    until("the new replicas", arranged, 2 * settings.PATIENCE)
    elect_preferred(cluster)
    until(
        "the new leaders", lambda: all(view.partitions(cluster, topic)[p].leader == r[0] for p, r in assignment.items())
    )
