"""Alerts about a broker that does not own its bucket, and therefore must not write to it."""

import pytest

from harness import tiering
from harness.owners import claim, raise_retention, start_with_old_metadata
from harness.restores import with_metrics

pytestmark = [pytest.mark.only("ottla", reason="the alerts are for Ottla"), pytest.mark.long]


def test_fires_when_the_claim_is_corrupt(new_broker, tmp_path, watch):
    store = tmp_path / "store"
    broker = new_broker(tiering.properties(store) | with_metrics()).start()
    prometheus = watch(broker)
    tiering.fill(broker, tiering.create(broker, "orders", {"local.retention.bytes": None}), 15)
    tiering.until_offset(broker, "orders", tiering.LAST_TIERED, 9)
    prometheus.until_silent("BucketIsNotOwned", "RemoteSegmentsUnverified")
    (store / "ottla-owner/claim-1").write_text("{")
    tiering.configure(broker, "orders", {"local.retention.bytes": "1"})
    prometheus.until_firing("BucketIsNotOwned", "RemoteSegmentsUnverified")
    assert claim(broker).returncode == 0
    prometheus.until_silent("BucketIsNotOwned", "RemoteSegmentsUnverified")


def test_fires_when_the_metadata_went_back(new_broker, tmp_path, watch):
    store = tmp_path / "store"
    broker = new_broker(tiering.properties(store) | with_metrics())
    raise_retention(broker, store, "orders")
    prometheus = watch(broker)
    prometheus.until_silent("RemoteDeletionsSuspended")
    start_with_old_metadata(broker)
    prometheus.until_firing("RemoteDeletionsSuspended")
    assert claim(broker).returncode == 0
    prometheus.until_silent("RemoteDeletionsSuspended")
