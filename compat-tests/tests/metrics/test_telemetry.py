"""Clients push their metrics to the broker (KIP-714)."""

import logging

import pytest
from confluent_kafka import Producer

from harness import settings
from harness.checks.metrics import Monitored, sample
from harness.clients.rdkafka import create_topic
from harness.nodes.broker import Broker
from harness.waiting import until
from harness.wire.connection import Connection

CLIENT_METRICS = "org.apache.kafka.tools.ClientMetricsCommand"
SET, DELETE = 0, 1


@pytest.fixture(scope="module")
def monitored(tmp_path_factory, java):
    broker = Broker(tmp_path_factory.mktemp("telemetry"))
    yield Monitored(broker, java)
    broker.kill()


@pytest.fixture
def tool(monitored, tools):
    """Runs kafka-client-metrics.sh and returns its output."""
    return lambda *arguments: (
        tools.run(CLIENT_METRICS, "--bootstrap-server", monitored.broker.bootstrap, *arguments).ok().out
    )


def lines_of_librdkafka(broker: Broker, topic: str) -> list[str]:
    """Returns the log lines of a producer with default settings that writes a few records."""
    lines, logger = [], logging.Logger("librdkafka")
    logger.handle = lambda record: lines.append(record.getMessage())
    producer = Producer({"bootstrap.servers": broker.bootstrap, "logger": logger})
    for _ in range(20):
        producer.produce(topic, b"x")
        assert producer.flush(settings.PATIENCE) == 0
    producer.poll(0)
    return lines


def test_librdkafka_logs_nothing_when_nobody_subscribes(tmp_path):
    broker = Broker(tmp_path)
    try:
        broker.start()
        assert lines_of_librdkafka(broker, create_topic(broker.bootstrap, "quiet")) == []
    finally:
        broker.kill()


@pytest.mark.only("ottla", reason="Kafka lists these APIs whenever it has a reporter for them")
def test_lists_apis_only_when_a_subscription_exists(monitored):
    with Connection(monitored.broker) as connection:

        def listed_after(operation: int) -> set[int]:
            change = {"Name": "metrics", "ConfigOperation": operation, "Value": "unknown."}
            resource = {"ResourceType": 16, "ResourceName": "offered", "Configs": [change]}
            assert (
                connection.ask("IncrementalAlterConfigs", 1, {"Resources": [resource]})["Responses"][0]["ErrorCode"]
                == 0
            )
            return {api["ApiKey"] for api in connection.ask("ApiVersions", 0)["ApiKeys"]} & {71, 72}

        assert listed_after(SET) == {71, 72}
        assert listed_after(DELETE) == set()
        assert connection.ask("GetTelemetrySubscriptions", 0)["ErrorCode"] == 0, "connected clients may still ask"


def test_librdkafka_pushes_wanted_metrics(monitored, tool):
    bootstrap = monitored.broker.bootstrap
    tool(
        "--alter",
        "--name",
        "rd",
        "--metrics",
        "org.apache.kafka.producer.connection.",
        "--interval",
        "200",
        "--match",
        "client_id=rd-push.*",
    )
    topic = create_topic(bootstrap, "pushed")
    producers = [Producer({"bootstrap.servers": bootstrap, "client.id": name}) for name in ("rd-pushing", "silent")]

    def pushed() -> set[str]:
        for producer in producers:
            producer.produce(topic, b"x")
            producer.flush()
        return {name for client, name in monitored.pushed() if client == "rd-pushing"}

    until("the metrics of librdkafka", lambda: "org_apache_kafka_producer_connection_creation_total" in pushed())
    assert all(name.startswith(("org_apache_kafka_producer_connection_", "kafka_client_info")) for name in pushed())
    assert not any(client == "silent" for client, _ in monitored.pushed())
    assert monitored.samples()[sample("kafka_server_client_metrics_instance_count")] >= 2
    tool("--delete", "--name", "rd")


def test_java_client_pushes_all_metrics(monitored, java, tool):
    tool(
        "--alter",
        "--name",
        "java",
        "--metrics",
        "*",
        "--interval",
        "100",
        "--match",
        "client_software_name=apache-kafka-java,client_id=java-push.*",
    )
    topic = create_topic(monitored.broker.bootstrap, "java-pushed")
    java.run("Pushing", monitored.broker.bootstrap, topic, "java-pushing").ok()
    names = {name for client, name in monitored.pushed() if client == "java-pushing"}
    assert {"org_apache_kafka_producer_record_send_total", "org_apache_kafka_producer_request_latency_avg"} <= names
    tool("--delete", "--name", "java")


def test_client_metrics_tool(tool):
    assert tool("--alter", "--name", "listed", "--metrics", "a.,b.", "--interval", "5000") == (
        "Altered client metrics config for listed.\n"
    )
    assert tool("--list") == "listed\n"
    assert tool("--describe", "--name", "listed") == (
        "Client metrics configs for listed are:\n  interval.ms=5000\n  match=\n  metrics=a.,b.\n"
    )
    assert tool("--delete", "--name", "listed") == "Deleted client metrics config for listed.\n"
    assert tool("--list").split() == []
