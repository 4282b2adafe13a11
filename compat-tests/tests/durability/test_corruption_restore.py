"""A single node cannot repair some corruption by itself, so the operator restores the file from a backup."""

import os
from pathlib import Path

import pytest

from harness import settings
from harness.disks import bit_rot, logs
from harness.disks.originals import PLAIN, Originals
from harness.nodes.broker import STARTED

pytestmark = pytest.mark.only("ottla", reason="Kafka serves corrupt batches, and has other errors")

HARMS = {
    "flipped": logs.flip_bit,
    "shortened": lambda file: os.truncate(file, file.stat().st_size // 2),
    "removed": Path.unlink,
}


@pytest.fixture
def originals(tmp_path):
    """A running node with a partition of three segments."""
    with bit_rot.CorruptibleMachines(tmp_path, "1", bit_rot.COLD | bit_rot.FAST_SCRUB) as machines:
        originals = Originals(machines)
        originals.write(originals.create(PLAIN, [[1]]), 60)
        yield originals


@pytest.mark.parametrize("segment", [1, -1], ids=["sealed", "active"])
@pytest.mark.parametrize("harm", ["flipped", pytest.param("shortened", marks=pytest.mark.long)])
def test_heals_when_segment_is_restored_from_a_backup(originals, harm, segment):
    """A removed segment needs no backup here: the broker still has it open, and writes it again."""
    machines, node = originals.machines, originals.machines.nodes[1]
    backup = (file := node.segments(PLAIN)[segment]).read_bytes()
    HARMS[harm](file)
    machines.until_logged(node, "has no healthy copy", str(file))
    assert originals.refused(node, (PLAIN, 0))
    machines.terminate(node)
    file.write_bytes(backup)
    machines.boot()
    originals.until_healed(list(originals))
    machines.until("a pass of the scrub", lambda: machines.metric(node, "ottla_log_dir_scrub_passes_total"))
    assert machines.metric(node, "ottla_replicas_corrupt") == 0
    assert not bit_rot.lines(node, " ERROR ")


@pytest.mark.parametrize("harm", HARMS)
def test_refuses_start_when_meta_properties_is_corrupt(originals, harm):
    """The file has no checksum, so the test flips a bit in node.id, which the node compares with its configuration at
    startup."""
    machines, node = originals.machines, originals.machines.nodes[1]
    machines.terminate(node)
    segments = lambda: {segment: segment.read_bytes() for segment in node.data.glob("*/*.log")}
    before, backup = segments(), (file := node.data / "meta.properties").read_bytes()
    bit_rot.flip(file, backup.index(b"node.id=") + len("node.id=")) if harm == "flipped" else HARMS[harm](file)
    node.log_file.write_text("")
    assert node.spawn().wait(settings.PATIENCE) == 1 and STARTED not in node.log, node.tail()
    assert str(file) in node.log, node.tail()
    assert segments() == before
    file.write_bytes(backup)
    machines.boot()
    originals.until_healed(list(originals))
