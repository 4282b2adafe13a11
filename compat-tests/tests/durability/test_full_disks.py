"""Each remedy for a full disk works, also with many producers, in the active segment, and for compacted topics."""

import os
import shutil
from pathlib import Path

import pytest

from harness.disks import checks
from harness.disks.client import Client, error_in, produce_body
from harness.disks.watched import IS_FULL, WatchedMachines
from harness.nodes import log_dirs, retention, view, voters
from harness.wire import requests
from harness.wire.raw import batches, build_batch

pytestmark = [
    pytest.mark.only("ottla", reason="Kafka takes a log dir with a full disk offline until a restart"),
    pytest.mark.root("mounts file systems on loop devices"),
]

KAFKA_STORAGE_ERROR = 56
BULK, LARGE = ("bulk", 0), bytes(500_000)
EVENTS = [("events", index) for index in range(200)]
#: A broker writes a checkpoint after this time in seconds, or after 64 MiB.
CHECKPOINT_INTERVAL = 60


class Operator:
    """Fills the disk of a single node with the topic `bulk`, and applies the remedies."""

    def __init__(self, machines: WatchedMachines, config: dict[str, str]):
        self.machines, self.node, self.client = machines, machines.nodes[1], Client(machines)
        self.client.create("bulk", [[1]], config)
        self.client.create("small", [[1]])
        checks.until_in_sync(machines, self.client, {"bulk", "small"})
        self.until_accepted()

    def attempt(self, written: dict) -> bool:
        """Writes once, with acks=1. False if the disk is full."""
        answer = self.client.insist((), "Produce", 8, produce_body(written, acks=1), (KAFKA_STORAGE_ERROR,))
        return error_in(answer) == 0

    def fill(self, meanwhile=lambda: None) -> None:
        """Writes until the broker refuses records and reports the full disk. Calls `meanwhile` after every 4 MB."""

        def is_full() -> bool:
            while all(self.attempt({BULK: build_batch([LARGE], key=b"same")}) for _ in range(8)):
                meanwhile()
            return self.node.log.count(IS_FULL) > before

        before = self.node.log.count(IS_FULL)
        self.machines.until("a line about the full disk", is_full)

    def until_accepted(self) -> None:
        self.client.produce(("small", 0), build_batch([LARGE]))

    def configure(self, config: dict[str, str]) -> None:
        view.configure(self.node, view.TOPIC_CONFIGS, "bulk", config)

    def delete_all_records(self) -> int:
        """Returns the new log start offset."""
        wanted = {"Topics": [{"Name": "bulk", "Partitions": [{"PartitionIndex": 0, "Offset": -1}]}]}
        answer = self.client.insist(BULK, "DeleteRecords", 1, wanted | {"TimeoutMs": 30_000})
        return requests.only_partition(answer, "bulk")["LowWatermark"]


def fill_with_other_file(log_dir: Path, leave: int) -> None:
    """Fills the disk, including the space that is reserved for root. Then frees up to `leave` bytes."""
    with (log_dir / "other.bin").open("wb", buffering=0) as other:
        with pytest.raises(OSError, match="No space"):
            while True:
                other.write(LARGE)
        other.truncate(max(0, other.tell() - leave))


def test_moves_leaders_only_while_others_can_take_writes(new_watched):
    machines = new_watched("1+3")
    client, (first, second, third) = Client(machines), machines.brokers
    client.create("bulk", [[first.number, second.number, third.number]], {"min.insync.replicas": "2"})
    checks.until_in_sync(machines, client, {"bulk"})
    state = lambda: client.partitions(third, "bulk")[BULK]
    with machines.disks[first].filled():
        machines.until("another leader", lambda: state()["LeaderId"] == second.number)
        assert client.produce(BULK, build_batch([b"accepted"])) == 0
        with machines.disks[second].filled():
            machines.until("a line about the second full disk", lambda: IS_FULL in second.log)
            machines.watch(seconds=3)
            assert state()["LeaderId"] == second.number
            assert len(checks.read_to(machines, client, BULK, 1).records) == 1
    checks.until_in_sync(machines, client, {"bulk"})


def test_sets_the_metric_only_while_the_disk_is_full(new_watched):
    machines = new_watched("1")
    operator, node = Operator(machines, {}), machines.nodes[1]
    full = lambda: machines.flagged(node, "ottla_log_dir_full")
    assert full() == set()
    operator.fill()
    machines.until("a full dir in the metric", lambda: full() == {node.data})
    operator.client.delete("bulk")
    machines.until("no full dir in the metric", lambda: full() == set())


SNAPSHOTS = {"metadata.log.max.record.bytes.between.snapshots": "8192", "metadata.max.retention.bytes": "1"}
#: A topic with this setting adds 30 KB to a snapshot.
LARGE_CONFIG = {"leader.replication.throttled.replicas": ",".join(f"{number}:1" for number in range(4400))}
LEFT_OUT = "The metadata snapshot was skipped"


def add_3_mb_of_metadata(client: Client, broker: int) -> None:
    for number in range(100):
        client.create(f"large{number}", [[broker]], LARGE_CONFIG)


@pytest.mark.long
def test_deletes_topics_when_no_metadata_snapshot_fits(new_watched):
    machines = new_watched("1", overrides=SNAPSHOTS)
    operator, node = Operator(machines, {}), machines.nodes[1]
    add_3_mb_of_metadata(operator.client, 1)
    operator.fill()
    fill_with_other_file(node.data, leave=2_000_000)
    operator.configure(LARGE_CONFIG)
    machines.until("a line about the snapshot", lambda: LEFT_OUT in node.log)
    operator.client.delete("bulk")
    operator.until_accepted()


def return_to_full_disk(machines: WatchedMachines) -> tuple:
    """Lets the last node miss so much metadata that it needs a snapshot, which does not fit."""
    client, (first, *_, last) = Client(machines), machines.brokers
    machines.terminate(last)
    if last in machines.controllers:
        # These changes cause many snapshots, so they come while the metadata is still small.
        client.create("changed", [[first.number]], {})
        voters.change_much(first, "changed")
    add_3_mb_of_metadata(client, first.number)
    # The broker's reserve file counts as free space during startup.
    for reserve in last.data.glob("*/reserve"):
        reserve.unlink()
    fill_with_other_file(last.data, leave=2_000_000)
    machines.begin(last)
    return client, last


@pytest.mark.long
def test_broker_starts_when_fetched_snapshot_does_not_fit(new_watched):
    machines = new_watched("1+2", overrides=SNAPSHOTS)
    client, node = return_to_full_disk(machines)
    machines.boot()
    assert "Fetching the metadata snapshot" in node.log and LEFT_OUT in node.log
    # Its own next snapshot does not fit, either.
    client.create("later", [[machines.brokers[0].number]], LARGE_CONFIG)
    machines.until("another line about a snapshot", lambda: node.log.count(LEFT_OUT) > 1)
    machines.terminate(node)
    machines.boot()
    assert client.partitions(node, "large99") and client.partitions(node, "later")


@pytest.mark.long
@pytest.mark.heavy
@pytest.mark.timeout(600)
def test_voter_waits_when_leaders_snapshot_does_not_fit(new_watched):
    machines = new_watched("3", overrides=SNAPSHOTS)
    client, node = return_to_full_disk(machines)
    machines.until("a line about the wait", lambda: "The metadata quorum waits for disk space" in node.log)
    (node.data / "other.bin").unlink()
    machines.boot()
    machines.until("the newest topic", lambda: client.partitions(node, "large99"))


def test_starts_when_the_disk_fills_after_a_clean_stop(new_watched):
    machines = new_watched("1")
    operator, node = Operator(machines, {}), machines.nodes[1]
    machines.terminate(node)
    fill_with_other_file(node.data, leave=0)
    machines.boot()
    assert len(checks.read_to(machines, operator.client, ("small", 0), 1).records) == 1


@pytest.mark.long
def test_serves_both_dirs_after_a_crash_with_one_full(new_watched):
    machines = new_watched("1", two_dirs=(1,))
    operator, node = Operator(machines, {}), machines.nodes[1]
    second = log_dirs.second_dir(node)
    log_dirs.move(node, "small", [0], node.data)
    log_dirs.move(node, "bulk", [0], second)
    operator.client.produce(BULK, build_batch([b"kept"]))
    machines.kill(node)
    for reserve in second.glob("*/reserve"):
        reserve.unlink()
    fill_with_other_file(second, leave=0)
    machines.boot()
    machines.until("a full dir in the metric", lambda: machines.flagged(node, "ottla_log_dir_full") == {second})
    operator.until_accepted()
    assert [record.value for record in checks.read_to(machines, operator.client, BULK, 1).records] == [b"kept"]


@pytest.mark.parametrize("file_system", ["ext4", pytest.param("xfs", marks=pytest.mark.long)])
def test_frees_active_segment_when_all_records_are_deleted(new_watched, file_system):
    machines = new_watched("1", file_system=file_system)
    operator, node = Operator(machines, {}), machines.nodes[1]
    operator.fill()
    assert int(node.segments("bulk")[0].stem) == 0 and len(node.segments("bulk")) == 1
    end = operator.delete_all_records()
    operator.until_accepted()
    assert operator.client.produce(BULK, build_batch([b"next"])) == end > 100
    machines.kill(node)
    machines.boot()
    reading = checks.read_to(machines, operator.client, BULK, end + 1)
    assert (reading.start, [record.value for record in reading.records]) == (end, [b"next"])


@pytest.mark.timeout(900)
@pytest.mark.explore
@pytest.mark.heavy
@pytest.mark.parametrize("file_system, megabytes", [("ext4", 500), ("xfs", 600)])
def test_all_remedies_work_when_producers_are_many(new_watched, file_system, megabytes):
    """The state of 2000 producers on 200 partitions has 20 MB, which is more than the reserve."""
    machines = new_watched("1", file_system=file_system, megabytes=megabytes)
    operator = Operator(machines, {"segment.bytes": "10000000"})
    node, client = operator.node, operator.client
    client.create("events", [[1]] * len(EVENTS))
    for _ in range(200):
        assert operator.attempt({BULK: build_batch([LARGE])})
    # The restart and the other file let the disk fill before the first checkpoint with the producers' state.
    machines.terminate(node)
    machines.boot()
    ids = [client.insist((), "InitProducerId", 1, {"TransactionalId": None})["ProducerId"] for _ in range(2000)]

    def send(producer: int, sequence: int) -> set[int]:
        """Writes a batch to all partitions, and returns the offsets."""
        # Timestamps that are far apart cannot be packed.
        timestamp = 1 if sequence % 2 else None
        batch = build_batch([b"v"], producer_id=producer, epoch=0, sequence=sequence, timestamp=timestamp)
        [topic] = client.insist((), "Produce", 8, produce_body(dict.fromkeys(EVENTS, batch), acks=1))["Responses"]
        return {partition["BaseOffset"] for partition in topic["PartitionResponses"]}

    # A broker remembers five batches of each producer.
    offsets = {(producer, sequence): send(producer, sequence) for producer in ids for sequence in range(5)}
    with (node.data / "other.bin").open("wb") as other:
        os.posix_fallocate(other.fileno(), 0, shutil.disk_usage(node.data).free - 10_000_000)

    def fill() -> None:
        """All partitions have changed when the disk is full."""
        operator.fill(lambda: operator.attempt(dict.fromkeys(EVENTS, build_batch([b"v"]))))

    def lower_retention() -> None:
        operator.configure({"retention.bytes": "1"})
        operator.until_accepted()
        operator.configure({"retention.bytes": "-1"})

    def meet_checkpoint() -> None:
        machines.watch(seconds=CHECKPOINT_INTERVAL + 2)

    def restart(stop) -> None:
        stop(node)
        machines.boot()

    for event, remedy in [
        (meet_checkpoint, operator.delete_all_records),
        (lambda: None, lower_retention),
        (lambda: restart(machines.kill), operator.delete_all_records),
        (lambda: restart(machines.terminate), lower_retention),
        (lambda: None, lambda: client.delete("bulk")),
    ]:
        fill()
        event()
        remedy()
        operator.until_accepted()
        for known in [(ids[0], 0), (ids[300], 2), (ids[-1], 4)]:
            assert send(*known) == offsets[known], "the broker must know the repeated batch"


def test_compacts_later_segments_when_one_does_not_fit(new_watched):
    """The first segment has 36 MB that must stay, and one deleted record. All later segments have the same key."""
    machines = new_watched("1", overrides=retention.BUSY)
    config = {"cleanup.policy": "compact", "delete.retention.ms": "0", "min.cleanable.dirty.ratio": "0"}
    operator = Operator(machines, config | {"min.compaction.lag.ms": "3600000"})
    node, client, (deleted, *kept) = operator.node, operator.client, [b"%d" % number for number in range(73)]
    other_file = node.data / "other.bin"
    other_file.write_bytes(bytes(30_000_000))
    for key in (deleted, *kept):
        assert operator.attempt({BULK: build_batch([LARGE], key=key)})
    operator.configure({"segment.bytes": str(1 << 20)})
    tombstone = client.produce(BULK, build_batch([None], key=deleted))
    assert len(node.segments("bulk")) == 2

    def has(offset: int) -> bool:
        answer = client.insist(BULK, *requests.fetch(11, "bulk", offset, limit=1))
        batch = batches(requests.only_partition(answer, "bulk")["Records"])[0]
        return batch.base_offset == offset and batch.count == 1

    operator.fill()
    operator.configure({"min.compaction.lag.ms": "0"})
    operator.until_accepted()
    # Each round needs another cleaning. The second one would remove a tombstone that is no longer needed.
    for _ in range(3):
        first, *_ = (client.produce(BULK, build_batch([LARGE], key=b"same")) for _ in range(4))
        machines.until("another cleaning", lambda: not has(first))
    assert has(0), "the disk has no room for a copy of the first segment"
    assert has(tombstone), "the deleted key has come back"

    other_file.unlink()
    machines.until("the cleaning of the first segment", lambda: not has(0))
    records = checks.read_to(machines, client, BULK, 0).records
    assert {record.key for record in records if record.value} == {*kept, b"same"}
