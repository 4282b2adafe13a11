"""Metrics have the names and values that Kafka's have through jmx_exporter."""

import json
import re
from pathlib import Path

import pytest
from confluent_kafka import TopicPartition
from confluent_kafka.admin import AdminClient

from harness import mirroring
from harness.checks.metrics import Monitored, parse, sample
from harness.clients import registry
from harness.clients.rdkafka import commit, create_topic
from harness.converse.steps import Step
from harness.converse.talk import Talk
from harness.nodes.broker import Broker
from harness.settings import CHECKOUT
from harness.waiting import until
from harness.wire import requests
from harness.wire.connection import Connection
from harness.wire.groups import Client
from harness.wire.raw import build_batch, fetch_v4, produce_v8
from harness.wire.share import ShareGroup

DASHBOARDS = Path(__file__).parent / "dashboards.txt"
OWN = CHECKOUT / "deploy/monitoring"

#: Metrics of kafka_exporter, kafka-ui and Prometheus's libraries. Kafka has no MBeans for them.
NOT_OF_KAFKA = ("kafka_topic_", "kafka_consumergroup_", "kafka_broker", "kafka_server_BrokerTopicMetrics_", "process_")


@pytest.fixture(scope="module")
def monitored(tmp_path_factory, java):
    broker = Broker(tmp_path_factory.mktemp("monitored"))
    # The dashboards also query the metrics of tiered storage. Kafka ignores the setting.
    broker.properties["ottla.remote.storage.url"] = tmp_path_factory.mktemp("bucket").as_uri()
    yield Monitored(broker, java)
    broker.kill()


@pytest.fixture
def balanced(tmp_path):
    """A broker with tiered storage, a registry and the balancer. Their requests would disturb tests that count."""
    broker = Broker(tmp_path / "broker", {"ottla.balance.enable": "true"} | registry.address())
    (tmp_path / "bucket").mkdir()
    broker.properties["ottla.remote.storage.url"] = (tmp_path / "bucket").as_uri()
    yield Monitored(broker, java=None)
    broker.kill()


def add_mirror(source: Broker, destination: Broker) -> None:
    """Mirrors two topics, and cuts one of them over, because each of the two states has its own metrics."""
    topics = [mirroring.filled(source, name) for name in ("copied", "switched")]
    mirror = mirroring.Mirror(source, destination).create()
    for topic in topics:
        mirroring.until_copied(source, destination, topic)
    mirror.run("--stop", "--drain", "--topics", "switched")


def wanted() -> list[tuple[str, set[str]]]:
    """Returns the metrics in the list, each with its labels."""
    lines = [line.split() for line in DASHBOARDS.read_text().splitlines() if line and not line.startswith("#")]
    return [(name, set(labels)) for name, *labels in lines]


def test_dashboards_find_their_metrics(monitored):
    use(monitored.broker, "dashboards")
    open_client = AdminClient({"bootstrap.servers": monitored.broker.bootstrap})
    open_client.list_topics()

    def samples() -> list | None:
        """Returns the metrics while the client has a connection. It replaces its first connection by another one."""
        found = monitored.samples()
        return list(found) if any("connections_software" in name for name, _ in found) else None

    found = [(name, {label for label, _ in labels}) for name, labels in until("a connection of a client", samples)]
    missing = [
        (name, sorted(labels))
        for name, labels in wanted()
        if not any(name == known and labels <= has for known, has in found)
    ]
    if monitored.broker.target == "kafka":
        missing = [(name, labels) for name, labels in missing if not name.startswith(NOT_OF_KAFKA)]
        # Kafka has these labels only after the first failure.
        missing = [(name, labels) for name, labels in missing if "brokertopicmetrics_failed" not in name]
    assert missing == []


@pytest.mark.only("ottla", reason="the files are for Ottla")
def test_own_dashboard_and_alerts_find_their_metrics(balanced, new_broker):
    panels = json.loads((OWN / "grafana-dashboard.json").read_text())["panels"]
    queries = [target["expr"] for panel in panels for target in panel["targets"]]
    queries += re.findall(r"expr: (.*)", (OWN / "alerts.yml").read_text())
    asked = set(re.findall(r"\b(?:kafka|ottla|process)_\w+", " ".join(queries)))
    use(balanced.broker, "own")
    add_mirror(new_broker().start(), balanced.broker)
    sharing = ShareGroup(Client(balanced.broker), "sharing")
    jobs = sharing.client.create("jobs", 1)
    sharing.write(jobs)
    with sharing.consumer(jobs) as session:
        session.take()
        assert len(asked) > 15 and "ottla_stale_groups" in asked
        until("the balancer", lambda: sample("ottla_balancer_active") in balanced.samples())
        assert asked - {name for name, _ in balanced.samples()} == set()
        # Large clusters omit the per-partition metrics.
        assert asked - {name for name, _ in parse(balanced.get("/metrics?detail=topic")[1])} == set()


def test_traffic_is_counted_as_in_kafka(monitored):
    broker = monitored.broker
    topic = create_topic(broker.bootstrap, "traffic", 1, {"max.message.bytes": "1000"})
    batch = build_batch([b"one", b"two", b"three"])
    with Connection(broker) as connection:
        # The first requests create the metrics.
        assert produce_v8(connection, topic, batch) == (0, 0)
        assert fetch_v4(connection, topic, 0, 0)[0] == 3
        before = monitored.samples()
        for offset in (3, 6):
            assert produce_v8(connection, topic, batch) == (0, offset)
        assert produce_v8(connection, topic, build_batch([b"x" * 2000]))[0] == 10  # MESSAGE_TOO_LARGE
        assert produce_v8(connection, topic, build_batch([b"x"], count=7))[0] == 87  # INVALID_RECORD
        end, records = fetch_v4(connection, topic, 0, 3)
        assert (end, len(records)) == (9, 2 * len(batch))
        after = monitored.samples()
    expected = {
        "messagesin": 6,
        "bytesin": 2 * len(batch),
        "bytesout": 2 * len(batch),
        "totalproducerequests": 4,
        "failedproducerequests": 1,
        "totalfetchrequests": 1,
    }
    keys = {name: sample(f"kafka_server_brokertopicmetrics_{name}_total", topic=topic) for name in expected}
    # Kafka creates a counter with its first event.
    assert {name: after[key] - before.get(key, 0) for name, key in keys.items()} == expected
    for request, version, count in (("Produce", 8, 4), ("Fetch", 4, 1)):
        key = sample("kafka_network_requestmetrics_requests_total", request=request, version=version)
        assert after[key] - before[key] == count
        key = sample("kafka_network_requestmetrics_totaltimems_count", request=request)
        assert after[key] - before[key] == count
    # A Fetch response has one code for itself, and one for each partition.
    errors = {
        ("Produce", "NONE"): 2,
        ("Produce", "MESSAGE_TOO_LARGE"): 1,
        ("Produce", "INVALID_RECORD"): 1,
        ("Fetch", "NONE"): 2,
    }
    keys = {one: sample("kafka_network_requestmetrics_errors_total", request=one[0], error=one[1]) for one in errors}
    assert {one: after[key] - before.get(key, 0) for one, key in keys.items()} == errors


def test_invalid_records_are_counted_as_in_kafka(monitored):
    topic = create_topic(monitored.broker.bootstrap, "invalid", 1, {"cleanup.policy": "compact"})
    batches = [
        build_batch([b"x"])[:-1] + b"?",
        build_batch([b"x"], count=7),
        build_batch([b"x"], producer_id=1, epoch=0),
        build_batch([b"x"] * 3),
        build_batch([b"x"], magic=1),
    ]
    before = monitored.samples()
    with Connection(monitored.broker) as connection:
        assert all(produce_v8(connection, topic, batch)[0] for batch in batches)
    after = monitored.samples()
    expected = {"invalidmessagecrc": 1, "invalidoffsetorsequence": 2, "nokeycompactedtopic": 3, "invalidmagicnumber": 0}
    keys = {name: sample(f"kafka_server_brokertopicmetrics_{name}records_total") for name in expected}
    assert {name: after[key] - before[key] for name, key in keys.items()} == expected


def test_errors_are_counted_as_in_kafka(monitored):
    broker = monitored.broker
    topic = create_topic(broker.bootstrap, "errors")
    commit(broker.bootstrap, "errors", TopicPartition(topic, 0, 0))
    talk = Talk(broker, "", lambda _: None)
    place = {"Name": topic, "PartitionIndexes": [0]}
    requests = [
        ("Metadata", 12, {"Topics": [{"Name": topic}, {"Name": "missing"}], "AllowAutoTopicCreation": False}),
        ("FindCoordinator", 3, {"Key": "errors"}),
        ("FindCoordinator", 4, {"CoordinatorKeys": ["errors", "others"]}),
        ("OffsetFetch", 1, {"GroupId": "errors", "Topics": [place]}),
        ("OffsetFetch", 7, {"GroupId": "errors", "Topics": [place]}),
        ("OffsetFetch", 8, {"Groups": [{"GroupId": "errors", "Topics": [place]}]}),
        ("DescribeUserScramCredentials", 0, {"Users": [{"Name": "missing"}]}),
    ]
    before = monitored.samples()
    for number, request in enumerate(requests, 1):
        talk.take(Step(number, *request))
    after = monitored.samples()
    counted = {}
    for (name, labels), value in after.items():
        labels = dict(labels)
        grown = value - before.get((name, frozenset(labels.items())), 0)
        if (
            name == "kafka_network_requestmetrics_errors_total"
            and grown
            and labels["request"] in {name for name, *_ in requests}
        ):
            counted[labels["request"], labels["error"]] = grown
    assert counted == {
        # One for each topic and partition, but none for the response itself.
        ("Metadata", "NONE"): 2,
        ("Metadata", "UNKNOWN_TOPIC_OR_PARTITION"): 1,
        ("FindCoordinator", "NONE"): 3,
        # From version 2 on, there is one more for each group.
        ("OffsetFetch", "NONE"): 5,
        ("DescribeUserScramCredentials", "RESOURCE_NOT_FOUND"): 1,
    }


def test_sessions_flushes_and_commits_are_counted(monitored):
    broker = monitored.broker
    topic = create_topic(broker.bootstrap, "counted", 1, {"flush.messages": "1"})
    before = monitored.samples()
    with Connection(broker) as connection:
        for offset in (0, 1):
            assert produce_v8(connection, topic, build_batch([b"x"])) == (0, offset)
    commit(broker.bootstrap, "counted", TopicPartition(topic, 0, 2))
    wanted = {"Topic": topic, "Partitions": [{"Partition": 0, "PartitionMaxBytes": 1000}]}
    talk = Talk(broker, "", lambda _: None)
    talk.take(Step(1, "Fetch", 11, {"ReplicaId": -1, "MaxBytes": 1000, "SessionEpoch": 0, "Topics": [wanted]}))
    assert talk.answers[1]["SessionId"] > 0
    after = monitored.samples()
    grown = {
        name: after[sample(f"kafka_{name}")] - before.get(sample(f"kafka_{name}"), 0)
        for name in (
            "server_fetchsessioncache_numincrementalfetchsessions",
            "server_fetchsessioncache_numincrementalfetchpartitionscached",
            "server_group_coordinator_metrics_offset_commit_count",
        )
    }
    assert set(grown.values()) == {1}, grown
    flushes = sample("kafka_log_logflushstats_logflushrateandtimems_count")
    assert after[flushes] - before.get(flushes, 0) >= 2


def test_partitions_show_their_state(monitored):
    broker = monitored.broker
    topic = create_topic(broker.bootstrap, "state", 1, {"min.insync.replicas": "1"})
    before = monitored.samples()
    batch = build_batch([b"one", b"two"])
    with Connection(broker) as connection:
        assert produce_v8(connection, topic, batch) == (0, 0)
    after = monitored.samples()
    of_topic = {"topic": topic, "partition": 0}
    assert {
        name: after[sample(name, **of_topic)]
        for name in (
            "kafka_log_log_size",
            "kafka_log_log_logstartoffset",
            "kafka_log_log_logendoffset",
            "kafka_log_log_numlogsegments",
            "kafka_cluster_partition_replicascount",
            "kafka_cluster_partition_insyncreplicascount",
            "kafka_cluster_partition_underminisr",
            "kafka_cluster_partition_atminisr",
            "kafka_cluster_partition_underreplicated",
            "kafka_cluster_partition_laststableoffsetlag",
        )
    } == {
        "kafka_log_log_size": len(batch),
        "kafka_log_log_logstartoffset": 0,
        "kafka_log_log_logendoffset": 2,
        "kafka_log_log_numlogsegments": 1,
        "kafka_cluster_partition_replicascount": 1,
        "kafka_cluster_partition_insyncreplicascount": 1,
        "kafka_cluster_partition_underminisr": 0,
        "kafka_cluster_partition_atminisr": 1,
        "kafka_cluster_partition_underreplicated": 0,
        "kafka_cluster_partition_laststableoffsetlag": 0,
    }
    create_topic(broker.bootstrap, "state-2", 3)
    newest = monitored.samples()
    for name in (
        "kafka_server_replicamanager_leadercount",
        "kafka_server_replicamanager_partitioncount",
        "kafka_controller_kafkacontroller_globalpartitioncount",
    ):
        assert newest[sample(name)] - before[sample(name)] == 3
    for name, value in (
        ("kafka_controller_kafkacontroller_activecontrollercount", 1),
        ("kafka_controller_kafkacontroller_activebrokercount", 1),
        ("kafka_controller_kafkacontroller_offlinepartitionscount", 0),
        ("kafka_server_replicamanager_underreplicatedpartitions", 0),
        ("kafka_server_replicamanager_offlinereplicacount", 0),
        ("kafka_log_logmanager_offlinelogdirectorycount", 0),
        ("kafka_server_kafkaserver_brokerstate", 3),
        ("kafka_server_raftmetrics_number_of_voters", 1),
        ("kafka_server_raftmetrics_number_of_observers", 0),
    ):
        assert newest[sample(name)] == value, name
    assert newest[sample("kafka_server_metadataloader_finalizedlevel", featureName="groupVersion")] == 1
    assert [value for (name, _), value in newest.items() if name == "kafka_log_logmanager_logdirectoryoffline"] == [0]


def use(broker: Broker, name: str) -> str:
    """Creates a topic, writes and reads five records, and commits offset 2 with the group `watched`."""
    topic = create_topic(broker.bootstrap, name)
    with Connection(broker) as connection:
        assert produce_v8(connection, topic, build_batch([b"x"] * 5)) == (0, 0)
        assert fetch_v4(connection, topic, 0, 0)[0] == 5
    commit(broker.bootstrap, "watched", TopicPartition(topic, 0, 2))
    return topic


def test_clients_with_quotas_show_their_use(monitored):
    broker = monitored.broker
    topic = create_topic(broker.bootstrap, "quotas")
    administrator = Connection(broker)
    quota = {
        "Entity": [{"EntityType": "client-id", "EntityName": "measured"}],
        "Ops": [{"Key": "producer_byte_rate", "Value": 10.0}],
    }
    assert administrator.ask("AlterClientQuotas", 1, {"Entries": [quota]})["Entries"][0]["ErrorCode"] == 0
    labels = {"resource": "Produce", "clientId": "measured"}

    def produce() -> dict | None:
        """Writes 1000 bytes, and returns the metrics if the client was delayed."""
        client = Connection(broker, client_id="measured")
        answer = client.ask(*requests.produce(9, topic, build_batch([b"x" * 1000])))
        return monitored.samples() if answer["ThrottleTimeMs"] else None

    found = until("a delayed producer", produce)
    # The rate falls to zero within seconds, and reading Kafka's MBeans takes longer.
    assert sample("kafka_server_quota_byte_rate", **labels) in found
    assert found[sample("kafka_server_quota_throttle_time", **labels)] > 0
    assert sample("kafka_server_request_exempt_request_time") in found
    longest = sample("kafka_network_requestmetrics_throttletimems", request="Produce", quantile="0.999")
    until("the delay among the times of requests", lambda: monitored.samples()[longest] > 0)
    administrator.ask(
        "AlterClientQuotas", 1, {"Entries": [quota | {"Ops": [{"Key": "producer_byte_rate", "Remove": True}]}]}
    )


@pytest.mark.only("ottla", reason="Kafka needs kafka_exporter for the lag of groups")
def test_groups_show_their_lag(monitored):
    topic = use(monitored.broker, "lag")
    found = monitored.samples()
    assert found[sample("kafka_consumergroup_current_offset", consumergroup="watched", topic=topic, partition=0)] == 2
    assert found[sample("kafka_consumergroup_lag", consumergroup="watched", topic=topic, partition=0)] == 3
    assert found[sample("kafka_consumergroup_lag_sum", consumergroup="watched", topic=topic)] == 3
    assert found[sample("kafka_topic_partition_current_offset", topic=topic, partition=0)] == 5


@pytest.mark.only("ottla", reason="Kafka has no HTTP server")
def test_pages_show_health_and_detail(monitored):
    assert monitored.get("/health/live") == (200, "live\n")
    assert monitored.get("/health/ready") == (200, "ready\n")
    create_topic(monitored.broker.bootstrap, "detail", 1)
    shown = {
        detail: [
            name in monitored.get(f"/metrics?detail={detail}")[1]
            for name in ("bytesin_total ", 'topic="detail"', "partition=")
        ]
        for detail in ("broker", "topic", "partition")
    }
    assert shown == {"broker": [True, False, False], "topic": [True, True, False], "partition": [True, True, True]}
    assert monitored.get("/metrics?detail=all")[0] == 400
