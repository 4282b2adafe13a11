"""The Java client 4.4.0 with the scenarios below java/client. Each is a test, and all share one JVM."""

import pytest

from harness.clients.rdkafka import create_topic
from harness.wire.relay import END_TXN, PRODUCE

INVALID_PRODUCER_EPOCH, PRODUCER_FENCED = 47, 90

pytestmark = pytest.mark.xdist_group("java")


@pytest.mark.parametrize("scenario", ["codecs", "contents", "large", "times"])
def test_producer(broker, java, topic, scenario):
    name = topic(partitions=4 if scenario == "codecs" else 1)
    java.run("Producers", scenario, broker.bootstrap, name).ok()


@pytest.mark.parametrize(
    "scenario",
    [
        "RangeAssignor",
        pytest.param("RoundRobinAssignor", marks=pytest.mark.long),
        "CooperativeStickyAssignor",
        "commits",
        "static",
    ],
)
def test_classic_group(broker, java, topic, unique, scenario):
    java.run("Groups", scenario, broker.bootstrap, topic(partitions=6), unique("group"), "classic").ok()


@pytest.mark.parametrize("scenario", [pytest.param("uniform", marks=pytest.mark.long), "commits"])
def test_consumer_group(broker, java, topic, unique, scenario):
    java.run("Groups", scenario, broker.bootstrap, topic(partitions=6), unique("group"), "consumer").ok()


@pytest.mark.parametrize("scenario", ["outcomes", "fencing", "pipeline", "consumer-pipeline"])
def test_transactions(broker, java, topic, unique, scenario):
    name = topic(partitions=4)
    if scenario.endswith("pipeline"):
        topic(name=f"{name}-out")
    java.run("Transactions", scenario, broker.bootstrap, name, unique("txn")).ok()


@pytest.mark.parametrize("scenario", ["order", "init", "fenced", "timeout", "offsets", "records"])
def test_transaction_errors(broker, java, topic, unique, scenario):
    name = topic(config={"max.message.bytes": "1000"})
    java.run("TransactionErrors", scenario, broker.bootstrap, name, unique("errors")).ok()


@pytest.mark.parametrize("key, error", [(PRODUCE, INVALID_PRODUCER_EPOCH), (END_TXN, PRODUCER_FENCED)])
def test_refuses_late_request_of_previous_transaction(relayed, java, key, error):
    broker, relay = relayed
    name = create_topic(broker.bootstrap, "t", 4)
    relay.delay(key)
    done = java.run("Transactions", "late", f"127.0.0.1:{relay.port}", name, "txn").ok()
    assert relay.late_error == error
    assert key == PRODUCE or "timeout" in done.out, "the client has repeated its commit"


@pytest.mark.parametrize("version", [0, 1])
def test_older_transaction_versions(new_broker, java, version):
    """With these versions, the client adds the partitions itself, and keeps its epoch after a transaction."""
    broker = new_broker()
    broker.format_options = lambda: ["--feature", f"transaction.version={version}"]
    broker.start()
    name = create_topic(broker.bootstrap, "t", 4)
    java.run("Transactions", "outcomes", broker.bootstrap, name, "txn").ok()


@pytest.mark.parametrize("scenario", ["topics", "refusals", "configs", "offsets", "cluster"])
def test_admin(broker, java, unique, scenario):
    java.run("Administration", scenario, broker.bootstrap, unique("admin"), broker.cluster_id).ok()
