"""Brokers that are configured for the same ZooKeeper never run as separate clusters."""

import pytest

from harness.nodes import kafka3

pytestmark = [
    pytest.mark.only("ottla", reason="the start scripts are those of Ottla's image"),
    pytest.mark.root(reason="a container needs mounts and namespaces"),
    pytest.mark.long,
]

CONNECT = "KAFKA_ZOOKEEPER_CONNECT"


def test_refuses_second_broker_when_its_variables_are_equal(container, tmp_path):
    """The pods of a Deployment differ in nothing that a broker could see."""
    network = container({}).root.parent / "ns/net"
    with kafka3.zookeeper(tmp_path, ("nsenter", f"--net={network}")) as address:
        pod = lambda port, **more: container(
            {CONNECT: f"127.0.0.1:1,{address}/kafka", "KAFKA_PORT": str(port), **more}, network=network
        )
        first = pod(9092).start()
        # The second broker waits for longer than a session lasts without pings.
        refused = pod(9094, START_TIMEOUT="10").refusal()
        assert "may be one of several, because another broker uses" in refused
        in_brackets = address.replace("127.0.0.1", "[::ffff:127.0.0.1]")
        pod(9096, **{CONNECT: f"{in_brackets}/other-cluster"}).start()
        first.remove()
        pod(9092).start()


def test_refuses_when_zookeeper_cannot_confirm_a_single_broker(container):
    node = container({CONNECT: "localhost:2181", "KAFKA_BROKER_ID": "2", "START_TIMEOUT": "0"})
    assert "does not answer at localhost:2181" in node.refusal() and f"remove {CONNECT}" in node.log
    del node.variables[CONNECT]
    node.start()


def test_starts_when_zookeeper_is_the_images_own(container):
    """Testcontainers' modules start ZooKeeper in the broker's container."""
    container({CONNECT: "localhost:2181"}).start("zookeeper-server-start zookeeper.properties & /etc/kafka/docker/run")


def test_joins_one_cluster_when_the_variables_are_those_of_the_manual(container):
    def variables(number: int) -> dict[str, str]:
        return {
            "KAFKA_PROCESS_ROLES": "broker,controller",
            "KAFKA_NODE_ID": str(number),
            "KAFKA_CONTROLLER_QUORUM_VOTERS": "1@kafka:9191,2@kafka:9192",
            "KAFKA_CONTROLLER_LISTENER_NAMES": "CONTROLLER",
            "KAFKA_LISTENERS": f"PLAINTEXT://:909{number},CONTROLLER://:919{number}",
            "KAFKA_LISTENER_SECURITY_PROTOCOL_MAP": "PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT",
        }

    first = container(variables(1))
    first.spawn("/etc/kafka/docker/run")
    container(variables(2), network=first.root.parent / "ns/net").start()
    first.run("cub kafka-ready -b kafka:9092 2 60")
