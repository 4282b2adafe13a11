"""The topic with the list of remote segments: unusable records, and the listener for it."""

import pytest

from harness import tiering
from harness.checks import metrics
from harness.disks import bit_rot
from harness.nodes.mixed import rearrange
from harness.ports import free_port
from harness.tiering import METADATA_TOPIC
from harness.waiting import until
from harness.wire import requests
from harness.wire.connection import Connection
from harness.wire.raw import build_batch

pytestmark = [pytest.mark.only("ottla", reason="the tests expect Ottla's messages"), pytest.mark.long]

ONE_PARTITION = {"rlmm.config.remote.log.metadata.topic.num.partitions": "1"}


def test_goes_on_when_metadata_has_unusable_records(new_broker, store):
    broker = new_broker(tiering.properties(store) | ONE_PARTITION).start()
    topic = tiering.offloaded(broker, "orders")
    values = [None, b"", b"text", b"\1\0\0", b"\1\0\7", b"\1\1\0" + b"\xff" * 100, b"\1\0\0" + bytes(500_000)]
    with Connection(broker, client_id="__admin_client") as connection:
        written = connection.ask(*requests.produce(8, METADATA_TOPIC, build_batch(values)))
    assert requests.only_partition(written, METADATA_TOPIC)["ErrorCode"] == 0
    until("a warning", lambda: bit_rot.lines(broker, "WARN", "Skipping unusable records"))
    broker.terminate()
    tiering.fill(broker.start(), topic, 20)
    tiering.until_remote(broker, topic, 50)
    tiering.check(broker, topic, 0, 55)


def test_uses_the_listener_of_the_metadata_manager(new_cluster, store):
    """Only broker 2 knows the listener, so it cannot reach the topic on broker 1 until that broker has it too."""
    one_replica = {"rlmm.config.remote.log.metadata.topic.replication.factor": "1"}
    cluster = new_cluster("2", overrides=tiering.properties(store) | ONE_PARTITION | one_replica)
    first, second = cluster.nodes.values()
    add_listener(second)
    second.properties["remote.log.metadata.manager.listener.name"] = "TIERING"
    second.properties["ottla.http.address"] = f"127.0.0.1:{free_port()}"
    second.write_config()
    cluster.start()
    assert tiering.try_create(first, METADATA_TOPIC, {"retention.ms": "-1"})["ErrorCode"] == 0
    tiering.fill(second, tiering.create(second, "orders", replicas=[[2]]), 35)
    until("a warning", lambda: bit_rot.lines(second, "WARN", "broker 1 has no listener TIERING"))
    assert tiering.segments(store, "orders") == []
    unready = lambda: metrics.of(second)[metrics.sample("ottla_remote_unready_partitions")]
    until("a waiting replica", lambda: unready() == 1)
    first.terminate()
    add_listener(first)
    cluster.start()
    tiering.until_remote(second, "orders", 30)
    assert len(tiering.fetch_batches(second, "orders", 0, 35)) == 7
    until("no waiting replica", lambda: unready() == 0)

    starts = metrics.sample("kafka_server_brokertopicmetrics_buildremotelogauxstaterequests_total")
    assert metrics.of(second)[starts] == 0
    rearrange(cluster, tiering.offloaded(first, "moved"), {0: [1, 2]})
    until("a start from the store", lambda: metrics.of(second)[starts] >= 1)


def add_listener(node) -> None:
    address = f"TIERING://{node.host}:{free_port()}"
    node.properties["listeners"] += f",{address}"
    node.properties["advertised.listeners"] += f",{address}"
    node.properties["listener.security.protocol.map"] += ",TIERING:PLAINTEXT"
    node.write_config()
