"""Kafka and Ottla in one cluster: brokers of one kind (Kafka or Ottla) use controllers of the other, and both kinds
host replicas."""

import os
import signal
import time

import pytest

from harness import settings
from harness.clients.load import Load, Plan
from harness.clients.rdkafka import admin
from harness.nodes import view
from harness.nodes.cluster import Cluster
from harness.nodes.mixed import (
    KAFKA_NEW,
    KAFKA_OLD,
    NEWEST,
    OTTLA,
    RELEASE,
    TOPIC,
    judge,
    named,
    rearrange,
    start_joined,
    version,
)
from harness.topics import GROUP, elect_preferred
from harness.waiting import until

#: (the quorum's kind, the joining broker's kind, the newest release that both support, the protocol of all listeners)
PAIRS = (
    [
        (OTTLA, KAFKA_OLD, RELEASE, "PLAINTEXT"),
        (OTTLA, KAFKA_NEW, NEWEST, "SASL_SSL"),
        (KAFKA_OLD, OTTLA, RELEASE, "PLAINTEXT"),
        (KAFKA_NEW, OTTLA, NEWEST, "SASL_SSL"),
    ]
    if settings.TARGET == "ottla"
    else [(KAFKA_NEW, KAFKA_OLD, RELEASE, protocol) for protocol in ("PLAINTEXT", "SASL_SSL")]
)


def create_at(cluster: Cluster, assignment: dict[int, list[int]]) -> None:
    from confluent_kafka.admin import NewTopic

    new = NewTopic(
        TOPIC, num_partitions=len(assignment), replica_assignment=[assignment[p] for p in sorted(assignment)]
    )
    client = admin(cluster.bootstrap, cluster.login)
    client.create_topics([new])[TOPIC].result(settings.PATIENCE)
    view.until_whole(cluster, TOPIC, len(assignment))


@pytest.mark.only("ottla", reason="the long test below has the pairs of Kafka's versions")
@pytest.mark.parametrize(
    "quorum, joiner", [(OTTLA, KAFKA_OLD), pytest.param(KAFKA_OLD, OTTLA, marks=pytest.mark.long)], ids=named
)
@pytest.mark.heavy
def test_leaders_move_between_the_kinds(new_cluster, tmp_path, quorum, joiner):
    """The short form of the next test. It starts only one Kafka node, and only once."""
    cluster = new_cluster("1", kind=quorum[0], version=version(quorum), release=RELEASE)
    cluster.add(2, "broker", joiner[0], version(joiner))
    cluster.add(3, "broker", "ottla")
    start_joined(cluster)
    create_at(cluster, {0: [1, 2, 3], 1: [2, 3, 1], 2: [3, 1, 2]})
    load = Load(Plan(cluster.bootstrap, TOPIC, 3, str(tmp_path / "load.log"), group=GROUP))
    try:
        until("the load", load.begun)
        rearrange(cluster, TOPIC, {0: [2, 1, 3], 1: [1, 3, 2], 2: [3, 2, 1]})
        view.until_whole(cluster, TOPIC, 3)
        moved = time.monotonic()
        until("more records", lambda: load.flowing(moved) and load.log.read_text().count("\nA ") > 500)
        judge(cluster, load, 3)
    finally:
        load.process.kill()


@pytest.mark.timeout(900)
@pytest.mark.explore
@pytest.mark.parametrize("quorum, joiner, release, protocol", PAIRS, ids=named)
@pytest.mark.heavy
def test_broker_joins_a_quorum_of_the_other_kind(new_cluster, tmp_path, quorum, joiner, release, protocol):
    cluster = new_cluster("2", protocol == "SASL_SSL", kind=quorum[0], version=version(quorum), release=release)
    third = cluster.add(3, "broker", joiner[0], version(joiner))
    start_joined(cluster)
    create_at(cluster, {0: [1, 3, 2], 1: [3, 1, 2], 2: [2, 3, 1]})
    load = Load(Plan(cluster.bootstrap, TOPIC, 3, str(tmp_path / "load.log"), group=GROUP, login=cluster.login))
    try:
        until("the load", load.begun)
        # Leaders move in both directions, first by an election.
        rearrange(cluster, TOPIC, {0: [3, 1, 2], 1: [1, 3, 2], 2: [3, 2]})
        view.until_whole(cluster, TOPIC, 3)
        rearrange(cluster, TOPIC, {0: [2, 3, 1], 1: [3, 2, 1], 2: [2, 1, 3]})
        view.until_whole(cluster, TOPIC, 3)
        # Then they move because the leader stops cleanly, and because it is killed.
        for end in (signal.SIGTERM, signal.SIGKILL):
            os.kill(third.pid, end)
            third.process.wait(timeout=2 * settings.PATIENCE)
            until("other leaders", lambda: all(p.leader in (1, 2) for p in view.partitions(cluster, TOPIC).values()))
            third.begin()
            third.wait_started()
            view.until_whole(cluster, TOPIC, 3)
            elect_preferred(cluster)
            until("the leader to be back", lambda: view.partitions(cluster, TOPIC)[1].leader == 3)
        judge(cluster, load, 3)
    finally:
        load.process.kill()


#: The kinds that replace the three brokers of a Kafka cluster.
REPLACEMENT = OTTLA if settings.TARGET == "ottla" else KAFKA_OLD


@pytest.mark.timeout(1200)
@pytest.mark.long
@pytest.mark.heavy
def test_brokers_are_replaced_one_by_one_and_back(new_cluster, tmp_path):
    """The brokers keep their data directories. The cluster is under load, and no send may fail."""
    cluster = new_cluster("1+3", kind="kafka", release=RELEASE).start()
    create_at(cluster, {0: [2, 3, 4], 1: [3, 4, 2], 2: [4, 2, 3]})
    load = Load(Plan(cluster.bootstrap, TOPIC, 3, str(tmp_path / "load.log"), group=GROUP))
    try:
        until("the load", load.begun)
        for kind in (REPLACEMENT, KAFKA_NEW):
            for node in cluster.brokers:
                os.kill(node.pid, signal.SIGTERM)
                node.process.wait(timeout=2 * settings.PATIENCE)
                node.become(kind[0], version(kind))
                node.begin()
                node.wait_started()
                view.until_whole(cluster, TOPIC, 3)
                elect_preferred(cluster)
                until(
                    "its leadership",
                    lambda: any(p.leader == node.number for p in view.partitions(cluster, TOPIC).values()),
                )
        judge(cluster, load, 3)
    finally:
        load.process.kill()


# ---- brokers that do not belong to the cluster


def test_a_broker_of_another_cluster_is_refused(new_cluster):
    """The broker exits with an error about the cluster id, and the cluster does not change."""
    cluster = new_cluster("1").start()
    stranger = cluster.add(2, "broker", settings.TARGET)
    stranger.cluster_id = "Zm9yZWlnbi1jbHVzdGVyLg"
    stranger.begin()
    assert stranger.process.wait(timeout=2 * settings.PATIENCE) != 0
    assert "cluster" in stranger.complaints(40).lower() and "id" in stranger.complaints(40).lower(), stranger.tail()
    assert set(admin(cluster.bootstrap).list_topics(timeout=settings.PATIENCE).brokers) == {1}


def test_a_second_broker_of_the_same_id_is_refused(new_cluster):
    """The first broker stays in the cluster. The second reports why it cannot join."""
    cluster = new_cluster("1+1").start()
    twin = cluster.add(3, "broker", settings.TARGET)
    twin.overrides["node.id"] = "2"
    twin.configure()
    twin.begin()
    words = ("duplicate", "already registered", "already in use", "DUPLICATE_BROKER_REGISTRATION")
    until("an error about the duplicate id", lambda: any(word.lower() in twin.log.lower() for word in words))
    seen = admin(f"{cluster.nodes[2].host}:{cluster.nodes[2].port}").list_topics(timeout=settings.PATIENCE).brokers
    assert {n: b.port for n, b in seen.items()} == {2: cluster.nodes[2].port}
    twin.kill()
