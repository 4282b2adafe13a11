"""Small appends to many logs share one write to the journal, from which startup restores them (docs/adr/0084)."""

import os
import statistics
from collections.abc import Callable
from itertools import product

import pytest

from harness.campaign.operations import Producer, value_of
from harness.checks.history import History
from harness.disks import bit_rot, checks, consent, disk, journal, logs
from harness.disks.calls import failing_calls
from harness.disks.client import GROUP, Client, error_in, produce_body
from harness.disks.machines import Machines
from harness.nodes.cluster import Cluster
from harness.nodes.kafka3 import check_data
from harness.waiting import until
from harness.wire import requests
from harness.wire.raw import build_batch

pytestmark = pytest.mark.only("ottla", reason="Kafka has no journal")
mounts = pytest.mark.root("mounts file systems on loop devices")
LONG = pytest.mark.long
EXT4_FIRST, XFS_FIRST = ["ext4", pytest.param("xfs", marks=LONG)], ["xfs", pytest.param("ext4", marks=LONG)]

TOPIC = "orders"
MIB = 1 << 20


class Orders:
    """A topic on a single node. All partitions get the same numbered records."""

    def __init__(self, cluster: Cluster, partitions: int):
        self.node, self.client = cluster.nodes[1], Client(cluster)
        self.partitions = [(TOPIC, index) for index in range(partitions)]
        #: The acknowledged values of each partition.
        self.values: list[bytes] = []
        self.client.create(TOPIC, [[1]] * partitions)
        # A log uses the journal only after its first sync.
        self.write()

    def write(self, count: int = 1, size: int = 200) -> None:
        """Sends requests with acks=all to all partitions. Once these have a leader, the first attempt must succeed."""
        for _ in range(count):
            value = str(len(self.values)).encode().ljust(size)
            body = produce_body(dict.fromkeys(self.partitions, build_batch([value])))
            until("the leaders", self._has_leaders)
            answer = self.client.ask(self.node, "Produce", 8, body)
            assert answer and error_in(answer) == 0, answer
            self.values.append(value)

    def _has_leaders(self) -> bool:
        latest = [{"PartitionIndex": index, "Timestamp": -1} for _, index in self.partitions]
        body = {"ReplicaId": -1, "Topics": [{"Name": TOPIC, "Partitions": latest}]}
        answer = self.client.ask(self.node, "ListOffsets", 5, body)
        return answer is not None and error_in(answer) == 0

    def in_segments(self) -> list[list[bytes]]:
        """Returns the values that the segments of each partition have without the journal."""
        return [[record.value for record in logs.surviving(self.node.segments(*one))] for one in self.partitions]

    def needs_journal(self) -> bool:
        """True if the segments of every partition lack the last three records."""
        return all(len(values) <= len(self.values) - 3 for values in self.in_segments())

    def read(self, partition: logs.Partition) -> list[bytes]:
        return [record.value for record in until("a reading", lambda: self.client.read(partition)).records]

    def assert_complete(self) -> None:
        assert [one for one in self.partitions if self.read(one) != self.values] == []


def cut_power_before_sync(machines: Machines, write: Callable[[], None], needs_journal: Callable[[], bool]) -> None:
    """Cuts the power after `write`. The broker and the kernel write the segments every 30 seconds, so this begins again
    if one of them has just done so."""
    for _ in range(3):
        write()
        machines.cut_power(machines.nodes[1])
        if needs_journal():
            return
        machines.boot()
    raise AssertionError("the segments had the records after each power failure, so the journal was not used")


def after_power_failure(new_machines, file_system: str, partitions: int) -> tuple[Machines, Orders]:
    """Returns a stopped node that has its last records only in the journal."""
    machines = new_machines("1", file_system)
    orders = Orders(machines, partitions)
    cut_power_before_sync(machines, lambda: orders.write(4), orders.needs_journal)
    return machines, orders


@mounts
@pytest.mark.parametrize("file_system", EXT4_FIRST)
def test_restores_records_offsets_and_transactions_after_power_failure(new_machines, file_system):
    machines = new_machines("1", file_system)
    orders = Orders(machines, 20)
    node, client, consumed = orders.node, orders.client, orders.partitions[0]
    payments, paid = [("payments", index) for index in range(20)], []
    client.create("payments", [[1]] * len(payments))
    producer = Producer(client, History(sent={partition: {} for partition in payments}), "payer")

    def write() -> None:
        for _ in range(4):
            orders.write()
            client.insist((GROUP, "readers"), *requests.offset_commit(7, "readers", TOPIC, len(orders.values)))
            producer.announce(payments, "payers")
            paid.append([value_of(producer.send(partition, 1)[0].id) for partition in payments])
            producer.commit_offset("payers", consumed, len(paid))
            producer.end(commit=True)

    def needs_journal() -> bool:
        incomplete = {segment.parent.name for segment in journal.incomplete_segments(node.data)}
        topics = {name.rpartition("-")[0] for name in incomplete}
        has_coordinators = topics >= {"__consumer_offsets", "__transaction_state"}
        return orders.needs_journal() and has_coordinators and incomplete >= set(map(bit_rot.name, payments))

    cut_power_before_sync(machines, write, needs_journal)
    machines.boot()
    assert journal.REPLAYED in node.log and "has lost records" not in node.log
    orders.assert_complete()
    assert client.committed_offset("readers", consumed) == len(orders.values)
    assert client.committed_offset("payers", consumed) == len(paid)
    for partition, values in zip(payments, zip(*paid)):
        reading = checks.read_to(machines, client, partition, 2 * len(paid), committed=True)
        assert (tuple(record.value for record in reading.records), reading.aborted) == (values, set())


@mounts
@pytest.mark.parametrize("file_system", EXT4_FIRST)
def test_writes_a_few_times_when_a_request_has_many_partitions(new_cluster, slow_disk, file_system):
    """Syncing the segments would take at least one write for each partition."""
    cluster = new_cluster("1")
    device = slow_disk(cluster.nodes[1], file_system)
    orders = Orders(cluster.start(), 200)
    device.sync()
    # The partitions whose appends end during a write share the next one, and five writes can overlap. A write must
    # therefore take longer than the appends of a whole request, or the count would measure the processor's speed.
    device.limit(ms=200)
    writes = []
    for _ in range(9):
        device.take()
        orders.write()
        writes.append(device.take().writes)
    # The median leaves out the growth of the journal, and the periodic sync of the segments.
    assert 0 < statistics.median(writes) <= 20, writes


@mounts
@pytest.mark.parametrize("file_system", XFS_FIRST)
def test_writes_nothing_twice_when_batches_are_large(new_cluster, slow_disk, file_system):
    cluster = new_cluster("1")
    device = slow_disk(cluster.nodes[1], file_system)
    orders, count, size = Orders(cluster.start(), 2), 20, 500_000
    orders.write()
    assert len(journal.keys(orders.node.data)) >= 2, "the logs could use the journal"
    device.sync()
    device.take()
    orders.write(count, size)
    device.sync()
    assert 1 <= device.take().written_bytes / (2 * count * size) < 1.2


@mounts
@pytest.mark.parametrize("file_system", XFS_FIRST)
def test_keeps_records_when_power_fails_during_replay(new_machines, file_system):
    """The power fails before each step of the replay in turn. Only the journal reaches the disk, because that is the
    worst order in which the kernel could write the files."""
    machines, orders = after_power_failure(new_machines, file_system, 20)
    node = orders.node
    [segment] = node.segments(TOPIC, 10)
    for file, names in journal.replay_steps(segment).values():
        if segment not in journal.incomplete_segments(node.data):
            machines.boot()
            orders.assert_complete()
            cut_power_before_sync(machines, lambda: orders.write(4), orders.needs_journal)
        machines.kill_in_startup(node, file, names)
        machines.cut_power(node, last_writes=lambda _: disk.persist(node.data / journal.FILE))
    machines.boot()
    orders.assert_complete()
    assert "has lost records" not in node.log


@mounts
@pytest.mark.parametrize(
    "corruption, file_system",
    [
        pytest.param(*case, marks=[] if case == ("corrupt frame", "xfs") else LONG)
        for case in product(journal.CORRUPTIONS, disk.FILE_SYSTEMS)
    ],
)
def test_waits_for_the_operator_when_the_journal_is_lost(new_machines, corruption, file_system):
    machines, orders = after_power_failure(new_machines, file_system, 1)
    node, [partition], [synced] = orders.node, orders.partitions, orders.in_segments()
    journal.CORRUPTIONS[corruption](node.data)
    state = lambda: machines.until("the metadata", lambda: orders.client.partitions(node, TOPIC))[partition]
    message = (" ERROR ", f"{TOPIC}-0 has lost records", f"{journal.FILE} was lost or is corrupt", "unclean election")
    # Neither a crash nor a clean shutdown may make the node forget the loss.
    for stop in (machines.cut_power, machines.terminate, None):
        machines.boot()
        machines.until("a line about the loss", lambda: bit_rot.lines(node, *message))
        assert not machines.watch(lambda: state()["LeaderId"] != -1, seconds=1)
        if stop:
            stop(node)
    consent.elect_uncleanly(node, TOPIC)
    kept = orders.read(partition)
    assert kept == orders.values[: len(kept)] and len(synced) <= len(kept) < len(orders.values)

    orders.values = kept
    cut_power_before_sync(machines, lambda: orders.write(4), orders.needs_journal)
    machines.boot()
    orders.assert_complete()


@mounts
@pytest.mark.parametrize("stop", ["terminate", pytest.param("kill", marks=LONG)])
def test_restores_records_when_the_lost_journal_is_put_back(new_machines, stop):
    """The message about the loss tells the operator to stop the broker and put the journal back."""
    machines, orders = after_power_failure(new_machines, "xfs", 1)
    node = orders.node
    backup = (file := node.data / journal.FILE).read_bytes()
    file.unlink()
    machines.boot()
    machines.until("a line about the loss", lambda: bit_rot.lines(node, "has lost records", "put it back"))
    getattr(machines, stop)(node)
    file.write_bytes(backup)
    machines.boot()
    orders.assert_complete()


def test_logs_no_error_when_a_lost_journal_was_salvaged(new_cluster):
    orders = Orders(new_cluster("1").start(), 3)
    node = orders.node
    orders.write(2)
    assert journal.keys(node.data)
    node.kill()
    (node.data / journal.FILE).unlink()
    consent.salvage(node)
    node.start()
    until("a line about the salvage", lambda: bit_rot.lines(node, " INFO ", TOPIC, "was salvaged"))
    assert "has lost records" not in node.log


def test_leaves_nothing_to_replay_when_stopped_cleanly(new_cluster):
    orders = Orders(new_cluster("1").start(), 3)
    node = orders.node
    orders.write(2)
    assert journal.keys(node.data)
    assert node.terminate() == 0
    assert ((node.data / journal.FILE).stat().st_size, journal.keys(node.data)) == (journal.BLOCK, [])
    assert orders.in_segments() == [orders.values] * 3
    assert journal.REPLAYED not in node.start().log
    orders.assert_complete()


def kill_before_sync(orders: Orders) -> None:
    """Kills the node while its journal has records. The periodic sync may release them, but not twice in a row."""
    for _ in range(2):
        orders.write(4)
        orders.node.kill()
        if len(journal.frames(orders.node.data)) >= 3:
            return
        orders.node.start()
    raise AssertionError("the journal has no records")


def test_repairs_the_newest_records_when_a_killed_node_has_corruption(new_cluster):
    """Without the journal, corruption in the last batch would look like a torn write."""
    orders = Orders(new_cluster("1").start(), 1)
    kill_before_sync(orders)
    for spot in bit_rot.spots(*orders.node.segments(TOPIC))[-2:]:
        spot.flip("value")
    orders.node.start()
    orders.assert_complete()


def test_check_warns_about_the_journal_only_after_a_crash(new_cluster):
    orders = Orders(new_cluster("1").start(), 1)
    node = orders.node
    kill_before_sync(orders)
    errors, [warning] = check_data(node)
    assert not errors and f"The journal of {node.data} has acknowledged records" in warning
    assert "before you return to Kafka, start Ottla and stop it cleanly" in warning
    intact = (node.data / journal.FILE).read_bytes()
    journal.CORRUPTIONS["corrupt frame"](node.data)
    errors, [warning] = check_data(node)
    assert not errors and f"The journal of {node.data} is corrupt" in warning
    (node.data / journal.FILE).unlink()
    [error], warnings = check_data(node)
    assert not warnings and f"{TOPIC}-0 needs a journal that its log directory does not have" in error
    (node.data / journal.FILE).write_bytes(intact)
    assert node.start().terminate() == 0
    assert check_data(node) == ([], [])


@LONG
@pytest.mark.heavy
@pytest.mark.parametrize("stop", ["kill", "terminate"])
def test_replays_nothing_when_kafka_has_used_the_logs(new_cluster, stop):
    """One partition loses its last records, as in a power failure, and Kafka writes others to the same positions."""
    orders = Orders(new_cluster("1").start(), 2)
    node, (intact, shortened) = orders.node, orders.partitions
    kill_before_sync(orders)
    stale = (node.data / journal.FILE).read_bytes()
    [segment] = node.segments(*shortened)
    os.truncate(segment, bit_rot.spots(segment)[-2].position)
    expected = {intact: list(orders.values), shortened: orders.values[:-2]}

    node.become("kafka").start()
    for partition, values in expected.items():
        assert orders.read(partition) == values
        values.append(b"from Kafka".ljust(200))
        orders.client.produce(partition, build_batch(values[-1:]))
    getattr(node, stop)()
    assert (node.data / journal.FILE).read_bytes() == stale and segment.with_name(journal.KEY).exists()

    # The second startup no longer finds Kafka's indexes, which have protected the logs in the first.
    for _ in range(2):
        node.become("ottla").start()
        assert {partition: orders.read(partition) for partition in expected} == expected
        node.kill()
    assert "has lost records" not in node.log


@mounts
@pytest.mark.parametrize("error, file_system", [("EIO", "xfs"), pytest.param("ENOSPC", "ext4", marks=LONG)])
def test_syncs_segments_when_a_journal_write_fails(new_machines, error, file_system):
    machines = new_machines("1", file_system)
    orders = Orders(machines, 5)
    node = orders.node
    orders.write(2)
    with failing_calls(node, [node.data / journal.FILE], "pwrite64", error) as trace:
        orders.write()
        machines.until("the failed write", lambda: "INJECTED" in trace.read_text())
    orders.write(2)
    [line] = machines.until("a line about the journal", lambda: bit_rot.lines(node, " ERROR "))
    assert journal.FILE in line and "each partition is synced by itself" in line
    machines.cut_power(node)
    assert orders.in_segments() == [orders.values] * 5
    machines.boot()
    orders.assert_complete()
    # The restart ends the fallback.
    cut_power_before_sync(machines, lambda: orders.write(4), orders.needs_journal)
    machines.boot()
    orders.assert_complete()


@mounts
@pytest.mark.parametrize("file_system", EXT4_FIRST)
def test_reuses_its_space_when_small_writes_continue(new_machines, file_system):
    """On a disk this small, the journal has 2 MiB. Each frame here has one record, and takes more than 32 kB."""
    machines = new_machines("1", file_system)
    orders, capacity, size = Orders(machines, 1), 2 * MIB, 32_000
    data = orders.node.data

    def has_wrapped_twice() -> bool:
        orders.write(10, size)
        assert (data / journal.FILE).stat().st_size <= journal.BLOCK + capacity
        assert len(orders.values) * size < 30 * capacity, "the journal stays full"
        return any(frame.number * size > 3 * capacity for frame in journal.frames(data))

    machines.until("frames for three times the journal's size", has_wrapped_twice)
    cut_power_before_sync(machines, lambda: orders.write(4), orders.needs_journal)
    machines.boot()
    orders.assert_complete()
