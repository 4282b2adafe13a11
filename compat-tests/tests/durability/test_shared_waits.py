"""Many partitions share their waits for a slow disk (docs/adr/0051).

On ext4, a sync waits for a journal commit, and commits run one after the other, so the number of commits equals the
number of waits. Partitions that are synced sequentially need at least one commit each.
"""

import os
import signal
from pathlib import Path

import pytest

from harness.disks import journal, logs
from harness.disks.client import produce_body
from harness.disks.slow import SlowDisk
from harness.nodes import view
from harness.nodes.broker import STARTED, Broker
from harness.waiting import until
from harness.wire import raw, requests
from harness.wire.connection import Connection

PARTITIONS = 200
#: On a faster disk, commits end while a busy processor is still appending, so the counts would measure its speed.
LATENCY_MS = 100

pytestmark = [
    pytest.mark.only("ottla", reason="Kafka syncs its logs one after the other, or not at all"),
    pytest.mark.root("mounts file systems on loop devices"),
]


def commits(disk: SlowDisk) -> int:
    """Returns the number of commits of ext4's journal since the mount."""
    device = disk.place.stat().st_dev
    name = Path(f"/sys/dev/block/{os.major(device)}:{os.minor(device)}").resolve().name
    return int(Path(f"/proc/fs/jbd2/{name}-8/info").read_text().split()[0])


def write(broker: Broker, acks: int, size: int = 5000) -> bool:
    """Writes a record to each partition in one request. True if all were acknowledged."""
    # A record that needs a new block also needs a commit.
    batch = raw.build_batch([bytes(size)])
    body = produce_body({("orders", index): batch for index in range(PARTITIONS)}, acks=acks)
    with Connection(broker) as connection:
        [topic] = connection.ask("Produce", 8, body)["Responses"]
    return all(partition["ErrorCode"] == 0 for partition in topic["PartitionResponses"])


def create(leader: Broker, replicas: list[int]) -> None:
    """Creates the topic, with a first record in each partition."""
    with Connection(leader) as connection:
        connection.ask(*requests.create_topic(7, "orders", [replicas] * PARTITIONS))
    until("a first write", lambda: write(leader, acks=-1))


def sizes(broker: Broker) -> list[int]:
    return [broker.segments("orders", index)[0].stat().st_size for index in range(PARTITIONS)]


@pytest.fixture
def node(new_broker, slow_disk) -> tuple[Broker, SlowDisk]:
    broker = new_broker()
    disk = slow_disk(broker)
    broker.start()
    create(broker, [1])
    disk.sync()
    disk.limit(ms=LATENCY_MS)
    return broker, disk


@pytest.mark.parametrize("size", [5000, 140_000], ids=["journal", "segments"])
def test_shares_commits_when_acks_wait_for_many_logs(node, size):
    """The large records are too large for the broker's own journal, so each log syncs its segment."""
    broker, disk = node
    before = commits(disk)
    assert write(broker, acks=-1, size=size)
    assert commits(disk) - before < PARTITIONS / 5
    acknowledged = sizes(broker)
    disk.cut()
    broker.kill()
    disk.limit()
    disk.remount()
    segments = [broker.segments("orders", index)[0] for index in range(PARTITIONS)]
    assert [len(journal.restored(segment)) for segment in segments] == acknowledged
    assert {len(logs.after_power_cut([segment]).records[-1].value) for segment in segments} == {size}


@pytest.mark.long
def test_shares_commits_when_one_producer_pipelines(node):
    broker, disk = node
    count, before = 200, commits(disk)
    disk.take()
    with Connection(broker) as connection:
        connection.send(*[requests.produce(8, "orders", raw.build_batch([bytes(5000)]))] * count)
        assert [raw.written(connection.response(), "orders")[0] for _ in range(count)] == [0] * count
    assert commits(disk) - before < count / 5
    # A write to the broker's own journal needs no commit, but a flush.
    assert 0 < disk.take().flushes < count / 5


def test_shares_commits_when_a_stop_syncs_many_logs(node):
    broker, disk = node
    assert write(broker, acks=1)
    written = sizes(broker)
    before = commits(disk)
    assert broker.terminate() in (0, 128 + signal.SIGTERM)
    assert commits(disk) - before < PARTITIONS / 3
    disk.cut()
    disk.limit()
    disk.remount()
    assert sizes(broker) == written
    assert (broker.data / ".kafka_cleanshutdown").exists()


def test_reads_many_logs_at_once_when_caches_are_cold(node):
    broker, disk = node
    disk.limit()
    broker.terminate()
    disk.remount()
    disk.limit(ms=LATENCY_MS)
    broker.begin()
    waiting = []

    def has_started() -> bool:
        waiting.append(disk.waiting_reads)
        return broker.log.count(STARTED) == 2

    until("the second start", has_started)
    assert max(waiting) >= 16


@pytest.mark.parametrize("fsync", ["alone", pytest.param("always", marks=pytest.mark.long)])
def test_shares_commits_when_a_follower_truncates_many_logs(new_cluster, slow_disk, fsync):
    cluster = new_cluster("1+3", overrides={"broker.session.timeout.ms": "60000", "ottla.acks.all.fsync": fsync})
    leader, successor, follower = cluster.brokers
    disk = slow_disk(follower)
    cluster.start()
    create(leader, [broker.number for broker in cluster.brokers])
    successor.pause()
    # The first records may still reach the successor's socket.
    for _ in range(2):
        assert write(leader, acks=1)
        until("a follower with all records", lambda: sizes(follower) == sizes(leader))
    disk.sync()
    disk.limit(ms=LATENCY_MS)
    before = commits(disk)
    leader.kill()
    successor.resume()
    until("the truncation of all logs", lambda: sizes(follower) == sizes(successor))
    until("a write with acks=all", lambda: write(successor, acks=-1))
    assert commits(disk) - before < PARTITIONS / 2
    assert follower.log.count("the leader's history differs") == PARTITIONS
    assert all(follower.number in found.isr for found in view.partitions_by(successor, "orders").values())
