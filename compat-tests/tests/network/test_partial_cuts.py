"""Clients keep working when a network partition separates brokers that the controller does not fence (ADR 0048)."""

import time
from contextlib import closing

import pytest
from confluent_kafka import TopicPartition

from harness.clients import writes
from harness.clients.rdkafka import consumer
from harness.nodes import sasl, view
from harness.nodes.cluster import Node
from harness.waiting import until
from harness.wire import raw, requests
from harness.wire.connection import Connection, Request

pytestmark = [
    pytest.mark.only("ottla", reason="Kafka does not handle partial network partitions"),
    pytest.mark.root("each node has its own network namespace"),
]

SESSION_SECONDS = 3
QUICK = {"broker.session.timeout.ms": str(SESSION_SECONDS * 1000), "broker.heartbeat.interval.ms": "300"}
SASL_AUTHENTICATE = 36


def ask(node: Node, request: Request) -> dict:
    """Returns the response for the only partition."""
    with Connection(node) as connection:
        return requests.only_partition(connection.ask(*request), "t", 0)


def write(node: Node, value: bytes, timeout_ms: int = 30_000) -> dict:
    return ask(node, requests.produce(8, "t", raw.build_batch([value]), 0, Acks=-1, TimeoutMs=timeout_ms))


@pytest.mark.long
def test_commits_when_a_joining_follower_is_isolated(new_cluster):
    cluster = new_cluster("1+2", hosts="ipv4", overrides=QUICK).start()
    writes.create(cluster, "t", [[2, 3]])
    leader = cluster.nodes[2]
    until("a first write", lambda: writes.accepts(leader, "t", 0))
    cluster.network.cut(2, 3)
    offset = write(leader, b"without the follower")["BaseOffset"]
    # This is the follower's last fetch. It keeps up, but is one record short of joining the ISR.
    assert ask(leader, requests.fetch(11, "t", offset, ReplicaId=3))["ErrorCode"] == 0
    # The timeout is below replica.lag.time.max.ms.
    assert write(leader, b"during", 22_000)["ErrorCode"] == 0


@pytest.mark.long
def test_hands_over_when_authentication_hangs_at_the_leader(new_cluster):
    user = ("node", "secret")
    auth_settings = {
        **sasl.listener("PLAINTEXT", user, dict([user]), ("PLAIN",)),
        "listener.security.protocol.map": "CONTROLLER:PLAINTEXT,PLAINTEXT:SASL_PLAINTEXT",
        "sasl.mechanism.inter.broker.protocol": "PLAIN",
        "min.insync.replicas": "2",
    }
    cluster = new_cluster("1+3", hosts="ipv4", overrides=QUICK | auth_settings)
    cluster.login = sasl.librdkafka("PLAIN", *user)
    victim, *others = cluster.start().brokers
    cluster.network.drop_requests(victim.number, victim.port, SASL_AUTHENTICATE)
    writes.create(cluster, "t", [[2, 3, 4]])
    until("another leader", lambda: any(writes.accepts(other, "t", 0) for other in others))
    assert "followers cannot reach broker 2" in cluster.nodes[1].log


@pytest.mark.long
def test_goes_on_when_half_of_the_voters_vanish(new_cluster):
    cluster = new_cluster("2", hosts="ipv4", overrides=QUICK).start()
    writes.create(cluster, "t", [[1]])
    cluster.nodes[2].vanish()
    time.sleep(3 * SESSION_SECONDS)
    assert "has fenced itself" not in cluster.nodes[1].log
    assert write(cluster.nodes[1], b"alone")["ErrorCode"] == 0


def test_consumer_leaves_its_follower_when_it_is_isolated(new_cluster):
    selector = {"replica.selector.class": "org.apache.kafka.common.replica.RackAwareReplicaSelector"}
    cluster = new_cluster("1+2", hosts="ipv4", overrides=QUICK | selector)
    for node in cluster.brokers:
        node.overrides |= {"broker.rack": f"rack{node.number}"}
        node.configure()
    leader, follower = cluster.start().brokers
    writes.create(cluster, "t", [[2, 3]])
    until("a first write", lambda: writes.accepts(leader, "t", 0))
    by_rack = requests.fetch(11, "t", RackId="rack3")
    until("the follower's selection", lambda: ask(leader, by_rack)["PreferredReadReplica"] == follower.number)
    with closing(consumer(cluster.bootstrap, client_rack="rack3")) as near:
        near.assign([TopicPartition("t", 0, 0)])
        until("a record from the follower", lambda: near.consume(10, 0.1))
        cluster.network.cut(2, 3)
        assert write(leader, b"during")["ErrorCode"] == 0
        until("a record from the leader", lambda: b"during" in [one.value() for one in near.consume(10, 0.1)])
    cluster.network.heal()
    view.until_whole(cluster, "t", 1)
    until("the follower to serve again", lambda: ask(follower, by_rack)["Records"])
