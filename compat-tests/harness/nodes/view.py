"""Queries each node for its view of the cluster: leaders, in-sync replicas, the active controller."""

import time
from dataclasses import dataclass

from harness import settings
from harness.nodes.cluster import Cluster, Node
from harness.waiting import until
from harness.wire import requests
from harness.wire.connection import Connection, Place

#: Resource types of configs.
TOPIC_CONFIGS, BROKER_CONFIGS = 2, 4
COORDINATOR_LOAD_IN_PROGRESS, TOPIC_ALREADY_EXISTS = 14, 36
#: The timeout in seconds for Metadata and FindCoordinator. Beyond it, the broker counts as unreachable.
SILENCE = 30


@dataclass(frozen=True)
class Partition:
    """A partition in a broker's metadata."""

    index: int
    leader: int
    epoch: int
    replicas: tuple[int, ...]
    isr: tuple[int, ...]


@dataclass(frozen=True)
class Quorum:
    """The quorum as its leader describes it: the log end offset and the last fetch of each voter and observer."""

    leader: int
    epoch: int
    high_watermark: int
    voters: dict[int, int]
    observers: dict[int, int]
    fetched: dict[int, int]
    #: The directory ids of the voters by node. They are zero for static voters.
    directories: dict[int, str]


def askable(cluster: Cluster, but: tuple[int, ...] = ()) -> list[Node]:
    """Returns the brokers that can respond."""
    return [n for n in cluster.brokers if n.alive() and not n.paused and n.number not in but]


def partitions_by(node: Node, topic: str, timeout: float = SILENCE) -> dict[int, Partition]:
    """Returns the topic's partitions from one broker's metadata. Empty if the broker does not respond or does not know
    the topic."""
    try:
        with Connection(node, timeout) as connection:
            answer = connection.ask(*requests.metadata(7, topic))
    except OSError, AssertionError:
        return {}
    return {
        p["PartitionIndex"]: Partition(
            p["PartitionIndex"], p["LeaderId"], p["LeaderEpoch"], tuple(p["ReplicaNodes"]), tuple(p["IsrNodes"])
        )
        for p in answer["Topics"][0]["Partitions"]
    }


def partitions(cluster: Cluster, topic: str, but: tuple[int, ...] = ()) -> dict[int, Partition]:
    """Returns the newest state of the topic's partitions on any broker, by leader epoch."""
    newest: dict[int, Partition] = {}
    for node in askable(cluster, but):
        for index, seen in partitions_by(node, topic).items():
            if index not in newest or seen.epoch > newest[index].epoch:
                newest[index] = seen
    return newest


def whole(cluster: Cluster, topic: str, count: int) -> bool:
    """True if all running brokers agree that each partition has a leader and all its replicas are in sync."""
    views = [partitions_by(node, topic) for node in askable(cluster)]
    return all(
        len(view) == count and all(p.leader >= 0 and set(p.isr) == set(p.replicas) for p in view.values())
        for view in views
    ) and all(view == views[0] or _same(view, views[0]) for view in views)


def _same(one: dict[int, Partition], other: dict[int, Partition]) -> bool:
    return {(p.index, p.leader, p.epoch) for p in one.values()} == {
        (p.index, p.leader, p.epoch) for p in other.values()
    }


def until_whole(cluster: Cluster, topic: str, count: int, patience: float = 2 * settings.PATIENCE) -> None:
    """Waits for `whole`."""
    until(f"all replicas of {topic} to be in sync", lambda: whole(cluster, topic, count), patience)


def config_by(node: Node, kind: int, name: str, key: str) -> str | None:
    """Returns the value of a config on one broker, or None."""
    with Connection(node) as connection:
        answer = connection.ask(*requests.describe_configs(1, kind, name, [key]))
    [result] = answer["Results"]
    assert (answer["ThrottleTimeMs"], result["ErrorCode"]) == (0, 0), result
    return result["Configs"][0]["Value"] if [one["Name"] for one in result["Configs"]] == [key] else None


def configure(node, kind: int, name: str, config: dict[str, str | None], timeout: float = settings.PATIENCE) -> None:
    """Sets configs through this broker. None removes a config. Configs of a broker must be set through that broker."""
    with Connection(node, timeout) as connection:
        answer = connection.ask(*requests.alter_configs(kind, name, config))
    [result] = answer["Responses"]
    assert (answer["ThrottleTimeMs"], result["ErrorCode"]) == (0, 0), result


def quorum(node: Node, timeout: float = 2) -> Quorum | None:
    """Returns the quorum as this broker reports it, or None without a response."""
    topics = [{"TopicName": "__cluster_metadata", "Partitions": [{"PartitionIndex": 0}]}]
    # Version 2, which has directory ids, came with Kafka 3.9.
    version = 1 if getattr(node, "version", "").startswith("3.7.") else 2
    try:
        with Connection(node, timeout) as connection:
            answer = connection.ask("DescribeQuorum", version, {"Topics": topics})
    except OSError, AssertionError:
        return None
    if answer["ErrorCode"] or len(answer["Topics"]) != 1:
        return None
    [log] = answer["Topics"][0]["Partitions"]
    if log["ErrorCode"]:
        return None
    voters, observers = log["CurrentVoters"], log["Observers"]
    by_node = lambda replicas, field: {replica["ReplicaId"]: replica[field] for replica in replicas}
    return Quorum(
        log["LeaderId"],
        log["LeaderEpoch"],
        log["HighWatermark"],
        by_node(voters, "LogEndOffset"),
        by_node(observers, "LogEndOffset"),
        by_node(voters + observers, "LastFetchTimestamp"),
        by_node(voters, "ReplicaDirectoryId") if version > 1 else {},
    )


def quorum_of(controller: Node, timeout: float = 2) -> Quorum | None:
    """Returns the quorum if this controller reports that it is the active one."""
    return quorum(Place(controller.host, controller.controller_port, controller.cluster.controller_auth), timeout)


def newest_quorum(cluster: Cluster, but: tuple[int, ...] = ()) -> Quorum | None:
    """Returns the quorum with the highest epoch that any broker reports with a leader."""
    seen = [q for q in (quorum(node) for node in askable(cluster, but)) if q is not None and q.leader >= 0]
    return max(seen, key=lambda q: q.epoch) if seen else None


def active_controller(cluster: Cluster, but: tuple[int, ...] = ()) -> int | None:
    """Returns the node that leads the quorum."""
    seen = newest_quorum(cluster, but)
    return seen.leader if seen else None


def coordinator(cluster: Cluster, group: str) -> int | None:
    """Returns the broker that coordinates a group."""
    for node in askable(cluster):
        try:
            with Connection(node, SILENCE) as connection:
                answer = connection.ask("FindCoordinator", 1, {"Key": group})
        except OSError, AssertionError:
            continue
        if answer["ErrorCode"] == 0:
            return answer["NodeId"]
    return None


def transactions(node) -> dict[str, str]:
    """Returns the state of each transactional id. Empty while the coordinator loads its log."""
    with Connection(node) as connection:
        answer = connection.ask("ListTransactions", 0)
    if answer["ErrorCode"] == COORDINATOR_LOAD_IN_PROGRESS:
        return {}
    assert answer["UnknownStateFilters"] == []
    return {one["TransactionalId"]: one["TransactionState"] for one in answer["TransactionStates"]}


def metadata_outage(cluster: Cluster, lost: int | None, began: float, name: str, patience: float = 60) -> float:
    """Returns the seconds from `began` until a topic with this name can be created through any broker except the lost
    one."""
    body = {"Topics": [{"Name": name, "NumPartitions": 1, "ReplicationFactor": 1}], "timeoutMs": 1000}
    while time.monotonic() - began < patience:
        for node in askable(cluster, but=(lost,)):
            try:
                with Connection(node, 2) as connection:
                    answer = connection.ask("CreateTopics", 2, body)
            except OSError, AssertionError:
                continue
            if answer["Topics"][0]["ErrorCode"] in (0, TOPIC_ALREADY_EXISTS):
                return time.monotonic() - began
        time.sleep(0.01)
    return float("inf")


def unregister(via, number: int) -> int:
    """Sends the request of `kafka-cluster.sh unregister` and returns the error code."""
    with Connection(via) as connection:
        return connection.ask("UnregisterBroker", 0, {"BrokerId": number})["ErrorCode"]
