"""Corruption that is found during startup: in the newest records of a killed broker, and in transaction markers."""

import shutil

import pytest

from harness.clients import rdkafka
from harness.disks import bit_rot, checks, consent, journal
from harness.disks.client import Client
from harness.disks.originals import PLAIN, Originals
from harness.wire import markers
from harness.wire.raw import build_batch

pytestmark = pytest.mark.only("ottla", reason="Kafka does not repair corrupt segments")

SETTINGS = bit_rot.COLD | bit_rot.NO_SCRUB | markers.UNVERIFIED
STORE = "__cluster_metadata-2147483647"
PARTITION, COMMITTED = ("t", 0), [b"0", b"2", b"4", b"end"]


def test_keeps_all_records_when_killed_replicas_have_corruption(tmp_path):
    """No checkpoint covers these records, so each startup must distinguish the corruption from a torn write."""
    with bit_rot.CorruptibleMachines(tmp_path, "3", bit_rot.NO_SCRUB) as machines:
        originals = Originals(machines)
        partitions = originals.create(PLAIN, [[1, 2, 3]])
        originals.write(partitions, 12)
        originals.until_stored(partitions)
        machines.kill(*machines.brokers)
        for node in machines.brokers:
            bit_rot.spots(*node.segments(PLAIN))[2 * node.number].flip("value")
        machines.boot()
        originals.until_healed(partitions)


def test_restores_headers_when_a_single_node_was_killed(tmp_path):
    with bit_rot.CorruptibleMachines(tmp_path, "1", bit_rot.NO_SCRUB) as machines:
        originals, node = Originals(machines), machines.nodes[1]
        partitions = originals.create(PLAIN, [[1]])
        originals.write(partitions, 12)
        machines.kill(node)
        journal.prevent_replay(node.data)
        spots = bit_rot.spots(*node.segments(PLAIN))
        for spot, field in zip(spots[1::3], ("base offset", "length", "leader epoch", "magic"), strict=True):
            spot.flip(field)
        machines.boot()
        originals.until_healed(partitions)
        assert len(bit_rot.lines(node, "repaired a corrupt batch header")) == 4


def test_broker_catches_up_when_controllers_log_is_corrupt(tmp_path):
    with bit_rot.CorruptibleMachines(tmp_path, "1+2", bit_rot.COLD) as machines:
        (controller,), (other, absent), client = machines.controllers, machines.brokers, Client(machines)
        machines.terminate(absent)
        client.create("missed", [[other.number]])
        spots = bit_rot.spots(*controller.segments("__cluster_metadata"))
        next(spot for spot in spots if b"missed" in spot.batch.data).flip("value")
        machines.boot()
        assert client.partitions(absent, "missed") and bit_rot.lines(controller, "so brokers get a snapshot")


def corrupt_abort_marker(machines: bit_rot.CorruptibleMachines) -> None:
    """Commits and aborts in turn. Then stops node 1, and corrupts its first abort marker in a sealed segment."""
    client, node = Client(machines), machines.nodes[1]
    client.create("t", [list(machines.nodes)], {"internal.segment.bytes": "2000"})
    checks.until_in_sync(machines, client, {"t"})
    for number in range(6):
        client.insist(PARTITION, *markers.record("t", 70, number, bytes(600), b"%d" % number))
        client.insist(PARTITION, *markers.marker("t", 70, number % 2 == 0))
    client.produce(PARTITION, build_batch([b"end"]))
    machines.terminate(node)
    # The last byte of the producer id.
    spot = bit_rot.spots(node.segments("t")[0])[3]
    bit_rot.flip(spot.file, spot.position + 50)


def committed(machines: bit_rot.CorruptibleMachines) -> list[bytes]:
    return [message.value() for message in rdkafka.read_all(machines.bootstrap, "t")]


def test_hides_aborted_record_when_marker_and_store_are_corrupt(tmp_path):
    with bit_rot.CorruptibleMachines(tmp_path, "3", SETTINGS) as machines:
        corrupt_abort_marker(machines)
        node, client = machines.nodes[1], Client(machines)
        shutil.rmtree(node.data / STORE)
        machines.boot()
        machines.until_logged(node, "t-0: repaired offsets 3 to 3")
        checks.until_in_sync(machines, client, {"t"})
        client.insist((), "ElectLeaders", 1, {"ElectionType": 0, "TopicPartitions": None})
        machines.until("node 1 to lead", lambda: client.partitions(node, "t")[PARTITION]["LeaderId"] == 1)
        assert committed(machines) == COMMITTED


def test_keeps_transactions_when_an_abort_marker_is_removed(tmp_path):
    with bit_rot.CorruptibleMachines(tmp_path, "1", SETTINGS) as machines:
        corrupt_abort_marker(machines)
        node = machines.nodes[1]
        consent.salvage(node)
        machines.boot()
        assert committed(machines) == COMMITTED
        # Without its RocksDB store, the node knows only the segments, like a new follower.
        machines.terminate(node)
        shutil.rmtree(node.data / STORE)
        machines.boot()
        assert committed(machines) == COMMITTED
