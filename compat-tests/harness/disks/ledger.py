"""The clients' own records of what they sent and what was acknowledged, and the rules that judge a cluster by them.

This module uses no files, sockets or clock.
"""

from collections.abc import Iterator
from dataclasses import dataclass, field

from harness.checks.history import Anomaly
from harness.disks.client import Reading
from harness.disks.logs import Partition

#: Retention must keep this many of the newest records. They take less than half of `retention.bytes`.
RETAINED = 10


@dataclass
class Sent:
    """A record that a client sent. It has an offset when it is acknowledged."""

    key: bytes | None = None
    offset: int | None = None
    #: The outcome of its transaction: True for a commit. None without a transaction, or before the outcome is known.
    committed: bool | None = None
    #: False if the promise allows its loss.
    promised: bool = True


@dataclass
class Ledger:
    """The history of one set of topics. Each value is sent only once."""

    sent: dict[Partition, dict[bytes, Sent]] = field(default_factory=dict)
    compacted: set[Partition] = field(default_factory=set)
    retained: set[Partition] = field(default_factory=set)
    #: The last acknowledged offset of each group, or -1.
    offsets: dict[str, int] = field(default_factory=dict)
    topics: set[str] = field(default_factory=set)

    def anomalies(self, partition: Partition, reading: Reading) -> Iterator[Anomaly]:
        """Compares a partition as consumers see it with the records that were sent to it."""
        sent, seen = self.sent[partition], {}
        found = lambda kind, value, text: Anomaly(kind, partition[1], f"{partition[0]}: {value.strip()!r} {text}")
        for offset, key, value, *_ in reading.records:
            one = sent.get(value)
            if one is None or one.key != key:
                yield found("phantom", value or b"", f"is at offset {offset}, but was not sent")
            elif value in seen:
                yield found("duplicated", value, f"is at the offsets {seen[value]} and {offset}")
            elif one.promised and one.offset not in (None, offset):
                yield found("misplaced", value, f"is at offset {offset}, but was acknowledged at {one.offset}")
            elif reading.aborted is not None and one.committed is True and offset in reading.aborted:
                yield found("hidden", value, f"at offset {offset} was committed, but consumers skip it")
            elif reading.aborted is not None and one.committed is False and offset not in reading.aborted:
                yield found("aborted", value, f"at offset {offset} was aborted, but consumers get it")
            seen[value] = offset
        for value in self.missing(partition, reading):
            if sent[value].promised:
                yield found("lost", value, f"was acknowledged at offset {sent[value].offset}")

    def missing(self, partition: Partition, reading: Reading) -> list[bytes]:
        """Returns the acknowledged values that are gone, except those that retention or compaction may remove."""
        acknowledged = {value: one for value, one in self.sent[partition].items() if one.offset is not None}
        end = max((one.offset + 1 for one in acknowledged.values()), default=0)
        start = min(reading.start, end - RETAINED) if partition in self.retained else 0
        newest = {record.key: record.offset for record in reading.records} if partition in self.compacted else {}
        there = {record.value for record in reading.records}
        return [
            value
            for value, one in acknowledged.items()
            if value not in there and one.offset >= start and newest.get(one.key, -1) <= one.offset
        ]

    def offset_anomalies(self, stored: dict[str, int]) -> Iterator[Anomaly]:
        """Compares the offsets that the coordinators return with the acknowledged ones."""
        for group, offset in self.offsets.items():
            if stored[group] != offset:
                yield Anomaly("offset", None, f"group {group} committed {offset}, but has {stored[group]}")

    def lines(self) -> list[str]:
        """Returns the whole history, with one line for each record."""
        records = [f"{to} {value.strip()!r} {one}" for to, sent in self.sent.items() for value, one in sent.items()]
        return [f"topics {sorted(self.topics)}", f"offsets {self.offsets}", *records]

    def promise_only(self, kept: dict[Partition, set[bytes]]) -> None:
        """Allows the loss of all records except those in `kept`. Offsets then have no promise."""
        self.offsets.clear()
        for partition, sent in self.sent.items():
            for value, one in sent.items():
                one.promised = value in kept.get(partition, ())
