"""Alerts about dead nodes, and about the balancer."""

import pytest

from harness import tiering
from harness.checks.prometheus import Prometheus
from harness.disks.bit_rot import CorruptibleMachines
from harness.disks.client import Client
from harness.nodes import view

pytestmark = [
    pytest.mark.balances,
    pytest.mark.only("ottla", reason="the alerts are for Ottla"),
    pytest.mark.long,
    pytest.mark.xdist_group("cluster-alerts"),
]


@pytest.fixture(scope="module")
def shared(tmp_path_factory):
    tiered = tiering.properties(tmp_path_factory.mktemp("store"))
    tiered["rlmm.config.remote.log.metadata.topic.num.partitions"] = "1"
    with CorruptibleMachines(tmp_path_factory.mktemp("cluster"), "3", tiered) as machines:
        with Prometheus(tmp_path_factory.mktemp("prometheus"), machines.brokers) as prometheus:
            yield machines, prometheus


@pytest.fixture
def cluster(shared):
    """Three running nodes with tiered storage, and their Prometheus."""
    shared[0].boot()
    return shared


def test_fires_for_partitions_when_a_broker_is_killed(cluster):
    machines, prometheus = cluster
    client, victim = Client(machines), machines.nodes[3]
    client.create("lonely", [[3]])
    client.create("strict", [[1, 2, 3]], {"min.insync.replicas": "3"})
    for topic in ("lonely", "strict"):
        view.until_whole(machines, topic, 1)
    alerts = "BrokerDown", "OfflinePartitions", "PartitionsBelowMinInSyncReplicas", "UnderReplicatedPartitions"
    prometheus.until_silent(*alerts)
    machines.kill(victim)
    [down] = prometheus.until_firing("BrokerDown")
    assert victim.properties["ottla.http.address"] in down
    prometheus.until_firing("OfflinePartitions", "PartitionsBelowMinInSyncReplicas", "UnderReplicatedPartitions")
    machines.boot()
    prometheus.until_silent(*alerts)


def test_fires_when_a_peer_is_unreachable(cluster):
    machines, prometheus = cluster
    prometheus.until_silent("PeerUnreachable")
    machines.kill(machines.nodes[3])
    assert any("cannot reach controller 3" in summary for summary in prometheus.until_firing("PeerUnreachable"))
    machines.boot()
    prometheus.until_silent("PeerUnreachable")


def test_fires_when_the_quorum_loses_its_majority(cluster):
    """The active controller survives, so it must resign by itself."""
    machines, prometheus = cluster
    prometheus.until_silent("NoActiveController")
    active = machines.until("an active controller", lambda: view.active_controller(machines))
    machines.kill(*(node for node in machines.controllers if node.number != active))
    prometheus.until_firing("NoActiveController")
    machines.boot()
    prometheus.until_silent("NoActiveController")


def test_fires_when_a_broker_fences_itself(cluster):
    """A network partition would delay the metrics response by a second, which is the whole scrape timeout here."""
    machines, prometheus = cluster
    prometheus.until_silent("BrokerIsIsolated")
    assert view.unregister(machines.nodes[1], 3) == 0
    prometheus.until_firing("BrokerIsIsolated")
    machines.kill(machines.nodes[3])
    machines.boot()
    prometheus.until_silent("BrokerIsIsolated")


def test_fires_when_leaders_die_with_the_quorum(cluster):
    """No controller is left to record that the leaders are dead."""
    machines, prometheus = cluster
    Client(machines).create("spread", [[1, 2, 3], [2, 3, 1], [3, 1, 2]])
    view.until_whole(machines, "spread", 3)
    prometheus.until_silent("OfflinePartitions")
    machines.kill(machines.nodes[2], machines.nodes[3])
    prometheus.until_firing("OfflinePartitions")
    machines.boot()
    prometheus.until_silent("OfflinePartitions")


def test_fires_when_a_broker_restarts_three_times(tmp_path, watch):
    with CorruptibleMachines(tmp_path, "1", {}) as machines:
        prometheus = watch(*machines.brokers)
        for _ in range(3):
            prometheus.until_silent("BrokerRestartsOften")
            machines.kill(*machines.brokers)
            machines.boot()
        prometheus.until_firing("BrokerRestartsOften")
        prometheus.until_silent("BrokerDown")
        assert prometheus.query('ottla_services_running{service="heartbeats"} == 1')


def test_fires_when_only_brokers_are_left(tmp_path, watch):
    """Without a controller, no node exports the controller metrics."""
    with CorruptibleMachines(tmp_path, "1+1", {}) as machines:
        prometheus = watch(*machines.nodes.values())
        prometheus.until_silent("NoActiveController")
        machines.kill(*machines.controllers)
        prometheus.until_firing("NoActiveController")


def test_fires_when_the_list_of_remote_segments_is_offline(cluster):
    """A broker keeps the list once it has read it, so the alert can fire only after a restart."""
    machines, prometheus = cluster
    client, keeper = Client(machines), machines.nodes[3]
    client.create(tiering.METADATA_TOPIC, [[keeper.number]], {"retention.ms": "-1"})
    view.until_whole(machines, tiering.METADATA_TOPIC, 1)
    tiering.offloaded(machines.nodes[1], "tiered")
    prometheus.until_silent("RemoteSegmentsUnknown")
    machines.terminate(machines.nodes[1], keeper)
    machines.boot(machines.nodes[1])
    prometheus.until_firing("RemoteSegmentsUnknown")
    machines.boot()
    prometheus.until_silent("RemoteSegmentsUnknown")


def test_fires_when_the_bucket_has_an_unknown_topic(tmp_path, watch):
    with CorruptibleMachines(tmp_path, "1", tiering.properties(tmp_path / "store")) as machines:
        prometheus = watch(*machines.brokers)
        tiering.offloaded(machines.nodes[1], "tiered")
        prometheus.until_silent("RemoteRecordsOrphaned")
        machines.kill(*machines.brokers)
        unknown = tmp_path / "store/ottla-topics/ASNFZ4mrze_-3LqYdlQyEQ.json"
        unknown.write_text("{}")
        machines.boot()
        prometheus.until_firing("RemoteRecordsOrphaned")
        unknown.unlink()
        prometheus.until_silent("RemoteRecordsOrphaned")


def test_fires_when_a_cordoned_broker_cannot_be_emptied(tmp_path, watch):
    """Both other brokers have a replica of each partition already."""
    balancing = {"ottla.balance.enable": "true", "ottla.balance.interval.ms": "200"}
    # The nodes share their disk with other programs, whose files must not cause the alert.
    balancing["ottla.balance.disk.limit.percent"] = "100"
    with CorruptibleMachines(tmp_path, "3", balancing) as machines:
        prometheus, client = watch(*machines.brokers), Client(machines)
        client.create("everywhere", [[1, 2, 3], [2, 3, 1], [3, 1, 2]])
        view.until_whole(machines, "everywhere", 3)
        prometheus.until_silent("BalancerIsStuck")
        view.configure(machines.nodes[3], view.BROKER_CONFIGS, "3", {"cordoned.log.dirs": "*"})
        prometheus.until_firing("BalancerIsStuck")
        view.configure(machines.nodes[3], view.BROKER_CONFIGS, "3", {"cordoned.log.dirs": None})
        prometheus.until_silent("BalancerIsStuck")
