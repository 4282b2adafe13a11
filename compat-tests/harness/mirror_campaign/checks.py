"""Judges the clusters by the applications' ledger and by the replicas' files. No check asks the mirror."""

import shutil

from harness.disks.ledger import Ledger
from harness.disks.logs import CONTROL, Partition, records
from harness.mirror_campaign.site import GROUPS, PARTITIONS, Site
from harness.wire.raw import Batch

_ABORT = b"\0\0\0\0"


def check_served(site: Site, ledger: Ledger) -> None:
    """Checks that consumers get exactly the ledger's records and offsets, and that no transaction is open."""
    found = []
    for partition in PARTITIONS:
        read = lambda: site.client.read(partition, committed=True)
        found += ledger.anomalies(partition, site.until_slowly(f"the end of all transactions of {partition}", read))
    found += ledger.offset_anomalies(site.offsets())
    assert not found, f"{site.name}: " + "\n".join(map(str, found))


def split_at_fork(theirs: list[Batch], copy: Site, partition: Partition) -> tuple[list[Batch], list[Batch]]:
    """Returns the source's copied batches, and its other ones. Checks that the copy has only added abort markers."""
    ours = copy.log(partition)
    count = next((at for at, (a, b) in enumerate(zip(theirs, ours)) if a != b), min(len(theirs), len(ours)))
    added = [one for batch in ours[count:] for one in records(batch) if not (one.flags & CONTROL and one.key == _ABORT)]
    assert not added, f"{partition} of {copy.name} is no prefix of the source: {added[0]}"
    return theirs[:count], theirs[count:]


def accept_loss(ledger: Ledger, partition: Partition, copied: list[Batch], seen_end: int) -> None:
    """Removes all that an emergency switch may lose from the ledger. Consumers of the copy have seen `seen_end`."""
    end = copied[-1].base_offset + copied[-1].count if copied else 0
    assert end >= seen_end, f"the copy of {partition} had reached {seen_end}, but ends at {end}"
    # Only one transaction is open at a time.
    last_marker = max((batch.base_offset for batch in copied if batch.attributes & CONTROL), default=-1)
    ledger.sent[partition] = {value: one for value, one in ledger.sent[partition].items() if one.offset < end}
    for one in ledger.sent[partition].values():
        one.committed = one.committed and one.offset < last_marker
    ledger.offsets[GROUPS[partition]] = min(ledger.offsets[GROUPS[partition]], end)


def accept_repeats(ledger: Ledger, offsets: dict[str, int], earliest: dict[str, int]) -> None:
    """Moves the ledger's groups back to `offsets`. Checks that none skips a record, or is before `earliest`."""
    for group, latest in ledger.offsets.items():
        allowed = range(earliest[group], latest + 1)
        assert offsets[group] in allowed, f"group {group} has offset {offsets[group]}, which is not in {allowed}"
    ledger.offsets |= offsets


def check_kept(site: Site, partition: Partition, removed: list[Batch]) -> None:
    """Checks that stray directories have all removed batches. Then deletes the directories, as an operator would."""
    strays = [path for node in site.brokers for path in node.data.glob("{}-{}.*-stray".format(*partition))]
    kept = b"".join(file.read_bytes() for stray in strays for file in stray.glob("*.log"))
    missing = [batch.base_offset for batch in removed if batch.data not in kept]
    assert not missing, f"{site.name} has not kept the batches {missing} of {partition} in {strays}"
    for stray in strays:
        shutil.rmtree(stray)
