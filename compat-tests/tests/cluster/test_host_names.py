"""Nodes whose own host name is unusable for other nodes, as in a Kubernetes StatefulSet."""

import pytest

from harness import settings
from harness.nodes import view
from harness.nodes.cluster import BROKER
from harness.ports import free_port
from harness.waiting import until
from harness.wire import requests
from harness.wire.connection import Connection

in_pods = pytest.mark.root("each node gets its own host name and hosts file")


def put_in_pod(node, name: str) -> None:
    """Gives the node a host name that only this node resolves."""
    hosts = node.directory / "hosts"
    hosts.write_text(f"127.0.0.1 localhost\n127.0.0.7 {name}.ottla.test {name}\n")
    enter = f'hostname {name}; mount --bind "$0" /etc/hosts; exec "$@"'
    node.prefix = ("unshare", "--uts", "--mount", "sh", "-ec", enter, str(hosts))


def check_forms(cluster) -> None:
    """Starts the voters, and then a broker. Each node must reach the active controller."""
    cluster.start()
    cluster.add(4, BROKER, settings.TARGET).start()
    for node in cluster.brokers:
        topic = f"by-{node.number}"
        with Connection(node) as connection:
            assert connection.ask(*requests.create_topic(4, topic, [[1, 2, 4]]))["Topics"][0]["ErrorCode"] == 0
        view.until_whole(cluster, topic, 1)


@in_pods
def test_forms_cluster_when_controllers_are_not_advertised(new_cluster):
    """The listeners have no host, as is usual on Kubernetes."""
    cluster = new_cluster("3")
    for node in cluster.controllers:
        put_in_pod(node, f"pod-{node.number}")
        node.overrides["listeners"] = f"PLAINTEXT://:{node.port},CONTROLLER://:{node.controller_port}"
        node.overrides["advertised.listeners"] = f"PLAINTEXT://{node.bootstrap}"
        node.configure()
    check_forms(cluster)


@pytest.mark.only("ottla", reason="a Kafka broker follows the address that the active controller advertises")
def test_uses_static_voters_when_advertised_ones_are_wrong(new_cluster):
    cluster = new_cluster("3")
    for node in cluster.controllers:
        node.overrides["advertised.listeners"] = f"PLAINTEXT://{node.bootstrap},CONTROLLER://127.0.0.1:{free_port()}"
        node.configure()
    check_forms(cluster)


@in_pods
def test_advertises_canonical_name_when_no_host_is_set(new_broker):
    broker = new_broker()
    put_in_pod(broker, "pod")
    broker.properties["advertised.listeners"] = f"PLAINTEXT://:{broker.port}"
    broker.write_config()
    with Connection(broker.start()) as connection:
        [listed] = until("the broker in the metadata", lambda: connection.ask(*requests.metadata(7, "t"))["Brokers"])
    assert listed["Host"] == "pod.ottla.test"
