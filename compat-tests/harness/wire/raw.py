"""Builds record batches as bytes, sends and fetches them, and parses their headers."""

import struct
import time
from dataclasses import dataclass

import crc32c

from harness.wire import requests
from harness.wire.connection import Connection

# base offset, length, leader epoch, magic, crc, attributes, last offset delta, base and max timestamp, producer id,
# producer epoch, base sequence, record count
_HEADER = struct.Struct(">qiibIhiqqqhii")


@dataclass
class Batch:
    """The header of a version 2 batch, and its bytes."""

    base_offset: int
    leader_epoch: int
    attributes: int
    last_offset_delta: int
    base_timestamp: int
    max_timestamp: int
    producer_id: int
    producer_epoch: int
    base_sequence: int
    count: int
    crc_holds: bool
    data: bytes

    @property
    def codec(self) -> int:
        """Returns the codec: 0 none, 1 gzip, 2 snappy, 3 lz4, 4 zstd."""
        return self.attributes & 7


def batches(data: bytes) -> list[Batch]:
    """Returns the complete batches at the start of `data`."""
    found, at = [], 0
    while len(data) - at >= _HEADER.size:
        base, length, epoch, magic, crc, *rest = _HEADER.unpack_from(data, at)
        assert magic == 2, f"magic {magic} at byte {at}"
        if len(data) - at < 12 + length:
            break
        whole = data[at : at + 12 + length]
        found.append(Batch(base, epoch, *rest, crc_holds=crc == crc32c.crc32c(whole[21:]), data=whole))
        at += 12 + length
    return found


def stored_batches(broker, topic: str, partition: int = 0) -> list[Batch]:
    """Returns all batches of a partition, read with Fetch version 4."""
    offset, found = 0, []
    with Connection(broker) as connection:
        while True:
            end, data = fetch_v4(connection, topic, partition, offset)
            new = batches(data)
            found += new
            if not new or (offset := new[-1].base_offset + new[-1].last_offset_delta + 1) >= end:
                return found


def fetch_v4(connection: Connection, topic: str, partition: int, offset: int) -> tuple[int, bytes]:
    """Sends a Fetch version 4. Returns the high watermark and the records."""
    response = connection.ask(*requests.fetch(4, topic, offset, partition, limit=50 << 20))
    found = requests.only_partition(response, topic, partition)
    assert (response["ThrottleTimeMs"], found["ErrorCode"]) == (0, 0)
    assert found["LastStableOffset"] == found["HighWatermark"]
    return found["HighWatermark"], found["Records"] or b""


def produce_v8(
    connection: Connection,
    topic: str,
    records: bytes,
    partition: int = 0,
    acks: int = -1,
    timeout_ms: int = 30_000,
    transactional_id: str | None = None,
) -> tuple[int, int]:
    """Sends a Produce version 8 for one partition. Returns the error code and the base offset."""
    more = {"Acks": acks, "TimeoutMs": timeout_ms, "TransactionalId": transactional_id}
    return written(connection.ask(*requests.produce(8, topic, records, partition, **more)), topic, partition)


def written(response: dict, topic: str, partition: int = 0) -> tuple[int, int]:
    """Returns the error code and the base offset of a Produce response, for a log that starts at offset 0."""
    found = requests.only_partition(response, topic, partition)
    assert response["ThrottleTimeMs"] == 0
    assert found["LogStartOffset"] == 0 or found["ErrorCode"] != 0
    return found["ErrorCode"], found["BaseOffset"]


def varint(value: int) -> bytes:
    """Returns a signed varint, as in records."""
    value, out = (value << 1) ^ (value >> 63), b""
    while value > 127:
        out, value = out + bytes([value & 127 | 128]), value >> 7
    return out + bytes([value])


def build_batch(
    values: list[bytes | None],
    *,
    producer_id: int = -1,
    epoch: int = -1,
    sequence: int = -1,
    timestamp: int | None = None,
    attributes: int = 0,
    count: int | None = None,
    magic: int = 2,
    key: bytes | None = None,
) -> bytes:
    """Returns an uncompressed batch. `count` and `magic` may have wrong values on purpose."""
    now = timestamp if timestamp is not None else int(time.time() * 1000)
    records = b""
    for delta, value in enumerate(values):
        packed_key = varint(-1) if key is None else varint(len(key)) + key
        packed_value = varint(-1) if value is None else varint(len(value)) + value
        body = b"\0" + varint(0) + varint(delta) + packed_key + packed_value + varint(0)
        records += varint(len(body)) + body
    number = len(values) if count is None else count
    covered = (
        struct.pack(">hiqqqhii", attributes, len(values) - 1, now, now, producer_id, epoch, sequence, number) + records
    )
    head = struct.pack(">iBI", -1, magic, crc32c.crc32c(covered)) + covered
    return struct.pack(">qi", 0, len(head)) + head


def resealed(batch: bytes) -> bytes:
    """Corrects the length and the checksum of a changed batch."""
    batch = batch[:8] + struct.pack(">i", len(batch) - 12) + batch[12:]
    return batch[:17] + struct.pack(">I", crc32c.crc32c(batch[21:])) + batch[21:]
