"""Charts keep their history, mark missing data, and show times and values."""

import re

import pytest

from harness.checks.console import commit, create, write
from harness.clients import browser
from harness.nodes.placement import make_topic_at
from harness.nodes.restarts import start_again
from harness.waiting import until
from harness.wire.connection import Connection
from harness.wire.dead_letters import idle_group

pytestmark = pytest.mark.only("ottla", reason="Kafka has no console")
WHOLE = "3,000 records"


def lags(node, path: str = "/") -> dict[str, str]:
    """Returns the values of a page's last chart by their times."""
    charts = re.findall(r'data-points="([^"]*)"', browser.request(node, path)[2])
    return dict(point.split("|")[1:] for chart in charts[-1:] for point in chart.splitlines())


@pytest.mark.long
def test_keeps_or_marks_the_past_when_a_broker_dies(new_tab, new_cluster):
    cluster = browser.with_consoles(new_cluster("3", overrides={"offsets.topic.num.partitions": "3"})).start()
    watched, unwatched, victim = cluster.nodes.values()
    write(watched, create(watched, "orders", 1, 3), [{"value": "x"}] * 1000)
    # Each broker coordinates one of these groups.
    for group in "abc":
        commit(watched, group, "orders", {0: 0})
    whole = lambda: [time for time, value in lags(watched).items() if value == WHOLE]
    for count in (1, 2, 3):
        until("a further sample", lambda: len(whole()) >= count)
    past = whole()

    def check():
        known = len(whole())
        until("a further sample", lambda: len(whole()) > max(known, len(past)))
        assert [lags(watched)[time] for time in past] == [WHOLE] * len(past)
        assert [lags(unwatched)[time] for time in past] == ["at least 2,000 records"] * len(past)

    victim.kill()
    check()
    tab = new_tab(unwatched)
    tab.open("/")
    chart = tab.main.locator("figure").last
    assert "a broker's data is missing" in chart.inner_text()
    assert len(re.findall(r"\d\d:\d\d:\d\d", chart.inner_text())) == 3
    tab.inspect("charts")
    tab.main.get_by_text("Pause updates").click()
    drawing = chart.locator("svg")
    place = re.search(rf"(\d+)\|{past[1]}", drawing.get_attribute("data-points"))[1]
    drawing.hover(position={"x": drawing.bounding_box()["width"] * int(place) / 720, "y": 20})
    assert chart.locator("output, b").all_inner_texts() == [past[1], "at least 2,000 records"]
    start_again(victim)
    check()


@pytest.mark.long
def test_shades_a_groups_lag_when_an_end_is_unknown(new_cluster):
    cluster = browser.with_consoles(new_cluster("1+2")).start()
    node, victim = cluster.brokers
    for topic in ("__consumer_offsets", "__share_group_state"):
        make_topic_at(cluster, topic, {0: [2]}, min_insync_replicas="1")
    make_topic_at(cluster, "orders", {0: [2], 1: [3], 2: [3]}, min_insync_replicas="1")
    write(node, "orders", [{"value": "x", "partition": n % 3} for n in range(30)])
    # The last point is the page's own measurement.
    past = lambda group: list(lags(node, f"/groups/show?group={group}").values())[:-1]
    commit(node, "early", "orders", {0: 0, 1: 0})
    with Connection(node) as connection:
        idle_group(connection, "queue", "orders", {})
    # Creating a partition makes the leader check for share groups.
    create(node, "other", 2)
    until("a sample", lambda: "20 records" in past("early") and "10 records" in past("queue"))
    victim.kill()
    commit(node, "late", "orders", {0: 0, 2: 0})
    commit(node, "spared", "orders", {0: 0})
    assert set(until("a sample", lambda: past("spared"))) == {"10 records"}
    assert set(past("late")) == set(past("queue")) == {"at least 10 records"}
    assert "20 records" in past("early") and past("early")[-1] == "at least 20 records"


def test_lists_no_internal_topic_when_changes_are_shown(tab, broker):
    commit(broker, "readers", create(broker, "orders"), {0: 0})
    tab.open("/")
    what, who, when = tab.rows("Changes")[0]
    assert (what, who.splitlines()[0]) == (
        "Created topic orders (partitions 1, replication factor 1)",
        "User:ANONYMOUS",
    )
    assert when.endswith(" ago") and "Created topic __consumer_offsets" in broker.log
