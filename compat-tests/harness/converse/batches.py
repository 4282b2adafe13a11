"""Record batches in conversations: builds them from a short description, and describes them in responses."""

import gzip
import struct

import crc32c
import lz4.frame
import snappy
import zstandard

from harness.wire.raw import _HEADER, build_batch

#: Timestamps of records are relative to this time (ms since 1970). It is long ago, so it cannot be the broker's time.
EPOCH = 1_700_000_000_000
_PACK = [bytes, gzip.compress, snappy.compress, lz4.frame.compress, zstandard.compress]
_UNPACK = [
    bytes,
    gzip.decompress,
    snappy.decompress,
    lz4.frame.decompress,
    lambda data: zstandard.ZstdDecompressor().decompressobj().decompress(data),
]
_COVERED = 21  # first byte that the checksum covers


def build(batch: dict) -> bytes:
    """Returns the bytes of one batch.

    `values` are the records, and `at` is their time in ms after EPOCH. `codec`, `attributes`, `producer`, `epoch`,
    `sequence`, `count` and `magic` are header fields.
    `flip` inverts a byte of the finished batch, and `cut` removes bytes at its end.
    """
    codec = batch.get("codec", 0)
    data = build_batch(
        [value.encode() for value in batch["values"]],
        producer_id=batch.get("producer", -1),
        epoch=batch.get("epoch", -1),
        sequence=batch.get("sequence", -1),
        timestamp=EPOCH + batch.get("at", 0),
        count=batch.get("count"),
        attributes=batch.get("attributes", 0) | codec,
        magic=batch.get("magic", 2),
        key=batch["key"].encode() if "key" in batch else None,
    )
    if 0 < codec < len(_PACK):
        data = _seal(data[: _HEADER.size] + _PACK[codec](data[_HEADER.size :]))
    if "flip" in batch:
        at = batch["flip"] % len(data)
        data = data[:at] + bytes([data[at] ^ 255]) + data[at + 1 :]
    return data[: len(data) - batch.get("cut", 0)]


def _seal(data: bytes) -> bytes:
    """Corrects the length and the checksum after a change of the records."""
    length, checksum = struct.pack(">i", len(data) - 12), struct.pack(">I", crc32c.crc32c(data[_COVERED:]))
    return data[:8] + length + data[12:17] + checksum + data[_COVERED:]


def describe(data: bytes) -> list:
    """Returns the header fields and the decompressed records of each batch.

    Ignores a truncated batch at the end. Kafka truncates the last batch at the request's limit, and Ottla leaves it out
    (docs/differences.md). Clients ignore it, too.
    """
    found, at = [], 0
    while len(data) - at >= _HEADER.size:
        (
            offset,
            length,
            leader_epoch,
            magic,
            checksum,
            attributes,
            delta,
            first,
            last,
            producer,
            epoch,
            sequence,
            count,
        ) = _HEADER.unpack_from(data, at)
        end = at + 12 + length
        if magic != 2 or end > len(data):
            break
        records = data[at + _HEADER.size : end]
        try:
            records = _UNPACK[attributes & 7](records)
        except Exception as error:  # each codec has its own errors
            records = f"{type(error).__name__}: {records[:80]}".encode()
        found.append(
            {
                "Offset": offset,
                "LeaderEpoch": leader_epoch,
                "Attributes": attributes,
                "LastOffsetDelta": delta,
                "FirstTimestamp": first,
                "MaxTimestamp": last,
                "ProducerId": producer,
                "ProducerEpoch": epoch,
                "Sequence": sequence,
                "Count": count,
                "Valid": checksum == crc32c.crc32c(data[at + _COVERED : end]),
                "Records": records if len(records) <= 200 else f"{len(records)} bytes, {crc32c.crc32c(records):x}",
            }
        )
        at = end
    return found
