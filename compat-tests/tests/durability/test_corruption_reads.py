"""A single node with corrupt segments never serves corrupt data, and still serves all intact batches."""

import ctypes
import mmap
import os
from itertools import product
from pathlib import Path

import pytest

from harness.disks import bit_rot
from harness.disks.originals import COMPACTED, EPOCH, KAFKA_STORAGE_ERROR, PLAIN, Originals, offsets
from harness.wire import requests

pytestmark = pytest.mark.only("ottla", reason="Kafka serves corrupt batches, and has no scrub")

#: The default of index.interval.bytes. In a log with gaps, a corrupt header makes all batches between two index entries
#: unreadable.
BLOCK = 4096


def filled(machines: bit_rot.CorruptibleMachines, topic: str = PLAIN):
    """Returns the node, the original batches, and a partition whose sealed segments each span several index entries."""
    node, originals = machines.nodes[1], Originals(machines)
    [partition] = originals.create(topic, [[1]], segment_bytes=32768 if topic == COMPACTED else 16384)
    originals.write([partition], 100 if topic == COMPACTED else 60)
    if topic == COMPACTED:
        originals.until_compacted(node, partition)
    return node, originals, partition


def assert_reported(machines: bit_rot.CorruptibleMachines, partition, spot: bit_rot.Spot) -> range:
    """Waits for both errors, which name the partition, the file and the offsets. Returns these offsets."""
    node = machines.nodes[1]
    found = machines.until_logged(node, " ERROR ", f"{bit_rot.name(partition)} is corrupt", str(spot.file))
    remedy = machines.until_logged(node, " ERROR ", f"{bit_rot.name(partition)} has no healthy copy", str(spot.file))
    assert f"ottla storage salvage {node.data}" in remedy
    assert bit_rot.offsets_in(found) == bit_rot.offsets_in(remedy)
    assert set(offsets(spot.batch)) <= set(bit_rot.offsets_in(found))
    return bit_rot.offsets_in(found)


def cases(short: list[tuple], *values) -> list:
    """Returns all combinations of the values. Those that are not in `short` are long tests."""
    return [pytest.param(*case, marks=[] if case in short else pytest.mark.long) for case in product(*values)]


@pytest.mark.parametrize(
    "field, topic",
    cases([("value", PLAIN), ("length", PLAIN), ("base offset", COMPACTED)], bit_rot.FIELDS, [PLAIN, COMPACTED]),
)
def test_refuses_only_corrupt_batches_when_a_bit_flips(tmp_path, field, topic):
    """In the compacted log, the flipped base offset falls into a gap, so the order of the offsets does not reveal the
    corruption."""
    with bit_rot.CorruptibleMachines(tmp_path, "1", bit_rot.COLD | bit_rot.NO_SCRUB) as machines:
        node, originals, partition = filled(machines, topic)
        spots = bit_rot.spots(node.segments(topic)[0])
        (spot := next(one for one in spots if one.position > 1.3 * BLOCK)).flip(field)
        code, end = originals.fetch(node, partition, 0)
        refused = originals.refused(node, partition)
        assert code == 0 and 0 < end <= spot.batch.base_offset, "a read from before the corruption ends before it"
        assert set(offsets(spot.batch)) <= set(refused)
        lost = [other for other in spots if other.batch.base_offset in refused]
        if topic == PLAIN or field in ("attributes to count", "value"):
            assert lost == [spot]
        assert lost[-1].position - lost[0].position <= BLOCK and refused[-1] < spots[-1].batch.base_offset
        reported = assert_reported(machines, partition, spot)
        assert lost == [other for other in spots if other.batch.base_offset in reported]
        originals.write([partition])
        assert machines.metric(node, "ottla_replicas_corrupt") == 1
        assert len(bit_rot.lines(node, "is corrupt")) == 1, "many reads cause one error"


@pytest.mark.parametrize("field, segment", cases([("leader epoch", -1)], ["value", "leader epoch"], [0, -1]))
def test_verifies_by_default_when_broker_has_restarted(tmp_path, field, segment):
    with bit_rot.CorruptibleMachines(tmp_path, "1", bit_rot.NO_SCRUB) as machines:
        node, originals, partition = filled(machines)
        machines.terminate(node)
        (spot := bit_rot.spots(node.segments(PLAIN)[segment])[1]).flip(field)
        machines.boot()
        originals.until_in_sync()
        assert spot.batch.base_offset in originals.refused(node, partition)
        assert_reported(machines, partition, spot)
        last = originals[partition].batches[-1].base_offset
        assert originals.fetch(node, partition, last) == (0, originals[partition].end), "later batches stay"


@pytest.mark.parametrize("field", cases([("max timestamp",)], ["base offset", "length", "max timestamp"]))
def test_lists_no_wrong_offset_when_a_bit_flips(tmp_path, field):
    with bit_rot.CorruptibleMachines(tmp_path, "1", bit_rot.COLD | bit_rot.NO_SCRUB) as machines:
        node, originals, partition = filled(machines)
        spot = bit_rot.spots(node.segments(PLAIN)[0])[8]
        # The timestamp gets smaller, so a search that trusts the header would skip the batch.
        bit_rot.flip(spot.file, spot.position + 37) if field == "max timestamp" else spot.flip(field)
        failed = []
        for base in [batch.base_offset for batch in originals[partition].batches]:
            answer = originals.client.ask(node, *requests.list_offsets(5, PLAIN, EPOCH + base))
            found = requests.only_partition(answer, PLAIN)
            assert (found["ErrorCode"], found["Offset"]) in [(0, base), (KAFKA_STORAGE_ERROR, -1)], base
            failed += [base] if found["ErrorCode"] else []
        assert spot.batch.base_offset in failed
        assert len(failed) <= 1 + BLOCK // len(spot.batch.data), "searches in other blocks succeed"


# ---- the scrub


def restart_with_default_scrub(machines: bit_rot.CorruptibleMachines) -> None:
    """Starts the stopped node without a setting for the scrub. Only the delay of all background tasks is short."""
    del machines.overrides["ottla.log.scrub.bytes.per.second"]
    machines.overrides["log.initial.task.delay.ms"] = "100"
    machines.nodes[1].configure()
    machines.boot()


def test_scrub_finds_corruption_by_default_when_no_client_reads(tmp_path):
    with bit_rot.CorruptibleMachines(tmp_path, "1", bit_rot.NO_SCRUB) as machines:
        node, _, partition = filled(machines)
        machines.terminate(node)
        spots = [bit_rot.spots(segment)[3] for segment in node.segments(PLAIN)]
        for spot, field in zip(spots, ["value", "leader epoch", "base offset"], strict=True):
            spot.flip(field)
        restart_with_default_scrub(machines)
        machines.until("a pass", lambda: machines.metric(node, "ottla_log_dir_scrub_passes_total"))
        for spot in spots:
            assert_reported(machines, partition, spot)
        assert machines.metric(node, "ottla_log_dir_corruption_found_total") == 3
        assert machines.metric(node, "ottla_log_dir_corruption_repaired_total") == 0


def cached_pages(file: Path) -> int:
    """Returns the number of a file's pages in the page cache."""
    with file.open("rb") as opened, mmap.mmap(opened.fileno(), 0, access=mmap.ACCESS_COPY) as mapped:
        pages = ctypes.create_string_buffer(-(-len(mapped) // mmap.PAGESIZE))
        address = ctypes.c_void_p(ctypes.addressof(ctypes.c_char.from_buffer(mapped)))
        assert ctypes.CDLL(None).mincore(address, ctypes.c_size_t(len(mapped)), pages) == 0
    return sum(page & 1 for page in pages.raw)


def test_scrub_leaves_segments_out_of_the_page_cache(tmp_path):
    with bit_rot.CorruptibleMachines(tmp_path, "1", bit_rot.NO_SCRUB) as machines:
        node, originals = machines.nodes[1], Originals(machines, size=50_000)
        originals.write(originals.create(PLAIN, [[1]], segment_bytes=1 << 20), 35)
        machines.terminate(node)
        sealed = node.segments(PLAIN)[:-1]
        for file in sealed:
            with file.open("rb") as opened:
                os.posix_fadvise(opened.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)
        if any(map(cached_pages, sealed)):
            pytest.skip("not applicable: the temporary directory is in memory")
        machines.overrides |= bit_rot.FAST_SCRUB
        restart_with_default_scrub(machines)
        machines.until("a pass", lambda: machines.metric(node, "ottla_log_dir_scrub_passes_total"))
        assert machines.metric(node, "ottla_log_dir_scrubbed_bytes_total") >= 35 * 100_000
        assert [cached_pages(file) for file in sealed] == [0, 0, 0]
        sealed[0].read_bytes()
        assert cached_pages(sealed[0]), "the control: a plain read fills the cache"
