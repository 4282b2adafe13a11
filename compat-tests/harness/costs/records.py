"""Records that are expensive to read or to print. Each is a dead letter, so that all pages accept it."""

import lz4.frame
import snappy
import zstandard

from harness.costs.bombs import CODECS, MIB
from harness.wire import dead_letters, requests
from harness.wire.connection import Connection
from harness.wire.raw import build_batch, resealed, varint

#: Just below the size of the largest record that a console reads.
LARGE = 8 * MIB - 4096
#: The pages that read the records of a topic.
PAGES = [
    "/topics/records?topic={topic}",
    "/topics/records?topic={topic}&q=a:b",
    "/topics/records?topic={topic}&where=a%3D1",
    "/topics/records?topic={topic}&from=time&at=2020-01-01",
    "/topics/tail?topic={topic}&cursor=0.0.0",
    "/topics/record?topic={topic}&partition=0&offset=0",
    "/topics/record?topic={topic}&partition=0&offset=0&as=hex",
    "/topics/download?topic={topic}&partition=0&offset=0",
    "/topics/export?topic={topic}",
    "/topics/write?topic={topic}&copy=0:0",
    "/topics/resend?topic={topic}&partition=0&offset=0",
    "/groups/reset?group={topic}&topic={topic}&to=time&at=2020-01-01",
    "/groups/show?group={topic}",
]


def _with_full_window(data: bytes) -> bytes:
    """Asks for the largest window that the broker streams."""
    wide = zstandard.ZstdCompressionParameters.from_level(1, window_log=23)
    stream = zstandard.ZstdCompressor(compression_params=wide).compressobj()
    return stream.compress(data) + stream.flush()


_PLAIN, _SNAPPY, _ZSTD = (0, bytes), (2, snappy.compress), (4, _with_full_window)
_LZ4 = 3, lambda data: lz4.frame.compress(data, block_size=lz4.frame.BLOCKSIZE_MAX4MB, block_linked=False)
_ZSTD_PIECE = CODECS["zstd with a large window"][:2]
#: For each topic: the codec, a function for the value, and the number of empty headers.
KINDS = {
    "quotes": (_ZSTD, lambda: b'"' * LARGE, 0),
    "bomb": (_ZSTD, lambda: b'"' * 130_000_000, 0),
    "deep-json": (_ZSTD, lambda: b"[" * (LARGE // 2) + b"]" * (LARGE // 2), 0),
    "headers": (_ZSTD, lambda: b"x", LARGE // 2),
    "zstd-piece": (_ZSTD_PIECE, lambda: bytes(LARGE), 0),
    "huge-zstd-piece": (_ZSTD_PIECE, lambda: bytes(47 * MIB), 0),
    "snappy-block": (_SNAPPY, lambda: bytes(LARGE), 0),
    "huge-snappy-block": (_SNAPPY, lambda: bytes(20 * MIB), 0),
    "huge-snappy-120": (_SNAPPY, lambda: bytes(120 * MIB), 0),
    "lz4-blocks": (_LZ4, lambda: bytes(LARGE), 0),
    "stored": (_PLAIN, lambda: b"\xff" * LARGE, 0),
    "huge-stored-20": (_PLAIN, lambda: bytes(20 * MIB), 0),
    "huge-stored-40": (_PLAIN, lambda: bytes(40 * MIB), 0),
}


def write(connection: Connection, kind: str, target: str) -> None:
    """Creates the topic `kind` with one dead letter, and its share group with the same name."""
    (number, compress), value, empty = KINDS[kind]
    sized = lambda data: varint(len(data)) + data
    error_headers = {"topic": target, "partition": "0", "offset": "0", "group": kind}
    named = b"".join(
        sized(f"__dlq.errors.{key}".encode()) + sized(text.encode()) for key, text in error_headers.items()
    )
    record = bytes(3) + varint(-1) + sized(value()) + varint(empty + len(error_headers)) + bytes(2 * empty) + named
    batch = resealed(build_batch([b""], attributes=number)[:61] + compress(sized(record)))
    creation = requests.create_topic(4, kind, [[1]])
    creation.body["Topics"][0]["Configs"] = [{"Name": "max.message.bytes", "Value": str(50 * MIB)}]
    dead_letters.idle_group(connection, kind, target, {dead_letters.TOPIC: kind})
    assert connection.ask(*creation)["Topics"][0]["ErrorCode"] == 0
    assert requests.only_partition(connection.ask(*requests.produce(8, kind, batch)), kind)["ErrorCode"] == 0
