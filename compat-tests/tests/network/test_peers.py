"""Connections between nodes survive slow DNS, changed addresses and paused peers. Their failures are reported."""

import subprocess
import time

import pytest
from confluent_kafka import Producer

from harness import settings
from harness.checks import metrics
from harness.clients import writes
from harness.nodes import view
from harness.nodes.network import SILENT
from harness.waiting import until
from harness.wire.connection import Connection

pytestmark = [
    pytest.mark.root("each node has its own network namespace"),
    pytest.mark.only("ottla", reason="Kafka keeps connections to wrong or paused nodes, and has other log lines"),
]

TOPIC = "spread"
#: A time in seconds after which a node has warned about an unreachable peer.
WARNING_IS_DUE = 8


def start(cluster):
    """Starts a cluster in which each broker leads a partition. Returns the active controller."""
    cluster.start()
    ids = [node.number for node in cluster.brokers]
    writes.create(cluster, TOPIC, [ids[at:] + ids[:at] for at in range(len(ids))], {"min.insync.replicas": "2"})
    return cluster.nodes[until("an active controller", lambda: view.active_controller(cluster))]


def until_healthy(cluster) -> None:
    count = len(cluster.brokers)
    until("an active controller", lambda: view.active_controller(cluster))
    view.until_whole(cluster, TOPIC, count)
    until("writes", lambda: all(writes.working_leader(cluster, TOPIC, index) for index in range(count)))


def lines(node, text: str) -> list[str]:
    return [line for line in node.log.splitlines() if text in line]


def unreachable(node, broker) -> float:
    labels = {"role": "broker", "peer": broker.number, "address": f"{broker.host}:{broker.port}"}
    return metrics.parse(node.page("/metrics")[1])[metrics.sample("ottla_peer_unreachable", **labels)]


@pytest.mark.parametrize("fault", ["slow", pytest.param("dead-server", marks=pytest.mark.long)])
def test_survives_a_restart_when_dns_is_slow(new_cluster, fault):
    cluster = new_cluster("3", hosts="ipv4")
    active = start(cluster)
    if fault == "slow":
        cluster.network.dns.delay = 1.2
    else:
        cluster.network.dead_name_server()
    active.kill()
    cluster.network.reset(cluster.network.others(active.number)[0])
    cluster.start()
    until_healthy(cluster)


@pytest.mark.long
def test_reconnects_to_known_addresses_when_dns_fails(new_cluster):
    cluster = new_cluster("3", hosts="ipv4")
    start(cluster)
    until_healthy(cluster)
    cluster.network.dns.failing = True
    for number in cluster.nodes:
        cluster.network.reset(number)
    until_healthy(cluster)
    node, peer, _ = cluster.brokers
    until("a warning", lambda: lines(node, f"Cannot resolve {peer.host}"))
    cluster.network.heal()
    until("the end of the fault", lambda: lines(node, f"Resolved {peer.host} again"))
    assert len(lines(node, f"Cannot resolve {peer.host}")) == 1


@pytest.mark.parametrize("hosts", ["ipv4", pytest.param("dual", marks=pytest.mark.long)])
def test_starts_when_names_have_silent_and_wrong_addresses(new_cluster, hosts):
    cluster = new_cluster("3", hosts=hosts)
    net = cluster.network
    for number in cluster.nodes:
        net.publish(number, [SILENT, *(address for other in cluster.nodes for address in net.addresses(other))])
    start(cluster)
    until_healthy(cluster)


@pytest.mark.long
@pytest.mark.parametrize(("layout", "role"), [("3", "controllers"), ("3+3", "controllers"), ("1+3", "brokers")])
def test_heals_when_two_nodes_swap_their_addresses(new_cluster, layout, role):
    cluster = new_cluster(layout, hosts="ipv4")
    start(cluster)
    *moved, witness = getattr(cluster, role)
    for node in moved:
        node.kill()
    cluster.network.swap(*(node.number for node in moved), publish=False)
    for node in moved:
        node.begin()
    until("a warning about the wrong node", lambda: lines(witness, "another node.id or cluster id answers"))
    cluster.network.heal()
    until_healthy(cluster)
    # With these leaders, the witness must fetch from both moved brokers.
    ids = [node.number for node in cluster.brokers]
    writes.create(cluster, "later", [[ids[0], ids[2]], [ids[1], ids[2]]], {"min.insync.replicas": "2"})
    until("writes", lambda: all(writes.working_leader(cluster, "later", index) for index in range(2)))


@pytest.mark.long
def test_finds_a_leader_when_kafka_has_its_first_address(new_cluster):
    cluster = new_cluster("1+3", hosts="ipv4", kinds=dict.fromkeys((1, 2), ("kafka", settings.KAFKA_BROKER_VERSION)))
    net = cluster.network
    net.publish(3, [net.address(2), net.address(3)])
    cluster.start()
    writes.create(cluster, TOPIC, [[3, 4], [2, 4]], {"min.insync.replicas": "2"})
    until("writes", lambda: writes.accepts(cluster.nodes[3], TOPIC, 0) and writes.accepts(cluster.nodes[2], TOPIC, 1))


def test_warns_once_when_a_leader_is_unreachable(new_cluster):
    cluster = new_cluster("1+2", hosts="ipv4")
    start(cluster)
    until_healthy(cluster)
    leader, follower = cluster.brokers
    name = f"broker {leader.number} at {leader.host}:{leader.port}"
    assert unreachable(follower, leader) == 0
    cluster.network.publish(leader.number, [])
    cluster.network.reject(follower.number, leader.number, leader.port)
    [warning] = until("a warning", lambda: lines(follower, f"Cannot reach {name}"))
    assert "WARN" in warning and "refused" in warning and "lookup" in warning
    assert unreachable(follower, leader) == 1
    time.sleep(2)  # Further probes fail.
    cluster.network.heal()
    until("the end of the outage", lambda: lines(follower, f"Reached {name} again"))
    assert unreachable(follower, leader) == 0
    assert len(lines(follower, name)) == 2


@pytest.mark.long
def test_does_not_warn_when_a_node_stops_cleanly(new_cluster):
    cluster = new_cluster("3", hosts="ipv4")
    active = start(cluster)
    before = [lines(node, "Cannot reach") for node in cluster.brokers]
    active.terminate()
    # The address of a deleted pod does not respond at all.
    cluster.network.isolate(active.number)
    time.sleep(2 * WARNING_IS_DUE)
    assert [lines(node, "Cannot reach") for node in cluster.brokers] == before


@pytest.mark.parametrize("layout", ["3", pytest.param("3+2", marks=pytest.mark.long)])
def test_forwards_to_the_successor_when_a_controller_pauses(new_cluster, layout):
    cluster = new_cluster(layout, hosts="ipv4")
    active = start(cluster)
    broker = next(node for node in cluster.brokers if node is not active)

    def create(name: str) -> int:
        topic = {"Name": name, "NumPartitions": 1, "ReplicationFactor": 1}
        with Connection(broker) as connection:
            return connection.ask("CreateTopics", 7, {"Topics": [topic], "timeoutMs": 30_000})["Topics"][0]["ErrorCode"]

    assert create("before") == 0
    active.pause()
    assert create("during") == 0


@pytest.mark.long
def test_sends_markers_to_the_successor_when_a_leader_pauses(new_cluster):
    overrides = {f"transaction.state.log.{key}": "1" for key in ("num.partitions", "replication.factor", "min.isr")}
    overrides["request.timeout.ms"] = "3600000"
    cluster = new_cluster("1+3", hosts="ipv4", overrides=overrides)
    start(cluster)
    producer = Producer({"bootstrap.servers": cluster.bootstrap, "transactional.id": "writer"})
    producer.init_transactions(settings.PATIENCE)
    coordinator = cluster.nodes[view.partitions(cluster, "__transaction_state")[0].leader]
    # The first transaction opens the connections for markers.
    for pauses in (False, True):
        producer.begin_transaction()
        for index in range(3):
            producer.produce(TOPIC, b"record", partition=index)
        assert producer.flush(settings.PATIENCE) == 0
        if pauses:
            next(node for node in cluster.brokers if node is not coordinator).pause()
        producer.commit_transaction(settings.PATIENCE)
        until("the markers", lambda: view.transactions(coordinator).get("writer") == "CompleteCommit")


def test_sets_keepalive_when_it_accepts_a_connection(new_cluster):
    cluster = new_cluster("1", hosts="ipv4").start()
    [node] = cluster.brokers
    command = [*cluster.network.prefix(node.number), "cat", "/proc/net/tcp", "/proc/net/tcp6"]

    def timers() -> set[str]:
        rows = map(str.split, subprocess.check_output(command, text=True).splitlines())
        return {row[5][:2] for row in rows if row[1].endswith(f":{node.port:04X}") and row[3] == "01"}

    with Connection(node):
        # State 01 is ESTABLISHED, and timer 02 is keepalive.
        until("the timer", lambda: timers() == {"02"})


@pytest.mark.long
def test_reports_no_controller_that_stopped_before_the_start(new_cluster):
    cluster = new_cluster("3+1", hosts="ipv4").start()
    stopped, late, _ = cluster.controllers
    stopped.terminate()
    for node in (late, *cluster.brokers):
        node.terminate()
        node.start()
    time.sleep(WARNING_IS_DUE)
    for node in (late, *cluster.brokers):
        samples = metrics.parse(node.page("/metrics")[1]).items()
        assert not [labels for (name, labels), value in samples if name == "ottla_peer_unreachable" and value]
