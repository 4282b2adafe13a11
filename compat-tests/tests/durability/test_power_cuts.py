"""Acknowledged records survive power failures and failed syncs on real file systems."""

import pytest

from harness.disks import checks, disk, logs
from harness.disks.client import Client, error_in, produce_body
from harness.disks.numbers import FIVE_PER_SEGMENT, PARTITION, TOPIC, Numbers
from harness.wire.connection import Connection, Request
from harness.wire.raw import build_batch

pytestmark = [
    pytest.mark.only("ottla", reason="Kafka acknowledges records without a sync"),
    pytest.mark.root("mounts file systems on loop devices"),
]


def test_syncs_first_records_when_restarted_after_kill(new_machines):
    """The records arrive before the controller has confirmed the leader's recovery."""
    machines = new_machines("1", "ext4")
    node, client, partitions = machines.nodes[1], Client(machines), [(TOPIC, index) for index in range(20)]
    client.create(TOPIC, [[1]] * len(partitions))
    for value in (b"0", b"1", b"2"):
        machines.kill(node)
        machines.begin(node)
        client.insist((), "Produce", 8, produce_body(dict.fromkeys(partitions, build_batch([value]))))
        machines.cut_power(node)
        machines.boot()
        read = lambda partition: [record.value for record in checks.read_to(machines, client, partition, 0).records]
        assert [partition for partition in partitions if value not in read(partition)] == []


@pytest.mark.parametrize("file_system", ["ext4", pytest.param("xfs", marks=pytest.mark.long)])
@pytest.mark.parametrize("size", [20_000, 140_000], ids=["journal", "segments"])
def test_keeps_records_when_restarted_after_failed_sync(new_machines, file_system, size):
    """Linux marks the failed pages as clean. They stay in the page cache, and no later sync writes them. Small records
    are acknowledged from the journal until that sync fails, and large ones wait for it."""
    machines = new_machines("1", file_system)
    node, numbers = machines.nodes[1], Numbers(machines, [1])
    numbers.write(5, size)
    machines.disks[node].sync()
    machines.disks[node].refuse_writes()
    machines.expect_end(node)
    while True:
        answer = numbers.client.ask(node, "Produce", 8, produce_body({PARTITION: numbers.next_batch(size)}))
        if answer is None or error_in(answer):
            break
        numbers.count += 1  # the file system had reserved these blocks before
        assert numbers.count < 500, "the device refuses no write"
    machines.until("the end of the node", lambda: not node.alive())
    machines.disks[node].accept_writes()
    machines.boot()
    numbers.write(10, size)
    machines.cut_power(node)
    machines.boot()
    numbers.assert_everywhere(numbers.count)


def test_ends_when_sync_fails_while_controller_waits(new_machines):
    """Meanwhile, a heartbeat to the node's own controller gets no response."""
    machines = new_machines("1", "xfs")
    node, numbers = machines.nodes[1], Numbers(machines, [1])
    machines.disks[node].sync()
    machines.disks[node].refuse_writes()
    machines.expect_end(node)
    # This change is larger than the blocks that the RocksDB store has reserved, so it waits before the metadata log
    # syncs.
    rate = [{"Key": "producer_byte_rate", "Value": 1e9}]
    users = ([{"EntityType": "user", "EntityName": f"{number:030000}"}] for number in range(200))
    connection = Connection(node)
    connection.send(Request("AlterClientQuotas", 0, {"Entries": [{"Entity": it, "Ops": rate} for it in users]}))
    machines.until("the wait for space", lambda: "waits for disk space" in node.log)
    connection.close()
    machines.watch(seconds=0.5)  # two heartbeats
    numbers.client.ask(node, "Produce", 8, produce_body({PARTITION: numbers.next_batch(500_000)}))
    machines.until("the end of the node", lambda: not node.alive())


@pytest.mark.parametrize("file_system", [pytest.param("ext4", marks=pytest.mark.long), "xfs"])
def test_follower_fills_gap_when_power_cut_empties_segments(new_machines, file_system):
    machines = new_machines("3", file_system)
    follower, numbers = machines.nodes[1], Numbers(machines, [2, 1, 3], FIVE_PER_SEGMENT)
    numbers.write(28)
    # Do not read the segments here: ext4 writes a new segment to the disk when any process closes it.
    newest = follower.segments(TOPIC)[-1]
    machines.cut_power(follower, last_writes=lambda _: (disk.persist(newest), disk.persist(newest.parent)))
    machines.boot()
    numbers.until_in_sync()
    machines.terminate(machines.nodes[2])
    machines.until("the follower to lead", lambda: numbers.leader(follower) == 1)
    assert numbers.read(28) == list(range(28))


def test_every_disk_has_records_when_fsync_is_always(new_machines):
    machines = new_machines("3", "xfs", overrides={"ottla.acks.all.fsync": "always"})
    nodes, numbers = machines.nodes, Numbers(machines, [1, 2, 3], FIVE_PER_SEGMENT)
    numbers.write(28)
    numbers.until_in_sync()
    machines.cut_power(*nodes.values())
    assert [numbers.durable(node) for node in nodes.values()] == [list(range(28))] * 3
    machines.boot(nodes[1], nodes[3])
    machines.boot()
    numbers.assert_everywhere(28)


@pytest.mark.parametrize("fsync", ["never", pytest.param("always", marks=pytest.mark.long)])
def test_keeps_records_when_leader_loses_power_and_one_lags(new_machines, fsync):
    """Two replicas have acknowledged the last records. The follower among them is stopped, and returns last."""
    machines = new_machines("1+3", "xfs", overrides={"ottla.acks.all.fsync": fsync})
    (leader, follower, lagging), numbers = machines.brokers, Numbers(machines, [2, 3, 4])
    numbers.write(10)
    machines.terminate(lagging)
    numbers.write(10)
    machines.terminate(follower)
    machines.cut_power(leader)
    machines.boot(leader, lagging)
    machines.boot()
    numbers.assert_everywhere(20)


@pytest.mark.parametrize(
    "late", [pytest.param(1, marks=pytest.mark.long), 3], ids=["shorter log is late", "longest log is late"]
)
def test_most_complete_log_leads_when_all_lose_power(new_machines, late):
    machines = new_machines("3", "ext4")
    nodes, numbers = machines.nodes, Numbers(machines, [1, 2, 3])
    for number in (1, 3):
        numbers.write(10)
        machines.disks[nodes[number]].sync()
    numbers.write(10)
    machines.cut_power(*nodes.values())
    most = max(len(numbers.durable(node)) for node in nodes.values())
    assert most >= 20
    machines.boot(*(node for node in nodes.values() if node.number != late))
    machines.boot()
    numbers.assert_everywhere(most)


@pytest.mark.long
def test_keeps_old_record_when_later_leader_committed_it(new_machines):
    """This is figure 8 of the Raft paper. A replaced leader has a record of a newer epoch at the same offset.

    Paused brokers drop out of the ISR, but remain eligible leader replicas.
    """
    machines = new_machines("1+3", "xfs", overrides={"broker.session.timeout.ms": "6000"})
    (first, replaced, third), numbers = machines.brokers, Numbers(machines, [2, 3, 4])

    def append(node, batch: bytes) -> None:
        body = produce_body({PARTITION: batch}, acks=1)
        machines.until(f"{node} to lead", lambda: not error_in(numbers.client.ask(node, "Produce", 8, body)))

    numbers.write(5)
    for each in machines.disks.values():
        each.sync()
    replaced.pause()
    machines.watch(seconds=1)  # its last fetch must end without the next record
    append(first, numbers.next_batch())
    machines.until("the copy of the record", lambda: 5 in numbers.stored(third))
    first.pause()
    third.pause()
    replaced.resume()
    append(replaced, build_batch([b"99"]))
    machines.kill(replaced)
    assert numbers.stored(replaced) == [*range(5), 99]

    first.resume()
    third.resume()
    assert numbers.read(6) == list(range(6))
    last = machines.nodes[numbers.leader(first)]
    machines.kill(third if last is first else first)
    machines.cut_power(last)
    machines.boot()
    numbers.assert_everywhere(6)


@pytest.mark.long
def test_keeps_acks_1_records_when_synced_in_background(new_machines):
    """The file `control` gets no sync. Its loss shows that the kernel has not written the logs by itself."""
    machines = new_machines("1", "xfs")
    node, client = machines.nodes[1], Client(machines)

    def append(topic: str, size: int) -> None:
        client.insist((), "Produce", 8, produce_body({(topic, 0): build_batch([bytes(size)])}, acks=1))

    def is_synced() -> bool:
        append("small", 1)  # the broker writes the file only after a high watermark has changed
        file = node.data / "recovery-point-offset-checkpoint"
        return file.exists() and {"rolled 0 6", "large 0 6"} <= set(file.read_text().splitlines())

    # Linux writes pages when they are 30 seconds old. The first sync comes 30 seconds after startup.
    machines.watch(seconds=15)
    control = node.data / "control"
    control.write_text("unsynced")
    for topic, size, config in [("small", 200, None), ("rolled", 200, FIVE_PER_SEGMENT), ("large", 200_000, None)]:
        client.create(topic, [[1]], config)
        for _ in range(6):
            append(topic, size)
    machines.until("the recovery points", is_synced)
    machines.cut_power(node)
    assert not control.exists() or control.read_text() != "unsynced"
    assert [len(logs.surviving(node.segments(topic))) for topic in ("rolled", "large")] == [6, 6]
    machines.boot()
    assert [len(checks.read_to(machines, client, (topic, 0), 0).records) for topic in ("rolled", "large")] == [6, 6]
