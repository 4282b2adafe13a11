"""Metrics of consumer groups (KIP-848) and Streams groups (KIP-1071)."""

import re
from urllib.request import urlopen

import pytest

from harness.checks.console import commit, create, write
from harness.checks.metrics import Monitored, sample
from harness.clients.rdkafka import create_topic
from harness.nodes.broker import Broker
from harness.waiting import until
from harness.wire.connection import Connection
from harness.wire.raw import build_batch, produce_v8

PREFIX = "kafka_server_group_coordinator_metrics"
#: Members remain in their groups without sending heartbeats, and assignments are not delayed.
PROPERTIES = {"offsets.topic.num.partitions": "1", "group.streams.initial.rebalance.delay.ms": "0"} | {
    f"group.{kind}.{key}": value
    for kind in ("consumer", "streams")
    for key, value in [
        ("session.timeout.ms", "600000"),
        ("max.session.timeout.ms", "600000"),
        ("assignment.interval.ms", "0"),
    ]
}


def join(connection: Connection, group: str, member: str, topic: str) -> int:
    """Joins a group and returns the member's epoch. The group's name begins with its protocol."""
    body = {"GroupId": group, "MemberId": member, "RebalanceTimeoutMs": 600_000}
    if group.startswith("consumer"):
        request = "ConsumerGroupHeartbeat", 1, body | {"SubscribedTopicNames": [topic], "TopicPartitions": []}
    else:
        topology = {"Subtopologies": [{"SubtopologyId": "0", "SourceTopics": [topic]}]}
        tasks = {"ActiveTasks": [], "StandbyTasks": [], "WarmupTasks": []}
        request = "StreamsGroupHeartbeat", 0, body | tasks | {"Topology": topology, "ProcessId": member}
    connection.ask("FindCoordinator", 0, {"Key": group})
    return until(f"a member of {group}", lambda: max(connection.ask(*request)["MemberEpoch"], 0))


@pytest.fixture(scope="module")
def monitored(tmp_path_factory, java):
    """A broker with four groups. The stable ones have committed two of five records."""
    broker = Broker(tmp_path_factory.mktemp("group-metrics"), PROPERTIES)
    try:
        monitored = Monitored(broker, java)
        topic = create_topic(broker.bootstrap, "read", 2)
        with Connection(broker) as connection:
            until("a leader", lambda: produce_v8(connection, topic, build_batch([b"x"] * 5)) == (0, 0))
            for group in ("consumer-stable", "streams-stable"):
                epoch = join(connection, group, "a", topic)
                offsets = [{"Name": topic, "Partitions": [{"PartitionIndex": 0, "CommittedOffset": 2}]}]
                body = {"GroupId": group, "MemberId": "a", "GenerationIdOrMemberEpoch": epoch, "Topics": offsets}
                assert connection.ask("OffsetCommit", 9, body)["Topics"][0]["Partitions"][0]["ErrorCode"] == 0
            # The first member never revokes a partition.
            for member in "ab":
                join(connection, "consumer-stuck", member, topic)
            join(connection, "streams-stuck", "a", "missing")
        yield monitored
    finally:
        broker.kill()


def test_counts_groups_by_protocol_and_state(monitored):
    def counts() -> dict | None:
        """Returns the numbers that are not zero. Kafka counts its groups once a minute."""
        found = {
            (name.removeprefix(f"{PREFIX}_"), *dict(labels).values()): value
            for (name, labels), value in monitored.samples().items()
            if name.startswith(PREFIX) and name.endswith("group_count") and value
        }
        return found if found.get(("group_count", "streams")) == 2 else None

    until("the numbers of groups", counts, patience=120)
    # Kafka's metrics are read one by one, so the first result can contain values from before Kafka counted its groups.
    assert counts() == {
        ("group_count", "consumer"): 2,
        ("group_count", "streams"): 2,
        ("consumer_group_count", "Stable"): 1,
        ("consumer_group_count", "Reconciling"): 1,
        ("streams_group_count", "Stable"): 1,
        ("streams_group_count", "NotReady"): 1,
    }
    found = monitored.samples()
    assert found[sample("kafka_coordinator_group_groupmetadatamanager_numgroups")] == 0, "only classic groups count"
    assert found[sample(f"{PREFIX}_offset_count")] == 2


def test_counts_rebalances_by_protocol(monitored):
    found = monitored.samples()
    kinds = ("consumer_group", "streams_group", "group_completed")
    assert [found[sample(f"{PREFIX}_{kind}_rebalance_count")] for kind in kinds] == [3, 2, 0]


@pytest.mark.only("ottla", reason="Kafka has no metrics of single groups")
def test_shows_lag_members_and_state_of_each_group(monitored):
    found = monitored.samples()

    def by_group(metric: str) -> dict[str, float]:
        return {dict(labels)["consumergroup"]: value for (name, labels), value in found.items() if name == metric}

    stable = ["consumer-stable", "streams-stable"]
    assert by_group("kafka_consumergroup_lag") == dict.fromkeys(stable, 3)
    assert by_group("kafka_consumergroup_members") == dict.fromkeys([*stable, "streams-stuck"], 1) | {
        "consumer-stuck": 2
    }
    assert by_group("ottla_group_rebalancing") == dict.fromkeys(stable, 0) | {"consumer-stuck": 1, "streams-stuck": 1}


@pytest.mark.only("ottla", reason="Kafka has no metrics of single groups")
def test_counts_no_lag_when_unread_records_are_deleted(new_broker):
    """kafka_exporter counts deleted records as lag, and so do the metrics that use its names.
    The port comes from the log."""
    broker = new_broker(PROPERTIES | {"ottla.http.address": "127.0.0.1:0"}).start()
    write(broker, create(broker, "orders"), [{"value": "x"}] * 10)
    commit(broker, "readers", "orders", {0: 1})
    topics = [{"Name": "orders", "Partitions": [{"PartitionIndex": 0, "Offset": 8}]}]
    with Connection(broker) as connection:
        connection.ask("DeleteRecords", 1, {"Topics": topics, "TimeoutMs": 30_000})
    with urlopen(re.search(r"Metrics and health are at (\S+)", broker.log)[1] + "/metrics") as page:
        lags = re.findall(r"^(\w+_lag\w*)\{consumergroup.* (\d+)$", page.read().decode(), re.MULTILINE)
    assert dict(lags) == {"ottla_group_lag": "2", "kafka_consumergroup_lag_sum": "9", "kafka_consumergroup_lag": "9"}
