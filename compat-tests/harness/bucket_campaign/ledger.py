"""The batches that have reached the bucket. The ledger reads the store itself, and forgets no object that it saw."""

import re
from collections import defaultdict

from harness import tiering
from harness.stores.s3 import S3
from harness.wire.raw import batches

#: The name of a topic, and the index of a partition.
Partition = tuple[str, int]
_MANIFEST = re.compile(r"(?P<stem>.*/(?P<topic>[a-z0-9]+)-[\w-]{22}/(?P<index>\d+)/[^/]+)\.rsm-manifest")


class Ledger:
    """The promise of one prefix of the bucket. A segment has reached the bucket once it has a manifest."""

    def __init__(self, store: S3, prefix: str):
        self.store = store
        self.prefix = prefix
        #: The bytes of each batch, by its base offset.
        self.batches: dict[Partition, dict[int, bytes]] = defaultdict(dict)
        #: Records before these offsets may be gone.
        self.released: dict[Partition, int] = defaultdict(int)
        self._manifests: set[str] = set()

    def read_bucket(self) -> None:
        """Notes the new segments. Fails if one has other records than an earlier segment at the same offsets."""
        for name in sorted(self.store.names(f"{self.prefix}/") - self._manifests):
            if not (match := _MANIFEST.fullmatch(name)):
                continue
            self._manifests.add(name)
            partition = match["topic"], int(match["index"])
            for batch in batches(self.store.get(f"{match['stem']}.log") or b""):
                assert batch.crc_holds, f"damaged: offset {batch.base_offset} of {name}"
                known = self.batches[partition].setdefault(batch.base_offset, batch.data)
                assert known == batch.data, f"replaced: offset {batch.base_offset} by {name}"

    def release(self, partition: Partition, below: int) -> None:
        """Notes that retention or a client may delete the records before this offset."""
        self.released[partition] = max(self.released[partition], below)

    def promised(self, partition: Partition) -> dict[int, bytes]:
        """Returns the batches that a cluster must serve."""
        return {base: data for base, data in self.batches[partition].items() if base >= self.released[partition]}

    def check(self, partition: Partition, fetch) -> None:
        """Checks all promised batches. `fetch` gets an offset, and returns the partition of a response with records, or
        with the error OFFSET_OUT_OF_RANGE."""
        served: dict[int, bytes] = {}
        for base, data in sorted(self.promised(partition).items()):
            if base not in served:
                answer = fetch(base)
                assert answer["ErrorCode"] != tiering.OFFSET_OUT_OF_RANGE, f"lost: offset {base} of {partition}"
                served = {batch.base_offset: batch.data for batch in batches(answer["Records"])}
            assert served.get(base) == data, f"lost: {partition} has another record at offset {base}"
