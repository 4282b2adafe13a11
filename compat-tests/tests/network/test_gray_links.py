"""Leadership moves when a link drops the packets with records, but not when the link is merely slow (ADR 0048)."""

import os
import threading
import time
from contextlib import closing

import pytest

from harness import settings
from harness.clients import writes
from harness.nodes import certificates, sasl, view
from harness.nodes.cluster import Cluster, Node
from harness.nodes.identity import CLIENT, PACKAGE, Provider
from harness.nodes.sidecar import Sidecar
from harness.waiting import until
from harness.wire import raw, requests
from harness.wire.connection import Connection

pytestmark = pytest.mark.only("ottla", reason="Kafka's brokers do not probe each other")
hosts = pytest.mark.root("each node has its own network namespace")

SESSION_SECONDS = 3
QUICK = {"broker.session.timeout.ms": str(SESSION_SECONDS * 1000), "broker.heartbeat.interval.ms": "300"}


def start(new_cluster, overrides: dict[str, str]) -> Cluster:
    """Starts a cluster with one partition, which broker 2 leads."""
    cluster = new_cluster("1+3", hosts="ipv4", overrides={"min.insync.replicas": "2"} | overrides).start()
    writes.create(cluster, "t", [[2, 3, 4]])
    until("a first write", lambda: writes.accepts(cluster.nodes[2], "t", 0))
    return cluster


def accepts(node: Node, size: int, timeout_ms: int = 1000) -> bool:
    """True if all in-sync replicas get a record of `size` bytes."""
    request = requests.produce(8, "t", raw.build_batch([os.urandom(size)]), 0, Acks=-1, TimeoutMs=timeout_ms)
    with Connection(node) as connection:
        return requests.only_partition(connection.ask(*request), "t", 0)["ErrorCode"] == 0


def state(cluster: Cluster) -> view.Partition:
    return view.partitions(cluster, "t")[0]


@hosts
@pytest.mark.long
def test_hands_over_once_when_large_packets_are_lost(new_cluster):
    cluster = start(new_cluster, {"leader.imbalance.check.interval.seconds": "1"})
    cluster.network.drop_large(2)
    assert not accepts(cluster.nodes[2], 5000)
    until("another leader", lambda: state(cluster).leader != 2)
    leader = cluster.nodes[state(cluster).leader]
    # The old leader gets time to catch up with small packets.
    time.sleep(1)
    until("a large write", lambda: accepts(leader, 5000))
    time.sleep(12)
    assert (state(cluster).epoch, set(state(cluster).isr)) == (1, {3, 4})
    assert f"cannot reach broker {leader.number}" not in cluster.nodes[1].log, "the writes stalled a second time"
    cluster.network.heal()
    until("the preferred leader", lambda: accepts(cluster.nodes[2], 5000))


@hosts
@pytest.mark.long
def test_fences_itself_when_it_misses_its_own_hand_over(new_cluster):
    """The metadata that names the new leaders of so many partitions does not fit into a small packet."""
    cluster = start(new_cluster, {})
    victim = cluster.nodes[2]
    writes.create(cluster, "wide", [[2, 3, 4]] * 40)
    cluster.network.drop_large(2)
    assert not accepts(victim, 5000)
    until("another leader", lambda: any(writes.accepts(cluster.nodes[other], "t", 0) for other in (3, 4)))
    until("a refusal", lambda: not writes.accepts(victim, "t", 0, acks=1))
    assert "has fenced itself" not in victim.log, "it has acknowledged records for a whole session timeout"
    until("the broker to fence itself", lambda: "the new metadata does not arrive" in victim.log)
    cluster.network.heal()
    until("its return", lambda: "serves clients again" in victim.log)


@hosts
@pytest.mark.long
def test_keeps_the_leader_when_links_are_only_slow(new_cluster):
    cluster = start(new_cluster, {})
    for follower in (3, 4):
        cluster.network.limit(follower, 256)
    # One fetch takes about two session timeouts.
    assert accepts(cluster.nodes[2], 550_000, 60_000)
    assert "cannot reach broker" not in cluster.nodes[1].log
    assert state(cluster).epoch == 0


@hosts
@pytest.mark.long
def test_keeps_the_leader_when_new_connections_are_slow(new_cluster):
    """Each connection to a broker passes two overloaded proxies, and takes two thirds of a session timeout."""
    cluster = new_cluster("1+3", hosts="ipv4", overrides={"min.insync.replicas": "2"})
    sidecars = [Sidecar(cluster.network, node.number, (node.port, 3)) for node in cluster.brokers]
    writes.create(cluster.start(), "t", [[2, 3, 4]])
    until("a write", lambda: writes.working_leader(cluster, "t", 0))
    time.sleep(12)
    assert state(cluster).epoch == 0
    for sidecar in sidecars:
        sidecar.stop()


@hosts
@pytest.mark.long
@pytest.mark.timeout(300)
def test_keeps_the_leader_when_all_handshakes_are_too_slow(new_cluster):
    """Each connection between brokers takes 12 s, which is more than a session timeout. The topic is the first one, so
    its followers have no connection yet. Any other leader would be just as hard to reach."""
    cluster = new_cluster("1+3", hosts="ipv4", overrides={"min.insync.replicas": "2"})
    sidecars = [Sidecar(cluster.network, node.number, (node.port, 6)) for node in cluster.brokers]
    writes.create(cluster.start(), "t", [[2, 3, 4]])
    until("a write", lambda: writes.accepts(cluster.nodes[2], "t", 0) or state(cluster).epoch > 0)
    # Followers can still report the leader as unreachable after the first write.
    time.sleep(12)
    assert "followers cannot reach broker" not in cluster.nodes[1].log
    assert state(cluster).epoch == 0
    view.until_whole(cluster, "t", 1)
    assert writes.accepts(cluster.nodes[2], "t", 0)
    for sidecar in sidecars:
        sidecar.stop()


@hosts
@pytest.mark.long
@pytest.mark.timeout(300)
def test_replicates_when_connections_outlast_a_session(new_cluster):
    """With so few replicas, no other leader could help. The follower's second attempt may take 20 s."""
    cluster = new_cluster("1+2", hosts="ipv4", overrides={"min.insync.replicas": "2"})
    sidecar = Sidecar(cluster.network, 2, (cluster.nodes[2].port, 12))
    writes.create(cluster.start(), "t", [[2, 3]])
    until("a write", lambda: writes.working_leader(cluster, "t", 0))
    sidecar.stop()


@hosts
@pytest.mark.long
def test_elects_no_unreachable_broker_when_it_restarts(new_cluster):
    cluster = start(new_cluster, QUICK | {"leader.imbalance.check.interval.seconds": "1"})
    victim = cluster.nodes[2]
    for other in (3, 4):
        cluster.network.drop(other, 2, victim.port)
    until("another leader", lambda: state(cluster).leader != 2)
    time.sleep(2 * SESSION_SECONDS)
    victim.terminate()
    victim.start()
    view.until_whole(cluster, "t", 1)
    time.sleep(SESSION_SECONDS)
    assert state(cluster).epoch == 1
    cluster.network.heal()
    until("the preferred leader", lambda: writes.accepts(victim, "t", 0))


class SlowProvider(Provider):
    """Issues no token until `is_open` is set."""

    def __init__(self, directory):
        self.is_open = threading.Event()
        super().__init__(directory)

    def token(self, **claims) -> str:
        self.is_open.wait(settings.PATIENCE)
        return super().token(**claims)


@pytest.mark.long
def test_keeps_the_leader_when_authentication_is_slow(new_cluster, tmp_path):
    with closing(SlowProvider(tmp_path)) as provider:
        prefix = "listener.name.plaintext.oauthbearer"
        module = f"{PACKAGE}.OAuthBearerLoginModule"
        ca = certificates.CA(tmp_path / "ca")
        auth_settings = {
            **certificates.key_store(ca.issue("node", "IP:127.0.0.1,DNS:localhost")),
            **certificates.trust_store(ca),
            **provider.listener("PLAINTEXT"),
            **sasl.listener("PLAINTEXT", CLIENT, dict([CLIENT]), ("PLAIN",)),
            "listener.name.plaintext.sasl.enabled.mechanisms": "PLAIN,OAUTHBEARER",
            "listener.security.protocol.map": "CONTROLLER:PLAINTEXT,PLAINTEXT:SASL_SSL",
            "sasl.mechanism.inter.broker.protocol": "OAUTHBEARER",
            f"{prefix}.sasl.jaas.config": f'{module} required clientId="{CLIENT[0]}" clientSecret="{CLIENT[1]}";',
            f"{prefix}.sasl.login.callback.handler.class": f"{PACKAGE}.OAuthBearerLoginCallbackHandler",
            "sasl.oauthbearer.token.endpoint.url": provider.token_url,
        }
        cluster = new_cluster("3", overrides=QUICK | auth_settings)
        tls = certificates.librdkafka(ca) | {"security.protocol": "SASL_SSL"}
        cluster.login = sasl.librdkafka("PLAIN", *CLIENT) | tls
        for node in cluster.nodes.values():
            node.options = provider.allow()
        cluster.start()
        writes.create(cluster, "t", [[1, 2, 3]])
        time.sleep(2 * SESSION_SECONDS)
        provider.is_open.set()
        until("a write", lambda: writes.working_leader(cluster, "t", 0))
        assert state(cluster).epoch == 0
