"""Tiered partitions on a disk that is full or hangs."""

import subprocess

import pytest

from harness import tiering
from harness.disks import bit_rot
from harness.disks.disk import NoDisks
from harness.disks.watched import HANGS, IS_FULL, WatchedMachines
from harness.nodes import log_dirs
from harness.waiting import until
from harness.wire import requests
from harness.wire.connection import Connection
from harness.wire.raw import build_batch

pytestmark = [
    pytest.mark.only("ottla", reason="Kafka takes a full disk offline, and does not notice a hung one"),
    pytest.mark.root("mounts and freezes file systems"),
    pytest.mark.long,
]


@pytest.fixture
def small(new_broker, store):
    """A broker whose log dir is a file system of 64 MB in memory."""
    broker = new_broker(tiering.properties(store) | {"remote.log.manager.task.retry.backoff.max.ms": "500"})
    broker.data.mkdir()
    subprocess.run(["mount", "-t", "tmpfs", "-o", "size=64m", "tmpfs", broker.data], check=True)
    yield broker.start()
    broker.kill()
    subprocess.run(["umount", broker.data], check=True)


def test_frees_full_disk_when_store_is_back(small, store):
    tiering.offloaded(small, "first")
    tiering.create(small, "orders", {"internal.segment.bytes": None, "segment.bytes": str(1 << 20)})
    with tiering.outage(store):
        batch, written = build_batch([bytes(500_000)]), 0
        accepts = lambda: tiering.append(small, "orders", batch)["ErrorCode"] == 0
        while accepts():
            written += 1
        until("a line about the full disk", lambda: IS_FULL in small.log)
    until("room on the disk", accepts)
    assert len(tiering.fetch_batches(small, "orders", 0, written + 1)) == written + 1


@pytest.fixture
def machines(tmp_path, store):
    """Three nodes. The first has a second disk."""
    short = {"ottla.log.dir.hang.timeout.ms": "2000", "broker.session.timeout.ms": "4000", "min.insync.replicas": "1"}
    try:
        with WatchedMachines(tmp_path, "3", overrides=tiering.properties(store, 3) | short, two_dirs=(1,)) as made:
            made.boot()
            yield made
    except NoDisks as reason:
        pytest.skip(f"not applicable: {reason}")


def test_keeps_objects_when_hung_replica_misses_switch(machines, store):
    """The old leader's replica learns of neither the new leader nor the new config."""
    victim, other = machines.nodes[1], machines.nodes[2]
    disk = machines.second_disks[victim]
    assert tiering.try_create(other, tiering.METADATA_TOPIC, {"retention.ms": "-1"}, [[2]])["ErrorCode"] == 0
    topic = tiering.create(victim, "orders", {"remote.storage.enable": None}, replicas=[[1, 2]])
    log_dirs.move(victim, topic, [0], disk.place)
    tiering.fill(victim, topic, 35)
    with disk.frozen(), Connection(victim) as stuck:
        stuck.send(requests.produce(8, topic, build_batch([b"never acknowledged"])))
        until("a line about the hung disk", lambda: bit_rot.lines(victim, HANGS))
        tiering.until_served(other, topic)
        tiering.configure(other, topic, {"remote.storage.enable": "true"})
        tiering.until_remote(other, topic, 30)
        # The victim checks for segments to delete twice a second.
        machines.watch(seconds=2)
        assert tiering.segments(store, topic) == [0, 10, 20]
    tiering.let_tasks_run(victim, topic)
    assert tiering.segments(store, topic) == [0, 10, 20]
    assert len(tiering.fetch_batches(other, topic, 0, 35)) == 7
