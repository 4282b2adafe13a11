"""Alerts about consumer groups and share groups."""

import pytest

from harness import tiering
from harness.checks.prometheus import Prometheus
from harness.clients.rdkafka import produce
from harness.disks.bit_rot import CorruptibleMachines
from harness.wire import dead_letters
from harness.wire.groups import Client, Group
from harness.wire.members import Consumer
from harness.wire.raw import build_batch
from harness.wire.share import REJECT, ShareGroup, ack, delivered

pytestmark = [
    pytest.mark.only("ottla", reason="the alerts are for Ottla"),
    pytest.mark.long,
    pytest.mark.xdist_group("group-alerts"),
]

#: Members remain in their groups without sending heartbeats.
PATIENT = {
    f"group.{kind}.{bound}session.timeout.ms": "600000" for kind in ("consumer", "share") for bound in ("", "max.")
}


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    with CorruptibleMachines(tmp_path_factory.mktemp("groups"), "1", PATIENT) as machines:
        yield machines.nodes[1]


@pytest.fixture(scope="module")
def prometheus(node, tmp_path_factory):
    with Prometheus(tmp_path_factory.mktemp("prometheus"), [node]) as started:
        yield started


def test_fires_when_a_group_stops_reading(node, prometheus):
    group = Group(Client(node), "readers")
    topic, batch = group.client.create("unread", 1), build_batch([b"x"] * 10_000)
    tiering.until_served(node, topic)
    for _ in range(10):
        assert tiering.append(node, topic, batch)["ErrorCode"] == 0
    assert group.commit((topic, 0), 0) == 0
    prometheus.until_silent("ConsumerGroupLags")
    assert tiering.append(node, topic, batch)["ErrorCode"] == 0
    [summary] = prometheus.until_firing("ConsumerGroupLags")
    assert all(word in summary for word in (group.name, "110000"))
    assert group.commit((topic, 0), 110_000) == 0
    prometheus.until_silent("ConsumerGroupLags")


def test_fires_when_a_member_keeps_a_revoked_partition(node, prometheus):
    group = Group(Client(node), "stuck")
    topic = group.client.create("contested", 2)
    Consumer(group, "hanging", [topic]).join().beat()
    prometheus.until_silent("GroupStaysRebalancing")
    Consumer(group, "waiting", [topic]).join()
    [summary] = prometheus.until_firing("GroupStaysRebalancing")
    assert group.name in summary


def test_fires_when_the_topic_for_dead_letters_is_missing(node, prometheus):
    group = ShareGroup(Client(node), "rejecting", {dead_letters.TOPIC: "dlq.late"})
    topic = group.client.create("poisoned", 1)
    group.write(topic)
    with group.consumer(topic) as session:
        assert session.take() == delivered(0, 0)
        prometheus.until_silent("DeadLettersNotWritten")
        assert session.acknowledge(ack(0, 0, REJECT)) == 0
        prometheus.until_firing("DeadLettersNotWritten")
        dead_letters.create(group, "dlq.late")
        prometheus.until_silent("DeadLettersNotWritten")


def test_fires_when_an_old_record_is_not_acknowledged(node, prometheus):
    group = ShareGroup(Client(node), "workers")
    topic = group.client.create("jobs", 1)
    group.write(topic)
    with group.consumer(topic) as session:
        assert session.take() == delivered(0, 0)
        prometheus.until_silent("ShareRecordStaysOpen")
        assert session.acknowledge(ack(0, 0)) == 0
        group.write(topic, timestamp=tiering.minutes_ago(120))
        assert session.take() == delivered(1, 1)
        [summary] = prometheus.until_firing("ShareRecordStaysOpen")
        assert group.name in summary and topic in summary


def test_fires_when_too_many_records_wait_for_keys(node, prometheus):
    config = {"ottla.share.key.order.enable": "true", "ottla.share.record.lock.max.ms": "600000"}
    config[dead_letters.TOPIC] = "dlq.ordered"
    group = ShareGroup(Client(node), "ordered", config)
    topic = group.client.create("two-keys", 1)
    produce(node.bootstrap, topic, [{"key": "a"}, {"key": "b"}] * 25_000)
    with group.consumer(topic) as session:
        assert (session.take(2), session.poll(MaxWaitMs=1000), session.poll()) == (delivered(0, 1), {}, {})
        prometheus.until_silent("SharePartitionStalls")
        assert session.acknowledge(ack(0, 1, REJECT)) == 0
        [summary] = prometheus.until_firing("SharePartitionStalls")
        assert group.name in summary and topic in summary
        dead_letters.create(group, "dlq.ordered")
        prometheus.until_silent("SharePartitionStalls")


def test_fires_when_a_group_without_details_lags(tmp_path):
    with CorruptibleMachines(tmp_path / "node", "1", {"ottla.metrics.groups.max.bytes": "0"}) as machines:
        node = machines.nodes[1]
        group = Group(Client(node), "omitted")
        topic = group.client.create("unread", 1)
        tiering.until_served(node, topic)
        assert group.commit((topic, 0), 0) == 0
        (tmp_path / "prometheus").mkdir()
        with Prometheus(tmp_path / "prometheus", [node]) as prometheus:
            prometheus.until_silent("ConsumerGroupLags")
            for _ in range(11):
                assert tiering.append(node, topic, build_batch([b"x"] * 10_000))["ErrorCode"] == 0
            [summary] = prometheus.until_firing("ConsumerGroupLags")
            assert summary == "Group omitted has a lag of 110000 records"
