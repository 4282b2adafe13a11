"""Writes batches and remembers their bytes. Then compares responses and segments with them, byte for byte."""

import random
from collections import Counter
from collections.abc import Iterable
from dataclasses import dataclass, field

from harness.checks.replicas import partition_bytes
from harness.disks import bit_rot, checks
from harness.disks.client import OFFSET_OUT_OF_RANGE, RETRIABLE, TRANSACTION, Client
from harness.disks.logs import CONTROL, TRANSACTIONAL, Partition, records
from harness.disks.machines import Machines
from harness.nodes.cluster import Node
from harness.tiering import LATEST
from harness.wire import requests
from harness.wire.raw import Batch, batches, build_batch

#: The topics. Their names say how they are written.
PLAIN, COMPACTED, TRANSACTIONS = "plain", "compacted", "transactions"
KAFKA_STORAGE_ERROR = 56
#: The timestamp of offset 0. Each offset adds a millisecond.
EPOCH = 1_700_000_000_000
#: Two of three batches in a compacted log have this key, so compaction leaves gaps between the others.
_HOT = b"hot"
_HEADER = 61


class WrongBytes(AssertionError):
    """A response or a segment differs from the written batches."""


def offsets(batch: Batch) -> range:
    """Returns the offsets of a batch."""
    return range(batch.base_offset, batch.base_offset + batch.last_offset_delta + 1)


@dataclass
class Original:
    """All batches that a partition has ever had."""

    partition: Partition
    batches: list[Batch] = field(default_factory=list)
    #: The base offsets of batches that compaction may remove, and of aborted batches.
    replaced: set[int] = field(default_factory=set)
    aborted: set[int] = field(default_factory=set)

    @property
    def end(self) -> int:
        return offsets(self.batches[-1]).stop if self.batches else 0

    def match(self, data: bytes, offset: int, source: str) -> int:
        """Returns the offset after `data`. Raises WrongBytes unless `data` has the batches from `offset` on."""
        at = 0
        for batch in self.batches:
            if at == len(data) or offsets(batch).stop <= offset:
                continue
            if data.startswith(batch.data, at):
                at += len(batch.data)
            elif batch.base_offset not in self.replaced:
                break
            elif _is_emptied(data[at : at + _HEADER], batch):
                at += _HEADER
            offset = offsets(batch).stop
        if at < len(data):
            found = data[at : at + _HEADER].hex()
            raise WrongBytes(f"{source} has wrong bytes for offset {offset} of {bit_rot.name(self.partition)}: {found}")
        return offset


def _is_emptied(data: bytes, batch: Batch) -> bool:
    """True if `data` is the header that compaction may leave of a batch."""
    # The file may not be repaired yet, so the length may be corrupt.
    if data[:17] != batch.data[:8] + (_HEADER - 12).to_bytes(4) + batch.data[12:17]:
        return False
    return any(empty.crc_holds and not empty.count and offsets(empty) == offsets(batch) for empty in batches(data))


class Originals(dict[Partition, Original]):
    """The partitions of a cluster. `size` is the size of a value in bytes."""

    def __init__(self, machines: Machines, seed: int = 0, size: int = 300):
        self.machines, self.client, self.dice, self.size = machines, Client(machines), random.Random(seed), size
        #: The producer by transactional id. None is the idempotent one.
        self._producers: dict[str | None, dict] = {}
        self._sequences: Counter = Counter()

    def create(self, topic: str, replicas: list[list[int]], segment_bytes: int = 16384) -> list[Partition]:
        """Creates one of the three topics. `replicas` has the nodes of each partition, the leader first."""
        config = {"internal.segment.bytes": str(segment_bytes), "retention.ms": "-1"}
        if topic == COMPACTED:
            config |= {"cleanup.policy": "compact", "min.cleanable.dirty.ratio": "0.01"}
        self.client.create(topic, replicas, config)
        partitions = [(topic, index) for index in range(len(replicas))]
        self.update({partition: Original(partition) for partition in partitions})
        self.until_in_sync()
        return partitions

    # ---- writing

    def write(self, partitions: list[Partition], count: int = 1) -> None:
        """Appends `count` batches to each partition with acks=all. Some of the transactions are aborted."""
        for _ in range(count):
            sent = {partition: self._send(partition) for partition in partitions}
            if in_transaction := [partition for partition in partitions if partition[0] == TRANSACTIONS]:
                self._end_transaction(in_transaction)
            for partition, batch in sent.items():
                self._remember(self[partition], batch)

    def _send(self, partition: Partition) -> bytes:
        original, owner = self[partition], TRANSACTIONS if partition[0] == TRANSACTIONS else None
        if owner not in self._producers:
            body = {"TransactionalId": owner, "TransactionTimeoutMs": 900_000}
            self._producers[owner] = self.client.insist(
                (TRANSACTION, owner) if owner else (), "InitProducerId", 1, body
            )
        # Compaction keeps or removes a batch with one record as a whole.
        count, key = (1, _HOT) if partition[0] == COMPACTED else (2, None)
        batch = build_batch(
            [self.dice.randbytes(self.size) for _ in range(count)],
            producer_id=self._producers[owner]["ProducerId"],
            epoch=self._producers[owner]["ProducerEpoch"],
            sequence=0 if owner else self._sequences[partition],
            timestamp=EPOCH + original.end,
            attributes=TRANSACTIONAL if owner else 0,
            key=key if original.end % 3 else b"%d" % original.end,
        )
        base = self.client.produce(partition, batch, owner, version=12)
        assert base == original.end, f"{partition} has acknowledged offset {base}, not {original.end}"
        self._sequences[partition] += count
        return batch

    def _end_transaction(self, partitions: list[Partition]) -> None:
        """Ends the transaction. The next one has a new epoch (KIP-890)."""
        body = {key: self._producers[TRANSACTIONS][key] for key in ("ProducerId", "ProducerEpoch")}
        body |= {"TransactionalId": TRANSACTIONS, "Committed": self.dice.random() < 0.6}
        self._producers[TRANSACTIONS] = self.client.insist((TRANSACTION, TRANSACTIONS), "EndTxn", 5, body)
        for partition in [] if body["Committed"] else partitions:
            self[partition].aborted.add(self[partition].end)
        self.machines.until("all markers of the transaction", self._is_transaction_complete)

    def _is_transaction_complete(self) -> bool:
        """Until then, the coordinator may repeat a marker, because its partition has got another leader."""
        body = {"TransactionalIds": [TRANSACTIONS]}
        answer = self.client.insist((TRANSACTION, TRANSACTIONS), "DescribeTransactions", 0, body)
        return answer["TransactionStates"][0]["TransactionState"] in ("CompleteCommit", "CompleteAbort")

    def _remember(self, original: Original, sent: bytes) -> None:
        """Fetches the new batch, because the leader chooses its epoch and writes its marker."""
        partition = original.partition

        def fetched(offset: int) -> list[Batch]:
            attempt = lambda: batches(self._from_leader(partition, offset, MaxWaitMs=200)["Records"] or b"")
            return self.machines.until(f"offset {offset} of {partition}", attempt)

        new, *markers = fetched(original.end)
        if partition[0] == TRANSACTIONS:
            end = self.client.list_offset(partition, LATEST)
            while not markers or offsets(markers[-1]).stop < end:
                markers += fetched(offsets(new).stop + len(markers))
            assert len({next(records(marker)).key for marker in markers}) == 1, f"markers of {partition} disagree"
        if (new.base_offset, new.data[16:]) != (original.end, sent[16:]):
            raise WrongBytes(f"the leader of {partition} has wrong bytes for the new offset {original.end}")
        assert all(marker.crc_holds and marker.attributes & CONTROL for marker in markers), partition
        if next(records(new)).key == _HOT:
            original.replaced = {offset for offset in range(original.end) if offset % 3}
        original.batches += [new, *markers]

    # ---- reading

    def _from_leader(self, partition: Partition, offset: int, **more) -> dict:
        """Fetches with version 10, which a former leader refuses."""
        answer = self.client.insist(partition, *requests.fetch(10, partition[0], offset, partition[1], **more))
        return requests.only_partition(answer, *partition)

    def fetch(self, node: Node | None, partition: Partition, offset: int) -> tuple[int, int]:
        """Fetches once with `read_committed`, and checks the response. Returns the error code and the next offset.

        Followers serve consumers, too. Without a node, this asks the leader until it has no error."""
        if node:
            answer = self.client.ask(node, *requests.fetch(11, partition[0], offset, partition[1], IsolationLevel=1))
            assert answer, f"{node} has closed the connection at a fetch of offset {offset} of {partition}"
            found = requests.only_partition(answer, *partition)
        else:
            found = self._from_leader(partition, offset, IsolationLevel=1)
        assert found["ErrorCode"] in {0, OFFSET_OUT_OF_RANGE, *RETRIABLE}, (node, partition, found)
        original, source = self[partition], f"a response of {node or 'the leader'}"
        served = range(offset, original.match(found["Records"] or b"", offset, source))
        aborted = {transaction["FirstOffset"] for transaction in found["AbortedTransactions"] or []}
        if wrong := (aborted ^ original.aborted).intersection(served):
            raise WrongBytes(f"{source} is wrong about the transactions at {sorted(wrong)} of {partition}")
        return found["ErrorCode"], served.stop

    def refused(self, node: Node, partition: Partition) -> list[int]:
        """Fetches from each batch on. Returns the offsets of the batches that get KAFKA_STORAGE_ERROR."""
        code = lambda batch: self.fetch(node, partition, batch.base_offset)[0]
        return [at for batch in self[partition].batches if code(batch) == KAFKA_STORAGE_ERROR for at in offsets(batch)]

    def read_all(self, node: Node | None, partition: Partition) -> None:
        """Waits until a node, or else the leader, has served the whole partition."""
        offset = 0

        def at_end() -> bool:
            nonlocal offset
            before = None
            while offset not in (before, self[partition].end):
                before, offset = offset, self.fetch(node, partition, offset)[1]
            return offset == self[partition].end

        self.machines.until(f"{node or 'the leader'} to serve all of {partition}", at_end)

    def leader(self, partition: Partition) -> int:
        """Returns the leader in the metadata of the first running broker."""
        asked = next(node for node in self.machines.brokers if node.alive())
        return self.client.partitions(asked, partition[0])[partition]["LeaderId"]

    # ---- files

    def difference(self, node: Node, partition: Partition) -> str | None:
        """Describes how the segments of a replica differ from the written batches."""
        try:
            end = self[partition].match(partition_bytes(node.data, *partition), 0, str(node))
        except (WrongBytes, FileNotFoundError) as error:  # the node may be changing the files
            return str(error)
        return None if end == self[partition].end else f"{node} has {bit_rot.name(partition)} only up to offset {end}"

    def until_stored(self, partitions: Iterable[Partition], *nodes: Node) -> None:
        """Waits until the segments of these nodes, or of all, have the written batches. This sends no request."""
        for partition in partitions:
            for node in nodes or self.machines.brokers:
                checks._until_none(self.machines, "whole segments", lambda: self.difference(node, partition))

    def until_compacted(self, node: Node, partition: Partition) -> None:
        """Waits until a node has compacted all its sealed segments."""

        def compacted() -> bool:
            try:
                sealed = bit_rot.spots(*node.segments(*partition)[:-1])
            except FileNotFoundError:
                return False
            hot = [record.offset for spot in sealed for record in records(spot.batch) if record.key == _HOT]
            return len(hot) == 1 and not list(node.data.glob(f"{bit_rot.name(partition)}/*.swap"))

        self.machines.until(f"{node} to compact {partition}", compacted)

    def until_in_sync(self) -> None:
        checks.until_in_sync(self.machines, self.client, {topic for topic, _ in self})

    def until_healed(self, partitions: list[Partition], *readers: Node | None) -> None:
        """Waits until all replicas are intact and in sync, and accept another batch.

        Then reads everything from these nodes, or from all. None is the leader."""
        self.until_stored(partitions)
        self.until_in_sync()
        self.write(partitions)
        self.until_stored(partitions)
        for partition in partitions:
            for node in readers or self.machines.brokers:
                self.read_all(node, partition)
