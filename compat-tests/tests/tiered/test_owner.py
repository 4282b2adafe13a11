"""A bucket has one owner.
Covers restore tests, restores beside a live cluster, clones, and brokers with different buckets."""

import json
import shutil
import signal

import pytest

from harness import settings, tiering
from harness.clients import rdkafka
from harness.disks import bit_rot
from harness.disks.client import error_in
from harness.nodes import view
from harness.owners import claim, configs_version, raise_retention, start_with_old_metadata, until_configs_version
from harness.paths import exchange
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
from harness.wire.connection import Connection

pytestmark = pytest.mark.only("ottla", reason="Kafka does not know the owner of a bucket")

RETRIES = {"remote.log.manager.task.retry.backoff.ms": "50", "remote.log.manager.task.retry.backoff.max.ms": "200"}
COPY_ERRORS = "kafka_server_brokertopicmetrics_remotecopyerrors_total"


@pytest.fixture
def make(new_broker, store):
    """Creates the only broker of another cluster with the same bucket, but does not start it."""
    return lambda: new_broker(tiering.properties(store) | BACKUPS | RETRIES | with_metrics())


@pytest.fixture
def live(make):
    """The owner. The offsets 0 to 29 of `orders` are only in remote storage."""
    broker = make().start()
    tiering.offloaded(broker, "orders")
    until_backed_up(broker)
    return broker


def contents(store) -> dict:
    return {path: path.read_bytes() for path in store.rglob("*") if path.is_file()}


def claims(store) -> list[str]:
    return sorted(file.name for file in tiering.matching(store, "ottla-owner/claim-*"))


def delete_topic(broker, topic: str) -> None:
    with Connection(broker) as connection:
        assert error_in(connection.ask("DeleteTopics", 3, {"TopicNames": [topic], "TimeoutMs": 30_000})) == 0


def until_warning(broker, *words: str) -> None:
    until(f"a warning with {words}", lambda: bit_rot.lines(broker, "WARN", *words))


def test_allows_only_a_restore_test_when_the_owner_runs(live, make, store):
    restore_test = make()
    assert "broker 1 is still running" in refusal(restore_test) and not restore_test.data.exists()
    restore(restore_test, "--dry-run")
    assert "Cluster ottla-rtest-" in restore(restore_test, "--test")
    assert claims(store) == ["claim-1"]

    # A restore test does not even claim a bucket that has no owner.
    live.terminate()
    shutil.rmtree(store / "ottla-owner")
    before = contents(store)
    tiering.check(restore_test.start(), "orders", 0, tiering.fill(restore_test, "orders", 25))
    assert "restore test cannot own" in claim(restore_test).stderr
    delete_topic(restore_test, "orders")
    tiering.check(restore_test, "own", 0, tiering.fill(restore_test, tiering.create(restore_test, "own"), 35))
    assert contents(store) == before
    tiering.let_tasks_run(live.start(), "orders")
    tiering.check(live, "orders", 0, 35)
    assert tiering.segments(store, "orders") == [0, 10, 20] and not tiering.objects(store, "own")


@pytest.mark.parametrize("is_frozen", [True, pytest.param(False, marks=pytest.mark.long)], ids=["frozen", "killed"])
def test_fences_the_old_owner_when_it_returns(live, make, store, is_frozen):
    tiering.fill(live, tiering.create(live, "kept", {"local.retention.bytes": None}), 15)
    tiering.until_offset(live, "kept", tiering.LAST_TIERED, 9)
    live.process.send_signal(signal.SIGSTOP) if is_frozen else live.kill()
    new = make()
    restore(new)
    before = tiering.objects(store, "orders")
    live.process.send_signal(signal.SIGCONT) if is_frozen else live.start()

    tiering.configure(live, "kept", {"local.retention.bytes": "1"})
    until_warning(live, "kept-0 keeps its uploaded segments", "the bucket belongs to")
    assert len(live.segments("kept")) == 2
    tiering.fill(live, "orders", 20)
    until("a refused copy", lambda: metric(live, COPY_ERRORS))
    tiering.delete_records(live, "orders", 20)
    until_warning(live, "Deleting from the bucket has failed", "the bucket belongs to")
    delete_topic(live, "orders")
    tiering.let_tasks_run(new.start(), "orders")
    assert tiering.objects(store, "orders") == before
    tiering.check(new, "orders", 0, 30)
    assert [metric(one, "ottla_remote_not_owner") for one in (live, new)] == [1, 0]
    assert "is still running" in claim(live).stderr


@pytest.mark.long
def test_restores_one_history_when_two_clusters_wrote(live, make, store):
    """The other cluster's segment has the higher leader epoch, and its backup has the later time."""
    [own] = (store / "ottla-backup").iterdir()
    live.terminate()
    other = make()
    restore(other)
    tiering.fill(other.start(), "orders", 15, size=90)
    tiering.until_remote(other, "orders", 40)
    lose(other)
    [backup] = set((store / "ottla-backup").iterdir()) - {own}
    (backup / "valid-1.0.9999999999999").touch()

    assert "generation 3" in claim(live.start()).stdout
    tiering.fill(live, "orders", 30)
    tiering.until_remote(live, "orders", 60)
    lose(live)
    manifests = [json.loads(file.read_text()) for file in store.glob("orders-*/0/*.rsm-manifest")]
    assert {one["remoteLogSegmentMetadata"]["ottlaGeneration"] for one in manifests} == {1, 2, 3}
    assert f"from backup {own.name}" in restore(live)
    tiering.check(live.start(), "orders", 0, 60)


@pytest.mark.long
def test_copies_nothing_until_a_new_cluster_claims(live, make, store):
    other = make().start()
    tiering.fill(other, tiering.create(other, "own"), 35)
    until("a refused copy", lambda: metric(other, COPY_ERRORS))
    assert not tiering.objects(store, "own") and len(list((store / "ottla-backup").iterdir())) == 1
    live.kill()
    assert claim(other).returncode == 0
    tiering.until_remote(other, "own", 30)
    assert tiering.segments(store, "orders") == [0, 10, 20]


@pytest.mark.long
def test_fences_no_cluster_when_the_restore_is_refused(live, make, store):
    live.kill()
    next(store.glob("orders-*/0/*10-*.rsm-manifest")).write_text("{")
    assert "corrupt or missing objects" in refusal(make())
    assert claims(store) == ["claim-1"]


def test_claims_no_store_that_lacks_the_segments(live, tmp_path):
    live.terminate()
    live.properties |= tiering.properties(tmp_path / "wrong")
    live.write_config()
    until_warning(live.start(), "lacks this cluster's segments", "its mount")
    assert not contents(tmp_path / "wrong")


def test_claims_no_empty_directory_when_it_has_only_backups(make, store):
    """An empty directory replaces the store, as when it is unmounted, or moved away and created again by a write."""
    broker = make().start()
    topic = rdkafka.create_topic(broker.bootstrap, "state", config={"cleanup.policy": "compact"})
    tiering.fill(broker, topic, 5, key=b"key")
    until_compacted_backed_up(broker)
    until_configs_version(store)
    other = store.with_name("other")
    other.mkdir()
    exchange(store, other)
    until_warning(broker, "the bucket has no owner, but this cluster has used a bucket before")
    tiering.fill(broker, topic, 5, key=b"key")
    broker.terminate()
    broker.start()
    until("the refusal after a restart", lambda: metric(broker, "ottla_remote_not_owner"))
    assert not claims(store) and not (store / "ottla-logs").exists()

    exchange(store, other)
    until_compacted_backed_up(broker)
    lose(broker)
    assert "state-0: offsets 0 to 9" in restore(broker, "--dry-run")


def test_keeps_local_segments_when_stores_differ(new_cluster, store):
    cluster = new_cluster("3", overrides=tiering.properties(store, 3))
    first, *others = cluster.brokers
    for one in cluster.brokers:
        one.overrides |= tiering.properties(store / str(one.number), 3)
        one.configure()
    cluster.start()
    tiering.fill(first, tiering.create(first, "orders", replicas=[[1, 2, 3]]), 35)
    # If another broker was the first to claim its store, this one claims none by itself.
    until("the claim", lambda: claim(first).returncode == 0)
    tiering.until_remote(first, "orders", 30)
    for one in others:
        until_warning(one, "orders-0 keeps its uploaded segments", "see the same ottla.remote.storage.url")
        assert int(one.segments("orders")[0].stem) == 0
    view.until_whole(cluster, "orders", 1)
    first.kill()
    leads = lambda one: tiering.offset(one, "orders", tiering.LATEST) is not None
    tiering.check(until("another leader", lambda: next(filter(leads, others), None)), "orders", 0, 35)


@pytest.mark.long
def test_deletes_nothing_while_a_cloned_disk_runs(live, make, store):
    clone = make()
    live.terminate()
    shutil.copytree(live.data, clone.data)
    until_backed_up(live.start())
    tiering.until_served(clone.start(), "orders")
    tiering.delete_records(clone, "orders", 30)
    until_warning(clone, "Deleting from the bucket has failed", "clones of this broker's disk")
    until("held deletions", lambda: metric(live, "ottla_remote_deletions_suspended"))
    tiering.check(live, "orders", 0, 35)
    clone.kill()
    tiering.delete_records(live, "orders", 10)
    tiering.until_segments(store, "orders", [10, 20])


@pytest.mark.long
def test_copies_nothing_when_a_clone_has_just_started(live, make, store):
    live.terminate()
    clone = make()
    shutil.copytree(live.data, clone.data)
    # The clone has some seconds before it can see the original's next heartbeat.
    live.properties["remote.log.manager.task.interval.ms"] = "3000"
    live.write_config()
    until_backed_up(live.start())
    tiering.fill(clone.start(), "orders", 20)
    until_warning(clone, "clones of this broker's disk")
    assert tiering.segments(store, "orders") == [0, 10, 20]


@pytest.mark.long
def test_keeps_records_when_an_old_retention_comes_back(make, store):
    broker = make()
    raise_retention(broker, store, "orders")
    start_with_old_metadata(broker)
    for _ in range(2):
        until("held deletions", lambda: metric(broker, "ottla_remote_deletions_suspended"))
        tiering.let_tasks_run(broker, "orders")
        tiering.check(broker, "orders", 0, 35)
        broker.terminate()
        broker.start()
    assert claim(broker).returncode == 0
    until("the expiry", lambda: 0 not in tiering.segments(store, "orders"))


@pytest.mark.long
@pytest.mark.heavy
def test_brokers_take_turns_raising_the_version_under_kafka_controllers(new_cluster, store):
    """Kafka stores every write without comparing, so concurrent ones could lower the version."""
    kinds = {1: ("kafka", settings.KAFKA_BROKER_VERSION)}
    patient = {"initial.broker.registration.timeout.ms": "600000"}
    cluster = new_cluster("1+3", kinds=kinds, overrides=tiering.properties(store, 3) | BACKUPS | patient).start()
    [controller], first = cluster.controllers, cluster.brokers[0]
    rdkafka.create_topic(first.bootstrap, "orders", config={"cleanup.policy": "compact"})
    log = controller.data / "__cluster_metadata-0" / f"{0:020}.log"
    writes = lambda: log.read_bytes().count(b"ottla.state.local.bucket.configs")
    until_configs_version(store)
    before, changes = writes(), 8
    for size in range(changes):
        version = configs_version(store)
        tiering.configure(first, "orders", {"max.message.bytes": str(5000 + size)})
        until_configs_version(store, version)
    # On a slow machine, the second broker's turn can come before the first one has finished.
    assert 0 < writes() - before < 2 * changes
    assert not any("suspended deletions" in broker.log for broker in cluster.brokers)
