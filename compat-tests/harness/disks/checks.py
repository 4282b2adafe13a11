"""Waits until a cluster has recovered, its replicas' files agree, and consumers get all records."""

from collections.abc import Callable

from harness.disks import logs
from harness.disks.client import Client, Reading
from harness.disks.logs import Partition
from harness.disks.machines import Machines
from harness.tiering import METADATA_TOPIC
from harness.wire.share import STATE_TOPIC

INTERNAL = {"__consumer_offsets", "__transaction_state", STATE_TOPIC}


def _until_none(machines: Machines, what: str, objection: Callable[[], str | None]) -> None:
    """Waits until `objection` reports no problem. On a timeout, the error quotes the last one."""
    last = None

    def gone() -> bool:
        nonlocal last
        last = objection()
        return last is None

    try:
        machines.until(what, gone)
    except AssertionError as error:
        raise AssertionError(f"{error}; {last}") from None


def until_in_sync(machines: Machines, client: Client, topics: set[str]) -> list[Partition]:
    """Waits until every broker has exactly these topics, with all replicas in sync. Returns all partitions, also those
    of the internal topics."""
    partitions: list[Partition] = []

    def objection() -> str | None:
        for node in machines.brokers:
            view = client.partitions(node)
            if view is None:
                return f"{node} does not answer"
            if (known := {topic for topic, _ in view} - INTERNAL - {METADATA_TOPIC}) != topics:
                return f"{node} lacks the topics {sorted(topics - known)}, and should not have {sorted(known - topics)}"
            for partition, state in view.items():
                if state["LeaderId"] < 0 or set(state["IsrNodes"]) != set(state["ReplicaNodes"]):
                    return f"{node} has {partition} with leader {state['LeaderId']}, in sync {state['IsrNodes']}"
            partitions[:] = view
        return None

    _until_none(machines, "all topics and replicas", objection)
    return partitions


def until_agreed(
    machines: Machines, partition: Partition, compacted: bool = False, holders: Callable | None = None
) -> int:
    """Waits until the files of all brokers agree about a partition, and returns its log end offset. If not all brokers
    have a replica, `holders` gets the partition and returns those that do."""
    found: dict[int, logs.Log] = {}

    def objection() -> str | None:
        found.clear()
        for node in holders(partition) if holders else machines.brokers:
            try:
                found[node.number] = logs.read(node.segments(*partition))
            except (FileNotFoundError, AssertionError) as error:  # the node may be changing the files
                return f"{node}: {error}"
        return logs.disagreement(found, compacted)

    _until_none(machines, f"the replicas of {partition} to agree", objection)
    return next(iter(found.values())).end


def read_to(machines: Machines, client: Client, partition: Partition, end: int, committed: bool = False) -> Reading:
    """Reads a partition when its high watermark has reached `end`. With `committed`, all transactions must end, too."""

    def attempt() -> Reading | None:
        reading = client.read(partition, committed)
        return reading if reading and reading.end >= end else None

    return machines.until(f"consumers of {partition} to reach offset {end}, without an open transaction", attempt)
