"""The Java client with default settings under load, while brokers are restarted or killed. No send fails. Every
acknowledged record is in the log once, at its offset. Consumers get all records in order, and committed offsets
never go back. The times without writes are printed, but not checked."""

import pytest

from harness.clients.steady import GROUPS, Steady
from harness.nodes import view
from harness.topics import collect, make_topic, settled
from harness.waiting import until

pytestmark = pytest.mark.heavy

TOPIC, PARTITIONS = "steady", 6
OFFSETS, OFFSETS_PARTITIONS = "__consumer_offsets", 50
TOPIC_TOOL = "org.apache.kafka.tools.TopicCommand"
GROUP_TOOL = "org.apache.kafka.tools.consumer.group.ConsumerGroupCommand"


@pytest.fixture
def cluster(new_cluster):
    started = new_cluster("3").start()
    make_topic(started, TOPIC, PARTITIONS, config={"min.insync.replicas": "2"})
    return started


@pytest.fixture
def load(cluster, tmp_path):
    with Steady(cluster.bootstrap, TOPIC, PARTITIONS, tmp_path) as running:
        running.until_flowing()
        running.waits()
        yield running


def back(cluster, load, node):
    """Starts a stopped node, and waits until all replicas are in sync and the load continues."""
    node.begin()
    node.wait_started()
    view.until_whole(cluster, TOPIC, PARTITIONS)
    view.until_whole(cluster, OFFSETS, OFFSETS_PARTITIONS)
    load.until_flowing()


def judge(cluster, load, tools):
    """Ends the load, which checks the clients' results, and then checks the final logs and offsets."""
    figures = load.finish()
    total = sum(figures["acknowledged"])
    again, looks = ({group: figures[f"{group}.{name}"][0] for group in GROUPS} for name in ("again", "looks"))
    print(
        f"{total} records acknowledged, {figures['failed'][0]} sends failed, "
        f"{figures['late'][0]} acknowledged after a later one, "
        f"read again {again}, committed offsets asked for {looks}"
    )
    assert figures["failed"] == figures["nowhere"] == [0]
    assert all(
        figures[f"{group}.{what}"] == figures["acknowledged"] for group in GROUPS for what in ("read", "committed")
    )

    until("equal replicas", lambda: settled(cluster, TOPIC, PARTITIONS))
    replicas = collect(cluster, TOPIC, PARTITIONS)
    for partition, nodes in replicas.items():
        assert len(nodes) == 3
        for batches in nodes.values():
            offsets = [offset for batch in batches for offset in range(batch.base, batch.last + 1)]
            assert offsets == list(range(figures["acknowledged"][partition])) and all(batch.valid for batch in batches)
            assert [b.digest for b in batches] == [b.digest for b in nodes[1]], f"partition {partition} differs"

    at = ("--bootstrap-server", cluster.bootstrap, "--describe")
    assert tools.run(TOPIC_TOOL, *at, "--under-replicated-partitions").ok().out.strip() == ""
    for group in GROUPS:
        lines = [
            line.split()
            for line in tools.run(GROUP_TOOL, *at, "--group", group).ok().out.splitlines()
            if f" {TOPIC} " in line
        ]
        seen = {
            int(partition): (int(committed), int(end), int(lag)) for _, _, partition, committed, end, lag, *_ in lines
        }
        assert seen == {p: (count, count, 0) for p, count in enumerate(figures["acknowledged"])}


def parts_of(cluster, number):
    """Describes a node's roles: the partitions that it leads, whether it coordinates the group, and whether it is the
    active controller."""
    led = [p.index for p in view.partitions(cluster, TOPIC).values() if p.leader == number]
    coordinated = [group for group in GROUPS if view.coordinator(cluster, group) == number]
    return (
        f"leads {led}, coordinates {coordinated}"
        f"{', active controller' if view.active_controller(cluster) == number else ''}"
    )


def all_led(cluster, but):
    """True if nodes other than this one lead all partitions."""
    seen = view.partitions(cluster, TOPIC)
    return len(seen) == PARTITIONS and all(p.leader not in (-1, but) for p in seen.values())


@pytest.mark.parametrize("rounds", [1, pytest.param(2, marks=pytest.mark.explore)])
def test_rolling_restart(cluster, load, tools, rounds):
    """Restarts all three nodes one after the other, in each round."""
    for node in cluster.brokers * rounds:
        before = parts_of(cluster, node.number)
        node.terminate()
        back(cluster, load, node)
        print(f"restart of node {node.number} ({before}): {load.waits()}")
        if node is cluster.brokers[-1]:
            load.until_flowing(auto=True)
    judge(cluster, load, tools)


@pytest.mark.long
def test_kills(cluster, load, tools):
    """Kills (kill -9) a leader of partitions, the coordinator of a group, and the active controller."""
    choices = {
        "leader": lambda: next(
            p.leader for p in view.partitions(cluster, TOPIC).values() if p.leader != view.active_controller(cluster)
        ),
        "coordinator": lambda: view.coordinator(cluster, "auto"),
        "active controller": lambda: view.active_controller(cluster),
    }
    for what, choose in choices.items():
        victim = cluster.nodes[until(what, choose)]
        before = parts_of(cluster, victim.number)
        victim.kill()
        until("other nodes to lead", lambda: all_led(cluster, victim.number))
        load.until_flowing(auto=True)
        back(cluster, load, victim)
        print(f"kill of the {what}, node {victim.number} ({before}): {load.waits()}")
    judge(cluster, load, tools)
