"""A single wrong wall clock destroys nothing, because a node accepts a large clock jump only if the other nodes
agree."""

import os
import time

import pytest

from harness.balancing import run
from harness.checks import metrics
from harness.clients import rdkafka, writes
from harness.nodes import retention, view
from harness.nodes.mixed import KAFKA_NEW, RELEASE, version
from harness.waiting import until
from harness.wire import raw, requests
from harness.wire.connection import Connection

pytestmark = [
    pytest.mark.only("ottla", reason="each Kafka node trusts its own clock"),
    pytest.mark.root("each node has its own network namespace"),
]

DAY = 24 * 3600
MONTH = 30 * DAY
QUICK = {"log.retention.check.interval.ms": "200", "log.initial.task.delay.ms": "0"}
FRESH = "fresh"
STALE = "stale"
INVALID_TIMESTAMP = 32
WARNING = "The clock of this machine is 30 days"


def started(new_cluster, layout: str = "3", **options):
    """Returns a cluster with one new record in FRESH. Each broker has a replica, and the first one leads."""
    cluster = new_cluster(layout, hosts="ipv4", overrides=dict(QUICK), **options).start()
    replicas = [[node.number for node in cluster.brokers]]
    writes.create(cluster, FRESH, replicas, {"message.timestamp.type": "LogAppendTime"})
    writes.create(cluster, STALE, replicas)
    assert stamp_error(cluster) == 0
    return cluster


def stamp_error(cluster) -> int:
    """Appends a record to FRESH, and returns the error of the leader's timestamp in days."""
    (record,) = rdkafka.produce(cluster.bootstrap, FRESH, [{"value": b"x"}])
    return round((record.timestamp()[1] / 1000 - time.time()) / DAY)


def skew(node) -> int:
    """Returns the skew that a node reports, in days."""
    return round(metrics.parse(node.page("/metrics")[1])[metrics.sample("ottla_clock_skew_seconds")] / DAY)


def first_offset(node, topic: str) -> int:
    return min((int(file.stem) for file in node.segments(topic)), default=0)


def until_retention_ran(cluster, node) -> None:
    """Waits until the node has deleted records that really are old.
    The second deletion proves that a full retention check has run."""
    for _ in range(2):
        old = {"value": b"x", "timestamp": int(time.time() - 8 * DAY) * 1000}
        (record,) = rdkafka.produce(cluster.bootstrap, STALE, [old], enable_idempotence=False)
        until("the deletion of an old record", lambda record=record: first_offset(node, STALE) > record.offset())


@pytest.mark.parametrize("layout", ["3", pytest.param("2", marks=pytest.mark.long)])
def test_keeps_records_when_one_clock_steps(new_cluster, layout):
    cluster = started(new_cluster, layout)
    leader, follower = cluster.brokers[:2]
    for node, days in [(follower, 30), (leader, -30), (leader, 30)]:
        cluster.network.heal()
        cluster.network.set_clock(node.number, days * DAY)
        assert stamp_error(cluster) == 0
        until_retention_ran(cluster, node)
        assert first_offset(node, FRESH) == 0
        until("the metric", lambda node=node, days=days: skew(node) == days)
    until("the end of the warning", lambda: "no longer differs from the other nodes" in follower.log)
    assert follower.log.count(f"{WARNING} ahead of") == 1
    status = run(cluster, "status", "--json").json
    assert any("The clock of node 1 is 30 days ahead" in problem for problem in status["problems"])


@pytest.mark.parametrize(
    "layout, quorum",
    [("3", "dynamic"), *(pytest.param(layout, "static", marks=pytest.mark.long) for layout in ("2", "1+1"))],
)
def test_keeps_records_when_a_node_starts_with_a_wrong_clock(new_cluster, layout, quorum):
    cluster = started(new_cluster, layout, quorum=quorum)
    node = cluster.brokers[-1]
    node.terminate()
    cluster.network.set_clock(node.number, MONTH)
    node.start()
    until_retention_ran(cluster, node)
    assert first_offset(node, FRESH) == 0
    until("the warning", lambda: WARNING in node.log)


@pytest.mark.long
@pytest.mark.parametrize("layout", ["1", "3", "1+1"])
def test_takes_the_step_when_all_clocks_take_it(new_cluster, layout):
    cluster = started(new_cluster, layout)
    for number in cluster.nodes:
        cluster.network.set_clock(number, MONTH)
    until("the deletion", lambda: all(first_offset(node, FRESH) == 1 for node in cluster.brokers))
    assert stamp_error(cluster) == 30
    until("no skew", lambda: not any(skew(node) for node in cluster.nodes.values()))


@pytest.mark.long
def test_keeps_records_when_the_only_controller_starts_wrong(new_cluster):
    cluster = new_cluster("1+2", hosts="ipv4", overrides=dict(QUICK))
    cluster.network.set_clock(1, MONTH)
    writes.create(cluster.start(), FRESH, [[2, 3]], {"message.timestamp.type": "LogAppendTime"})
    writes.create(cluster, STALE, [[2, 3]])
    assert stamp_error(cluster) == 0
    until_retention_ran(cluster, cluster.nodes[2])
    assert first_offset(cluster.nodes[2], FRESH) == 0


@pytest.mark.long
def test_stamps_the_new_time_when_it_wakes_without_peers(new_cluster):
    cluster = started(new_cluster, "1+1")
    controller, broker = cluster.nodes.values()
    controller.kill()
    cluster.network.set_clock(broker.number, MONTH)
    until("the new time", lambda: stamp_error(cluster) == 30)
    until_retention_ran(cluster, broker)
    assert first_offset(broker, FRESH) == 0
    assert WARNING not in broker.log


@pytest.mark.long
def test_expires_nothing_when_no_node_confirms_the_clock(new_cluster):
    """The node with the only controller starts first, with a wrong clock."""
    offsets = {"offsets.retention.check.interval.ms": "200", "offsets.topic.num.partitions": "1"}
    cluster = new_cluster("1", hosts="ipv4", overrides=QUICK | offsets).start()
    first = cluster.nodes[1]
    writes.create(cluster, FRESH, [[1]])
    writes.create(cluster, STALE, [[1]], {"retention.bytes": "0"})
    retention.append(first, FRESH, 1)
    rdkafka.commit(first.bootstrap, "readers", rdkafka.TopicPartition(FRESH, 0, 1))
    rdkafka.producer(first.bootstrap, transactional_id="writer").init_transactions()
    second = cluster.add(2, "broker", "ottla").start()
    cluster.stop()

    cluster.network.set_clock(1, MONTH)
    first.start()
    until_retention_ran(cluster, first)
    second.start()
    until("the warning", lambda: WARNING in first.log)
    until_retention_ran(cluster, first)
    assert first_offset(first, FRESH) == 0
    assert view.transactions(first) == {"writer": "Empty"}
    reader = rdkafka.consumer(first.bootstrap, "readers")
    assert reader.committed([rdkafka.TopicPartition(FRESH, 0)])[0].offset == 1
    reader.close()


@pytest.mark.long
def test_keeps_a_segment_when_a_slow_clock_dated_its_file(new_cluster):
    cluster = started(new_cluster)
    node = cluster.nodes[1]
    writes.create(cluster, "undated", [[1, 2, 3]])
    cluster.network.set_clock(1, -MONTH)
    with Connection(node) as connection:
        answer = connection.ask(*requests.produce(8, "undated", raw.build_batch([b"x"], timestamp=-1), 0, Acks=-1))
    assert requests.only_partition(answer, "undated", 0)["ErrorCode"] == 0
    # The clock jump does not affect the kernel, which sets the modification times of files.
    os.utime(node.segments("undated")[0], (time.time() - MONTH,) * 2)
    until("the metric", lambda: skew(node) == -30)
    cluster.network.heal()
    until_retention_ran(cluster, node)
    assert first_offset(node, "undated") == 0
    os.utime(node.segments("undated")[0], (time.time() - 8 * DAY,) * 2)
    until("the deletion of a file that really is old", lambda: first_offset(node, "undated") == 1)


@pytest.mark.long
@pytest.mark.heavy
def test_deletes_by_kafkas_clock_when_its_own_is_ahead(new_cluster):
    cluster = started(new_cluster, "1+1", kinds={1: ("kafka", version(KAFKA_NEW))}, release=RELEASE)
    kafka, node = cluster.nodes.values()
    node.terminate()
    cluster.network.set_clock(node.number, MONTH)
    node.start()
    until_retention_ran(cluster, node)
    assert first_offset(node, FRESH) == 0
    assert "api key" not in kafka.log.lower(), "Kafka has got a private request"


def test_accepts_timestamps_when_a_step_is_not_confirmed(new_cluster):
    """After a laptop's suspend, clients have the new time before the nodes have compared their clocks."""
    cluster = started(new_cluster)
    leader = cluster.brokers[0]
    until_retention_ran(cluster, leader)
    cluster.network.set_clock(leader.number, MONTH)

    def error(seconds_ahead: int) -> int:
        batch = raw.build_batch([b"x"], timestamp=int(time.time() + seconds_ahead) * 1000)
        with Connection(leader) as connection:
            answer = connection.ask(*requests.produce(8, STALE, batch))
        return requests.only_partition(answer, STALE, 0)["ErrorCode"]

    assert [error(0), error(MONTH), error(MONTH + DAY)] == [0, 0, INVALID_TIMESTAMP]


@pytest.mark.long
def test_keeps_an_undated_segment_when_a_slow_node_restarts(new_cluster):
    """The kernel sets the modification times of files, so node 1 keeps the kernel's time, and the true time is a month
    later."""
    cluster = new_cluster("3", hosts="ipv4")
    for number in (2, 3):
        cluster.network.set_clock(number, MONTH)
    node = cluster.start().nodes[1]
    until("the metric", lambda: skew(node) == -30)
    writes.create(cluster, "undated", [[1, 2, 3]])
    writes.create(cluster, STALE, [[1, 2, 3]])
    with Connection(node) as connection:
        answer = connection.ask(*requests.produce(8, "undated", raw.build_batch([b"x"], timestamp=-1), 0, Acks=-1))
    assert requests.only_partition(answer, "undated", 0)["ErrorCode"] == 0
    node.terminate()
    cluster.network.set_clock(1, MONTH)
    node.overrides |= QUICK
    node.configure()
    node.start()
    until_retention_ran(cluster, node)
    assert first_offset(node, "undated") == 0


@pytest.mark.long
def test_keeps_producers_when_a_slow_clock_recovers_them(new_cluster):
    checks = {"producer.id.expiration.check.interval.ms": "100"}
    cluster = new_cluster("3", hosts="ipv4", overrides=checks).start()
    node = cluster.nodes[1]
    writes.create(cluster, FRESH, [[1]])
    batch = raw.build_batch([b"x"], producer_id=7, epoch=0, sequence=0, timestamp=int(time.time()) * 1000)

    def send() -> dict | None:
        with Connection(node) as connection:
            answer = requests.only_partition(connection.ask(*requests.produce(8, FRESH, batch, 0, Acks=1)), FRESH, 0)
        return None if answer["ErrorCode"] else answer

    assert until("the write", send)["BaseOffset"] == 0
    node.kill()
    cluster.network.set_clock(1, -MONTH)
    node.start()
    until("the metric", lambda: skew(node) == -30)
    time.sleep(2)  # The broker checks for expired producers.
    assert until("the retry", send)["BaseOffset"] == 0
