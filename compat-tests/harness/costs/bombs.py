"""Builds compression bombs: batches with one record that consists mostly of zeros."""

import gzip
import random
from collections.abc import Callable
from functools import cache, partial
from typing import NamedTuple

import lz4.frame
import snappy
import zstandard

from harness.wire.raw import build_batch, resealed, varint

MIB = 1 << 20
#: Bytes of a batch besides the compressed zeros, at most.
_OVERHEAD = 180


class Codec(NamedTuple):
    """A way to compress."""

    number: int
    compress: Callable[[bytes], bytes]
    #: One compressed byte holds at least this many zeros.
    ratio: int
    #: True if a payload may have several frames. Large bombs then repeat one frame, which is quick.
    joins: bool


def _with_large_window(data: bytes) -> bytes:
    """Compresses like zstd's highest levels. The frame asks for a window of 128 MiB, and does not tell its size."""
    wide = zstandard.ZstdCompressionParameters.from_level(1, window_log=27)
    stream = zstandard.ZstdCompressor(compression_params=wide).compressobj()
    return stream.compress(data) + stream.flush()


CODECS = {
    "gzip": Codec(1, gzip.compress, 950, True),
    "snappy": Codec(2, snappy.compress, 20, False),
    "lz4": Codec(3, partial(lz4.frame.compress, block_linked=False), 220, False),
    "zstd": Codec(4, zstandard.compress, 18_000, True),
    "zstd with a large window": Codec(4, _with_large_window, 18_000, False),
}


def most_zeros(codec: str, size: int) -> int:
    """Returns the number of zeros that fit into a batch of `size` bytes."""
    return (size - _OVERHEAD) * CODECS[codec].ratio


@cache
def value_bomb(codec: str, zeros: int) -> bytes:
    """Returns a batch whose record has a value of zeros."""
    # The last zero is the number of headers.
    return _batch(codec, varint(zeros), zeros + 1)


@cache
def header_bomb(codec: str, headers: int, value: int) -> bytes:
    """Returns a batch whose record has empty headers, and a value of random bytes. Each header must be parsed."""
    return _batch(codec, varint(value) + random.Random(0).randbytes(value) + varint(headers), 2 * headers)


def _batch(codec: str, after_key: bytes, zeros: int) -> bytes:
    number, compress, _, joins = CODECS[codec]
    start = b"\0" + varint(0) + varint(0) + varint(-1) + after_key
    frames, rest = divmod(zeros, MIB) if joins else (0, zeros)
    payload = compress(varint(len(start) + zeros) + start + bytes(rest))
    payload += compress(bytes(MIB)) * frames if frames else b""
    return resealed(build_batch([b""], attributes=number)[:61] + payload)
