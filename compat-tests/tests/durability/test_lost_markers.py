"""Transactions keep their outcomes if their markers are lost (docs/adr/0081)."""

import shutil
import signal
import subprocess

import pytest

from harness.checks.commands import MAIN
from harness.clients import rdkafka
from harness.disks import bit_rot, checks, consent
from harness.disks.client import Client
from harness.nodes.compaction import cleaned_to
from harness.settings import PATIENCE
from harness.tiering import LATEST
from harness.topics import reassign
from harness.wire import markers
from harness.wire.raw import build_batch

pytestmark = pytest.mark.only("ottla", reason="Kafka notices neither lost files nor corruption")

SETTINGS = bit_rot.COLD | bit_rot.NO_SCRUB | markers.UNVERIFIED | {"min.insync.replicas": "1"}
STORE, PARTITION = "__cluster_metadata-2147483647", ("t", 0)
#: The steps in each segment. A letter is a producer, which writes a sequence, commits (+) or aborts (-).
SEGMENTS = ("a0 b0 c0 d0 e0", "a- b+ e+ f0 f- g0 g+", "a1 a+ b1 b- c1 c+ d1 d- f1 f+")
#: The committed records without the second segment, and with it.
REST, ALL = "b0 c0 e0 a1 c1 f1", "b0 c0 e0 g0 a1 c1 f1"


def write(machines, replicas: list[int], segments=SEGMENTS) -> Client:
    client = Client(machines)
    client.create("t", [replicas], {"internal.segment.bytes": "3000"})
    checks.until_in_sync(machines, client, {"t"})
    for segment in segments:
        client.produce(PARTITION, build_batch([b" " * 1500]))
        for name, step in segment.split():
            if step.isdigit():
                client.insist(PARTITION, *markers.record("t", ord(name), int(step), b"", (name + step).encode()))
            else:
                client.insist(PARTITION, *markers.marker("t", ord(name), step == "+"))
    client.produce(PARTITION, build_batch([b" "]))
    return client


def give_up(machines, node) -> None:
    """Lets the waiting partition continue without its lost records, and waits until its salvaged log is served."""
    consent.elect_uncleanly(node, "t")
    Client(machines).list_offset(PARTITION, LATEST)


def committed(node) -> str:
    found = rdkafka.read_all(node.bootstrap, "t", isolation_level="read_committed")
    return " ".join(message.value().decode().strip() for message in found if message.value().strip())


def test_keeps_outcomes_when_a_lost_segment_is_given_up(tmp_path):
    with bit_rot.CorruptibleMachines(tmp_path, "1", SETTINGS) as machines:
        write(machines, [1])
        machines.terminate(node := machines.nodes[1])
        node.segments("t")[1].unlink()
        machines.boot()
        give_up(machines, node)
        assert committed(node) == REST


@pytest.mark.long
@pytest.mark.parametrize(("restored", "expected"), [(1, "b0 a1 b2"), (2, "b0 c0 a1 b2")], ids=["first", "second"])
def test_hides_aborted_records_when_half_a_gap_is_restored(tmp_path, restored, expected):
    with bit_rot.CorruptibleMachines(tmp_path, "1", SETTINGS) as machines:
        write(machines, [1], ["a0 b0", "a- b+ b1", "b- c0 c+", "a1 a+ b2 b+"])
        machines.terminate(node := machines.nodes[1])
        files = node.segments("t")
        backup = files[restored].read_bytes()
        for file in files[1:3]:
            file.unlink()
        machines.boot()
        machines.terminate(node)
        files[restored].write_bytes(backup)
        machines.boot()
        give_up(machines, node)
        assert committed(node) == expected


@pytest.mark.long
@pytest.mark.parametrize("has_store", [True, False], ids=["known", "unknown"])
def test_new_replica_agrees_when_the_leader_has_a_gap(tmp_path, has_store):
    with bit_rot.CorruptibleMachines(tmp_path, "1+2", SETTINGS) as machines:
        (old, new), expected = machines.brokers, REST if has_store else "a1 c1 f1"
        write(machines, [2])
        machines.terminate(old)
        old.segments("t")[1].unlink()
        if not has_store:
            shutil.rmtree(old.data / STORE)
        machines.boot()
        give_up(machines, old)
        assert committed(old) == expected
        machines.kill(old)
        machines.boot()
        assert committed(old) == expected
        reassign(machines, "t", {0: [3]})
        machines.until("the move", lambda: not old.segments("t"))
        assert committed(new) == expected
        machines.terminate(new)
        shutil.rmtree(new.data / STORE)
        machines.boot()
        assert committed(new) == expected


@pytest.mark.long
def test_keeps_outcomes_when_a_follower_resyncs(tmp_path):
    with bit_rot.CorruptibleMachines(tmp_path, "1+2", SETTINGS) as machines:
        (leader, follower), client = machines.brokers, write(machines, [2, 3])
        machines.terminate(follower)
        follower.segments("t")[1].unlink()
        machines.boot()
        machines.until_logged(follower, "has caught up with its leader")
        checks.until_in_sync(machines, client, {"t"})
        machines.until("the deletion of the old log", lambda: not list(follower.data.glob("*-stray")))
        machines.terminate(leader)
        assert committed(follower) == ALL


@pytest.mark.long
def test_keeps_outcomes_when_a_commit_marker_is_removed(tmp_path):
    with bit_rot.CorruptibleMachines(tmp_path, "1", SETTINGS) as machines:
        write(machines, [1])
        machines.terminate(node := machines.nodes[1])
        # The last byte of the producer id in "b+".
        spot = bit_rot.spots(node.segments("t")[1])[2]
        bit_rot.flip(spot.file, spot.position + 50)
        consent.salvage(node)
        machines.boot()
        assert committed(node) == ALL
        machines.terminate(node)
        shutil.rmtree(node.data / STORE)
        machines.boot()
        assert committed(node) == ALL


@pytest.mark.long
@pytest.mark.root("strace kills the tool")
def test_keeps_outcomes_when_a_salvage_is_killed(tmp_path):
    """The transaction of `c` spans both gaps. The second gap is not filled yet when the broker is killed."""
    with bit_rot.CorruptibleMachines(tmp_path, "1", SETTINGS) as machines:
        client = write(machines, [1], ["a0 c0", "a- d0 d+", "b0", "b+", "a1 a+"])
        machines.terminate(node := machines.nodes[1])
        for file in node.segments("t")[1::2]:
            file.unlink()
        strace = ("strace", "-f", f"--trace-path={node.data / 't-0'}", "--inject=fsync,fdatasync:signal=KILL")
        command = [*strace, *node.binary, "storage", "salvage", "--yes", node.data]
        assert subprocess.run(command, capture_output=True, timeout=PATIENCE).returncode == -signal.SIGKILL
        assert len(node.segments("t")) == 4
        machines.boot()
        give_up(machines, node)
        client.insist(PARTITION, *markers.marker("t", ord("c"), True))
        client.produce(PARTITION, build_batch([b" "]))
        assert committed(node) == "c0 b0 a1"


@pytest.mark.long
@pytest.mark.heavy
def test_java_gets_outcomes_when_kafka_serves_a_salvaged_log(tmp_path, tools):
    with bit_rot.CorruptibleMachines(tmp_path, "1", SETTINGS) as machines:
        write(machines, [1])
        machines.terminate(node := machines.nodes[1])
        node.segments("t")[1].unlink()
        consent.salvage(node)
        # Three records are blank.
        count = len(REST.split()) + 3
        source = f"--bootstrap-server {node.bootstrap} --topic t --partition 0 --offset earliest"
        options = f"{source} --max-messages {count} --isolation-level read_committed".split()
        for kind in ("ottla", "kafka", "ottla"):
            node.become(kind).start()
            assert tools.run(MAIN["kafka-console-consumer"], *options).ok().out.split() == REST.split()
            assert node.terminate() in (0, 143)


def compact_within_a_transaction(machines, node) -> None:
    """Commits `a0` to `a3`, each in its own segment. Compaction then leaves gaps between these segments."""
    client, config = Client(machines), {"cleanup.policy": "compact", "min.cleanable.dirty.ratio": "0"}
    client.create("t", [[node.number]], config | {"internal.segment.bytes": "3000"})
    for sequence in range(4):
        key = b"a%d" % sequence
        client.insist(PARTITION, *markers.record("t", ord("a"), sequence, key, key.ljust(1600)))
        client.produce(PARTITION, build_batch([b" "], key=b"same"))
    client.insist(PARTITION, *markers.marker("t", ord("a"), True))
    compact(machines, node)


def compact(machines, node) -> None:
    """Begins a new segment, and waits for the compaction of all earlier ones."""
    client = Client(machines)
    *_, last = (client.produce(PARTITION, build_batch([b" " * 2000], key=b"same")) for _ in range(2))
    machines.until("the compaction", lambda: cleaned_to(node, "t") >= last)


@pytest.mark.long
@pytest.mark.parametrize("holder", [2, 3], ids=["original", "copy"])
def test_writes_no_marker_when_compaction_left_the_gaps(tmp_path, holder):
    with bit_rot.CorruptibleMachines(tmp_path, "1+2", SETTINGS) as machines:
        compact_within_a_transaction(machines, machines.nodes[2])
        reassign(machines, "t", {0: [holder]})
        node = machines.nodes[holder]
        machines.until("the move", lambda: [one for one in machines.brokers if one.segments("t")] == [node])
        for has_store in (True, False):
            machines.kill(node)
            if not has_store:
                shutil.rmtree(node.data / STORE)
            machines.boot()
            assert committed(node) == "a0 a1 a2 a3"
            assert not bit_rot.lines(node, "has lost records")


def vouch_for_gaps(machines, node) -> None:
    """Checks that the log stays closed. Then declares that its gaps come from compaction, as the manual describes."""
    files = {file: file.read_bytes() for file in node.segments("t")}
    machines.boot()
    machines.until_logged(node, "t-0 has lost records", "stays closed")
    machines.terminate(node)
    assert {file: file.read_bytes() for file in node.segments("t")} == files
    (node.data / "cleaner-offset-checkpoint").write_text(f"0\n1\nt 0 {int(max(files).stem)}\n")


@pytest.mark.long
def test_writes_no_marker_when_the_cleaners_offset_is_old(tmp_path):
    with bit_rot.CorruptibleMachines(tmp_path, "1", SETTINGS) as machines:
        compact_within_a_transaction(machines, node := machines.nodes[1])
        machines.kill(node)
        shutil.rmtree(node.data / STORE)
        (node.data / "cleaner-offset-checkpoint").write_text("0\n1\nt 0 1\n")
        vouch_for_gaps(machines, node)
        machines.boot()
        assert committed(node) == "a0 a1 a2 a3"


@pytest.mark.long
@pytest.mark.heavy
def test_writes_no_marker_when_kafka_died_in_a_compaction(tmp_path):
    with bit_rot.CorruptibleMachines(tmp_path, "1", SETTINGS) as machines:
        machines.terminate(node := machines.nodes[1])
        compact_within_a_transaction(machines, node.become("kafka").start())
        node.kill()
        # Kafka writes these offsets only after the compaction, and once a minute.
        for name in ("cleaner", "recovery-point"):
            (node.data / f"{name}-offset-checkpoint").write_text("0\n0\n")
        vouch_for_gaps(machines, node.become("ottla"))
        for _ in range(2):
            machines.boot()
            assert committed(node) == "a0 a1 a2 a3"
            machines.kill(node)


@pytest.mark.long
def test_keeps_the_log_when_a_file_returns_after_compaction(tmp_path):
    with bit_rot.CorruptibleMachines(tmp_path, "1", SETTINGS) as machines:
        compact_within_a_transaction(machines, node := machines.nodes[1])
        machines.terminate(node)
        file = node.segments("t")[1]
        backup = file.read_bytes()
        file.unlink()
        machines.boot()
        give_up(machines, node)
        # This merges the empty batch into the segment before the gap.
        compact(machines, node)
        machines.terminate(node)
        file.write_bytes(backup)
        files = node.segments("t")
        machines.boot()
        assert node.segments("t") == files
        machines.until_logged(node, "stays offline", file.name, "move one of the two files away")
        machines.terminate(node)
        file.unlink()
        machines.boot()
        assert committed(node) == "a0 a2 a3"
