"""Nodes that start from old or new disks, while the bucket has their later records."""

import os
import shutil
import socket
import subprocess

import pytest

from harness import owners, settings, tiering
from harness.clients import rdkafka
from harness.disks import bit_rot
from harness.disks.client import error_in
from harness.nodes import view
from harness.nodes.mixed import rearrange
from harness.restores import BACKUPS, lose, metric, restore, until_compacted_backed_up, with_metrics
from harness.stores import s3
from harness.tiering import LATEST
from harness.waiting import until
from harness.wire.connection import Connection
from harness.wire.markers import UNVERIFIED
from harness.wire.raw import build_batch

pytestmark = pytest.mark.only("ottla", reason="Kafka repairs nothing from the bucket")

COMPACT = {"cleanup.policy": "compact,delete"}
TIERED = {"remote.storage.enable": "true"}


@pytest.fixture
def node(new_broker, store):
    """A running node. The offsets 0 to 29 of `orders` are only in remote storage."""
    node = new_broker(tiering.properties(store) | BACKUPS | UNVERIFIED | with_metrics()).start()
    tiering.offloaded(node, "orders")
    return node


@pytest.fixture
def start(new_cluster, store):
    """Starts a cluster with a separate controller, and this number of brokers."""

    def started(brokers: int, more: dict[str, str] | None = None):
        cluster = new_cluster(f"1+{brokers}", overrides=tiering.properties(store) | BACKUPS | (more or {}))
        for one in cluster.brokers:
            one.overrides |= with_metrics()
            one.configure()
        return cluster.start()

    return started


def copy_disk(node) -> None:
    node.terminate()
    shutil.copytree(node.data, node.directory / "old")
    node.start()


def put_old_disk_back(node) -> None:
    node.kill()
    shutil.rmtree(node.data)
    (node.directory / "old").rename(node.data)


def check_waits(leader, topic: str) -> None:
    """Checks that the leader warns, and does not serve the topic."""
    is_served = lambda: tiering.offset(leader, topic, LATEST) is not None
    until("a decision", lambda: is_served() or bit_rot.lines(leader, "WARN", f"{topic}-0 serves no client"))
    assert not is_served()


def test_waits_when_disk_is_new_and_store_is_not_mounted(start, store):
    [broker] = start(1).brokers
    tiering.offloaded(broker, "orders", replicas=[[broker.number]])
    broker.kill()
    shutil.rmtree(broker.data)
    away = store.rename(store.with_name("away"))
    store.mkdir()
    check_waits(broker.start(), "orders")
    until("the refusal to claim", lambda: metric(broker, "ottla_remote_not_owner"))
    away.rename(store)
    assert tiering.fill(broker, "orders", 5) == 35
    tiering.check(broker, "orders", 0, 35)


def go_back_before_tiering(node, policy: str = "delete") -> None:
    """Stops the node. Its disk has the offsets 0 to 4 of the untiered `late`, and remote storage has 0 to 29."""
    for topic in ("late", "local"):
        tiering.fill(node, tiering.create(node, topic, {"remote.storage.enable": None}), 5)
    tiering.configure(node, "late", {"cleanup.policy": policy})
    copy_disk(node)
    tiering.configure(node, "late", {"cleanup.policy": "delete"})
    tiering.configure(node, "late", TIERED)
    tiering.fill(node, "late", 30)
    tiering.until_remote(node, "late", 30)
    put_old_disk_back(node)


@pytest.mark.parametrize("policy", ["delete", pytest.param("compact", marks=pytest.mark.long)])
def test_continues_when_disk_is_from_before_the_tiering(node, policy):
    go_back_before_tiering(node, policy)
    check_waits(node.start(), "late")
    assert bit_rot.lines(node, "WARN", "Set remote.storage.enable=true on the topic")
    assert tiering.fill(node, "local", 5) == 10
    tiering.configure(node, "late", {"cleanup.policy": "delete"} | TIERED)
    assert tiering.fill(node, "late", 5) == 35
    tiering.check(node, "late", 0, 35)


@pytest.mark.long
def test_continues_when_disk_is_from_before_the_catalog(new_broker, store):
    node = new_broker(tiering.properties(store)).start()
    go_back_before_tiering(node)
    check_waits(node.start(), "late")
    tiering.configure(node, "late", TIERED)
    assert tiering.fill(node, "late", 5) == 35
    claim = [*node.binary, "remote", "claim", "-c", str(node.config), "--bootstrap-server", node.bootstrap]
    subprocess.run(claim, check=True, timeout=2 * settings.PATIENCE)
    tiering.check(node, "late", 0, 35)


@pytest.mark.long
def test_leads_when_tiering_is_switched_off_on_purpose(node):
    go_back_before_tiering(node)
    check_waits(node.start(), "late")
    for topic in ("late", "orders"):
        tiering.configure(node, topic, {"remote.storage.enable": "false", "remote.log.delete.on.disable": "true"})
    assert tiering.fill(node, "late", 5) == 10
    tiering.configure(node, "orders", {"remote.log.delete.on.disable": "false"})
    node.kill()
    node.start()
    assert [tiering.fill(node, topic, 5) for topic in ("late", "orders")] == [15, 40]


@pytest.mark.long
def test_starts_untiered_topic_when_the_store_is_silent(new_broker):
    with socket.create_server(("127.0.0.1", 0)) as silent:
        properties = s3.properties(f"http://127.0.0.1:{silent.getsockname()[1]}", "cluster")
        node = new_broker(tiering.QUICK | properties | {"ottla.remote.request.timeout.ms": "3600000"}).start()
        tiering.fill(node, tiering.create(node, "local", {"remote.storage.enable": None}), 5)
        node.kill()
        assert tiering.fill(node.start(), "local", 5) == 10
        assert bit_rot.lines(node, "WARN", "Untiered topics start without checking")


def test_stores_batch_when_producer_id_is_handed_out_again(node):
    def send() -> None:
        tiering.until_served(node, "orders")
        record = {"value": tiering.value(tiering.offset(node, "orders", LATEST))}
        rdkafka.produce(node.bootstrap, "orders", [record], enable_idempotence=True)

    copy_disk(node)
    send()
    tiering.fill(node, "orders", 5)
    tiering.until_remote(node, "orders", 36)
    put_old_disk_back(node)
    node.start()
    send()
    assert tiering.offset(node, "orders", LATEST) == 37


@pytest.mark.long
def test_continues_partition_when_it_is_added_again(node):
    def grow() -> None:
        topics = [{"Name": "orders", "Count": 2, "Assignments": None}]
        with Connection(node) as connection:
            assert error_in(connection.ask("CreatePartitions", 2, {"Topics": topics, "TimeoutMs": 30_000})) == 0

    copy_disk(node)
    grow()
    tiering.fill(node, "orders", 35, partition=1)
    tiering.until_remote(node, "orders", 30, partition=1)
    put_old_disk_back(node)
    node.start()
    grow()
    assert tiering.fill(node, "orders", 5, partition=1) == 35
    tiering.check(node, "orders", 0, 35, partition=1)


@pytest.mark.long
def test_holds_deletions_when_old_metadata_log_has_grown(start, store):
    cluster = start(1)
    [broker] = cluster.brokers
    [controller] = (one for one in cluster.nodes.values() if one is not broker)
    tiering.create(broker, "orders", {"retention.bytes": str(tiering.SEGMENT_BYTES)}, replicas=[[broker.number]])
    tiering.offloaded(broker, "witness", replicas=[[broker.number]])
    copy_disk(controller)
    before = owners.configs_version(store)
    tiering.configure(broker, "orders", {"retention.bytes": "-1"})
    tiering.fill(broker, "orders", 35)
    tiering.until_remote(broker, "orders", 30)
    owners.until_configs_version(store, before)
    broker.kill()
    shutil.rmtree(broker.data)
    put_old_disk_back(controller)
    # Each startup adds records to the log.
    for _ in range(10):
        controller.start().terminate()
    # The configs also change before any broker can compare them with the bucket.
    with tiering.outage(store):
        cluster.start()
        for size in range(3):
            tiering.configure(broker, "witness", {"max.message.bytes": str(5000 + size)})
    is_held = lambda: metric(broker, "ottla_remote_deletions_suspended")
    until("a decision", lambda: is_held() or 0 not in tiering.segments(store, "orders"))
    tiering.until_served(broker, "orders")
    tiering.check(broker, "orders", 0, 30)


@pytest.mark.long
def test_keeps_the_backup_of_a_compacted_log_when_disk_is_old(node, store):
    """The new records have the same offsets and leader epochs as the lost ones."""
    before = owners.until_configs_version(store)
    tiering.fill(node, rdkafka.create_topic(node.bootstrap, "state", config=COMPACT), 5, key=b"key")
    owners.until_configs_version(store, before)
    copy_disk(node)
    tiering.fill(node, "state", 5, key=b"key")
    until_compacted_backed_up(node)
    put_old_disk_back(node)
    with tiering.outage(store):
        assert tiering.fill(node.start(), "state", 10, key=b"key", size=10) == 15
    until_compacted_backed_up(node)
    lose(node)
    restore(node, "--test", "--with-deleted")
    tiering.check(node.start(), "state", 0, 10)
    node.kill()
    shutil.rmtree(node.data)
    restore(node)
    expected = [(at, tiering.value(at, tiering.VALUE_BYTES if at < 5 else 10)) for at in range(15)]
    assert tiering.consume(node.start(), "state") == expected


@pytest.mark.long
def test_stores_retry_once_and_ends_transactions_when_a_compacted_log_is_lost(start, store):
    """The backup has neither producers nor markers, so it must not become part of a replicated log."""
    cluster = start(2, UNVERIFIED | {"min.insync.replicas": "1"})
    first, second = cluster.brokers
    assert tiering.try_create(first, "state", {}, [[first.number, second.number]])["ErrorCode"] == 0
    history = tiering.History(first, "state")
    history.fill(5)
    history.write(1)
    second.terminate()
    history.end(1, commit=True)
    batch = build_batch([b"retried"], key=b"key", producer_id=7, epoch=0, sequence=0)
    assert tiering.append(first, "state", batch)["ErrorCode"] == 0
    tiering.configure(first, "state", COMPACT | {"unclean.leader.election.enable": "true"})
    until("the backup", lambda: list(store.glob("ottla-logs/*/0/*.12.0.whole")))
    first.kill()
    shutil.rmtree(first.data / "state-0")
    tiering.until_served(first.start(), "state")
    assert tiering.append(first, "state", batch)["ErrorCode"] == 0
    second.start()
    view.until_whole(cluster, "state", 1)
    rearrange(cluster, "state", {0: [second.number, first.number]})
    end = tiering.fill(second, "state", 1, key=b"other")
    assert tiering.consume(second, "state") == [(0, b"retried"), (end - 1, tiering.value(end - 1))]


@pytest.mark.long
def test_restores_when_a_name_is_too_long_for_a_file_or_not_utf8(node, store):
    topic = tiering.offloaded(node, "x" * 249)
    tiering.check(node, topic, 0, 35)
    lose(node)
    for directory in [store, *(path for path in store.rglob("*") if path.is_dir())]:
        (directory / os.fsdecode(b"odd\xff")).touch()
    restore(node)
    tiering.check(node.start(), topic, 0, 30)
    tiering.check(node, "orders", 0, 30)
