"""Reads records from segment files and from responses, compares replicas, and corrupts files."""

import os
import shutil
from collections.abc import Callable, Iterator
from functools import lru_cache
from pathlib import Path
from typing import NamedTuple

from harness.checks import replicas
from harness.disks import journal
from harness.wire.raw import Batch, batches

#: A topic and the index of one of its partitions.
Partition = tuple[str, int]
TRANSACTIONAL, CONTROL = 0x10, 0x20


class Record(NamedTuple):
    """A record, with the fields of its batch that compaction keeps."""

    offset: int
    key: bytes | None
    value: bytes | None
    leader_epoch: int = 0
    producer_id: int = -1
    #: TRANSACTIONAL and CONTROL.
    flags: int = 0

    def __str__(self) -> str:
        return repr(self._replace(value=self.value and self.value.rstrip(b" ")))


def records(batch: Batch) -> Iterator[Record]:
    """Returns the records of an uncompressed batch."""
    assert batch.crc_holds, f"the batch at offset {batch.base_offset} has a wrong checksum"
    data, at, flags = batch.data, 61, batch.attributes & (TRANSACTIONAL | CONTROL)
    for _ in range(batch.count):
        length, start = replicas._varint(data, at)
        _, at = replicas._varint(data, start + 1)
        delta, at = replicas._varint(data, at)
        key, at = _bytes(data, at)
        value, _ = _bytes(data, at)
        yield Record(batch.base_offset + delta, key, value, batch.leader_epoch, batch.producer_id, flags)
        at = start + length


def _bytes(data: bytes, at: int) -> tuple[bytes | None, int]:
    size, at = replicas._varint(data, at)
    return (None, at) if size < 0 else (data[at : at + size], at + size)


@lru_cache(maxsize=256)
def _parsed(segment: bytes) -> tuple[Record, ...]:
    found = batches(segment)
    assert sum(len(batch.data) for batch in found) == len(segment), "a segment ends inside a batch"
    return tuple(record for batch in found for record in records(batch))


class Log(NamedTuple):
    """The files of one replica: the first segment's base offset, the log end offset, and the records."""

    start: int
    end: int
    records: list[Record]


def read(segments: list[Path]) -> Log:
    """Returns the content of a replica's segments, which must be intact."""
    if not segments:
        return Log(0, 0, [])
    found = [record for segment in segments for record in _parsed(segment.read_bytes())]
    assert all(a.offset < b.offset for a, b in zip(found, found[1:])), f"offsets repeat in {segments[0].parent}"
    return Log(int(segments[0].stem), max(int(segments[-1].stem), found[-1].offset + 1 if found else 0), found)


def surviving(segments: list[Path], content: Callable[[Path], bytes] = Path.read_bytes) -> list[Record]:
    """Returns the records in the segments of an uncompacted log, up to the first gap or corruption."""
    found, expected = [], int(segments[0].stem) if segments else 0
    for segment in segments:
        data, at = content(segment), 0
        for batch in replicas.stored(data):
            if not batch.valid or batch.base != expected:
                return found
            size = 12 + int.from_bytes(data[at + 8 : at + 12])
            found += _parsed(data[at : at + size])
            expected, at = batch.last + 1, at + size
    return found


def after_power_cut(segments: list[Path]) -> Log:
    """Returns the part of an uncompacted log that survives recovery at startup, including the records that only the
    journal has."""
    start, records = int(segments[0].stem) if segments else 0, surviving(segments, journal.restored)
    return Log(start, records[-1].offset + 1 if records else start, records)


def recoverable(replicas: list[Log]) -> list[Record]:
    """Returns the records that an election must keep after all replicas have lost power.

    That is every record of every log, with one exception from docs/durability.md. If retention has emptied a log, no
    leader epoch shows that an older log continues it, so records that only this older log has may be discarded.
    The files do not show which replicas were in sync, so this also tolerates the loss of a log that should have won as
    an ISR member."""
    emptied = max((log.start for log in replicas if not log.records), default=0)
    longer = [log for log in replicas if log.records and log.end >= emptied]
    is_unproven = len(longer) == 1 and longer[0].start < emptied
    return [record for log in replicas for record in log.records if not is_unproven or record.offset < emptied]


def disagreement(logs: dict[int, Log], compacted: bool) -> str | None:
    """Describes the first difference between the replicas of a partition, which are given by node.

    Each replica compacts and deletes at its own time. A record may therefore be missing before the replica's start, or
    if a later one has its key. Compaction also removes aborted records and markers."""
    if len({log.end for log in logs.values()}) > 1:
        return f"the logs end at { {node: log.end for node, log in logs.items()} }"
    everywhere = {record.offset: record for log in logs.values() for record in log.records}
    for node, log in logs.items():
        own = {record.offset: record for record in log.records}
        newest = {record.key: record.offset for record in log.records}
        for offset, record in everywhere.items():
            if offset in own and own[offset] != record:
                return f"node {node} has {own[offset]}, another node has {record}"
            cleaned = compacted and (record.flags or newest.get(record.key, -1) > offset)
            if offset not in own and not cleaned and (compacted or offset >= log.start):
                return f"node {node} lacks {record}"
    return None


def _halve(file: Path) -> None:
    os.truncate(file, file.stat().st_size // 2)


#: Ways in which a stopped replica loses records. Each gets the segments, oldest first.
CORRUPTIONS = {
    "cut sealed segment": lambda segments: _halve(segments[(len(segments) - 1) // 2]),
    "cut active segment": lambda segments: _halve(segments[-1]),
    "removed first segment": lambda segments: segments[0].unlink(),
    "removed middle segment": lambda segments: segments[len(segments) // 2].unlink(),
    "removed active segment": lambda segments: segments[-1].unlink(),
    "removed directory": lambda segments: shutil.rmtree(segments[0].parent),
}


def flip_bit(file: Path) -> None:
    """Inverts one bit in the middle of a file."""
    data = bytearray(file.read_bytes())
    data[len(data) // 2] ^= 1
    file.write_bytes(data)


def _empty(directory: Path) -> None:
    for entry in directory.iterdir():
        shutil.rmtree(entry) if entry.is_dir() else entry.unlink()


#: Ways in which a stopped voter loses its Raft log entries and its vote. Each gets the log dir.
VOTER_CORRUPTIONS = {
    "corrupt store": lambda data: _halve(data / "__cluster_metadata-2147483647" / "CURRENT"),
    "wiped disk": _empty,
}
