"""The topic with the list of remote segments: lost records, unusable records, and the listener for it."""

import pytest

from harness import tiering
from harness.checks import metrics
from harness.disks import rot
from harness.disks.client import error_in
from harness.nodes.mixed import rearrange
from harness.ports import free_port
from harness.tiering import EARLIEST, LATEST, METADATA_TOPIC
from harness.waiting import until
from harness.wire.connection import Connection
from harness.wire.raw import build_batch

pytestmark = [pytest.mark.only("ottla", reason="the tests expect Ottla's messages"), pytest.mark.long]

KAFKA_STORAGE_ERROR = 56
ONE_PARTITION = {"rlmm.config.remote.log.metadata.topic.num.partitions": "1"}


def truncate(broker) -> None:
    """Deletes all records. The broker forgets them at its next start."""
    tiering.delete_records(broker, METADATA_TOPIC, tiering.offset(broker, METADATA_TOPIC, LATEST))
    broker.terminate()
    broker.start()


def recreate(broker) -> None:
    """Deletes the topic. The broker creates it again."""
    with Connection(broker) as connection:
        assert error_in(connection.ask("DeleteTopics", 3, {"TopicNames": [METADATA_TOPIC], "TimeoutMs": 30_000})) == 0
    until("a report of the deletion", lambda: rot.lines(broker, "ERROR", METADATA_TOPIC, "deleted"))


@pytest.mark.parametrize("lose", [truncate, recreate])
def test_loses_no_object_when_metadata_is_lost(new_broker, store, lose):
    broker = new_broker(tiering.properties(store) | ONE_PARTITION).start()
    topic = tiering.offloaded(broker, "orders")
    tiering.configure(broker, topic, {"local.retention.bytes": "-1"})
    tiering.fill(broker, topic, 20)
    tiering.until_offset(broker, topic, tiering.LAST_TIERED, 49)
    before = set(tiering.objects(store, topic))

    lose(broker)
    until("an error", lambda: tiering.fetch(broker, topic, 0)["ErrorCode"] == KAFKA_STORAGE_ERROR)
    assert len(rot.lines(broker, "ERROR", "orders-0", METADATA_TOPIC, "delete the records before offset 30")) == 1
    tiering.configure(broker, topic, {"local.retention.bytes": "1"})
    tiering.until_remote(broker, topic, 50)
    tiering.let_tasks_run(broker, topic)
    # The forgotten copies of local segments do not count.
    assert tiering.segments(store, topic) == [0, 10, 20, 30, 30, 40, 40]
    assert before < set(tiering.objects(store, topic))
    assert tiering.offset(broker, topic, EARLIEST) == 0
    tiering.delete_records(broker, topic, 30)
    tiering.check(broker, topic, 30, 55)


def test_goes_on_when_metadata_has_unusable_records(new_broker, store):
    broker = new_broker(tiering.properties(store) | ONE_PARTITION).start()
    topic = tiering.offloaded(broker, "orders")
    values = [None, b"", b"text", b"\1\0\0", b"\1\0\7", b"\1\1\0" + b"\xff" * 100, b"\1\0\0" + bytes(500_000)]
    assert tiering.append(broker, METADATA_TOPIC, build_batch(values))["ErrorCode"] == 0
    until("a warning", lambda: rot.lines(broker, "WARN", "Skipping unusable records"))
    broker.terminate()
    tiering.fill(broker.start(), topic, 20)
    tiering.until_remote(broker, topic, 50)
    tiering.check(broker, topic, 0, 55)


def test_uses_the_listener_of_the_metadata_manager(new_cluster, store):
    """Only broker 2 knows the listener. So it cannot reach the topic on broker 1, until that one has it too."""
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
    until("a warning", lambda: rot.lines(second, "WARN", "broker 1 has no listener TIERING"))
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
