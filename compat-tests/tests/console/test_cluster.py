"""The console of each node shows the whole cluster, also while a node is down."""

import pytest

from harness import balancing
from harness.checks import balance
from harness.checks.console import commit, write
from harness.clients import browser
from harness.nodes.placement import make_topic_at
from harness.nodes.restarts import start_again
from harness.waiting import until
from harness.wire import requests
from harness.wire.connection import Connection
from harness.wire.raw import build_batch

pytestmark = [
    pytest.mark.balances,
    pytest.mark.only("ottla", reason="Kafka has no console"),
    pytest.mark.xdist_group("console-cluster"),
]


@pytest.mark.long
def test_marks_the_rest_when_a_node_is_killed(new_tab, new_cluster):
    cluster = browser.with_consoles(new_cluster("3", overrides={"offsets.topic.num.partitions": "3"})).start()
    node = cluster.nodes[1]
    make_topic_at(cluster, "single", {0: [1], 1: [3]}, min_insync_replicas="1")
    make_topic_at(cluster, "strict", {0: [2, 3]}, min_insync_replicas="2")
    write(node, "single", [{"value": f"on partition {n}", "partition": n} for n in (0, 1)])
    commit(node, "readers", "single", {0: 0, 1: 0})
    tab = new_tab(cluster.nodes[2])
    tab.open("/topics/records", topic="single")
    assert len(tab.rows("Records")) == 2
    tab.open("/")
    tab.until_shown("The cluster is healthy")
    cluster.nodes[3].kill()
    for words in ("Broker 3 is down", "1 partition without a leader: single-1", "below min.insync.replicas: strict-0"):
        tab.until_shown(words)
    for words in ("Voter 3 of the quorum is not caught up", "Fenced broker 3", "2 of 3"):
        tab.until_shown(words)
    tab.inspect("down-overview")
    for path, query, words in [
        ("/topics", {}, "1 offline"),
        ("/topics/show", {"topic": "strict"}, "3 out of sync"),
        ("/topics/records", {"topic": "single"}, "No leader answers for partition 1"),
        ("/topics/records", {"topic": "single", "q": "on"}, "Try the rest again"),
        ("/groups", {}, "readers"),
        ("/groups/show", {"group": "readers"}, "No leader answers for single-1"),
        ("/transactions", {}, "No answer from broker 3"),
        ("/brokers", {}, "not caught up"),
        ("/brokers/balance", {}, "Broker 3 is down"),
    ]:
        assert tab.open(path, **query) == 200 and words in tab.text, tab.text
        tab.inspect("down" + path.replace("/", "-"))
    assert "1 below minimum" in browser.request(node, "/topics")[2]
    assert "≥ " in browser.request(node, "/topics/groups?topic=single")[2]
    lost = "/topics/record?topic=single&partition=1&offset=0"
    until("the reason", lambda: "The partition has no leader" in browser.request(node, lost)[2])
    tab.open("/topics/create")
    tab.change(topic="meanwhile", replicas="2")
    tab.click("Write a record")
    tab.change(value="written with two brokers")
    assert "written with two brokers" in tab.text
    node.kill()
    assert tab.open("/") == 200
    tab.until_shown("No active controller answers")
    start_again(node)
    start_again(cluster.nodes[3])
    tab.until_shown("The cluster is healthy")


@pytest.mark.long
def test_balances_and_drains_when_the_plan_is_accepted(new_tab, new_cluster):
    """The console is that of a controller without the broker role."""
    cluster = balancing.lopsided(browser.with_consoles(new_cluster("1+3", overrides=balancing.PROPERTIES)).start())
    tab, before = new_tab(cluster.nodes[1]), balance.places(cluster)
    tab.open("/brokers")
    assert tab.rows("Brokers")[2][1:3] == ["running", "0"] and len(tab.rows("Disks")) == 3
    tab.click("Balance")
    tab.fill(limit="100", throttle="2kB")
    tab.until_shown("--throttle 2kB --disk-limit 100")
    assert tab.rows("Plan")[2][1].startswith("0 → ") and balance.places(cluster) == before
    tab.inspect("balance")
    tab.change()
    until("a running move", lambda: balance.moves(cluster))
    tab.until_shown("moves done")
    tab.inspect("brokers-moving")
    tab.click("Stop the moves")
    tab.change()
    tab.until_shown("The moves were stopped")
    assert not balance.moves(cluster) and not balance.throttles(cluster)
    tab.click("Balance")
    tab.change(limit="100")
    tab.until_shown("Finished")
    balance.until_even(cluster, {2, 3, 4})
    tab.click("Drain broker 2")
    tab.change(limit="100", confirm="2")
    tab.until_shown("Broker 2 has no replicas")
    balance.until_even(cluster, {3, 4})
    balancing.check_records(cluster)
    tab.open("/")
    assert "reassignment" in tab.text.lower()


def test_works_when_the_advertised_port_is_not_reachable(new_tab, new_broker):
    """A container has such an address, if its port is published under another number."""
    broker = new_broker(browser.address() | {"advertised.listeners": "PLAINTEXT://localhost:1"}).start()
    tab = new_tab(broker)
    tab.open("/")
    assert "Clients connect to localhost:1 " in tab.text
    tab.open("/topics/create")
    tab.change(topic="inside")
    assert tab.rows("Partitions")[0][3:5] == ["0", "0"]


@pytest.mark.long
def test_pages_the_list_when_there_are_many_topics(tab, broker):
    with Connection(broker) as connection:
        for number in range(55):
            connection.ask(*requests.create_topic(7, f"t{number:02}", [[1]]))
            connection.ask(*requests.produce(8, f"t{number:02}", build_batch([b"x" * number])))
    tab.open("/topics")
    assert len(tab.rows("Topics")) == 50
    tab.click("Next")
    assert [row[0] for row in tab.rows("Topics")] == ["t50", "t51", "t52", "t53", "t54"]
    tab.submit(q="T4", sort="size")
    assert [row[0] for row in tab.rows("Topics")] == [f"t{number}" for number in reversed(range(40, 50))]
    tab.inspect("topics")
