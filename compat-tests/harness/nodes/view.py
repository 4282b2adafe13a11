"""Queries each node for its view of the cluster: leaders, in-sync replicas, the active controller."""

import time
from dataclasses import dataclass

from harness import settings
from harness.nodes.cluster import Cluster, Node
from harness.waiting import until
from harness.wire.connection import Connection, Writer

METADATA, FIND_COORDINATOR, CREATE_TOPICS, DESCRIBE_CONFIGS, INCREMENTAL_ALTER_CONFIGS, DESCRIBE_QUORUM = (
    3,
    10,
    19,
    32,
    44,
    55,
)
#: Resource types of configs.
TOPIC_CONFIGS, BROKER_CONFIGS = 2, 4
TOPIC_ALREADY_EXISTS = 36
UNREGISTER_BROKER = 64
LIST_TRANSACTIONS, COORDINATOR_LOAD_IN_PROGRESS = 66, 14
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
    directories: dict[int, bytes]


def askable(cluster: Cluster, but: tuple[int, ...] = ()) -> list[Node]:
    """Returns the brokers that can respond."""
    return [n for n in cluster.brokers if n.alive() and not n.paused and n.number not in but]


def partitions_by(node: Node, topic: str, timeout: float = SILENCE) -> dict[int, Partition]:
    """Returns the topic's partitions from one broker's metadata. Empty if the broker does not respond or does not know
    the topic."""
    try:
        with Connection(node, timeout) as connection:
            answer = connection.call(METADATA, 7, Writer().i32(1).string(topic).i8(0).data)
    except (OSError, AssertionError):
        return {}
    answer.i32()
    for _ in range(answer.i32()):
        answer.i32(), answer.string(), answer.i32(), answer.string()
    answer.string(), answer.i32(), answer.i32(), answer.i16(), answer.string(), answer.i8()
    found = {}
    for _ in range(answer.i32()):
        _, index, leader, epoch = answer.i16(), answer.i32(), answer.i32(), answer.i32()
        replicas, isr, _ = (tuple(answer.i32() for _ in range(answer.i32())) for _ in range(3))
        found[index] = Partition(index, leader, epoch, replicas, isr)
    return found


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
    body = Writer().i32(1).i8(kind).string(name).i32(1).string(key).i8(0)
    with Connection(node) as connection:
        answer = connection.call(DESCRIBE_CONFIGS, 1, body.data)
    assert (answer.i32(), answer.i32(), answer.i16()) == (0, 1, 0)
    answer.string(), answer.i8(), answer.string()
    return answer.string() if answer.i32() == 1 and answer.string() == key else None


def configure(node, kind: int, name: str, config: dict[str, str | None], timeout: float = settings.PATIENCE) -> None:
    """Sets configs through this broker. None removes a config. Configs of a broker must be set through that broker."""
    set_it, take_back = 0, 1
    body = Writer().i32(1).i8(kind).string(name).i32(len(config))
    for key, value in config.items():
        body.string(key).i8(take_back if value is None else set_it).string(value)
    with Connection(node, timeout) as connection:
        answer = connection.call(INCREMENTAL_ALTER_CONFIGS, 0, body.i8(0).data)
    assert (answer.i32(), answer.i32(), answer.i16()) == (0, 1, 0), answer.string()


def quorum(node: Node, timeout: float = 2) -> Quorum | None:
    """Returns the quorum as this broker reports it, or None without a response."""
    body = Writer().uvarint(2).compact_string("__cluster_metadata").uvarint(2).i32(0).tags().tags().tags()
    try:
        with Connection(node, timeout) as connection:
            answer = connection.call(DESCRIBE_QUORUM, 2, body.data, header=2, response_header=1)
    except (OSError, AssertionError):
        return None
    error, _ = answer.i16(), answer.compact_string()
    if error != 0 or answer.compact_count() != 1:
        return None
    answer.compact_string(), answer.compact_count()
    _, error, _, leader, epoch, high = (
        answer.i32(),
        answer.i16(),
        answer.compact_string(),
        answer.i32(),
        answer.i32(),
        answer.i64(),
    )
    if error != 0:
        return None

    fetched = {}

    def replicas() -> tuple[dict[int, int], dict[int, bytes]]:
        ends, directories = {}, {}
        for _ in range(answer.compact_count()):
            number, directory, end, at, _caught_up = (
                answer.i32(),
                answer.take(16),
                answer.i64(),
                answer.i64(),
                answer.i64(),
            )
            ends[number], directories[number], fetched[number] = end, directory, at
            answer.tags()
        return ends, directories

    (voters, directories), (observers, _) = replicas(), replicas()
    return Quorum(leader, epoch, high, voters, observers, fetched, directories)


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
                answer = connection.call(FIND_COORDINATOR, 1, Writer().string(group).i8(0).data)
        except (OSError, AssertionError):
            continue
        answer.i32()
        if answer.i16() == 0:
            answer.string()
            return answer.i32()
    return None


def transactions(node) -> dict[str, str]:
    """Returns the state of each transactional id. Empty while the coordinator loads its log."""
    with Connection(node) as connection:
        answer = connection.call(
            LIST_TRANSACTIONS, 0, Writer().uvarint(1).uvarint(1).tags().data, header=2, response_header=1
        )
    answer.i32()
    found = {}
    if answer.i16() == COORDINATOR_LOAD_IN_PROGRESS:
        return found
    assert answer.compact_count() == 0, "no unknown filters"
    for _ in range(answer.compact_count()):
        name, _, found[name] = answer.compact_string(), answer.i64(), answer.compact_string()
        answer.tags()
    return found


def metadata_outage(cluster: Cluster, lost: int | None, began: float, name: str, patience: float = 60) -> float:
    """Returns the seconds from `began` until a topic with this name can be created through any broker except the lost
    one."""
    body = Writer().i32(1).string(name).i32(1).i16(1).i32(0).i32(0).i32(1000).i8(0).data
    while time.monotonic() - began < patience:
        for node in askable(cluster, but=(lost,)):
            try:
                with Connection(node, 2) as connection:
                    answer = connection.call(CREATE_TOPICS, 2, body)
            except (OSError, AssertionError):
                continue
            answer.i32(), answer.i32(), answer.string()
            if answer.i16() in (0, TOPIC_ALREADY_EXISTS):
                return time.monotonic() - began
        time.sleep(0.01)
    return float("inf")


def unregister(via, number: int) -> int:
    """Sends the request of `kafka-cluster.sh unregister` and returns the error code."""
    with Connection(via) as connection:
        answer = connection.call(UNREGISTER_BROKER, 0, Writer().i32(number).tags().data, header=2, response_header=1)
    answer.i32()
    return answer.i16()
