"""Acknowledged records survive power cuts and failed syncs on real file systems."""

import pytest

from harness.disks import checks, disk
from harness.disks.client import Client, error_in, produce_body
from harness.disks.numbers import FIVE_PER_SEGMENT, PARTITION, TOPIC, Numbers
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


@pytest.mark.parametrize("file_system", disk.FILE_SYSTEMS)
def test_keeps_records_when_restarted_after_failed_sync(new_machines, file_system):
    """Linux marks the failed pages as clean. They stay in the page cache, and no later sync writes them."""
    machines = new_machines("1", file_system)
    node, numbers, size = machines.nodes[1], Numbers(machines, [1]), 20_000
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


@pytest.mark.parametrize("file_system", disk.FILE_SYSTEMS)
def test_follower_fills_hole_when_cut_empties_segments(new_machines, file_system):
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
    assert [numbers.stored(node) for node in nodes.values()] == [list(range(28))] * 3
    machines.boot(nodes[1], nodes[3])
    machines.boot()
    numbers.assert_everywhere(28)


@pytest.mark.parametrize("late", [1, 3], ids=["shorter log is late", "longest log is late"])
def test_most_complete_log_leads_when_all_lose_power(new_machines, late):
    machines = new_machines("3", "ext4")
    nodes, numbers = machines.nodes, Numbers(machines, [1, 2, 3])
    for number in (1, 3):
        numbers.write(10)
        machines.disks[nodes[number]].sync()
    numbers.write(10)
    machines.cut_power(*nodes.values())
    most = max(len(numbers.stored(node)) for node in nodes.values())
    assert most >= 20
    machines.boot(*(node for node in nodes.values() if node.number != late))
    machines.boot()
    numbers.assert_everywhere(most)
