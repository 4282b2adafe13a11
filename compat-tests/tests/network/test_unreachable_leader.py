"""Partitions accept writes again when followers cannot reach a leader that still sends heartbeats (ADR 0048)."""

import time

import pytest

from harness.clients import rdkafka, writes
from harness.nodes import view
from harness.nodes.cluster import Cluster
from harness.waiting import until
from harness.wire.connection import Connection

pytestmark = [
    pytest.mark.only("ottla", reason="Kafka keeps such a leader"),
    pytest.mark.root("each node has its own network namespace"),
]

SESSION_SECONDS = 3
QUICK = {"broker.session.timeout.ms": str(SESSION_SECONDS * 1000), "broker.heartbeat.interval.ms": "300"}
PREFERRED_LEADER_NOT_AVAILABLE = 80


def start(new_cluster, layout: str, overrides: dict[str, str] | None = None) -> Cluster:
    """Starts a cluster with one partition, which the first broker leads."""
    cluster = new_cluster(layout, hosts="ipv4", overrides=QUICK | (overrides or {})).start()
    writes.create(cluster, "t", [[node.number for node in cluster.brokers]])
    until("a first write", lambda: writes.accepts(cluster.brokers[0], "t", 0))
    return cluster


def state(cluster: Cluster, topic: str = "t") -> view.Partition:
    return view.partitions(cluster, topic)[0]


def elect_preferred(cluster: Cluster) -> int:
    request = {"ElectionType": 0, "TopicPartitions": [{"Topic": "t", "Partitions": [0]}], "TimeoutMs": 30_000}
    with Connection(cluster.brokers[1]) as connection:
        [result] = connection.ask("ElectLeaders", 2, request)["ReplicaElectionResults"]
    return result["PartitionResult"][0]["ErrorCode"]


@pytest.mark.parametrize("fault", ["drop", pytest.param("reject", marks=pytest.mark.long)])
def test_hands_over_when_no_follower_reaches_the_leader(new_cluster, fault):
    cluster = start(new_cluster, "1+3")
    victim, *others = cluster.brokers
    for other in others:
        getattr(cluster.network, fault)(other.number, victim.number, victim.port)
    until("another leader", lambda: any(writes.accepts(other, "t", 0) for other in others))
    view.until_whole(cluster, "t", 1)
    assert elect_preferred(cluster) == PREFERRED_LEADER_NOT_AVAILABLE
    writes.create(cluster, "new", [[2, 3, 4]])
    assert state(cluster, "new").leader != victim.number
    assert (state(cluster).epoch, state(cluster, "new").epoch) == (1, 0)
    assert f"followers cannot reach broker {victim.number}" in cluster.nodes[1].log
    cluster.network.heal()
    until("the preferred leader", lambda: elect_preferred(cluster) == 0)
    until("its writes", lambda: writes.accepts(victim, "t", 0))


def test_keeps_the_leader_of_records_that_no_follower_has(new_cluster):
    cluster = start(new_cluster, "1+3")
    victim, *others = cluster.brokers
    writes.create(cluster, "quick", [[2, 3, 4]])
    for other in others:
        cluster.network.drop(other.number, victim.number, victim.port)
    assert writes.accepts(victim, "quick", 0, acks=1)
    until("another leader for acks=all", lambda: any(writes.accepts(other, "t", 0) for other in others))
    # The controller decides again at each of the leader's heartbeats.
    time.sleep(1)
    assert state(cluster, "quick").epoch == 0
    # Once the followers have the record, a report from before the repair may still cause a handover.
    cluster.network.heal()
    until("the record", lambda: rdkafka.read_all(cluster.bootstrap, "quick"))


def test_drops_the_follower_when_one_link_is_cut(new_cluster):
    cluster = start(new_cluster, "1+3")
    cluster.network.cut(2, 3)
    # The partition is idle, so the follower has no lag that could remove it.
    until("a smaller ISR", lambda: set(state(cluster).isr) == {2, 4})
    until("a write", lambda: writes.accepts(cluster.nodes[2], "t", 0))
    cluster.network.heal()
    view.until_whole(cluster, "t", 1)
    assert state(cluster).epoch == 0


@pytest.mark.long
def test_keeps_the_follower_when_its_lag_limit_is_set(new_cluster):
    cluster = start(new_cluster, "1+3", {"replica.lag.time.max.ms": "600000"})
    cluster.network.cut(2, 3)
    time.sleep(3 * SESSION_SECONDS)
    assert set(state(cluster).isr) == {2, 3, 4}


@pytest.mark.long
def test_hands_over_before_the_followers_exceed_a_short_lag_limit(new_cluster):
    """docs/networks.md names this limit for the default session timeout and heartbeat interval."""
    cluster = new_cluster("1+3", hosts="ipv4", overrides={"replica.lag.time.max.ms": "10000"}).start()
    victim, *others = cluster.brokers
    writes.create(cluster, "t", [[2, 3, 4]])
    until("a first write", lambda: writes.accepts(victim, "t", 0))
    for other in others:
        cluster.network.drop(other.number, victim.number, victim.port)
    assert not writes.accepts(victim, "t", 0)
    until("another leader", lambda: any(writes.accepts(other, "t", 0) for other in others))


@pytest.mark.long
def test_elects_the_bridge_when_all_replicas_are_needed(new_cluster):
    cluster = start(new_cluster, "1+3", {"min.insync.replicas": "3"})
    cluster.network.cut(2, 3)
    until("writes on the broker that both reach", lambda: writes.accepts(cluster.nodes[4], "t", 0))


@pytest.mark.long
def test_hands_nothing_back_when_the_controller_restarts(new_cluster):
    cluster = start(new_cluster, "1+3", {"leader.imbalance.check.interval.seconds": "3"})
    for other in (3, 4):
        cluster.network.drop(other, 2, cluster.nodes[2].port)
    until("another leader", lambda: state(cluster).leader != 2)
    cluster.nodes[1].kill()
    cluster.nodes[1].start()
    time.sleep(4 * SESSION_SECONDS)
    assert state(cluster).epoch == 1 and writes.working_leader(cluster, "t", 0)
