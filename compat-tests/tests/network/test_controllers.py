"""Controllers keep their leader, accept successors and fence no healthy broker when the network fails (ADR 0047)."""

import subprocess
import time

import pytest

from harness import settings
from harness.clients import rdkafka, writes
from harness.disks.machines import CAUGHT_UP
from harness.nodes import view, voters
from harness.nodes.broker import cluster_id
from harness.nodes.cluster import Cluster, Node
from harness.nodes.sidecar import Sidecar
from harness.waiting import until
from harness.wire.connection import Connection

pytestmark = [
    pytest.mark.root("each node has its own network namespace"),
    pytest.mark.only("ottla", reason="the rules of Ottla's own quorum"),
]

TOPIC = "numbers"
REGISTERED = "Successfully registered broker"
SHORT_SESSIONS = {"broker.heartbeat.interval.ms": "300", "broker.session.timeout.ms": "4000"}
#: No broker session expires during a test.
ENDLESS_SESSIONS = {"broker.session.timeout.ms": "3600000"}
#: No election is triggered by a timeout.
PATIENT = {"controller.quorum.fetch.timeout.ms": "30000"}


def quorum(cluster: Cluster) -> view.Quorum:
    def ask() -> view.Quorum | None:
        return next(filter(None, (view.quorum_of(node) for node in cluster.controllers if node.alive())), None)

    return until("an active controller", ask)


def active(cluster: Cluster) -> Node:
    return cluster.nodes[quorum(cluster).leader]


def standbys(cluster: Cluster) -> list[Node]:
    leader = active(cluster)
    return [node for node in cluster.controllers if node is not leader]


def with_topic(cluster: Cluster) -> Cluster:
    """Starts the cluster, and lets each broker lead a partition."""
    ids = [node.number for node in cluster.start().brokers]
    writes.create(cluster, TOPIC, [ids[first:] + ids[:first] for first in range(len(ids))])
    return cluster


def current_partitions(cluster: Cluster) -> dict[int, view.Partition]:
    """Returns the partitions once a broker has applied all metadata changes so far."""
    broker, mark = cluster.brokers[0], str(time.time_ns())
    view.configure(broker, view.TOPIC_CONFIGS, TOPIC, {"retention.bytes": mark})
    until("the mark", lambda: view.config_by(broker, view.TOPIC_CONFIGS, TOPIC, "retention.bytes") == mark)
    return view.partitions(cluster, TOPIC)


def test_forms_quorum_when_controllers_advertise_no_address(new_cluster):
    cluster = new_cluster("3", hosts="ipv4")
    for node in cluster.controllers:
        node.overrides["advertised.listeners"] = f"PLAINTEXT://{node.host}:{node.port}"
        node.configure()
    with_topic(cluster)
    until("a write", lambda: writes.working_leader(cluster, TOPIC, 0))


# ---- successors


@pytest.mark.parametrize("kind", ["static", pytest.param("dynamic", marks=pytest.mark.long)])
def test_successor_votes_when_the_old_machine_vanishes(new_cluster, kind):
    cluster = with_topic(new_cluster("3", hosts="ipv4", quorum=kind, overrides=SHORT_SESSIONS))
    old = standbys(cluster)[0]
    before = quorum(cluster).directories
    old.vanish()
    new = cluster.successor(old)
    new.start()
    until("its vote", lambda: CAUGHT_UP in new.log and (kind == "static" or quorum(cluster).directories != before))
    view.until_whole(cluster, TOPIC, 3)
    current_partitions(cluster)
    lost = active(cluster)
    lost.kill()
    assert active(cluster) is not lost


@pytest.mark.long
@pytest.mark.parametrize("kind", ["static", "dynamic"])
def test_successor_stays_when_the_replaced_process_wakes(new_cluster, kind):
    joins = {"controller.quorum.auto.join.enable": str(kind == "dynamic").lower()}
    cluster = with_topic(new_cluster("3", hosts="ipv4", quorum=kind, overrides=SHORT_SESSIONS | joins))
    old = standbys(cluster)[0]
    before = quorum(cluster).directories
    old.pause()
    new = cluster.successor(old)
    new.start()
    until("its vote", lambda: CAUGHT_UP in new.log and (kind == "static" or quorum(cluster).directories != before))
    directories = quorum(cluster).directories

    # The old process has the cluster to itself, and the other voters forget what they knew.
    new.terminate()
    old.resume()
    others = [node for node in cluster.controllers if node is not new]
    for node in others:
        node.kill()
    for node in others:
        node.begin()
    quorum(cluster)
    time.sleep(6)
    new.start()
    view.until_whole(cluster, TOPIC, 3)
    others[0].kill()
    until("a write", lambda: writes.working_leader(cluster, TOPIC, others[0].number - 1))
    assert quorum(cluster).directories == directories


def test_refuses_the_old_disk_until_the_id_is_unregistered(new_cluster):
    snapshots = {"metadata.log.max.record.bytes.between.snapshots": "1"}
    cluster = new_cluster("1+1", hosts="ipv4", overrides=SHORT_SESSIONS | snapshots).start()
    controller, old = cluster.nodes.values()
    old.terminate()
    new = cluster.successor(old).start()
    writes.create(cluster, TOPIC, [[new.number]])
    rdkafka.produce(new.bootstrap, TOPIC, [{"value": b"kept"}])
    end = quorum(cluster).high_watermark
    new.terminate()
    until("a snapshot", lambda: any(int(file.name[:20]) >= end for file in controller.data.glob("*/*.checkpoint")))
    controller.terminate()
    controller.start()

    old.begin()
    until("an answer", lambda: "DUPLICATE_BROKER_REGISTRATION" in old.log or old.log.count(REGISTERED) > 1)
    assert old.log.count(REGISTERED) == 1
    new.start()
    assert [record.value() for record in rdkafka.read_all(new.bootstrap, TOPIC)] == [b"kept"]

    new.terminate()
    unregister = ["unregister", "--id", str(old.number)]
    address = f"{controller.host}:{controller.controller_port}"
    subprocess.run([settings.OTTLA_BIN, "kafka-cluster", *unregister, "--bootstrap-controller", address], check=True)
    until("the old disk's return", lambda: old.log.count(REGISTERED) == 2)


# ---- refused connections


@pytest.mark.parametrize("layout", ["1+2", pytest.param("3", marks=pytest.mark.long)])
def test_fences_no_broker_when_a_new_rule_resets_it(new_cluster, layout):
    cluster = with_topic(new_cluster(layout, hosts="ipv4", overrides=ENDLESS_SESSIONS))
    before, leader = current_partitions(cluster), active(cluster)
    broker = next(node for node in cluster.brokers if node is not leader)
    cluster.network.reject(leader.number, broker.number, broker.port)
    cluster.network.reset(broker.number)
    time.sleep(2)
    assert current_partitions(cluster) == before
    assert not any("is gone" in node.log for node in cluster.controllers)


@pytest.mark.long
@pytest.mark.parametrize("layout", ["1+2", "3"])
def test_fences_no_broker_when_its_proxy_restarts(new_cluster, layout):
    """With combined roles, the proxy is that of the active controller, so its successor must know of it."""
    cluster = new_cluster(layout, hosts="ipv4", overrides=ENDLESS_SESSIONS)
    sidecars = {node.number: Sidecar(cluster.network, node.number) for node in cluster.brokers}
    before = current_partitions(with_topic(cluster))
    restarted = sidecars.get(active(cluster).number, sidecars[2])
    restarted.stop()
    time.sleep(2)
    restarted.start()
    assert current_partitions(cluster) == before
    assert not any("is gone" in node.log for node in cluster.controllers)
    assert "connects through a proxy" in active(cluster).log
    for sidecar in sidecars.values():
        sidecar.stop()


@pytest.mark.long
def test_fences_a_killed_broker_when_its_port_has_tls(new_cluster):
    cluster = new_cluster("1+1", hosts="ipv4", secure=True, overrides=ENDLESS_SESSIONS).start()
    controller, broker = cluster.nodes.values()
    # The listener closes a connection without a handshake after 30 s.
    time.sleep(33)
    broker.kill()
    until("the controller's verdict", lambda: "is gone" in controller.log)
    assert "Failed authentication" not in broker.log


@pytest.mark.parametrize("is_new_rule", [True, pytest.param(False, marks=pytest.mark.long)])
def test_fences_no_broker_when_its_port_rejects_controllers(new_cluster, is_new_rule):
    cluster = new_cluster("3+2", hosts="ipv4")
    if is_new_rule:
        with_topic(cluster)
    for controller in cluster.controllers:
        for broker in cluster.brokers:
            cluster.network.reject(controller.number, broker.number, broker.port)
    if not is_new_rule:
        with_topic(cluster)
    before = current_partitions(cluster)
    active(cluster).terminate()
    time.sleep(5)
    for broker in cluster.brokers:
        cluster.network.reset(broker.number)
    assert current_partitions(cluster) == before
    assert not any("is gone" in node.log for node in cluster.controllers)


def test_moves_all_but_last_replicas_when_active_node_dies(new_cluster):
    cluster = with_topic(new_cluster("3", hosts="ipv4", overrides=ENDLESS_SESSIONS))
    lost = active(cluster)
    writes.create(cluster, "alone", [[lost.number]])
    lost.kill()
    for partition in range(3):
        until("a write", lambda partition=partition: writes.working_leader(cluster, TOPIC, partition))
    assert view.partitions(cluster, "alone")[0].leader == lost.number
    lost.start()
    until("a write to the only replica", lambda: writes.accepts(lost, "alone", 0))


# ---- pauses and network partitions


def test_keeps_leader_when_pause_is_below_fetch_timeout(new_cluster):
    cluster = new_cluster("3", hosts="ipv4", overrides=PATIENT).start()
    before = quorum(cluster)
    leader = cluster.nodes[before.leader]
    leader.pause()
    time.sleep(3)
    leader.resume()
    writes.create(cluster, TOPIC, [[1, 2, 3]])
    assert quorum(cluster).epoch == before.epoch


@pytest.mark.long
def test_fences_no_broker_when_the_only_controller_wakes(new_cluster):
    cluster = with_topic(new_cluster("1+3", hosts="ipv4", overrides=SHORT_SESSIONS))
    before = current_partitions(cluster)
    cluster.controllers[0].pause()
    time.sleep(6)
    cluster.controllers[0].resume()
    time.sleep(5)
    assert current_partitions(cluster) == before


@pytest.mark.long
def test_waits_for_the_quorum_when_a_voter_starts_isolated(new_cluster):
    cluster = with_topic(new_cluster("3", hosts="ipv4"))
    node = standbys(cluster)[0]
    node.terminate()
    node.overrides["initial.broker.registration.timeout.ms"] = "1000"
    node.configure()
    cluster.network.isolate(node.number)
    earlier = len(node.log)
    node.begin()
    until("its warning", lambda: not node.alive() or "No controller has been active" in node.log[earlier:])
    assert node.alive()
    cluster.network.heal()
    view.until_whole(cluster, TOPIC, 3)


@pytest.mark.long
@pytest.mark.parametrize("fault", ["cut", "reject"])
def test_hands_over_once_when_most_brokers_are_isolated(new_cluster, fault):
    cluster = with_topic(new_cluster("3+3", hosts="ipv4"))
    partitions, before = current_partitions(cluster), quorum(cluster)
    for broker in cluster.brokers[:2]:
        getattr(cluster.network, fault)(broker.number, before.leader)
    time.sleep(20)
    assert quorum(cluster).epoch == before.epoch + 1
    assert current_partitions(cluster) == partitions


@pytest.mark.long
@pytest.mark.parametrize("fault", ["drop", "reject"])
def test_keeps_leader_when_one_follower_cannot_reach_it(new_cluster, fault):
    cluster = new_cluster("3+1", hosts="ipv4").start()
    before, follower = quorum(cluster), standbys(cluster)[0]
    getattr(cluster.network, fault)(follower.number, before.leader, follower.controller_port)
    time.sleep(8)
    assert quorum(cluster).epoch == before.epoch
    assert "The connection to the leader" not in follower.log


def block_leader(cluster: Cluster, fault: str) -> Node:
    """Blocks the active controller from connecting to the other voters, and returns it once it has logged warnings."""
    leader, others = active(cluster), standbys(cluster)
    for other in others:
        getattr(cluster.network, fault)(leader.number, other.number, other.controller_port)
    until("its warnings", lambda: all(f"Cannot reach controller {other.number}" in leader.log for other in others))
    return leader


@pytest.mark.parametrize(
    ("fault", "options"),
    [
        ("drop", {}),
        pytest.param("reject", {}, marks=pytest.mark.long),
        pytest.param("drop", {"quorum": "dynamic"}, marks=pytest.mark.long),
    ],
    ids=["drop", "reject", "dynamic"],
)
def test_keeps_leader_when_it_cannot_connect_to_the_voters(new_cluster, fault, options):
    overrides = {"controller.quorum.fetch.timeout.ms": "4000"}
    cluster = with_topic(new_cluster("3", hosts="ipv4", overrides=overrides, **options))
    partitions, before = current_partitions(cluster), quorum(cluster)
    leader = block_leader(cluster, fault)
    assert quorum(cluster).epoch == before.epoch
    assert current_partitions(cluster) == partitions

    # The followers' ends of the broken connections close, as they would by keepalive.
    for follower in standbys(cluster):
        cluster.network.reset(follower.number)
    assert current_partitions(cluster) == partitions
    assert not any("The connection to the leader" in node.log for node in cluster.controllers)

    cluster.network.heal()
    until("the end of its warnings", lambda: leader.log.count("Reached controller") == 2)
    assert current_partitions(cluster) == partitions
    assert quorum(cluster).epoch == before.epoch


@pytest.mark.long
@pytest.mark.parametrize("kind", ["static", "dynamic"])
def test_voter_starts_when_the_leader_cannot_connect_to_it(new_cluster, kind):
    cluster = with_topic(new_cluster("3", hosts="ipv4", quorum=kind))
    before, voter = quorum(cluster), standbys(cluster)[0]
    cluster.network.reject(before.leader, voter.number, voter.controller_port)
    voter.terminate()
    voter.start()
    view.until_whole(cluster, TOPIC, 3)
    assert quorum(cluster).epoch == before.epoch


@pytest.mark.long
def test_names_the_remedy_when_a_first_voter_has_another_id(new_cluster):
    cluster = new_cluster("3", quorum="dynamic")
    odd, *others = cluster.controllers
    for node in others:
        node.format()
    odd.directory_id = cluster_id()
    odd.format()
    for node in cluster.controllers:
        node.begin()
    until("the remedy", lambda: "format this node with the same --initial-controllers" in odd.log)


@pytest.mark.long
def test_voter_starts_when_no_leader_has_ever_reached_it(new_cluster):
    cluster = with_topic(new_cluster("3", hosts="ipv4", quorum="dynamic"))
    voter, *others = cluster.controllers
    voter.terminate()
    for node in others:
        cluster.network.reject(node.number, voter.number, voter.controller_port)
        node.kill()
    for node in others:
        node.begin()
    voter.start()
    view.until_whole(cluster, TOPIC, 3)


@pytest.mark.long
def test_replaces_a_polled_leader_when_it_dies(new_cluster):
    cluster = with_topic(new_cluster("3", hosts="ipv4"))
    lost = block_leader(cluster, "drop")
    lost.kill()
    until("a write", lambda: writes.working_leader(cluster, TOPIC, lost.number - 1))


@pytest.mark.long
@pytest.mark.heavy
@pytest.mark.timeout(600)
def test_voter_gets_a_snapshot_when_it_polls(new_cluster):
    cluster = with_topic(new_cluster("3+1", hosts="ipv4", overrides=PATIENT))
    leader, late = active(cluster), standbys(cluster)[0]
    cluster.network.reject(leader.number, late.number, late.controller_port)
    late.pause()
    voters.change_much(cluster.brokers[0], TOPIC)
    end = view.quorum_of(leader).high_watermark
    late.resume()
    until("the voter to catch up", lambda: view.quorum_of(leader).voters[late.number] >= end)
    assert any(int(file.name[:20]) > 0 for file in late.data.glob("*/0*.checkpoint"))


@pytest.mark.long
def test_replaces_leader_when_no_voter_can_connect_to_it(new_cluster):
    cluster = new_cluster("3+1", hosts="ipv4").start()
    leader, others = active(cluster), standbys(cluster)
    for other in others:
        cluster.network.drop(other.number, leader.number, leader.controller_port)
    until("another active controller", lambda: any(view.quorum_of(node) for node in others))


@pytest.mark.long
@pytest.mark.parametrize("is_needed", [False, True])
def test_voter_catches_up_when_its_link_is_slow(new_cluster, is_needed):
    cluster = with_topic(new_cluster("3+1", hosts="ipv4"))
    slow, other = standbys(cluster)
    slow.terminate()
    for partition in range(70):
        replicas = ",".join(f"{partition}:{broker}" for broker in range(10000, 13300))
        config = {"leader.replication.throttled.replicas": replicas}
        view.configure(cluster.brokers[0], view.TOPIC_CONFIGS, TOPIC, config)
    end = quorum(cluster).high_watermark
    cluster.network.limit(slow.number, 2000)
    if is_needed:
        other.kill()
    slow.begin()
    until("the voter to catch up", lambda: quorum(cluster).voters[slow.number] >= end)


@pytest.mark.parametrize("partitions", [800, pytest.param(30, marks=pytest.mark.long)])
def test_replaces_leader_when_its_large_packets_are_lost(new_cluster, partitions):
    cluster = with_topic(new_cluster("3+1", hosts="ipv4"))
    others = standbys(cluster)
    cluster.network.drop_large(active(cluster).number)
    # The request is small, but its records are not. Heartbeats overtake them in polls, or also on a second connection.
    large = {"Name": "large", "NumPartitions": partitions, "ReplicationFactor": 1}
    with Connection(cluster.brokers[0]) as connection:
        connection.ask("CreateTopics", 7, {"Topics": [large], "timeoutMs": 1000})
    until("another active controller", lambda: any(view.quorum_of(node) for node in others))
    writes.create(cluster, "later", [[4]])
