"""A metadata record is synced before a broker deletes records because of it (docs/deletions.md)."""

import shutil

import pytest

from harness import tiering
from harness.disks import logs
from harness.disks.numbers import TOPIC, Numbers
from harness.tiering import METADATA_TOPIC
from harness.topics import reassign

pytestmark = [
    pytest.mark.only("ottla", reason="Kafka acknowledges records without a sync"),
    pytest.mark.root("mounts file systems on loop devices"),
]


@pytest.mark.parametrize(("nodes", "fsync"), [(3, "alone"), pytest.param(1, "never", marks=pytest.mark.long)])
def test_every_disk_knows_copies_when_segments_are_gone(new_machines, nodes, fsync):
    overrides = {"ottla.acks.all.fsync": fsync, "rlmm.config.remote.log.metadata.topic.num.partitions": "1"}
    machines = new_machines(str(nodes), "xfs", overrides=overrides, tiered=True)
    leader = machines.nodes[1]
    topic = tiering.create(leader, "orders", {"remote.storage.enable": None}, [list(machines.nodes)])
    tiering.fill(leader, topic, 35)
    for disk in machines.disks.values():
        disk.sync()
    tiering.configure(leader, topic, {"remote.storage.enable": "true"})
    machines.until("the offload", lambda: all(len(node.segments(topic)) == 1 for node in machines.brokers))
    machines.cut_power(*machines.brokers)
    # Each of the three uploads writes two metadata records. A read alone proves little, because leaders repair the
    # catalog.
    for node in machines.brokers:
        assert len(logs.after_power_cut(node.segments(METADATA_TOPIC)).records) >= 6, node
    machines.boot()
    machines.until("a leader", lambda: any(tiering.offset(it, topic, tiering.LATEST) == 35 for it in machines.brokers))
    tiering.check(leader, topic, 0, 35)


def test_keeps_topic_when_single_voter_loses_power_and_store(new_machines):
    machines = new_machines("1", "xfs")
    node, numbers = machines.nodes[1], Numbers(machines, [1])
    numbers.write(5)
    machines.cut_power(node)
    shutil.rmtree(node.data / "__cluster_metadata-2147483647")
    machines.boot()
    numbers.assert_everywhere(5)


@pytest.mark.long
def test_new_replicas_have_synced_when_old_one_is_deleted(new_machines):
    machines = new_machines("3", "xfs", overrides={"min.insync.replicas": "1"})
    (old, *new), numbers = machines.brokers, Numbers(machines, [1])
    numbers.write(10)
    reassign(machines, TOPIC, {0: [2, 3]})
    machines.until("the deletion of the old replica", lambda: not old.segments(TOPIC))
    machines.cut_power(*machines.brokers)
    assert [numbers.durable(node) for node in new] == [list(range(10))] * 2
