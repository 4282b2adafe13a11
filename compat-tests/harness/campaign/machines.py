"""One cluster of a campaign's test environment, with the properties that the plan requires."""

import random
from contextlib import ExitStack
from pathlib import Path

from harness import settings
from harness.campaign.operations import INTERNAL_PARTITIONS
from harness.campaign.plan import Plan
from harness.checks import metrics
from harness.disks.bit_rot import COMPACTING
from harness.disks.client import Client
from harness.disks.disk import Disk
from harness.disks.machines import QUICK, Machines
from harness.nodes import retention
from harness.nodes.cluster import HTTP_PORT, Node, parse_layout
from harness.nodes.network import Network
from harness.nodes.secure_cluster import SecureCluster
from harness.ports import free_port

#: On an unreliable network, a client closes a connection after this many seconds, and retries its request on another.
TIMEOUT = 4
#: Compaction, retention, expiry, snapshots and the pruning of share state happen all the time.
_BUSY = retention.BUSY | {
    "auto.create.topics.enable": "false",
    "group.initial.rebalance.delay.ms": "0",
    "log.cleaner.dedupe.buffer.size": QUICK["log.cleaner.dedupe.buffer.size"],
    "metadata.log.max.record.bytes.between.snapshots": "8192",
    "offsets.retention.check.interval.ms": "2000",
    "offsets.topic.num.partitions": str(INTERNAL_PARTITIONS),
    "producer.id.expiration.check.interval.ms": "2000",
    "share.coordinator.snapshot.update.records.per.snapshot": "10",
    "share.coordinator.state.topic.num.partitions": str(INTERNAL_PARTITIONS),
    "share.coordinator.state.topic.prune.interval.ms": "500",
    "transaction.state.log.num.partitions": str(INTERNAL_PARTITIONS),
}
#: The prefixes of the settings that a controller without the broker role has in its file.
_CONTROLLER_KEYS = (
    *("process.roles", "node.id", "log.dirs", "controller.", "listeners", "listener.security", "ottla.http"),
    *("ssl.", "sasl.mechanism.controller", "listener.name.controller", "authorizer", "allow.", "super.users"),
)


class SiteCluster(Machines):
    """A cluster in the namespaces of its site. Its hosts have the numbers of its nodes plus `first_host`."""

    defaults = {}

    def __init__(self, directory: Path, plan: Plan, network: Network | None, first_host: int, store: dict[str, str]):
        self.name = directory.name
        self._file_system = plan.fs if plan.needs.disks else None
        timeouts = {} if plan.needs.timed else QUICK
        overrides = timeouts | _BUSY | {"ottla.acks.all.fsync": plan.fsync} | store | plan.needs.properties
        quorum = "dynamic" if plan.is_dynamic else "static"
        options = {"hosts": network, "first_host": first_host, **_kinds(plan)}
        super().__init__(directory, plan.nodes, self._file_system, overrides, quorum, plan.tiered, **options)
        #: The credentials of librdkafka's clients, which has ACLs. The rest of the workload needs all permissions.
        self.application_auth = self.login
        self.login = self.controller_auth
        self._timeout = TIMEOUT if plan.needs.unreliable_network and not plan.has_standby else settings.PATIENCE
        #: The client of the runner and of the failures.
        self.client = self.new_client()
        for node in self.nodes.values():
            node.overrides["ottla.http.address"] = f"[::]:{HTTP_PORT}" if network else f"127.0.0.1:{free_port()}"
            if node.target == "kafka":
                # Kafka closes a deleted segment after this delay, even if a Fetch still reads it.
                node.overrides["log.segment.delete.delay.ms"] = None
            if plan.needs.uneven_compaction:
                node.overrides["log.cleaner.enable"] = str(node.number in COMPACTING).lower()
            node.configure()
            if node.target == "ottla" and not node.is_broker:
                _keep_controller_keys(node)

    def open(self, parts: ExitStack) -> None:
        """Mounts the disks. They and the nodes end with `parts`."""
        parts.callback(self._close_disks)
        for disk in self._all_disks():
            disk.create()
        parts.callback(self.close)

    def _all_disks(self) -> list[Disk]:
        return [*self.disks.values(), *filter(None, [self.store])]

    def _close_disks(self) -> None:
        for disk in self._all_disks():
            disk.close()

    def close(self) -> None:
        """Kills the nodes. The network belongs to the site."""
        self.client.close()
        for node in [*self.nodes.values(), *self.replaced]:
            if node.alive():
                node.kill()

    def successor(self, old: Node) -> Node:
        node = super().successor(old)
        if self._file_system:
            self.disks.pop(old).close()
            self.disks[node] = Disk(node.data, self._file_system)
            self.disks[node].create()
        return node

    def follow(self, *nodes: Node) -> None:
        """Records that a failure may have stopped, started or replaced these nodes without calling the cluster."""
        self._running -= set(nodes)
        self._running |= {self.nodes[node.number] for node in nodes if self.nodes[node.number].alive()}

    def new_client(self) -> Client:
        return Client(self, self._timeout)

    @property
    def has_kafka(self) -> bool:
        return any(node.target == "kafka" for node in self.nodes.values())

    @property
    def copies(self) -> int:
        """Returns the replication factor of the workload's topics."""
        return min(3, len(self.brokers))

    def placement(self, dice: random.Random) -> list[int]:
        """Returns the replicas of a new partition, in a random order."""
        return dice.sample([node.number for node in self.brokers], self.copies)

    def page(self, node: Node, path: str) -> tuple[int | None, str]:
        """Returns the status and the body of one of Ottla's HTTP endpoints. The status is None if there is no
        response."""
        if self.network:
            return node.page(path)
        try:
            return metrics.get(int(node.properties["ottla.http.address"].rpartition(":")[2]), path)
        except OSError:
            return None, ""

    def sync(self) -> None:
        """Writes the page cache of all nodes to their disks."""
        for disk in self.disks.values():
            disk.sync()


class SecureSiteCluster(SiteCluster, SecureCluster):
    """The same with TLS, SASL and ACLs."""


def _kinds(plan: Plan) -> dict:
    """Returns the arguments that choose Ottla or Kafka for each node. In a mixed cluster, the last node runs Kafka."""
    if plan.target == "mixed":
        return {"kinds": {sum(parse_layout(plan.nodes)): ("kafka", settings.KAFKA_BROKER_VERSION)}}
    kind, _, version = plan.target.partition(":")
    return {"kind": kind, "version": version or settings.KAFKA_BROKER_VERSION}


def _keep_controller_keys(node: Node) -> None:
    """Gives a controller a file as operators write it: without the brokers' keys, and without an advertised name."""
    node.overrides |= {key: None for key in node.properties if not key.startswith(_CONTROLLER_KEYS)}
    node.overrides["listener.security.protocol.map"] = node.properties["listener.security.protocol.map"].split(",")[0]
    node.configure()
