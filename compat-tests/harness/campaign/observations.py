"""Adds the contents of a cluster and its bucket to a history. The only check here is that the replicas agree."""

import re

from harness.campaign.operations import id_of
from harness.checks import replicas
from harness.checks.history import History, Served, Stored
from harness.disks import checks
from harness.disks.client import Client, Reading
from harness.disks.logs import CONTROL, Partition, records
from harness.disks.machines import Machines
from harness.stores.s3 import S3
from harness.wire.share import STATE_TOPIC

#: The name of each object of a segment.
SEGMENT = re.compile(r"(?P<stem>.*/(?P<topic>[^/]+)-[\w-]{22}/(?P<index>\d+)/[^/]+)\.(?P<suffix>[\w-]+)$")


class Bucket:
    """Reads one prefix of a store directly, without asking a broker."""

    def __init__(self, store: S3, prefix: str):
        self.store = store
        self._prefix = prefix
        self._manifests: set[str] = set()

    def observe(self, history: History) -> None:
        """Adds the new segments of the archived partitions. A segment has reached the bucket once it has a manifest."""
        for name in sorted(self.store.names(f"{self._prefix}/") - self._manifests):
            if (match := SEGMENT.match(name)) and match["suffix"] == "rsm-manifest":
                self._manifests.add(name)
                if (partition := (match["topic"], int(match["index"]))) in history.archived:
                    history.archived[partition].update(replicas.stored(self.store.get(f"{match['stem']}.log") or b""))


def served(reading: Reading) -> Served:
    """Returns a consumer's view in the terms of the history. A foreign record gets the producer -1."""
    found = []
    for batch in reading.batches:
        own = [] if batch.attributes & CONTROL else records(batch)
        ids = tuple((record.offset, *(id_of(record.value) or (-1, record.offset))) for record in own)
        last = batch.base_offset + batch.last_offset_delta
        found.append(Stored(batch.base_offset, last, replicas.digest_of(batch.data), ids))
    keys = {record.offset: record.key for batch in reading.batches for record in records(batch)}
    return Served(reading.start, found, keys, reading.aborted)


def until_agreed(cluster: Machines, client: Client, history: History, partitions: list[Partition]) -> dict:
    """Waits until the files of all replicas agree. Returns the log end offset of each partition."""
    is_compacted = lambda partition: partition[0] in checks.INTERNAL - {STATE_TOPIC} or partition in history.compacted

    def holders(partition: Partition) -> list:
        """The balancer may move the partition meanwhile."""
        if len(cluster.brokers) == 1:
            return cluster.brokers
        states = cluster.until("metadata", lambda: client.partitions(cluster.brokers[0], partition[0]))
        return [cluster.nodes[number] for number in states[partition]["ReplicaNodes"]]

    return {one: checks.until_agreed(cluster, one, is_compacted(one), holders) for one in partitions}


def consume(cluster: Machines, client: Client, history: History, ends: dict[Partition, int], committed: bool) -> None:
    """Reads each partition of the history, once its high watermark has reached its entry in `ends`. With `committed`,
    all transactions must end, and the offsets of the groups are fetched, too."""
    for partition in sorted(history.sent.keys() | history.archived.keys()):
        is_committed = committed and partition in history.sent
        reading = checks.read_to(cluster, client, partition, ends.get(partition, 0), is_committed)
        history.served[partition] = served(reading)
    history.fetched_offsets = {key: client.committed_offset(*key) for key in history.offsets} if committed else {}
