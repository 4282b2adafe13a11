"""The console shows the state of mirrors."""

import pytest

from harness import mirroring
from harness.mirroring import Mirror, commit, filled
from harness.wire.groups import Client

pytestmark = pytest.mark.only("ottla", reason="Kafka has no console")


def test_shows_the_cause_first_when_a_partition_has_failed(broker, tab, new_broker):
    assert tab.open("/mirrors") == 200 and "This cluster has no mirrors" in tab.text
    source = new_broker(mirroring.SMALL).start()
    filled(source, "removed")
    commit(source, "readers", filled(source, "orders"), 4)
    mirror = Mirror(source, broker).create()
    mirror.until_partition("orders", offset=10, lag=0)
    commit(broker, "readers", "orders", 5)
    mirror.until_group("readers", "LOCAL")
    Client(source).drop("removed")
    mirror.until_failed("removed")

    tab.open("/mirrors")
    failed, healthy = tab.rows("Partitions")
    assert failed[:3] == ["old", "removed", "0"] and "the source has no such partition" in failed[-1]
    assert healthy == ["old", "orders", "0", "0", "0 s", "MIRRORING"]
    assert tab.rows("Groups") == [["readers", "orders", "LOCAL"]]
    tab.inspect("mirrors")

    source.kill()
    mirror.until_partition("orders", state="WAITING", lag=None, lag_ms=None)
    tab.open("/mirrors")
    [away] = [row for row in tab.rows("Partitions") if row[1] == "orders"]
    assert away[3:5] == ["\N{EN DASH}"] * 2, "the lag is unknown"
