"""Builds record batches as bytes, sends and fetches them, and parses their headers."""

import struct
import time
from dataclasses import dataclass

import crc32c

from harness.wire.connection import Connection, Reader, Writer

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


def fetch_v4(
    connection: Connection, topic: str, partition: int, offset: int, max_wait_ms: int = 0
) -> tuple[int, bytes]:
    """Sends a Fetch version 4. Returns the high watermark and the records."""
    body = Writer().i32(-1).i32(max_wait_ms).i32(1).i32(50 << 20).i8(0)
    body.i32(1).string(topic).i32(1).i32(partition).i64(offset).i32(50 << 20)
    answer = connection.call(1, 4, body.data)
    throttle, topics, name, partitions, index, error, end, stable = (
        answer.i32(),
        answer.i32(),
        answer.string(),
        answer.i32(),
        answer.i32(),
        answer.i16(),
        answer.i64(),
        answer.i64(),
    )
    assert (throttle, topics, name, partitions, index, error) == (0, 1, topic, 1, partition, 0)
    assert stable == end
    for _ in range(answer.i32()):
        answer.i64(), answer.i64()
    return end, answer.bytes() or b""


def produce_v8(
    connection: Connection,
    topic: str,
    records: bytes,
    append_times: list[int] | None = None,
    partition: int = 0,
    acks: int = -1,
    timeout_ms: int = 30_000,
    transactional_id: str | None = None,
) -> tuple[int, int]:
    """Sends a Produce version 8 for one partition. Returns the error code and the base offset, and adds the append time
    to the list."""
    body = produce_v8_body(topic, records, partition, acks, timeout_ms, transactional_id)
    return read_produce_v8(connection.call(0, 8, body), topic, partition, append_times)


def produce_v8_body(
    topic: str,
    records: bytes,
    partition: int = 0,
    acks: int = -1,
    timeout_ms: int = 30_000,
    transactional_id: str | None = None,
) -> bytes:
    """Returns the body of a Produce version 8 for one partition."""
    body = Writer().string(transactional_id).i16(acks).i32(timeout_ms)
    return body.i32(1).string(topic).i32(1).i32(partition).bytes(records).data


def read_produce_v8(
    answer: Reader, topic: str, partition: int = 0, append_times: list[int] | None = None
) -> tuple[int, int]:
    """Reads the response to `produce_v8`."""
    assert (answer.i32(), answer.string(), answer.i32(), answer.i32()) == (1, topic, 1, partition)
    error, offset, append_time, start = answer.i16(), answer.i64(), answer.i64(), answer.i64()
    for _ in range(answer.i32()):
        answer.i32(), answer.string()
    answer.string()
    assert answer.i32() == 0 and answer.done
    assert start == 0 or error != 0
    if append_times is not None:
        append_times.append(append_time)
    return error, offset


def varint(value: int) -> bytes:
    """Returns a signed varint, as in records."""
    value, out = (value << 1) ^ (value >> 63), b""
    while value > 127:
        out, value = out + bytes([value & 127 | 128]), value >> 7
    return out + bytes([value])


def build_batch(
    values: list[bytes],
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
        body = b"\0" + varint(0) + varint(delta) + packed_key + varint(len(value)) + value + varint(0)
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
