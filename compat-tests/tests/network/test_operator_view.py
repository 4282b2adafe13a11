"""The manual lists the connections between nodes, and the operator sees which of them fail."""

import itertools
import re
import subprocess
import sys
from pathlib import Path

import pytest

from harness import settings
from harness.balancing import run
from harness.clients import rdkafka, writes
from harness.nodes import view
from harness.waiting import until

pytestmark = [
    pytest.mark.only("ottla", reason="the manual and the view are Ottla's"),
    pytest.mark.root("each node has its own network namespace"),
]

MANUAL = Path(__file__).parents[3] / "docs/networks.md"


def listed(cluster, need: str) -> set[tuple[int, int, int]]:
    """Returns the connections between nodes that the manual calls `needed` or `optional`: source, target and port."""
    rows = re.findall(rf"^\| each (\w+) \| each (\w+) \| [^|]*\((\d+)\) \| {need}\b", MANUAL.read_text(), re.MULTILINE)
    nodes = {"broker": cluster.brokers, "controller": cluster.controllers}
    return {
        (source.number, target.number, int(port))
        for sources, targets, port in rows
        for source in nodes[sources]
        for target in nodes[targets]
    }


def unreachable(asked) -> set[tuple[int, str, int]]:
    """Returns who cannot reach whom, as `ottla cluster status` shows it."""
    nodes = run(asked, "status", "--json").json.get("network", [])
    return {(node["id"], peer["role"], peer["id"]) for node in nodes for peer in node["unreachable"]}


def commit_transaction(cluster, topic: str) -> None:
    producer = rdkafka.producer(cluster.bootstrap, transactional_id="writer")
    producer.init_transactions(settings.PATIENCE)
    producer.begin_transaction()
    for partition in range(3):
        producer.produce(topic, b"x", partition=partition)
    producer.commit_transaction(settings.PATIENCE)
    rdkafka.until_stable(cluster.bootstrap, topic, 3)


@pytest.mark.parametrize("quorum", ["static", pytest.param("dynamic", marks=pytest.mark.long)])
def test_works_when_only_the_listed_connections_are_allowed(new_cluster, quorum):
    few = {"offsets.topic.num.partitions": "3", "transaction.state.log.num.partitions": "3"}
    cluster = new_cluster("3+3", hosts="ipv4", quorum=quorum, overrides=few)
    cluster.network.allow_only(sorted(listed(cluster, "needed")))
    cluster.start()
    writes.create(cluster, "t", [[4, 5, 6], [5, 6, 4], [6, 4, 5]])
    commit_transaction(cluster, "t")
    for number in (until("a controller", lambda: view.active_controller(cluster)), 4):
        cluster.nodes[number].terminate()
        cluster.nodes[number].start()
    commit_transaction(cluster, "t")
    rdkafka.commit(cluster.bootstrap, "readers", rdkafka.TopicPartition("t", 0, 1))
    assert rdkafka.values(cluster.bootstrap, "t", 3) == {partition: ["x", "x"] for partition in range(3)}

    def is_healthy() -> bool:
        status = run(cluster, "status", "--json").json
        return status["healthy"] and [node["id"] for node in status["network"]] == list(cluster.nodes)

    until("a healthy cluster with the views of all nodes", is_healthy)
    blocked = cluster.network.blocked()
    assert blocked, "the controllers try their optional connections"
    assert blocked <= listed(cluster, "optional")


def test_shows_the_link_when_one_broker_cannot_reach_another(new_cluster):
    cluster = new_cluster("3", hosts="ipv4", overrides={"ottla.console.address": "127.0.0.1:8080"}).start()
    net = cluster.network
    writes.create(cluster, "t", [[1, 2, 3]])
    assert unreachable(cluster) == set()
    net.reject(2, 1, cluster.nodes[1].port)
    net.set_clock(3, -600)
    until("the cut link", lambda: unreachable(cluster) == {(2, "broker", 1)})
    link = f"broker 1 at {cluster.nodes[1].bootstrap}"
    for text in (run(cluster, "status").text, console_page(net, 3, "/")):
        assert f"Node 2 cannot reach {link}" in text
        assert "The clock of node 3 is 10 minutes behind" in text
    assert link in console_page(net, 3, "/brokers")
    net.heal()
    until("a healthy cluster", lambda: run(cluster, "status", "--json").json["healthy"])


def console_page(net, number: int, path: str) -> str:
    """Returns a page of the console that listens on a host's own loopback address."""
    script = "import sys, urllib.request; print(urllib.request.urlopen(sys.argv[1]).read().decode())"
    command = [*net.prefix(number), "env", "no_proxy=*", sys.executable, "-c", script, f"http://127.0.0.1:8080{path}"]
    return subprocess.run(command, capture_output=True, text=True, check=True).stdout


@pytest.mark.long
def test_shows_links_of_controllers_when_there_is_no_quorum(new_cluster):
    cluster = new_cluster("3+1", hosts="ipv4").start()
    for one, other in itertools.combinations((1, 2, 3), 2):
        cluster.network.cut(one, other)
    cut = {(one, "controller", other) for one, other in itertools.permutations((1, 2, 3), 2)}
    until("all cut links", lambda: unreachable(cluster) == cut)
    assert run(cluster, "status", "--json").json["quorum"] is None


@pytest.mark.long
def test_shows_the_view_of_a_broker_when_it_is_isolated(new_cluster):
    cluster = new_cluster("1+3", hosts="ipv4").start()
    writes.create(cluster, "t", [[4, 2, 3], [2, 3, 4]])
    cluster.network.isolate(4)
    until("the broker to fence itself", lambda: cluster.nodes[4].page("/health/ready")[0] == 503)
    for asked in (cluster.nodes[2], cluster.nodes[4]):
        until("its view", lambda asked=asked: {(4, "controller", 1), (4, "broker", 2)} <= unreachable(asked))
