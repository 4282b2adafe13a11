"""Reads and writes the records of groups, on a broker whose `__consumer_offsets` has one partition."""

import struct
from typing import NamedTuple

from harness.clients.rdkafka import read_all
from harness.wire.connection import Connection
from harness.wire.raw import build_batch, produce_v8

OFFSETS = "__consumer_offsets"
ONE_PARTITION = {"offsets.topic.num.partitions": "1"}
#: Record types of an offset, a classic group, and a share group.
OFFSET, CLASSIC, SHARE = 1, 2, 11
#: Record types of a member's profile and current assignment, by group type.
PROFILE, CURRENT = {"consumer": 5, "streams": 19}, {"consumer": 8, "streams": 22}


class Record(NamedTuple):
    """A record without its group id. `rest` is the part of the key after that id. A tombstone has no value."""

    type: int
    rest: bytes
    value: bytes | None


def read(broker, group: str) -> list[Record]:
    """Returns the records of a group, in the order of the log."""
    name = _string(group)
    own = [one for one in read_all(broker.bootstrap, OFFSETS) if one.key()[2:].startswith(name)]
    return [Record(int.from_bytes(one.key()[:2]), one.key()[2 + len(name) :], one.value()) for one in own]


def write(broker, group: str, records: list[Record]) -> None:
    """Appends records for a group. The coordinator sees them when it loads the partition."""
    with Connection(broker, client_id="__admin_client") as connection:
        for record in records:
            key = struct.pack(">h", record.type) + _string(group) + record.rest
            assert produce_v8(connection, OFFSETS, build_batch([record.value], key=key))[0] == 0


def compacted(records: list[Record]) -> list[Record]:
    """Returns the records that remain after a complete compaction."""
    last = {record[:2]: index for index, record in enumerate(records)}
    return [record for index, record in enumerate(records) if last[record[:2]] == index and record.value is not None]


def live_types(broker, group: str) -> set[int]:
    """Returns the types of the group's keys that have no tombstone."""
    return {record.type for record in compacted(read(broker, group))}


def _string(text: str) -> bytes:
    return struct.pack(">h", len(text)) + text.encode()
