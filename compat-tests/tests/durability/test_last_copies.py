"""Neither a reassignment nor a repair deletes the last copy of a record (docs/deletions.md)."""

from concurrent.futures import ThreadPoolExecutor
from threading import Event

import pytest

from harness.disks import logs
from harness.disks.numbers import FIVE_PER_SEGMENT, PARTITION, TOPIC, Numbers
from harness.nodes import log_dirs, view
from harness.topics import reassign

pytestmark = pytest.mark.only("ottla", reason="Kafka neither waits for syncs nor notices lost files")
LONG = pytest.mark.long


def state(numbers: Numbers, node) -> dict:
    return numbers.machines.until("the metadata", lambda: numbers.client.partitions(node, TOPIC))[PARTITION]


@pytest.mark.root("mounts file systems on loop devices")
@pytest.mark.parametrize("way", ["follower", pytest.param("leader", marks=LONG), pytest.param("cancel", marks=LONG)])
def test_keeps_copy_until_remaining_replica_has_synced(new_machines, way):
    """The remaining replica is paused before the request, and then loses power."""
    overrides = {"min.insync.replicas": "1", "broker.session.timeout.ms": "8000"}
    machines = new_machines("1+3" if way == "cancel" else "1+2", "xfs", overrides=overrides)
    removed, remaining, *absent = machines.brokers
    numbers = Numbers(machines, {"follower": [3, 2], "leader": [2, 3], "cancel": [3]}[way])
    if absent:
        machines.terminate(*absent)
        reassign(machines, TOPIC, {0: [2, 4]})
        machines.until("a second copy", lambda: 2 in state(numbers, remaining)["IsrNodes"])
    numbers.write(10)
    remaining.pause()
    wanted = {"PartitionIndex": 0, "Replicas": None if absent else [3]}
    body = {"TimeoutMs": 2000, "Topics": [{"Name": TOPIC, "Partitions": [wanted]}]}
    numbers.client.ask(removed, "AlterPartitionReassignments", 0, body)
    machines.cut_power(remaining)
    machines.boot(remaining)
    machines.until("the deletion of the old replica", lambda: not removed.segments(TOPIC))
    machines.cut_power(remaining)
    assert numbers.durable(remaining) == list(range(10))


@LONG
@pytest.mark.root("mounts file systems on loop devices")
def test_leader_has_synced_when_a_new_replica_ends_a_move(new_machines):
    """A new replica may join the ISR without a sync, so its joining does not prove that the records are durable."""
    machines = new_machines("1+3", "xfs", overrides={"min.insync.replicas": "1"})
    leader, removed, _ = machines.brokers
    numbers = Numbers(machines, [2, 3])
    numbers.write(10)
    reassign(machines, TOPIC, {0: [2, 4]})
    machines.until("the deletion of the old replica", lambda: not removed.segments(TOPIC))
    machines.cut_power(leader)
    assert numbers.durable(leader) == list(range(10))


@LONG
@pytest.mark.root("mounts file systems on loop devices")
def test_copy_is_synced_when_a_log_has_changed_its_dir(new_watched):
    machines = new_watched("1", file_system="xfs", overrides={"ottla.acks.all.fsync": "never"}, two_dirs=(1,))
    node, numbers = machines.nodes[1], Numbers(machines, [1], FIVE_PER_SEGMENT)
    log_dirs.move(node, TOPIC, [0], machines.second_disks[node].place)
    numbers.write(12)
    numbers.delete_before(2)
    log_dirs.move(node, TOPIC, [0], node.data)
    # Only the first directory loses its unsynced pages, so the old log stays deleted.
    machines.cut_power(node)
    machines.boot()
    assert numbers.read() == list(range(2, 12))


@LONG
def test_removes_replicas_while_writes_go_on(new_machines):
    machines = new_machines("3", overrides={"min.insync.replicas": "1"})
    numbers, stop = Numbers(machines, [1, 2, 3]), Event()

    def write() -> None:
        while not stop.is_set():
            numbers.write(1)

    with ThreadPoolExecutor() as pool:
        writer = pool.submit(write)
        try:
            for target in [2, 3], [2]:
                machines.until("more records", lambda before=numbers.count: numbers.count > before + 20)
                reassign(machines, TOPIC, {0: target})
                machines.until("the removal", lambda to=target: len(to) == copies(machines))
        finally:
            stop.set()
        writer.result()
    assert numbers.read(numbers.count) == list(range(numbers.count))


def copies(machines) -> int:
    return sum(bool(node.segments(TOPIC)) for node in machines.brokers)


def kept(node) -> list[int]:
    """Returns the numbers in a node's stray directories."""
    return [int(record.value) for record in logs.read(sorted(node.data.glob(f"{TOPIC}-0.*-stray/*.log"))).records]


@pytest.mark.parametrize(("policy", "own", "leaders"), [("delete", 1, 3), pytest.param("compact", 3, 1, marks=LONG)])
def test_keeps_segment_when_the_leader_has_lost_it(new_machines, policy, own, leaders):
    """Each replica loses another segment. The leader's log still ends at the same offset."""
    machines = new_machines("1+2")
    (leader, follower), numbers = machines.brokers, Numbers(machines, [2, 3], FIVE_PER_SEGMENT)
    numbers.write(28)
    view.configure(leader, view.TOPIC_CONFIGS, TOPIC, {"cleanup.policy": policy, "min.compaction.lag.ms": str(2**60)})
    machines.terminate(follower, leader)
    follower.segments(TOPIC)[own].unlink()
    leader.segments(TOPIC)[leaders].unlink()
    machines.boot(leader)
    numbers.elect_uncleanly()
    machines.until("a leader", lambda: numbers.leader(leader) == leader.number)
    machines.boot()
    numbers.until_in_sync()
    assert list(follower.data.glob("*-stray")), "the only copy is gone"
    machines.until("the warning", lambda: "may have the only copy" in follower.log)
    assert kept(follower) == [number for number in range(28) if number // 5 != own]
