"""Compares the files of a mirror's two clusters, and finds what an emergency cutover may lose."""

import shutil

from harness import settings
from harness.campaign import health
from harness.campaign.operations import Applications
from harness.checks.history import History
from harness.checks.replicas import partition_bytes
from harness.disks.logs import CONTROL, Partition, records
from harness.disks.machines import Machines
from harness.wire.raw import Batch, batches

_ABORT = b"\0\0\0\0"


def stored(cluster: Machines, partition: Partition) -> set[bytes]:
    """Returns the distinct logs of the running replicas. Empty while a segment is removed."""
    try:
        return {partition_bytes(node.data, *partition) for node in cluster.brokers if node.alive()}
    except FileNotFoundError:
        return set()


def log(cluster: Machines, partition: Partition) -> list[Batch]:
    """Waits until all running replicas have the same bytes, and returns their batches."""
    found: list[bytes] = []

    def differences() -> list[str]:
        found[:] = stored(cluster, partition)
        return [] if len(found) == 1 else [f"the replicas of {partition} differ"]

    health.until_well(cluster, "with equal replicas", differences, settings.PATIENCE)
    return batches(found[0])


def split(source: list[Batch], copy: list[Batch], partition: Partition) -> tuple[list[Batch], list[Batch]]:
    """Returns the source's batches that were mirrored, and those that were not. Checks that the mirror has added only
    abort markers."""
    count = next((at for at, (a, b) in enumerate(zip(source, copy)) if a != b), min(len(source), len(copy)))
    added = [one for batch in copy[count:] for one in records(batch) if not (one.flags & CONTROL and one.key == _ABORT)]
    assert not added, f"the copy of {partition} is no prefix of the source: {added[0]}"
    return source[:count], source[count:]


def accept_loss(history: History, partition: Partition, copied: list[Batch], seen_end: int) -> None:
    """Removes from the history all that an emergency cutover may lose. Consumers of the mirror topic have seen
    `seen_end`."""
    end = copied[-1].base_offset + copied[-1].count if copied else 0
    assert end >= seen_end, f"the copy of {partition} had reached {seen_end}, but ends at {end}"
    # Only one transaction is open at a time.
    last_marker = max((batch.base_offset for batch in copied if batch.attributes & CONTROL), default=-1)
    for one in history.acked:
        if one.partition == partition:
            one.committed = one.committed and one.offset < last_marker
            if one.offset >= end:
                del history.sent[partition][one.id]
    history.acked = [one for one in history.acked if one.id in history.sent[one.partition]]
    key = Applications.group_of(partition), partition
    history.offsets[key] = min(history.offsets[key], end)


def accept_repeats(history: History, offsets: dict, earliest: dict) -> None:
    """Moves the history's groups back to `offsets`. Checks that none skips a record, or is before `earliest`."""
    for key, latest in history.offsets.items():
        allowed = range(earliest[key], latest + 1)
        assert offsets[key] in allowed, f"group {key[0]} has offset {offsets[key]}, which is not in {allowed}"
    history.offsets |= offsets


def check_kept(cluster: Machines, partition: Partition, removed: list[Batch]) -> None:
    """Checks that stray directories have all removed batches. Then deletes the directories, as an operator would."""
    strays = [path for node in cluster.brokers for path in node.data.glob("{}-{}.*-stray".format(*partition))]
    kept = b"".join(file.read_bytes() for stray in strays for file in stray.glob("*.log"))
    missing = [batch.base_offset for batch in removed if batch.data not in kept]
    assert not missing, f"the former source has not kept the batches {missing} of {partition} in {strays}"
    for stray in strays:
        shutil.rmtree(stray)
