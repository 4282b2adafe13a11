"""Reads and corrupts the write-ahead journal of a log directory (docs/adr/0084).

After a power failure, acknowledged records may be only in the journal, so the segments alone do not show what a disk
has. This module shares no code with the broker's replay, so that a bug there cannot excuse the loss that it causes.
"""

import os
import struct
from collections.abc import Iterator
from functools import lru_cache
from pathlib import Path
from typing import NamedTuple

from crc32c import crc32c

FILE, KEY = "ottla-journal", "ottla-journal.key"
#: The size of the header in bytes. Frames begin at its multiples.
BLOCK = 4096
#: A part of the line that a broker logs after a replay.
REPLAYED = " bytes from the journal of "
_HEADER, _FRAME, _ENTRY, _KEY = map(struct.Struct, (">8sIQQ480xI", ">IIQQQ", ">QqIIiB", ">QQqI"))
_FORMAT = 1


class Entry(NamedTuple):
    """Bytes that were appended to a segment."""

    #: The name of the log's directory.
    log: str
    #: The journal's id, the log's nonce and the segment's base offset, as the key file must have them.
    key: tuple[int, int, int]
    position: int
    data: bytes


class Frame(NamedTuple):
    """One write to the journal."""

    number: int
    position: int
    entries: list[Entry]


def frames(log_dir: Path) -> list[Frame]:
    """Returns the intact frames that the journal has not released, oldest first."""
    file = log_dir / FILE
    return _live_frames(file.read_bytes()) if file.exists() else []


@lru_cache(maxsize=4)
def _live_frames(data: bytes) -> list[Frame]:
    if len(data) < _HEADER.size:
        return []
    _, version, journal, first_live, checksum = _HEADER.unpack_from(data)
    if checksum != crc32c(data[: _HEADER.size - 4]):
        return []
    assert version == _FORMAT, f"the journal has format {version}, which {__name__} must learn to read"
    found = []
    for at in range(BLOCK, len(data) - _FRAME.size, BLOCK):
        checksum, size, owner, number, _ = _FRAME.unpack_from(data, at)
        end = at + _FRAME.size + size
        if owner == journal and number >= first_live and checksum == crc32c(data[at + 4 : end]):
            found.append(Frame(number, at, list(_entries(journal, data[at + _FRAME.size : end]))))
    return sorted(found)


def _entries(journal: int, data: bytes) -> Iterator[Entry]:
    at = 0
    while at < len(data):
        nonce, segment, position, size, partition, topic_size = _ENTRY.unpack_from(data, at)
        start = at + _ENTRY.size + topic_size
        topic, at = data[start - topic_size : start].decode(), start + size
        yield Entry(f"{topic}-{partition}", (journal, nonce, segment), position, data[start:at])


def keys(log_dir: Path) -> list[Path]:
    """Returns the key files of all logs."""
    return sorted(log_dir.glob(f"*/{KEY}"))


def _key_of(segment: Path) -> tuple[int, int, int] | None:
    file = segment.with_name(KEY)
    data = file.read_bytes() if file.exists() else b""
    if len(data) != _KEY.size:
        return None
    journal, nonce, base, checksum = _KEY.unpack(data)
    return (journal, nonce, base) if checksum == crc32c(data[:-4]) and base == int(segment.stem) else None


def _entries_for(segment: Path) -> list[Entry]:
    key, log = _key_of(segment), segment.parent
    found = [entry for frame in frames(log.parent) for entry in frame.entries] if key else []
    return [entry for entry in found if (entry.log, entry.key) == (log.name, key)]


def restored(segment: Path) -> bytes:
    """Returns the bytes that a segment of a stopped broker must have after the replay."""
    data = bytearray(segment.read_bytes())
    for entry in _entries_for(segment):
        if entry.position <= len(data):
            data[entry.position : entry.position + len(entry.data)] = entry.data
    return bytes(data)


def incomplete_segments(log_dir: Path) -> list[Path]:
    """Returns the segments of a stopped broker that lack bytes which its journal has."""
    segments = [segment for key in keys(log_dir) for segment in sorted(key.parent.glob("*.log")) if _key_of(segment)]
    return [segment for segment in segments if restored(segment) != segment.read_bytes()]


def replay_steps(segment: Path) -> dict[str, tuple[Path, str]]:
    """Returns the steps of a startup that restores this segment, in order, each with its file and system calls."""
    file = segment.parent.with_name(FILE)
    return {
        "the write of a segment": (segment, "pwrite64"),
        "the sync of a segment": (segment, "fdatasync"),
        "the release of the frames": (file, "pwrite64"),
        "the truncation of the journal": (file, "ftruncate"),
        "the removal of a key": (segment.with_name(KEY), "?unlink,unlinkat"),
    }


def prevent_replay(log_dir: Path) -> None:
    """Leaves a killed broker as if it had synced its segments instead of using the journal, as it does for large
    batches. Otherwise the replay would undo a test's changes to the newest records."""
    for key in keys(log_dir):
        key.unlink()


def _flip(file: Path, position: int) -> None:
    data = bytearray(file.read_bytes())
    data[position] ^= 1
    file.write_bytes(data)


def _flip_oldest_frame(log_dir: Path) -> None:
    live = frames(log_dir)
    _flip(log_dir / FILE, live[0].position + _FRAME.size if live else 0)


#: Ways in which a stopped broker loses the records in its journal, and which startup must notice. Each gets the log
#: dir. A corrupt frame is noticed only if a later one follows, because the last one could be torn.
CORRUPTIONS = {
    "removed journal": lambda log_dir: (log_dir / FILE).unlink(),
    "empty journal": lambda log_dir: os.truncate(log_dir / FILE, 0),
    "corrupt header": lambda log_dir: _flip(log_dir / FILE, _HEADER.size // 2),
    "corrupt frame": _flip_oldest_frame,
    "corrupt keys": lambda log_dir: [_flip(key, _KEY.size // 2) for key in keys(log_dir)],
}
#: Ways that look like a power failure before the records were written, so only another replica can repair them.
SILENT_CORRUPTIONS = {
    "truncated journal": lambda log_dir: os.truncate(log_dir / FILE, 2 * BLOCK),
    "removed keys": prevent_replay,
}
