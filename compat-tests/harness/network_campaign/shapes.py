"""The kinds of cluster in the campaign. All timeouts of their nodes are the defaults."""

from dataclasses import dataclass
from pathlib import Path

from harness import settings
from harness.nodes.cluster import Cluster, Node
from harness.nodes.secure_cluster import SecureCluster

PROPERTIES = {
    "offsets.topic.num.partitions": "3",
    "transaction.state.log.num.partitions": "3",
    "group.initial.rebalance.delay.ms": "0",
    "auto.create.topics.enable": "false",
    # Each job that deletes by the wall clock gets a turn during each step of a clock.
    "log.initial.task.delay.ms": "0",
    "log.retention.check.interval.ms": "2000",
    "offsets.retention.check.interval.ms": "2000",
    "producer.id.expiration.check.interval.ms": "2000",
    "ottla.balance.enable": "true",
    "ottla.balance.interval.ms": "1000",
    # All nodes share their disk with other programs.
    "ottla.balance.disk.limit.percent": "100",
}
#: The beginnings of the keys that the file of a controller without the broker role has.
_CONTROLLER_KEYS = (
    *("process.roles", "node.id", "log.dirs", "controller.", "listeners", "listener.security", "ottla.http"),
    *("ssl.", "sasl.mechanism.controller", "listener.name.controller", "authorizer", "allow.", "super.users"),
)


@dataclass(frozen=True)
class Shape:
    """The arguments of a cluster."""

    layout: str
    quorum: str
    hosts: str
    secure: bool = False
    #: The nodes that run Kafka.
    kafka: tuple[int, ...] = ()

    def create(self, directory: Path) -> Cluster:
        """Returns a cluster that is not started."""
        kinds = {number: ("kafka", settings.KAFKA_BROKER_VERSION) for number in self.kafka}
        make = SecureCluster if self.secure else Cluster
        cluster = make(directory, self.layout, overrides=PROPERTIES, hosts=self.hosts, quorum=self.quorum, kinds=kinds)
        # The load needs all permissions.
        cluster.login = cluster.controller_login
        for node in cluster.controllers:
            if not node.is_broker:
                _keep_controller_keys(node)
        return cluster


def _keep_controller_keys(node: Node) -> None:
    """Gives a controller a file as operators write it: without the brokers' keys, and without an advertised name."""
    node.overrides |= {key: None for key in node.properties if not key.startswith(_CONTROLLER_KEYS)}
    node.overrides["listener.security.protocol.map"] = node.properties["listener.security.protocol.map"].split(",")[0]
    node.configure()


#: The shapes that a campaign uses by default.
USUAL = {
    "combined": Shape("3", "static", "ipv4"),
    "separate-dynamic-ipv6": Shape("3+3", "dynamic", "ipv6"),
    "combined-dynamic-tls": Shape("3", "dynamic", "dual", secure=True),
    "separate-tls": Shape("3+4", "static", "ipv4", secure=True),
}
SHAPES = USUAL | {"mixed": Shape("3+3", "static", "ipv4", kafka=(6,))}
