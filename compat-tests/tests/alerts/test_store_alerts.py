"""Alerts about a bucket that fails, or that has wrong objects."""

import shutil

import pytest

from harness import tiering
from harness.checks import metrics
from harness.ports import free_port
from harness.stores import s3
from harness.stores.proxy import Fault
from harness.waiting import until

pytestmark = [
    pytest.mark.only("ottla", reason="the alerts are for Ottla"),
    pytest.mark.long,
    pytest.mark.xdist_group("s3"),
]

#: The broker retries failed requests often, because the ranges of the alerts are short.
QUICK = tiering.QUICK | {
    "ottla.remote.backup.interval.ms": "1000",
    "ottla.remote.request.timeout.ms": "1000",
    "remote.fetch.max.wait.ms": "20",
    "remote.log.manager.task.retry.backoff.ms": "20",
    "remote.log.manager.task.retry.backoff.max.ms": "500",
}


@pytest.fixture
def prefix(unique) -> str:
    return unique("alerts")


@pytest.fixture
def tiered(new_broker, proxy, prefix):
    """A broker that reaches its remote storage through the proxy."""
    page = {"ottla.http.address": f"127.0.0.1:{free_port()}"}
    return new_broker(QUICK | s3.properties(proxy.endpoint, prefix) | page).start()


def test_fires_when_the_store_is_down(tiered, proxy, watch):
    prometheus, topic = watch(tiered), tiering.offloaded(tiered, "orders")
    metric = lambda name: metrics.of(tiered)[metrics.sample(name)]
    until("a backup", lambda: metric("ottla_backup_timestamp_seconds"))
    prometheus.until_silent("RemoteStorageFails", "RemoteUploadLags", "BackupIsOld")
    with proxy.faulty(Fault.REFUSE):
        tiering.fill(tiered, topic, 10)
        tiering.delete_records(tiered, topic, 10)
        read = lambda: tiering.fetch(tiered, topic, 20)
        prometheus.until_firing("RemoteStorageFails", "RemoteUploadLags", "BackupIsOld", meanwhile=read)
        until("failed copies, reads and deletions", lambda: read() and all(prometheus.branches("RemoteStorageFails")))
        until("failed backups and an old one", lambda: all(prometheus.branches("BackupIsOld")))
        assert metric("ottla_remote_upload_lag_seconds") <= metric("ottla_remote_oldest_pending_record_age_seconds")
    prometheus.until_silent("RemoteStorageFails", "RemoteUploadLags", "BackupIsOld")


def test_fires_when_compacted_topics_get_no_backup(tiered, proxy, watch):
    prometheus = watch(tiered)
    assert tiering.try_create(tiered, "schemas", {"cleanup.policy": "compact"})["ErrorCode"] == 0
    until("a backup", lambda: metrics.of(tiered)[metrics.sample("ottla_backup_compacted_bytes_total")])
    prometheus.until_silent("CompactedBackupIsOld")
    with proxy.faulty(Fault.REFUSE):
        prometheus.until_firing("CompactedBackupIsOld")
        until("failed backups and an old one", lambda: all(prometheus.branches("CompactedBackupIsOld")))
    prometheus.until_silent("CompactedBackupIsOld")


def test_fires_when_the_backup_is_corrupt(tiered, bucket, prefix, watch):
    prometheus = watch(tiered)
    tiering.offloaded(tiered, "orders")
    prometheus.until_silent("BackupObjectsCorrupt")

    def corrupt() -> None:
        for name in bucket.names(f"{prefix}/ottla-backup/"):
            if "/metadata." in name:
                bucket.put(name, b"corrupt")

    prometheus.until_firing("BackupObjectsCorrupt", meanwhile=corrupt)
    prometheus.until_silent("BackupObjectsCorrupt")


def test_fires_when_an_object_is_corrupt(tiered, bucket, prefix, watch):
    prometheus, topic = watch(tiered), tiering.offloaded(tiered, "corrupt")
    prometheus.until_silent("RemoteObjectsCorrupt")
    bucket.put(min(name for name in bucket.names(f"{prefix}/{topic}-") if name.endswith(".rsm-manifest")), b"{")
    prometheus.until_firing("RemoteObjectsCorrupt", meanwhile=lambda: tiering.fetch(tiered, topic, 0))


def test_fires_when_a_leader_without_its_log_waits_for_the_store(tiered, proxy, watch):
    prometheus = watch(tiered)
    tiering.offloaded(tiered, "orders")
    prometheus.until_silent("RemoteLeadersPending")
    tiered.kill()
    shutil.rmtree(tiered.data / "orders-0")
    with proxy.faulty(Fault.REFUSE):
        tiered.start()
        prometheus.until_firing("RemoteLeadersPending")
    prometheus.until_silent("RemoteLeadersPending")


def test_fires_when_the_scrub_misses_an_object(new_broker, tmp_path, watch):
    store = tmp_path / "store"
    scrubs = {"ottla.http.address": f"127.0.0.1:{free_port()}", "ottla.remote.scrub.interval.ms": "300"}
    broker = new_broker(tiering.properties(store) | scrubs).start()
    prometheus = watch(broker)
    topic = tiering.offloaded(broker, "orders")
    prometheus.until_silent("RemoteSegmentsMissing")
    tiering.objects(store, topic)[0].unlink()
    prometheus.until_firing("RemoteSegmentsMissing")
    tiering.delete_records(broker, topic, 10)
    prometheus.until_silent("RemoteSegmentsMissing")
