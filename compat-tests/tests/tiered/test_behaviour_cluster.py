"""Replicas of tiered partitions: followers that start from remote storage, reads from followers, moves between log
dirs."""

import pytest

from harness import settings, tiering
from harness.nodes import log_dirs
from harness.nodes.cluster import Cluster
from harness.nodes.mixed import rearrange
from harness.nodes.view import BROKER_CONFIGS, configure
from harness.tiering import EARLIEST, EARLIEST_LOCAL, FIRST_PENDING, LAST_TIERED
from harness.waiting import until
from harness.wire.markers import UNVERIFIED

pytestmark = [pytest.mark.xdist_group("tiered-cluster"), pytest.mark.timeout(600)]

SETTINGS = UNVERIFIED | {
    "min.insync.replicas": "1",
    "auto.leader.rebalance.enable": "false",
    "replica.selector.class": "org.apache.kafka.common.replica.RackAwareReplicaSelector",
    "offsets.topic.num.partitions": "1",
}


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    """Three nodes that share their remote storage. Each has two log dirs."""
    directory = tmp_path_factory.mktemp("tiered-cluster")
    made = Cluster(directory, "3", overrides=tiering.properties(directory / "store", 3) | SETTINGS)
    try:
        log_dirs.start_with_two_dirs(made)
        yield made
        failed = [node for node in made.nodes.values() if not node.alive() or "panicked at" in node.log]
        assert not failed, failed[0].complaints()
    finally:
        made.close()


def lead(cluster: Cluster, history: tiering.History, replicas: list[int]) -> None:
    """Gives the partition these replicas, and makes the first one the leader."""
    rearrange(cluster, history.topic, {0: replicas})
    history.leader = cluster.nodes[replicas[0]]
    tiering.until_served(history.leader, history.topic)


@pytest.mark.parametrize("from_last_tiered", [False, pytest.param(True, marks=pytest.mark.long)])
def test_new_replica_starts_from_store_and_leads(cluster, unique, from_last_tiered):
    first, second = cluster.nodes[1], cluster.nodes[2]
    configure(second, BROKER_CONFIGS, "2", {"follower.fetch.last.tiered.offset.enable": str(from_last_tiered).lower()})
    topic = tiering.create(first, unique("moved"))
    history = tiering.History(first, topic).mix()
    # From now on the uploaded segments stay local, so that the two offsets at which a follower could start differ.
    tiering.configure(first, topic, {"local.retention.bytes": "-1"})
    end = history.fill(30)
    until("the copies", lambda: tiering.offset(first, topic, FIRST_PENDING) >= end - 10)
    local_start, pending = (tiering.offset(first, topic, which) for which in (EARLIEST_LOCAL, FIRST_PENDING))
    assert 0 < local_start < pending

    lead(cluster, history, [2])
    assert tiering.offset(second, topic, EARLIEST_LOCAL) == (pending if from_last_tiered else local_start)
    start = tiering.list_offset(second, topic, EARLIEST)
    assert (start["Offset"], start["LeaderEpoch"]) == (0, 0)
    history.check()
    tiering.configure(second, topic, {"local.retention.bytes": "1"})
    history.mix().check()


@pytest.mark.long
def test_follower_goes_on_with_copies_when_it_leads(cluster, unique):
    first = cluster.nodes[1]
    history = tiering.History(first, tiering.create(first, unique("led"), replicas=[[1, 2, 3]])).mix()
    for replicas in ([2, 3, 1], [3, 1, 2]):
        lead(cluster, history, replicas)
        history.check()
        history.mix()
    history.check()
    assert tiering.offset(history.leader, history.topic, LAST_TIERED) >= history.written[-1] - 10


def test_sends_follower_to_store_when_offset_is_remote(cluster, unique):
    leader = cluster.nodes[1]
    topic = tiering.offloaded(leader, unique("behind"), replicas=[[1, 2]])
    tiering.delete_records(leader, topic, 5)
    moved = tiering.fetch(leader, topic, 29, ReplicaId=2)
    assert (moved["ErrorCode"], moved["Records"] or b"") == (tiering.OFFSET_MOVED_TO_TIERED_STORAGE, b"")
    # Kafka's follower takes its log start from this response.
    assert (moved["LogStartOffset"], moved["HighWatermark"], moved["LastStableOffset"]) == (5, 35, -1)
    assert tiering.fetch(leader, topic, 4, ReplicaId=2)["ErrorCode"] == tiering.OFFSET_OUT_OF_RANGE


@pytest.mark.long
def test_follower_serves_remote_records_to_consumer(cluster, unique):
    leader, follower = cluster.nodes[1], cluster.nodes[2]
    topic = tiering.offloaded(leader, unique("near"), replicas=[[1, 2]])
    files = lambda: [int(file.stem) for file in follower.directory.glob(f"*/{topic}-0/*.log")]
    until("the follower to delete its copied segments", lambda: files() == [30])
    assert tiering.fetch_batches(follower, topic, 0, 35) == tiering.fetch_batches(leader, topic, 0, 35)


@pytest.mark.long
def test_keeps_remote_records_when_replica_changes_log_dir(cluster, unique):
    leader = cluster.nodes[1]
    history = tiering.History(leader, tiering.create(leader, unique("dirs"))).mix()
    for log_dir in (log_dirs.second_dir(leader), leader.data):
        if settings.TARGET == "kafka":
            # After a move, Kafka serves the remote records of a transaction that was aborted in the local log.
            tiering.until_remote(leader, history.topic, history.fill(15) - 10)
        log_dirs.move(leader, history.topic, [0], log_dir)
        history.check()
        history.mix()
    history.check()
