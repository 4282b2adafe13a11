"""Corrupts files in place, as bit rot does, and reads what the nodes report about it. Nothing here needs root."""

import os
import re
from pathlib import Path
from typing import NamedTuple

from harness.checks import metrics
from harness.disks.logs import Partition
from harness.disks.machines import Machines
from harness.nodes.cluster import Node
from harness.ports import free_port
from harness.wire.raw import Batch, batches

#: The bytes of a batch by field. The checksum covers neither the base offset nor the leader epoch.
FIELDS = {
    "base offset": slice(0, 8),
    "length": slice(8, 12),
    "leader epoch": slice(12, 16),
    "magic": slice(16, 17),
    "checksum": slice(17, 21),
    "attributes to count": slice(21, 61),
    "value": slice(61, -1),
}
#: Each read comes from the file, and is verified.
COLD = {"ottla.log.verify.interval.ms": "0", "ottla.tail.cache.bytes": "0"}
NO_SCRUB = {"ottla.log.scrub.bytes.per.second": "0"}
FAST_SCRUB = {"ottla.log.scrub.interval.ms": "500", "log.initial.task.delay.ms": "100"}
#: Only these nodes compact, so the replicas of a compacted log have different bytes.
COMPACTING = (1, 2)


class Spot(NamedTuple):
    """A batch with its place in a segment."""

    file: Path
    position: int
    batch: Batch

    def bytes_of(self, field: str) -> range:
        """Returns the positions of a field in the file."""
        return range(self.position, self.position + len(self.batch.data))[FIELDS[field]]

    def flip(self, field: str) -> None:
        """Inverts the lowest bit of a field. Such a small change is the hardest to notice."""
        flip(self.file, self.bytes_of(field)[-1])


def spots(*segments: Path) -> list[Spot]:
    """Returns all batches of intact segments."""
    found = []
    for file in segments:
        position = 0
        for batch in batches(file.read_bytes()):
            found.append(Spot(file, position, batch))
            position += len(batch.data)
    return found


def flip(file: Path, position: int, bit: int = 0) -> None:
    """Inverts one bit. A running broker never sees the file shorter or replaced."""
    with file.open("r+b", buffering=0) as opened:
        (byte,) = os.pread(opened.fileno(), 1, position)
        os.pwrite(opened.fileno(), bytes([byte ^ 1 << bit]), position)


def name(partition: Partition) -> str:
    """Returns a partition's name in log lines and paths."""
    return f"{partition[0]}-{partition[1]}"


def lines(node: Node, *words: str) -> list[str]:
    """Returns the lines of the node's present run that have all these words."""
    return [line for line in node.log.splitlines() if all(word in line for word in words)]


def offsets_in(line: str) -> range:
    """Returns the corrupt offsets that a line names."""
    first, last = re.search(r"offsets (\d+) to (\d+)", line).groups()
    return range(int(first), int(last) + 1)


class CorruptibleMachines(Machines):
    """Nodes on plain directories, with a metrics endpoint each. A `with` statement starts them."""

    def __init__(self, directory: Path, layout: str, overrides: dict[str, str]):
        super().__init__(directory, layout, overrides={"log.cleaner.backoff.ms": "100"} | overrides)
        self._pages = {node: free_port() for node in self.nodes.values()}
        for node, port in self._pages.items():
            node.overrides["ottla.http.address"] = f"127.0.0.1:{port}"
            node.overrides["log.cleaner.enable"] = str(node.number in COMPACTING).lower()
            node.configure()

    def __enter__(self) -> CorruptibleMachines:
        super().__enter__()
        try:
            self.boot()
            self.until_voting(*self.controllers)
        except BaseException:
            self.close()
            raise
        return self

    def metric(self, node: Node, metric: str) -> float:
        """Returns the only sample of a metric."""
        samples = metrics.parse(metrics.get(self._pages[node], "/metrics")[1])
        found = [value for (known, _), value in samples.items() if known == metric]
        assert len(found) == 1, f"{node} has {len(found)} samples of {metric}"
        return found[0]

    def until_logged(self, node: Node, *words: str) -> str:
        """Waits for a line with all these words, and returns the first one."""
        return self.until(f"{words} in the log of {node}", lambda: lines(node, *words))[0]
