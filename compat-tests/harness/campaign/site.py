"""The test environment of a campaign: its clusters, network, disks and bucket, and the state that the failures
share."""

import random
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing, contextmanager
from pathlib import Path

from harness import tiering
from harness.campaign.failure import Extension, Failure, Form, Loss, Scene
from harness.campaign.machines import SecureSiteCluster, SiteCluster
from harness.campaign.observations import Bucket
from harness.campaign.plan import Plan
from harness.campaign.workload import Workload
from harness.checks.history import History, RecordId
from harness.disks import disk
from harness.nodes import view
from harness.nodes.cluster import Node
from harness.nodes.network import CLIENTS, Network
from harness.stores import s3
from harness.stores.proxy import Proxy

#: The prefix of the cluster's objects in the bucket.
_PREFIX = "campaign"
#: The difference between the numbers of the hosts of two clusters.
_HOSTS_PER_CLUSTER = 20


class Site:
    """The running clusters, which are torn down with `parts`. Only the thread that creates the site may use it."""

    def __init__(self, plan: Plan, directory: Path, parts: ExitStack, say: Callable[[str], None]):
        self.plan = plan
        self.say = say
        self.history = History()
        #: The topics of the extensions, which outlive each workload.
        self.topics: set[str] = set()
        #: Those of `topics` whose files an extension compares itself.
        self.self_checked: set[str] = set()
        self.figures: Counter[str] = Counter()
        #: The details of the current round, for the evidence of an anomaly.
        self.notes: list[str] = []
        #: The loss that the current round permits.
        self.permitted = Loss.NONE
        #: The records that must have survived, once the current round has made use of Loss.UNSYNCED.
        self.kept: set[RecordId] | None = None
        #: The duration of the most recent node startup in seconds.
        self.start_time = 1.0
        self.bucket: Bucket | None = None
        self.proxy: Proxy | None = None
        self.extensions: dict[type[Extension], Extension] = {}
        self._turns = 0
        #: The main cluster comes first. A mirror's failover reverses the list.
        self.clusters = self._create(directory, parts)
        self.workload = Workload(self.cluster, self.history, plan)
        parts.callback(lambda: self.workload.close())

    def _create(self, directory: Path, parts: ExitStack) -> list[SiteCluster]:
        """The network comes first, because everything that starts afterwards lives on the clients' host."""
        needs = self.plan.needs
        network = parts.enter_context(closing(Network(directory / "hosts", self.plan.hosts))) if needs.hosts else None
        if needs.disks:
            parts.enter_context(disk.private_mounts())
            # An unmount after a power failure must reach the mount namespaces of the other nodes' hosts.
            disk.run("mount", "--make-rshared", "/")
        if needs.bucket:
            (directory / "s3").mkdir()
            self.bucket = Bucket(parts.enter_context(s3.S3(directory / "s3")), _PREFIX)
            address = network.address(CLIENTS) if network else "127.0.0.1"
            self.proxy = parts.enter_context(Proxy(self.bucket.store.port, address))
        store = self.store_properties(self.proxy) if self.proxy else {}
        make = SecureSiteCluster if self.plan.tls else SiteCluster
        clusters = []
        for index, name in enumerate(("east", "west") if needs.standby else ("cluster",)):
            clusters.append(make(directory / name, self.plan, network, index * _HOSTS_PER_CLUSTER, store))
            clusters[-1].open(parts)
        return clusters

    def start(self, parts: ExitStack) -> None:
        """Starts the nodes, and then the extensions of the failures."""
        for cluster in self.clusters:
            cluster.begin(*cluster.nodes.values())
        for cluster in self.clusters:
            cluster.boot()
            cluster.until_voting(*(node for node in cluster.controllers if node.target == "ottla"))
            # All nodes run already, but a secure cluster also creates its ACLs here.
            cluster.start()
        for kind in self.plan.needs.extensions:
            self.extensions[kind] = parts.enter_context(closing(kind(self)))

    @staticmethod
    def store_properties(proxy: Proxy) -> dict[str, str]:
        """Returns the properties of a node that reaches the site's bucket through this proxy."""
        return tiering.QUICK | s3.properties(proxy.endpoint, _PREFIX)

    @property
    def cluster(self) -> SiteCluster:
        """Returns the cluster on which the workload runs."""
        return self.clusters[0]

    # ---- failures

    def scene(self, cluster: SiteCluster, failure: Failure, dice: random.Random, role: str | None = None) -> Scene:
        """Chooses the nodes of a failure."""
        nodes = [node for node in cluster.nodes.values() if failure.hits_kafka or node.target != "kafka"]
        role = role or self.plan.victim or failure.role or "first-broker"
        # The number of tries depends on the timing, so they must not use the failure's random number generator.
        tries = random.Random(dice.random())
        victim = cluster.until(f"a victim as {role}", lambda: self._node_with(role, cluster, nodes, tries))
        other = tries.choice([node for node in nodes if node is not victim] or nodes)
        return Scene(cluster, dice, victim, other, self, view.active_controller(cluster))

    def _node_with(self, role: str, cluster: SiteCluster, nodes: list[Node], dice: random.Random) -> Node | None:
        brokers = [node.number for node in nodes if node.is_broker]
        # Some failures of the bucket happen without the workload, which would name the leader or the coordinator.
        if role == "any" or (role in ("leader", "coordinator") and not self.workload.busiest):
            # A standby controller is seldom the victim, because little depends on it.
            active = view.active_controller(cluster)
            return dice.choices(nodes, [4 if node.number == active else 3 if node.is_broker else 1 for node in nodes])[
                0
            ]
        if role == "leader":
            topic, index = dice.choice(self.workload.busiest)
            seen = view.partitions(cluster, topic).get(index)
            number = seen and seen.leader
        elif role == "coordinator":
            number = view.coordinator(cluster, dice.choice(self.workload.groups))
        elif role == "controller":
            number = view.active_controller(cluster)
        elif role == "voter":
            number = dice.choice(cluster.controllers).number
        elif role == "first-broker":
            number = brokers[0]
        else:
            self._turns += 1
            number = brokers[self._turns % len(brokers)]
        return next((node for node in nodes if node.number == number), None)

    @contextmanager
    def injected(self, failure: Failure, scene: Scene) -> Iterator[str]:
        """Lets a failure last until the block ends, and yields its description. Stopped nodes stay stopped."""
        with scene.undo:
            if failure.needs.hosts:
                scene.undo.callback(scene.net.heal)
            details = failure.inject(scene)
            if failure.form is Form.OUTAGE:
                scene.cluster.follow(scene.victim, scene.other)
            victim = f"at node {scene.victim.number}" + " (active controller)" * scene.hits_controller
            yield " ".join(filter(None, [failure.name, failure.role and victim, details]))
