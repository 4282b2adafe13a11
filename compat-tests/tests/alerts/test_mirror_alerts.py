"""Alerts about mirrors."""

import pytest

from harness import mirroring, tiering
from harness.mirroring import Mirror, filled, until_copied
from harness.wire.groups import Client

pytestmark = [pytest.mark.only("ottla", reason="the alerts are for Ottla"), pytest.mark.long]


@pytest.fixture
def mirror(new_broker):
    """A mirror that has copied the topic `orders`."""
    source, destination = mirroring.started(new_broker(), new_broker(mirroring.properties()))
    filled(source, "orders")
    made = Mirror(source, destination).create()
    until_copied(source, destination, "orders")
    return made


def test_fires_when_the_copy_is_behind_or_the_source_away(mirror, watch):
    prometheus = watch(mirror.destination)
    prometheus.until_silent("MirrorBehind")
    mirror.configure("--alter", {"mirror.replication.throttled.rate": str(tiering.BATCH_BYTES)})
    tiering.fill(mirror.source, "orders", 1000)
    prometheus.until_firing("MirrorBehind")
    assert prometheus.branches("MirrorBehind") == [True, False]

    mirror.configure("--alter")
    prometheus.until_silent("MirrorBehind")
    mirror.source.kill()
    prometheus.until_firing("MirrorBehind")
    assert prometheus.branches("MirrorBehind") == [False, True]


def test_fires_when_a_topic_or_partition_is_not_copied(mirror, watch):
    prometheus = watch(mirror.destination)
    prometheus.until_silent("MirrorFailed")
    filled(mirror.destination, "both")
    filled(mirror.source, "both")
    prometheus.until_firing("MirrorFailed")
    assert prometheus.branches("MirrorFailed") == [False, True]

    Client(mirror.destination).drop("both")
    prometheus.until_silent("MirrorFailed")
    Client(mirror.source).drop("orders")
    prometheus.until_firing("MirrorFailed")
    assert prometheus.branches("MirrorFailed") == [True, False]


def test_fires_when_the_source_grows_after_the_cutover(mirror, watch):
    prometheus = watch(mirror.destination)
    mirror.run("--stop", "--drain")
    prometheus.until_silent("MirrorLeftRecordsBehind", "MirrorBehind", "MirrorFailed")
    tiering.fill(mirror.source, "orders", 5)
    prometheus.until_firing("MirrorLeftRecordsBehind")
