"""Waits until a cluster has recovered, and judges it by its files and by what consumers get."""

from collections import Counter
from collections.abc import Callable

from harness.checks.history import Anomaly
from harness.disks import logs
from harness.disks.client import Client, Reading, Refused
from harness.disks.load import Load, Producer
from harness.disks.logs import Partition
from harness.disks.machines import Machines
from harness.disks.queue import text
from harness.tiering import EARLIEST_LOCAL, METADATA_TOPIC
from harness.wire.share import STATE_TOPIC

INTERNAL = {"__consumer_offsets", "__transaction_state", STATE_TOPIC}


def _until_none(machines: Machines, what: str, objection: Callable[[], str | None]) -> None:
    """Waits until there is no objection. The error quotes the last one."""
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


def until_agreed(machines: Machines, partition: Partition, compacted: bool = False) -> int:
    """Waits until the files of all brokers agree about a partition. Returns its log end offset."""
    found: dict[int, logs.Log] = {}

    def objection() -> str | None:
        for node in machines.brokers:
            try:
                found[node.number] = logs.read(node.segments(*partition))
            except (FileNotFoundError, AssertionError) as error:  # the node may be changing the files
                return f"{node}: {error}"
        return logs.disagreement(found, compacted)

    _until_none(machines, f"the replicas of {partition} to agree", objection)
    return found[machines.brokers[0].number].end


def read_to(machines: Machines, client: Client, partition: Partition, end: int, committed: bool = False) -> Reading:
    """Reads a partition when its high watermark has reached `end`. With `committed`, all transactions must end, too."""

    def attempt() -> Reading | None:
        reading = client.read(partition, committed)
        return reading if reading and reading.end >= end else None

    return machines.until(f"consumers of {partition} to reach offset {end}, without an open transaction", attempt)


def anomalies(machines: Machines, client: Client, load: Load, lossy: bool, figures: Counter) -> list[Anomaly]:
    """Checks a cluster whose load has finished. After a `lossy` fault, brokers may refuse producers, and transactions
    may stay open. Raises an AssertionError if the cluster does not recover, or its replicas differ."""
    ledger = load.ledger
    errors = [error for error in load.errors if not (lossy and isinstance(error, Refused))]
    found = [Anomaly("failed", None, repr(error)) for error in errors]
    committed = not (lossy or errors)
    for partition in until_in_sync(machines, client, ledger.topics):
        compacted = partition[0] in INTERNAL - {STATE_TOPIC} or partition in ledger.compacted
        end = until_agreed(machines, partition, compacted)
        if partition in ledger.sent:
            reading = read_to(machines, client, partition, end, committed)
            found += ledger.anomalies(partition, reading)
            if machines.is_tiered:
                local_start = client.list_offset(partition, EARLIEST_LOCAL)
                figures["remote records"] += sum(record.offset < local_start for record in reading.records)
            if lossy:
                figures["records gone that no disk had"] += len(ledger.missing(partition, reading))
    if not errors:
        found += ledger.offset_anomalies(
            {group: client.committed_offset(group, load.consumed) for group in ledger.offsets}
        )
    return found


def queue_anomalies(machines: Machines, client: Client, load: Load) -> list[Anomaly]:
    """Finishes all records of the share group, and judges its history. The load must have finished."""
    queue, producer = load.queue, Producer(client, load.ledger)
    for partition in queue.partitions:
        # Records that return by mistake come before this one.
        producer.send(partition, 1)
        queue.history.produced |= {text(value) for value in load.ledger.sent[partition]}
    try:
        machines.until("the end of the share group's work", lambda: queue.drain(client))
    except AssertionError as error:
        return [*queue.history.anomalies(), Anomaly("stuck", None, str(error))]
    return queue.history.anomalies()
