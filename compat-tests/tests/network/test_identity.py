"""The cluster distinguishes a replaced machine from its successor, and a stopped or idle node from a lost one."""

import socket
import subprocess
import time
from base64 import urlsafe_b64decode

import pytest

from harness import settings
from harness.clients import rdkafka, writes
from harness.nodes import view
from harness.nodes.cluster import Cluster, Node
from harness.waiting import until

pytestmark = pytest.mark.only("ottla", reason="the rules of Ottla's own quorum")
with_hosts = pytest.mark.root("each node has its own network namespace")

TOPIC = "kept"
REGISTERED = "Successfully registered broker"
#: No session expires during a test, and a rejected broker keeps retrying.
PATIENT = {"broker.session.timeout.ms": "3600000", "initial.broker.registration.timeout.ms": "3600000"}


def quorum(cluster: Cluster) -> view.Quorum:
    def ask() -> view.Quorum | None:
        return next(filter(None, (view.quorum_of(node) for node in cluster.controllers if node.alive())), None)

    return until("an active controller", ask)


def values(node: Node) -> list[bytes]:
    return [record.value() for record in rdkafka.read_all(node.bootstrap, TOPIC)]


def start_on_new_disk(cluster: Cluster, node: Node) -> None:
    """Moves the node's disk to the directory `old`, and writes a record that only its new disk has."""
    node.terminate()
    node.data.rename(node.directory / "old")
    cluster.initial.remove(node)
    node.start()
    writes.create(cluster, TOPIC, [[node.number]])
    rdkafka.produce(node.bootstrap, TOPIC, [{"value": b"new"}])


@pytest.mark.long
def test_refuses_the_old_disk_when_it_leads_the_quorum(new_cluster):
    cluster = new_cluster("3", overrides=PATIENT).start()
    node = cluster.nodes[3]
    start_on_new_disk(cluster, node)
    node.terminate()
    node.data.rename(node.directory / "new")
    (node.directory / "old").rename(node.data)
    earlier = len(node.log)
    node.begin()

    def leads() -> bool:
        state = quorum(cluster)
        if state.leader != node.number and state.voters[node.number] >= state.high_watermark:
            cluster.nodes[state.leader].terminate()
            cluster.nodes[state.leader].begin()
        return state.leader == node.number

    until("its first attempt", lambda: "Retrying" in node.log[earlier:])
    until("its election", leads)
    time.sleep(4)  # The broker retries.
    assert REGISTERED not in node.log[earlier:]

    node.kill()
    node.data.rename(node.directory / "old")
    (node.directory / "new").rename(node.data)
    assert values(node.start()) == [b"new"]


@pytest.mark.long
def test_keeps_the_vote_when_a_removed_voter_returns(new_cluster):
    cluster = new_cluster("3+1", quorum="dynamic").start()
    old = cluster.nodes[3]
    tool = [settings.OTTLA_BIN, "kafka-metadata-quorum", "--bootstrap-server", cluster.bootstrap]

    def change(*arguments: str, voters: int) -> None:
        def is_done() -> bool:
            subprocess.run([*tool, *arguments], check=False)
            return len(quorum(cluster).voters) == voters

        until("the change of the voters", is_done)

    old.terminate()
    change("remove-controller", "-i", "3", "-d", old.directory_id, voters=2)
    new = cluster.successor(old).start()
    change("--command-config", str(new.config), "add-controller", voters=3)
    directories = quorum(cluster).directories
    new.terminate()
    old.start()
    time.sleep(8)  # A voter can be replaced after 5 s of silence.
    assert quorum(cluster).directories == directories


@pytest.mark.explore
@pytest.mark.heavy
@pytest.mark.timeout(600)
def test_kafka_starts_when_snapshots_name_replaced_disks(new_cluster):
    snapshots = {"metadata.log.max.record.bytes.between.snapshots": "1"}
    cluster = new_cluster("3", quorum="dynamic", overrides=snapshots).start()
    replaced = cluster.nodes[3]
    old = urlsafe_b64decode(replaced.directory_id + "==")
    # Each field has its tag as a varint, its length, and the old directory. The broker's also has its id.
    fields = [b"\x90\x4e\x10" + old, b"\x91\x4e\x14\0\0\0\x03" + old]

    def has_fields(node: Node) -> bool:
        try:
            newest = max(node.data.glob("__cluster_metadata-0/*.checkpoint")).read_bytes()
        except FileNotFoundError, ValueError:
            return False
        return all(field in newest for field in fields)

    start_on_new_disk(cluster, replaced)
    until("the snapshots", lambda: all(map(has_fields, cluster.controllers)))
    for node in cluster.controllers:
        node.terminate()
        assert has_fields(node)
        node.overrides = dict.fromkeys(snapshots)
        node.become("kafka").configure()
    cluster.start()
    assert values(replaced) == [b"new"]
    writes.create(cluster, "later", [[1, 2, 3]])


def test_resets_an_idle_connection_when_it_was_never_used(new_broker):
    """A controller would interpret an orderly close as the exit of the broker's process."""
    broker = new_broker({"connections.max.idle.ms": "500"}).start()
    with pytest.raises(ConnectionResetError):
        with socket.create_connection((broker.host, broker.port), settings.PATIENCE) as unused:
            unused.recv(1)


def test_resets_a_connection_when_its_address_has_too_many(new_broker):
    broker = new_broker({"max.connections.per.ip.overrides": "127.0.0.7:0"}).start()
    with pytest.raises(ConnectionResetError):
        with socket.create_connection((broker.host, broker.port), settings.PATIENCE, ("127.0.0.7", 0)) as refused:
            refused.recv(1)


@pytest.mark.long
@with_hosts
def test_fences_no_broker_when_it_ends_the_idle_connection(new_cluster):
    cluster = new_cluster("1+1", hosts="ipv4", overrides=PATIENT)
    controller, broker = cluster.nodes.values()
    broker.overrides["connections.max.idle.ms"] = "3000"
    broker.configure()
    cluster.start()
    time.sleep(1)
    cluster.network.reject_new(controller.number, broker.number, broker.port)
    time.sleep(4)
    cluster.network.reset(broker.number)
    time.sleep(2)
    assert "is gone" not in controller.log


@pytest.mark.long
@with_hosts
@pytest.mark.parametrize("layout, kind", [("3+1", "dynamic"), ("3", "static")])
def test_reports_a_controller_only_when_its_stop_is_unclean(new_cluster, layout, kind):
    cluster = new_cluster(layout, hosts="ipv4", quorum=kind).start()
    node = cluster.nodes[quorum(cluster).leader]
    others = [other for other in cluster.nodes.values() if other is not node]

    def alarms() -> list[str]:
        lines = [line for other in others for line in other.page("/metrics")[1].splitlines()]
        return [line for line in lines if line.startswith("ottla_peer_unreachable") and line.endswith(" 1")]

    def until_registered() -> None:
        until("its registration", lambda: node.log.count("] Controller registered") == node.starts)

    until_registered()
    node.terminate()
    time.sleep(10)  # A peer counts as unreachable after 5 s.
    assert alarms() == []
    node.start()
    until_registered()
    node.kill()
    until("the alarm", lambda: any('role="controller"' in line for line in alarms()))
