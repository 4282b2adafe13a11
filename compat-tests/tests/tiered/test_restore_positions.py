"""After a restore, consumers may repeat input. They never skip input whose output is lost."""

import shutil
import time

import pytest
from confluent_kafka import TopicPartition

from harness import settings, tiering
from harness.clients import rdkafka
from harness.nodes import view
from harness.nodes.broker import Broker
from harness.restores import (
    BACKUPS,
    lose,
    metric,
    refusal,
    restore,
    until_backed_up,
    until_compacted_backed_up,
    with_metrics,
)
from harness.waiting import until
from harness.wire import requests
from harness.wire.groups import Client
from harness.wire.markers import UNVERIFIED
from harness.wire.share import ShareGroup, ack, delivered

pytestmark = pytest.mark.only("ottla", reason="Kafka has no restore")

DELAY = "ottla.remote.copy.max.delay.ms"
GRACE = "ottla.remote.delete.grace.ms"
#: With this config, a topic uploads no further segment, so its new records are lost with the disks.
STALLED = {"local.retention.bytes": None, "remote.log.copy.disable": "true"}


@pytest.fixture
def node(new_broker, store) -> Broker:
    """A running broker. Remote storage has all 40 records of the topic `input`, and `output` is empty."""
    node = new_broker(tiering.properties(store) | BACKUPS | UNVERIFIED | with_metrics() | {DELAY: "200"}).start()
    tiering.create(node, "output")
    tiering.fill(node, tiering.create(node, "input"), 40)
    until_copied(node, "input")
    return node


def until_copied(leader: Broker, topic: str) -> None:
    tiering.until_offset(leader, topic, tiering.LAST_TIERED, tiering.offset(leader, topic, tiering.LATEST) - 1)


def keep_in_history(*brokers: Broker) -> None:
    """Keeps the current consumer offsets for a while, because the backup's history drops offsets that last only for a
    moment."""
    for _ in range(15):
        until_backed_up(*brokers)


def stall_output(leader: Broker, *others: Broker) -> None:
    """Gets the current output and consumer offsets into remote storage. Later output stays on the disk."""
    until_copied(leader, "output")
    tiering.configure(leader, "output", STALLED)
    keep_in_history(leader, *others)


def commit(broker: Broker, group: str, offset: int, topic: str = "input") -> None:
    rdkafka.commit(broker.bootstrap, group, TopicPartition(topic, 0, offset))


def committed(broker: Broker, group: str, topic: str = "input") -> int:
    client = rdkafka.consumer(broker.bootstrap, group)
    [found] = rdkafka.once_coordinated(lambda: client.committed([TopicPartition(topic, 0)], settings.PATIENCE))
    client.close()
    return found.offset


def process(broker: Broker, end: int) -> None:
    """Copies the input from the committed offset up to `end`, in one transaction."""
    consumer = rdkafka.consumer(broker.bootstrap, "app")
    producer = rdkafka.producer(broker.bootstrap, transactional_id="app", batch_num_messages=5)
    producer.init_transactions(settings.PATIENCE)
    producer.begin_transaction()
    for _, value in tiering.consume(broker, "input")[max(committed(broker, "app"), 0) : end]:
        producer.produce("output", value, partition=0)
    producer.send_offsets_to_transaction([TopicPartition("input", 0, end)], consumer.consumer_group_metadata())
    producer.commit_transaction(settings.PATIENCE)
    consumer.close()
    rdkafka.until_stable(broker.bootstrap, "output", 1)
    until("the commit", lambda: committed(broker, "app") == end)


def test_repeats_input_when_its_output_is_lost(node):
    process(node, 15)
    stall_output(node)
    process(node, 40)
    lose(node)

    summary = restore(node)
    assert "group app reads 25 offsets again" in summary and "output-0 is furthest behind" in summary, summary
    process(node.start(), 40)
    assert [value for _, value in tiering.consume(node, "output")] == [tiering.value(at) for at in range(40)]


@pytest.mark.long
def test_keeps_positions_when_restored_cluster_is_lost(node):
    """Before its first backup, the restored cluster has records that are not uploaded yet."""
    commit(node, "app", 17)
    stall_output(node)
    lose(node)
    restore(node)
    for interval in ("-1", "100"):
        node.properties["ottla.remote.backup.interval.ms"] = interval
        node.write_config()
        tiering.fill(node.start(), "output", 5)
        commit(node, "app", 30)
        node.terminate()
    lose(node.start())
    restore(node)
    assert committed(node.start(), "app") == 17


@pytest.mark.long
def test_asks_when_output_may_be_outside_of_the_store(node):
    tiering.delete_records(node, "input", 5)
    tiering.fill(node, rdkafka.create_topic(node.bootstrap, "plain"), 5)
    commit(node, "app", 30)
    commit(node, "app", 3, "plain")
    lose(node)

    problem = refusal(node)
    assert "these topics: plain." in problem and "--offsets earliest" in problem and not node.data.exists()
    assert "do not repeat their output in: plain" in restore(node, "--offsets", "covered", "--dry-run")
    restore(node, "--offsets", "earliest")
    assert (committed(node.start(), "app"), committed(node, "app", "plain")) == (5, 0)


def share_group(broker: Broker, reset: str) -> ShareGroup:
    client = Client(broker)
    client.topic_names[client.ask(*requests.metadata(12, "input"))["Topics"][0]["TopicId"]] = "input"
    return ShareGroup(client, "workers", {"share.auto.offset.reset": reset})


def test_restores_start_of_share_group(node):
    workers = share_group(node, "earliest")
    with workers.client.connection, workers.consumer("input") as session:
        assert session.take(40) == delivered(0, 39) and session.acknowledge(ack(0, 14)) == 0
        tiering.fill(node, "output", 5)
        stall_output(node)
        tiering.fill(node, "output", 5)
        assert session.acknowledge(ack(15, 39)) == 0
    lose(node)

    restore(node)
    workers = share_group(node.start(), "latest")
    with workers.client.connection, workers.consumer("input") as session:
        assert session.take(25) == delivered(15, 39) and session.acknowledge(ack(15, 39)) == 0
        until("the end of the records", lambda: workers.progress("input") == (40, 0))


@pytest.mark.long
def test_repeats_input_when_the_restore_aborts_its_output(new_broker, store):
    node = new_broker(tiering.properties(store) | BACKUPS | UNVERIFIED | with_metrics()).start()
    history = tiering.History(node, tiering.create(node, "input"))
    history.fill(10)
    commit(node, "app", 3)
    keep_in_history(node)
    history.write(7)
    commit(node, "app", 8)
    keep_in_history(node)
    history.fill(10)
    # The marker is in the active segment, which is not uploaded.
    history.end(7, commit=False)
    tiering.until_remote(node, "input", 20)
    lose(node)
    restore(node)
    assert committed(node.start(), "app") == 3


@pytest.mark.long
def test_repeats_input_that_waited_in_a_repartition_topic(node):
    between = rdkafka.create_topic(node.bootstrap, "app-words-repartition")
    commit(node, "app", tiering.fill(node, between, 10))
    keep_in_history(node)
    commit(node, "app", tiering.fill(node, between, 20))
    commit(node, "app", 15, between)
    lose(node)
    restore(node)
    assert (committed(node.start(), "app"), committed(node, "app", between)) == (10, 0)


@pytest.mark.long
def test_drops_source_offsets_when_their_output_is_lost(node):
    topic = rdkafka.create_topic(node.bootstrap, "connect-offsets", config={"cleanup.policy": "compact"})

    def poll_source() -> None:
        position = b'{"position":%d}' % tiering.fill(node, "output", 5)
        rdkafka.produce(node.bootstrap, topic, [{"key": b'["files",{"filename":"a"}]', "value": position}])

    poll_source()
    stall_output(node)
    poll_source()
    now = time.time()
    until("a backup of the topic", lambda: metric(node, "ottla_backup_compacted_timestamp_seconds") > now)
    lose(node)
    assert "source offsets in connect-offsets-0 from offset 1" in restore(node)
    assert tiering.consume(node.start(), topic) == [(0, b'{"position":5}')]


@pytest.mark.long
def test_takes_older_offsets_when_the_newest_are_corrupt(node, store):
    commit(node, "app", 10)
    until_backed_up(node)
    commit(node, "app", 20)
    lose(node)
    newest = max(tiering.matching(store, "ottla-backup/*/offsets-*"), key=lambda path: int(path.suffix[1:]))
    newest.write_bytes(newest.read_bytes()[:-1])
    assert f"{newest.name} is corrupt" in restore(node)
    assert committed(node.start(), "app") == 10


@pytest.mark.long
def test_sets_groups_back_when_another_broker_loses_output(new_cluster, store):
    cluster = new_cluster("3", quorum="dynamic", overrides=tiering.properties(store, 3) | BACKUPS | {DELAY: "200"})
    for one in cluster.brokers:
        one.overrides |= with_metrics()
        one.configure()
    cluster.start()
    first, second, third = cluster.brokers
    tiering.fill(first, tiering.create(first, "input"), 40)
    until_copied(first, "input")
    tiering.fill(third, tiering.create(third, "output", replicas=[[3]]), 10)
    # The two groups have different coordinators.
    for group in ("a", "b"):
        commit(first, group, 10)
    stall_output(third, first, second)
    tiering.fill(third, "output", 20)
    for group in ("a", "b", "new"):
        commit(first, group, 30)
    lose(*cluster.brokers)
    restore(first)
    first.start()
    assert [committed(first, group) for group in ("a", "b", "new")] == [10, 10, 0]


def test_counts_default_delay_from_the_first_record(new_broker, store):
    node = new_broker(tiering.properties(store)).start()
    lagging = {"local.retention.bytes": None, "remote.copy.lag.ms": str(24 * 3_600_000)}
    for topic, minutes, config in [("quiet", 61, {}), ("young", 30, {}), ("lagging", 61, lagging)]:
        tiering.fill(node, tiering.create(node, topic, config), 5, timestamp=tiering.minutes_ago(minutes))
        tiering.fill(node, topic, 5)
    node.terminate()
    tiering.until_offset(node.start(), "quiet", tiering.LAST_TIERED, 9)
    tiering.let_tasks_run(node, "quiet")
    assert tiering.segments(store, "young") == tiering.segments(store, "lagging") == []


@pytest.fixture
def between_rounds(new_broker, store) -> Broker:
    """A running broker whose next backup is an hour away. Remote storage has the offsets 0 to 29 of `input`."""
    hourly = {"ottla.remote.backup.interval.ms": "3600000"}
    node = new_broker(tiering.properties(store) | BACKUPS | hourly | with_metrics()).start()
    tiering.create(node, "output")
    tiering.offloaded(node, "input")
    until("the first round", lambda: metric(node, "ottla_backup_timestamp_seconds"))
    return node


def restore_at_once(node: Broker) -> None:
    node.kill()
    shutil.rmtree(node.data)
    restore(node)
    node.start()


@pytest.mark.parametrize("in_transaction", [False, pytest.param(True, marks=pytest.mark.long)])
def test_restores_group_when_it_is_newer_than_the_round(between_rounds, in_transaction):
    node = between_rounds
    commit(node, "app", 0, "output")
    process(node, 5) if in_transaction else commit(node, "app", 5)
    restore_at_once(node)
    assert committed(node, "app") == 0


@pytest.mark.long
def test_restores_share_group_when_newer_than_the_round(between_rounds):
    node = between_rounds
    workers = share_group(node, "earliest")
    with workers.client.connection, workers.consumer("input") as session:
        assert session.take(35) == delivered(0, 34)
    restore_at_once(node)
    workers = share_group(node, "latest")
    with workers.client.connection, workers.consumer("input") as session:
        assert session.take(30) == delivered(0, 29)


@pytest.mark.long
def test_keeps_restored_position_until_the_grace_is_over(node):
    commit(node, "app", 3)
    lose(node)
    node.properties[GRACE] = "3600000"
    node.write_config()
    assert "is delayed by 3600 s" in restore(node)
    tiering.configure(node.start(), "input", {"retention.ms": "1"})
    tiering.let_tasks_run(node, "input")
    assert (committed(node, "app"), tiering.offset(node, "input", tiering.EARLIEST)) == (3, 0)
    view.configure(node, view.BROKER_CONFIGS, "", {GRACE: "1"})
    tiering.until_offset(node, "input", tiering.EARLIEST, 40)


@pytest.mark.long
def test_spares_compacted_topic_until_the_grace_is_over(node):
    topic = rdkafka.create_topic(node.bootstrap, "windows", config={"cleanup.policy": "compact,delete"})
    rdkafka.produce(node.bootstrap, topic, [{"key": b"%d" % at, "value": b"v"} for at in range(5)])
    until_compacted_backed_up(node)
    lose(node)
    node.properties[GRACE] = "3600000"
    node.write_config()
    assert "share groups that began to read a topic after the last backup" in restore(node)
    tiering.configure(node.start(), topic, {"retention.ms": "1"})
    tiering.let_tasks_run(node, topic)
    assert tiering.offset(node, topic, tiering.EARLIEST) == 0
    view.configure(node, view.BROKER_CONFIGS, "", {GRACE: "1"})
    tiering.until_offset(node, topic, tiering.EARLIEST, 5)


def test_expires_compacted_topic_when_the_store_is_down(new_broker, store):
    node = new_broker(tiering.properties(store) | BACKUPS | with_metrics() | {GRACE: "3600000"}).start()
    topic = rdkafka.create_topic(node.bootstrap, "windows", config={"cleanup.policy": "compact,delete"})
    tiering.fill(node, topic, 5, key=b"key")
    until_compacted_backed_up(node)
    node.terminate()
    with tiering.outage(store):
        tiering.configure(node.start(), topic, {"retention.ms": "1"})
        tiering.until_offset(node, topic, tiering.EARLIEST, 5)


@pytest.mark.long
def test_finds_source_offsets_by_the_configs_of_connect(node):
    keys = {"settings": b"connector-files", "progress": b'["files",{"name":"a"}]', "alike": b'["ann",{"id":1}]'}
    for topic, key in keys.items():
        rdkafka.create_topic(node.bootstrap, topic, config={"cleanup.policy": "compact"})
        rdkafka.produce(node.bootstrap, topic, [{"key": key, "value": b"{}"}])
    until_compacted_backed_up(node)
    lose(node)
    summary = restore(node, "--offsets", "earliest")
    assert "source offsets in progress-0 from offset 0" in summary and "older positions in alike-0" in summary, summary
    assert tiering.consume(node.start(), "alike") == [(0, b"{}")]
