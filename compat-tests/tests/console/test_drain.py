"""The console drains a broker whose rack or partitions cannot be replaced."""

import pytest

from harness import balancing
from harness.checks import balance
from harness.clients import browser
from harness.nodes.placement import make_topic_at, until_led

pytestmark = [pytest.mark.only("ottla", reason="Kafka has no console"), pytest.mark.long]


def test_asks_for_consent_when_drain_gives_up_a_rack(new_tab, new_cluster):
    cluster = balancing.in_racks(new_cluster("1+3", overrides=balancing.PROPERTIES), "aab")
    browser.with_consoles(cluster).start()
    make_topic_at(cluster, "orders", {0: [2, 4]}, min_insync_replicas="1")
    make_topic_at(cluster, "scratch", {0: [4]})
    tab = new_tab(cluster.nodes[2])
    tab.open("/brokers/balance?drain=2&limit=100")
    assert "rack" not in tab.text
    tab.inspect("drain-keeps-racks")

    cluster.nodes[4].kill()
    until_led(cluster, "scratch", 0, -1)
    # A link must not be able to give the confirmation.
    tab.open("/brokers/balance?drain=4&limit=100&fewer_racks=on")
    assert "1 would not survive the loss of that rack" in tab.text and "scratch cannot move" in tab.text
    tab.submit(confirm="4")
    assert "Nothing was changed" in tab.text and balance.places(cluster)["orders", 0] == {2, 4}
    tab.inspect("drain-gives-up-racks")

    assert "--allow-fewer-racks" in tab.change(confirm="4", fewer_racks=True)
    tab.until_shown("It still has scratch-0.")
    assert balance.places(cluster)["orders", 0] == {2, 3}
    tab.inspect("drain-leaves-a-partition")
