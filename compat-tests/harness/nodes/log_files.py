"""Writes the files of a log directory, intact and corrupt ones, for tools that print them."""

import gzip
import struct
import zlib
from pathlib import Path

import crc32c

from harness.wire.raw import batches, build_batch


def message(offset: int, value: bytes, magic: int = 1, codec: int = 0, timestamp: int = 1_600_000_000_000) -> bytes:
    """Returns a message of the formats before Kafka 0.11, without a key."""
    time = struct.pack(">q", timestamp) if magic else b""
    covered = struct.pack(">bb", magic, codec) + time + struct.pack(">ii", -1, len(value)) + value
    return struct.pack(">qiI", offset, len(covered) + 4, zlib.crc32(covered)) + covered


def old_log() -> bytes:
    """Returns messages of magic 0 and 1, also compressed ones."""
    inner = b"".join(message(at, b"inner %d" % at) for at in range(3))
    return message(0, b"oldest", magic=0) + message(1, b"old") + message(4, gzip.compress(inner), codec=1)


def indexes(log: bytes, wrong: int = 0) -> tuple[bytes, bytes]:
    """Returns an offset index and a time index with an entry for each batch but the first. `wrong` is added to the last
    offset and timestamp."""
    offsets = times = b""
    at, rows = 0, batches(log)
    for batch in rows:
        last = batch is rows[-1]
        end, time = (
            struct.unpack(">q", batch.data[:8])[0] + struct.unpack(">i", batch.data[23:27])[0],
            struct.unpack(">q", batch.data[35:43])[0],
        )
        if at:
            offsets += struct.pack(">ii", end + wrong * last, at)
            times += struct.pack(">qi", time + wrong * last, end)
        at += len(batch.data)
    return offsets, times


def producers(*entries: tuple, corrupted: bool = False) -> bytes:
    """Returns a producer snapshot. An entry has the id, epoch, last sequence, last offset, offset delta, timestamp,
    coordinator epoch, and the first offset of the open transaction or -1."""
    body = struct.pack(">i", len(entries)) + b"".join(struct.pack(">qhiqiqiq", *entry) for entry in entries)
    return struct.pack(">hI", 1, crc32c.crc32c(body) + corrupted) + body


def write(directory: Path) -> None:
    """Writes all kinds of files below `directory`."""

    def put(name: str, data: bytes) -> None:
        (directory / name).parent.mkdir(parents=True, exist_ok=True)
        (directory / name).write_bytes(data)

    log, base = b"", "00000000000000000000"
    for number in range(4):
        batch = build_batch(
            [b"value %d" % number, b"other"],
            producer_id=7,
            epoch=1,
            sequence=2 * number,
            timestamp=1_700_000_000_000 + number,
        )
        log += struct.pack(">q", 2 * number) + batch[8:]
    for name, wrong in [("valid", 0), ("wrong", 5)]:
        offsets, times = indexes(log, wrong)
        put(f"{name}/{base}.log", log)
        put(f"{name}/{base}.index", offsets)
        put(f"{name}/{base}.timeindex", times)
    # A broker reserves the space of the active segment's indexes.
    put(f"active/{base}.log", log)
    put(f"active/{base}.index", indexes(log)[0] + bytes(64))
    put(f"empty/{base}.log", log)
    put(f"empty/{base}.index", b"")
    put(f"old/{base}.log", old_log())
    put(f"cut/{base}.log", log[:-3])
    flipped = bytearray(log)
    flipped[-1] ^= 1
    put(f"flipped/{base}.log", bytes(flipped))
    put(f"zeros/{base}.log", log + bytes(100))
    put(f"{base}.snapshot", producers((7, 1, 5, 9, 2, 1_700_000_000_000, 3, 8), (8, 0, -1, -1, 0, -1, -1, -1)))
    put(f"corrupt/{base}.snapshot", producers((7, 1, 5, 9, 2, 1_700_000_000_000, 3, -1), corrupted=True))
    put(f"{base}.txnindex", struct.pack(">hqqqq", 0, 7, 1, 5, 6) + struct.pack(">hqqqq", 0, 8, 2, 9, 10))
    put("unknown", b"")
    put("other.txt", b"")
