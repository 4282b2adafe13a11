"""Checks the balancer with Kafka's admin requests: replica placement, reassignments, throttles and copied bytes.

A partition is named by its topic and its index: `("orders", 0)`.
"""

import threading
import time
from collections import Counter

from harness.nodes import view
from harness.nodes.cluster import Cluster, Node
from harness.waiting import until
from harness.wire import requests
from harness.wire.connection import Connection

Name = tuple[str, int]
Layout = dict[Name, view.Partition]
#: The sources of configs that were set for one topic, for one broker, and for all brokers.
DYNAMIC = (1, 2, 3)
THROTTLE_KEYS = [
    *(f"{side}.replication.throttled.{kind}" for side in ("leader", "follower") for kind in ("rate", "replicas")),
    "replica.alter.log.dirs.io.max.bytes.per.second",
]
#: The time in seconds for which `stays_still` watches. A slow machine makes the check weaker, but cannot fail it.
QUIET = 1.5


def ask(node: Node, *request) -> dict:
    """Sends one request on a new connection, and returns the response."""
    with Connection(node, view.SILENCE) as connection:
        return connection.ask(*request)


def layout_by(node: Node) -> Layout:
    """Returns all partitions in one broker's metadata."""
    return {
        (topic["Name"], p["PartitionIndex"]): view.Partition(
            p["PartitionIndex"], p["LeaderId"], p["LeaderEpoch"], tuple(p["ReplicaNodes"]), tuple(sorted(p["IsrNodes"]))
        )
        for topic in ask(node, "Metadata", 7, {"Topics": None})["Topics"]
        for p in topic["Partitions"]
    }


def layout(cluster: Cluster) -> Layout:
    """Returns all partitions, as soon as the running brokers agree on them."""

    def agreed() -> list[Layout]:
        seen = [layout_by(node) for node in view.askable(cluster)]
        return seen if all(one == seen[0] for one in seen) else []

    return until("the same metadata on all brokers", agreed)[0]


def places(cluster: Cluster) -> dict[Name, set[int]]:
    """Returns the brokers of each partition."""
    return {name: set(partition.replicas) for name, partition in layout(cluster).items()}


def counts(cluster: Cluster) -> tuple[Counter, Counter]:
    """Returns the numbers of replicas and of leaders, by broker."""
    partitions = layout(cluster).values()
    return Counter(broker for p in partitions for broker in p.replicas), Counter(p.leader for p in partitions)


def moves(cluster: Cluster) -> dict[Name, dict]:
    """Returns the running reassignments, as ListPartitionReassignments describes them."""

    def listed() -> dict | None:
        answer = ask(view.askable(cluster)[0], "ListPartitionReassignments", 0, {"Topics": None})
        return None if answer["ErrorCode"] else answer

    topics = until("the list of reassignments", listed)["Topics"]
    return {(topic["Name"], p["PartitionIndex"]): p for topic in topics for p in topic["Partitions"]}


def log_dirs(node: Node) -> dict[str, dict]:
    """Returns a broker's log dirs by path, as DescribeLogDirs describes them."""
    return {one["LogDir"]: one for one in ask(node, "DescribeLogDirs", 5, {"Topics": None})["Results"]}


def sizes(log_dir: dict) -> dict[Name, int]:
    """Returns the bytes of each replica in one of `log_dirs`."""
    return {(t["Name"], p["PartitionIndex"]): p["PartitionSize"] for t in log_dir["Topics"] for p in t["Partitions"]}


def registered(cluster: Cluster) -> set[int]:
    """Returns the registered brokers, also the fenced ones."""
    answer = ask(view.askable(cluster)[0], "DescribeCluster", 2, {"IncludeFencedBrokers": True})
    return {broker["BrokerId"] for broker in answer["Brokers"]}


def throttles(cluster: Cluster) -> dict[tuple[str, str], str]:
    """Returns the throttles of all topics and running brokers, by the name of the resource and the key."""
    nodes = view.askable(cluster)
    resources = [(node, view.BROKER_CONFIGS, str(node.number)) for node in nodes]
    resources += [(nodes[0], view.TOPIC_CONFIGS, topic) for topic in {topic for topic, _ in layout_by(nodes[0])}]
    found = {}
    for node, kind, name in resources:
        [result] = ask(node, *requests.describe_configs(1, kind, name, THROTTLE_KEYS))["Results"]
        assert result["ErrorCode"] == 0, result
        found |= {(name, one["Name"]): one["Value"] for one in result["Configs"] if one["ConfigSource"] in DYNAMIC}
    return found


def until_no_throttle(cluster: Cluster) -> None:
    """Waits until no topic and no running broker has a throttle."""
    try:
        until("the end of all throttles", lambda: not throttles(cluster))
    except AssertionError as error:
        raise AssertionError(f"{error}; left: {throttles(cluster)}") from None


def until_even(cluster: Cluster, brokers: set[int]) -> None:
    """Waits until only these brokers have replicas, and all are in sync. Their numbers of replicas differ by at most
    one, and so do their numbers of leaders."""

    def is_even(numbers: Counter) -> bool:
        shares = [numbers[broker] for broker in brokers]
        return numbers.keys() <= brokers and max(shares) - min(shares) <= 1

    def is_done() -> bool:
        in_sync = all(set(p.isr) == set(p.replicas) for p in layout(cluster).values())
        return in_sync and all(map(is_even, counts(cluster))) and not moves(cluster)

    try:
        until(f"even shares of the brokers {brokers}", is_done)
    except AssertionError as error:
        raise AssertionError(f"{error}; replicas and leaders: {counts(cluster)}; moves: {moves(cluster)}") from None


def stays_still(cluster: Cluster) -> None:
    """Checks for a while that no replica and no leader moves."""
    now = lambda: {name: (p.leader, p.replicas) for name, p in layout(cluster).items()}
    before, end = now(), time.monotonic() + QUIET

    def is_over() -> bool:
        assert now() == before
        return time.monotonic() > end

    until("the end of the quiet time", is_over)


class Watch:
    """Reads the metadata of the running brokers again and again. Use it in a `with` statement."""

    def __init__(self, cluster: Cluster):
        self._cluster, self._before, self._over = cluster, places(cluster), threading.Event()
        self._thread = threading.Thread(target=self._run)
        #: Each replica that was added, as partition and broker. Replicas that left again are included.
        self.copies: set[tuple[Name, int]] = set()
        #: The smallest ISR that any partition had.
        self.fewest_in_sync = min(len(brokers) for brokers in self._before.values())

    def __enter__(self) -> Watch:
        self._thread.start()
        return self

    def __exit__(self, failure, *_) -> None:
        ran = self._thread.is_alive()
        self._over.set()
        self._thread.join()
        if not failure:
            assert ran, "the watch has ended early"
            self._note(layout(self._cluster))

    def _run(self) -> None:
        while not self._over.wait(0.05):
            for node in view.askable(self._cluster):
                try:
                    seen = layout_by(node)
                except OSError, AssertionError:
                    continue  # the broker starts or stops
                self._note(seen)

    def _note(self, seen: Layout) -> None:
        for name in seen.keys() & self._before.keys():
            self.copies = self.copies | {(name, broker) for broker in set(seen[name].replicas) - self._before[name]}
            self.fewest_in_sync = min(self.fewest_in_sync, len(seen[name].isr))
