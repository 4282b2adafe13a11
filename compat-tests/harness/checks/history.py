"""Finds anomalies in the history of a cluster under load. This module uses no files, sockets or clock.

A history has what the clients did and were told: the responses to producers, and the records and offsets that readers
and groups saw. Observations complete it afterwards: the files of the replicas, the partitions as a consumer reads them,
and the segments in the bucket. `anomalies` reports everything that breaks the guarantees of acks=all with idempotence:

* lost: an acknowledged record is missing in an in-sync replica or for a consumer, or an archived batch is not served
* misplaced: another record has the offset of an acknowledged one
* duplicated: one record has two offsets
* reordered: a producer's records in a partition are not in the order in which it sent them
* diverging: two replicas have different bytes at one offset, or different lengths
* corrupt: a batch has a wrong checksum, or its offsets are out of order
* unread, skipped, phantom: a reader did not reach the end, missed a record, or got a record that is not in the log
* hidden, aborted: a consumer skips a record of a committed transaction, or gets one of an aborted transaction
* offset: a coordinator returns another offset than the one that it acknowledged last
* replaced: the bucket has had two different batches at one offset
* back: a reader, a group's committed offset or the end of a log moved backwards
* failed: a producer got an error for a record, although it may retry for minutes
* stuck: a partition accepts no writes, a replica stays out of sync, or a record got no response

The client itself causes one kind of duplicate. It is accepted if `History.forgiven` has the reason. A leader can
write a batch, resign before all replicas have it, and respond with NOT_LEADER_OR_FOLLOWER. librdkafka sends the
batch again. If it gets OUT_OF_ORDER_SEQUENCE_NUMBER for a later batch in the meantime, it starts a new producer
epoch with these batches. No broker can recognize them then.

That error occurs if the next leader gets requests before it knows that it leads, and learns it between two batches
of one connection. tests/librdkafka/test_librdkafka_duplicates.py shows the steps. Kafka does this sometimes. Ottla
gives such a batch the error of the refused batch before it. The checks therefore accept duplicates after a `Gap`
that a Kafka broker reported and that is `explained`, and no others. `_sent_again` has the conditions for the log.
"""

from bisect import bisect_right
from collections import defaultdict
from dataclasses import dataclass, field, replace

#: A topic and the index of one of its partitions. A history of a single topic needs only the index.
Partition = tuple[str, int] | int
#: A producer and the number of one of its records. The record's value consists of these two.
RecordId = tuple[int, int]


@dataclass(frozen=True)
class Anomaly:
    """A broken guarantee."""

    kind: str
    partition: Partition | None
    detail: str

    def __str__(self) -> str:
        name = "{}-{}".format(*self.partition) if isinstance(self.partition, tuple) else self.partition
        return f"{self.kind}{'' if name is None else f' in partition {name}'}: {self.detail}"


@dataclass
class Acked:
    """An acknowledged record. The offset is -1 if the response did not have it. Times are in seconds."""

    producer: int
    partition: Partition
    number: int
    offset: int
    sent: float = 0.0
    at: float = 0.0
    #: The outcome of its transaction: True for a commit. None without a transaction, or before the outcome is known.
    committed: bool | None = None
    #: False if a failure was permitted to lose the record.
    promised: bool = True

    @property
    def id(self) -> RecordId:
        return self.producer, self.number


@dataclass(frozen=True)
class Origin:
    """The producer of a batch and its position, from the batch header. The timestamp of the first record is the time in
    ms when the client got that record. It stays the same when the record is sent again."""

    producer_id: int
    producer_epoch: int
    sequence: int
    leader_epoch: int
    timestamp: int

    def __str__(self) -> str:
        return (
            f"producer id {self.producer_id} epoch {self.producer_epoch} sequence {self.sequence}, "
            f"leader epoch {self.leader_epoch}, from {self.timestamp / 1000:.3f}"
        )


@dataclass(frozen=True)
class Gap:
    """A broker reported a missing batch before this one, and the client ended its producer epoch."""

    producer_id: int
    producer_epoch: int
    #: The sequence number of the batch's first record.
    sequence: int
    #: The previous error in that partition, by librdkafka's name, and the last sequence number of that batch.
    before: str
    before_last: int
    #: The broker that reported the gap, and the time in seconds since 1970.
    node: int
    at: float

    @property
    def explained(self) -> bool:
        """True if the client's log explains the gap. There are two explanations. A broker that did not lead refused an
        earlier batch, or the client canceled a batch before sending it, because of such a refusal or a new leader.

        If the earlier batch had been accepted, its response would be in the log. A broker that lost a producer's
        state reports a gap without a missing batch. librdkafka then fails permanently, which is a separate anomaly."""
        refused = self.before == "NOT_LEADER_FOR_PARTITION" and self.before_last < self.sequence
        return refused or (self.before == "_RETRY" and self.before_last > self.sequence)


@dataclass(frozen=True)
class Stored:
    """A batch in a replica's segments: its offsets, the numbers of its records by producer, and a digest of its
    bytes."""

    base: int
    last: int
    digest: str
    #: (offset, producer, number) of each record. Records of other producers are not listed.
    records: tuple[tuple[int, int, int], ...] = ()
    valid: bool = True
    origin: Origin | None = None


@dataclass(frozen=True)
class Served:
    """A partition as a consumer reads it, from its log start to its high watermark."""

    start: int
    batches: list[Stored]
    #: The key of the record at each offset.
    keys: dict[int, bytes | None] = field(default_factory=dict)
    #: The offsets that `read_committed` skips. None for `read_uncommitted`.
    aborted: set[int] | None = None


@dataclass
class History:
    """All events of a run, each list in the order of observation."""

    acked: list[Acked] = field(default_factory=list)
    #: (producer, partition, number, error)
    failed: list[tuple[int, int, int, str]] = field(default_factory=list)
    #: reader -> (partition, offset, producer, number)
    read: dict[str, list[tuple[int, int, int, int]]] = field(default_factory=dict)
    #: Readers whose client deadlocked. Only the records that they read are checked.
    locked_up: set[str] = field(default_factory=set)
    #: (group, partition, offset, "committed" or "resumed"): acknowledged commits, and offsets where members continued.
    commits: list[tuple[str, int, int, str]] = field(default_factory=list)
    #: (partition, end): the high watermarks that clients saw, in order.
    ends: list[tuple[int, int]] = field(default_factory=list)
    #: partition -> node -> batches in order, for all replicas that were in sync at the end.
    replicas: dict[int, dict[int, list[Stored]]] = field(default_factory=dict)
    #: The gaps that made clients end a producer epoch.
    gaps: list[Gap] = field(default_factory=list)
    #: The items of `gaps` after which a client may have written batches twice.
    forgiven: list[Gap] = field(default_factory=list)
    #: Conditions that never became true.
    stuck: list[tuple[int | None, str]] = field(default_factory=list)
    #: The key of each record that was sent, acknowledged or not. Consumers of these partitions may get no other record.
    sent: dict[Partition, dict[RecordId, bytes | None]] = field(default_factory=dict)
    #: The partitions in which a record may be gone if a later one has its key.
    compacted: set[Partition] = field(default_factory=set)
    #: The offsets before which retention or a client may have deleted records.
    released: dict[Partition, int] = field(default_factory=dict)
    #: (group, partition) -> the last acknowledged offset or -1, and the offset that the coordinator returns afterwards.
    offsets: dict[tuple[str, Partition], int] = field(default_factory=dict)
    fetched_offsets: dict[tuple[str, Partition], int] = field(default_factory=dict)
    served: dict[Partition, Served] = field(default_factory=dict)
    #: Every batch that was ever seen in the bucket. A batch stays here when its object is deleted.
    archived: dict[Partition, set[Stored]] = field(default_factory=dict)

    def release(self, partition: Partition, below: int) -> None:
        """Permits the deletion of the records before this offset."""
        self.released[partition] = max(self.released.get(partition, 0), below)

    def promise_only(self, kept: set[RecordId]) -> None:
        """Permits the loss of all committed offsets, and of all records except `kept` and those in the bucket."""
        self.offsets.clear()
        for one in self.acked:
            one.promised = one.id in kept

    def include(self, other: History, topic: str) -> None:
        """Adds the history of a single topic, as librdkafka's clients record it."""
        self.acked += [replace(one, partition=(topic, one.partition)) for one in other.acked]
        self.failed += [(producer, (topic, index), *rest) for producer, index, *rest in other.failed]
        self.read |= {who: [((topic, index), *rest) for index, *rest in seen] for who, seen in other.read.items()}
        self.commits += [(group, (topic, index), *rest) for group, index, *rest in other.commits]
        self.ends += [((topic, index), end) for index, end in other.ends]
        self.replicas |= {(topic, index): nodes for index, nodes in other.replicas.items()}
        self.locked_up |= other.locked_up
        self.forgiven += other.forgiven
        self.stuck += other.stuck


def anomalies(history: History) -> list[Anomaly]:
    """Returns all anomalies, most serious first, with at most ten of a kind per partition."""
    found = [Anomaly("stuck", partition, what) for partition, what in history.stuck]
    found += [Anomaly("failed", p, f"record {n} of producer {who}: {why}") for who, p, n, why in history.failed]
    by_partition = defaultdict(list)
    for acked in history.acked:
        by_partition[acked.partition].append(acked)
    for partition, nodes in sorted(history.replicas.items()):
        for node, batches in sorted(nodes.items()):
            where = f"node {node}"
            found += _corruption(partition, where, batches)
            found += _order(partition, where, batches, history.forgiven)
            found += _losses(partition, where, batches, by_partition[partition])
        found += _divergence(partition, nodes)
    for partition, served in sorted(history.served.items()):
        if partition in history.sent:
            found += _consuming(history, partition, served, by_partition[partition])
    for partition, batches in sorted(history.archived.items()):
        found += _archive(history, partition, batches)
    for (group, partition), offset in history.offsets.items():
        if (fetched := history.fetched_offsets.get((group, partition), offset)) != offset:
            found.append(Anomaly("offset", partition, f"group {group} committed {offset}, but has {fetched}"))
    for partition in sorted(set(by_partition) - set(history.replicas) - set(history.served)):
        found.append(Anomaly("lost", partition, "no replica exists"))
    for reader, records in sorted(history.read.items()):
        found += _reading(reader, records, history.replicas, reader in history.locked_up)
    found += _going_back(history)
    return _few(found)


def _few(found: list[Anomaly]) -> list[Anomaly]:
    seen, kept = defaultdict(int), []
    for anomaly in found:
        key = (anomaly.kind, anomaly.partition)
        seen[key] += 1
        if seen[key] <= 10:
            kept.append(anomaly)
    kept += [Anomaly(kind, p, f"and {n - 10} more") for (kind, p), n in seen.items() if n > 10]
    return kept


def _corruption(partition: int, where: str, batches: list[Stored]):
    after = None
    for batch in batches:
        if not batch.valid:
            yield Anomaly("corrupt", partition, f"{where}: the checksum of the batch at {batch.base} fails")
        if batch.last < batch.base or (after is not None and batch.base != after):
            yield Anomaly(
                "corrupt",
                partition,
                f"{where}: a batch of offsets {batch.base} to {batch.last} where {after} should follow",
            )
        after = batch.last + 1


def _sent_again(first: Stored, second: Stored, forgiven: list[Gap]) -> bool:
    """True if the log proves that the client wrote a batch twice, and not a broker. The whole batch must be there
    again, from the same producer, in a later producer epoch and under a later leader. One of the gaps must have
    ended its first epoch."""
    one, other = first.origin, second.origin
    if one is None or other is None or one.producer_id < 0:
        return False
    same = (one.producer_id, one.timestamp, len(first.records)) == (
        other.producer_id,
        other.timestamp,
        len(second.records),
    )
    later = one.producer_epoch < other.producer_epoch and one.leader_epoch < other.leader_epoch
    ended = any((gap.producer_id, gap.producer_epoch) == (one.producer_id, one.producer_epoch) for gap in forgiven)
    return same and later and ended


def _order(partition: int, where: str, batches: list[Stored], forgiven: list[Gap]):
    first: dict[tuple[int, int], tuple[int, Stored]] = {}
    highest: dict[int, tuple[int, int]] = {}
    for batch in batches:
        for offset, producer, number in batch.records:
            if (producer, number) in first:
                before, there = first[producer, number]
                if _sent_again(there, batch, forgiven):
                    continue
                what = f"record {number} of producer {producer} at {before} and {offset}"
                yield Anomaly("duplicated", partition, f"{where}: {what}: {_origin(there)}; {_origin(batch)}")
                continue
            first[producer, number] = offset, batch
            if producer in highest and number < highest[producer][0]:
                late, there = highest[producer]
                yield Anomaly(
                    "reordered",
                    partition,
                    f"{where}: record {number} of producer {producer} at {offset}, after {late} at {there}",
                )
            else:
                highest[producer] = (number, offset)


def _origin(batch: Stored) -> str:
    return f"batch {batch.base} to {batch.last} ({batch.origin or 'from an unknown producer'})"


def _losses(partition: int, where: str, batches: list[Stored], acked: list[Acked]):
    at = {offset: (producer, number) for batch in batches for offset, producer, number in batch.records}
    present = set(at.values())
    for one in acked:
        what = f"{where}: record {one.number} of producer {one.producer}"
        if (one.producer, one.number) not in present:
            yield Anomaly("lost", partition, f"{what}, acknowledged at offset {one.offset}")
        elif one.offset >= 0 and at.get(one.offset) != (one.producer, one.number):
            yield Anomaly(
                "misplaced", partition, f"{what} is not at {one.offset} as acknowledged: {at.get(one.offset)} is"
            )


def _consuming(history: History, partition: Partition, served: Served, acked: list[Acked]):
    """Compares a partition as a consumer reads it with the records that were sent to it."""
    where, sent = "a consumer", history.sent[partition]
    offset_of = {(producer, number): at for batch in served.batches for at, producer, number in batch.records}
    for record, offset in offset_of.items():
        if record not in sent or sent[record] != served.keys[offset]:
            yield Anomaly("phantom", partition, f"{where}: the record at {offset} was not sent")
    yield from _order(partition, where, served.batches, [])
    start = min(served.start, history.released.get(partition, 0))
    newest = {key: offset for offset, key in sorted(served.keys.items())} if partition in history.compacted else {}
    may_be_cleaned = lambda one: one.offset < start or newest.get(sent[one.id], -1) > one.offset
    due = [one for one in acked if one.promised and (one.id in offset_of or not may_be_cleaned(one))]
    yield from _losses(partition, where, served.batches, due)
    for one in acked if served.aborted is not None else []:
        if one.id in offset_of and one.committed == (offset_of[one.id] in served.aborted):
            kind, what = (
                ("hidden", "committed, but is skipped") if one.committed else ("aborted", "aborted, but is read")
            )
            yield Anomaly(kind, partition, f"{where}: record {one.number} of producer {one.producer} was {what}")


def _archive(history: History, partition: Partition, batches: set[Stored]):
    """Checks that a consumer gets each batch that has reached the bucket byte for byte, unless it was released."""
    served = {batch.base: batch.digest for batch in history.served[partition].batches}
    first: dict[int, str] = {}
    for batch in sorted(batches, key=lambda batch: batch.base):
        if not batch.valid:
            yield Anomaly("corrupt", partition, f"the bucket: the checksum of the batch at {batch.base} fails")
        elif first.setdefault(batch.base, batch.digest) != batch.digest:
            yield Anomaly("replaced", partition, f"the bucket has had two different batches at {batch.base}")
        elif batch.base >= history.released.get(partition, 0) and served.get(batch.base) != batch.digest:
            yield Anomaly("lost", partition, f"the batch at {batch.base} has reached the bucket, but is not served")


def _divergence(partition: int, nodes: dict[int, list[Stored]]):
    (model, expected), *others = sorted(nodes.items())
    for node, batches in others:
        for one, other in zip(expected, batches):
            if (one.base, one.last, one.digest) != (other.base, other.last, other.digest):
                what = f"nodes {model} and {node} differ at {one.base}" + (
                    f" and {other.base}" if other.base != one.base else ""
                )
                yield Anomaly("diverging", partition, what)
                break
        else:
            if len(expected) != len(batches):
                ends = [b[-1].last + 1 if b else 0 for b in (expected, batches)]
                yield Anomaly("diverging", partition, f"node {model} ends at {ends[0]}, node {node} at {ends[1]}")


def _reading(
    reader: str, records: list[tuple[int, int, int, int]], replicas: dict[int, dict[int, list[Stored]]], locked_up: bool
):
    """Checks that a reader saw every record in the log once and in order, and no others."""
    stored = {}
    for partition, nodes in replicas.items():
        batches = min(nodes.items())[1]
        stored[partition] = sorted(record for batch in batches for record in batch.records)
    seen = defaultdict(list)
    for partition, offset, producer, number in records:
        if seen[partition] and offset <= seen[partition][-1][0]:
            yield Anomaly("back", partition, f"{reader} was given offset {offset} after {seen[partition][-1][0]}")
            continue
        seen[partition].append((offset, producer, number))
    for partition, expected in sorted(stored.items()):
        got, there = seen[partition], set(expected)
        for record in got:
            if record not in there:
                yield Anomaly(
                    "phantom",
                    partition,
                    f"{reader} was given record {record[2]} of producer {record[1]} at {record[0]}: not in the log",
                )
        given, last = set(got), got[-1][0] if got else -1
        behind = bisect_right(expected, (last, 1 << 62, 1 << 62))
        for offset, producer, number in expected[:behind]:
            if (offset, producer, number) not in given:
                yield Anomaly(
                    "skipped", partition, f"{reader} was not given record {number} of producer {producer} at {offset}"
                )
        if behind < len(expected) and not locked_up:
            yield Anomaly(
                "unread", partition, f"{reader} came to offset {last}, the log's last record is at {expected[-1][0]}"
            )


def _going_back(history: History):
    highest: dict[tuple[str, int], int] = {}
    for group, partition, offset, how in history.commits:
        before = highest.get((group, partition), -1)
        if offset < before:
            yield Anomaly("back", partition, f"group {group} {how} at {offset} after it had committed {before}")
        elif how == "committed":
            highest[group, partition] = offset
    end: dict[int, int] = {}
    for partition, offset in history.ends:
        if offset < end.get(partition, -1):
            yield Anomaly("back", partition, f"the end of the log was seen at {end[partition]}, later at {offset}")
        end[partition] = max(offset, end.get(partition, -1))


# ---- availability


def outages(acked: list[Acked], start: float, end: float) -> dict[int, float]:
    """Returns the longest time in seconds without an acknowledgement for each partition. Only times that overlap
    [start, end] count.

    Such a time may begin before `start`. The part after `end` is not counted, because other events may cause it.
    """
    times = defaultdict(list)
    for one in acked:
        times[one.partition].append(one.at)
    longest = {}
    for partition, moments in times.items():
        moments.sort()
        first, last = max(bisect_right(moments, start) - 1, 0), min(bisect_right(moments, end), len(moments) - 1)
        gaps = [min(b, end) - a for a, b in zip(moments[first : last + 1], moments[first + 1 : last + 1])]
        if moments[-1] < end:
            gaps.append(end - moments[-1])
        longest[partition] = max(gaps, default=end - start)
    return longest


def quantile(values: list[float], q: float) -> float:
    """Returns the value below which the share `q` of the values lies. It is always one of the values."""
    return sorted(values)[min(int(q * len(values)), len(values) - 1)] if values else float("nan")
