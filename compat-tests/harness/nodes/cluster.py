"""A cluster of several broker processes: all Ottla, all Kafka, or mixed.

The layout `3` means three nodes with both roles. `3+2` means three controllers and two brokers. The
server.properties of each node starts both Ottla and Kafka. A node's kind can therefore change while its files stay.
"""

import base64
import http.client
import os
import re
import shutil
import signal
from contextlib import closing
from pathlib import Path

from harness import settings
from harness.nodes.broker import QUICK_SHARES, Broker, cluster_id
from harness.nodes.network import Network
from harness.ports import free_port
from harness.waiting import until

COMBINED, CONTROLLER, BROKER = "broker,controller", "controller", "broker"
#: The port of Ottla's HTTP endpoints, on a node that has its own host.
HTTP_PORT = 9404


def parse_layout(text: str) -> tuple[int, int, int]:
    """Parses `3` or `3+2`. Returns (combined nodes, controllers, brokers), or raises a ValueError with the reason."""
    parts = text.split("+")
    if not 1 <= len(parts) <= 2 or not all(part.isdigit() and int(part) > 0 for part in parts):
        raise ValueError(
            f"{text!r} is not a layout: use 3 for three combined nodes, or 3+2 for three controllers and two brokers"
        )
    return (int(text), 0, 0) if len(parts) == 1 else (0, int(parts[0]), int(parts[1]))


class Node(Broker):
    """One process of a cluster. Its kind is `ottla` or `kafka`, with a version."""

    process_group = 0

    def __init__(self, cluster: Cluster, number: int, roles: str, kind: str, version: str, machine: int | None = None):
        self.cluster, self.number, self.roles = cluster, number, roles
        #: The number of the node's host and directory. It differs from the node id only for a replacement node.
        self.machine = machine or number
        self.paused = False
        #: Properties of only this node. None leaves a key out.
        self.overrides: dict[str, str | None] = {}
        # The directory id of this node's metadata log. It is chosen here, because the format of each node needs the ids
        # of all voters.
        self.directory_id = base64.urlsafe_b64encode(b"D" + os.urandom(15)).decode()[:22]
        super().__init__(cluster.directory / f"node{self.machine}", {}, kind, version)
        self.cluster_id = cluster.cluster_id

    def _defaults(self) -> dict[str, str]:
        return {}

    def place(self, host: str, port: int, controller_port: int, prefix: tuple[str, ...]) -> None:
        """Sets the addresses on which the node listens."""
        self.host, self.port, self.controller_port, self.prefix = host, port, controller_port, prefix

    @property
    def login(self) -> dict[str, str] | None:
        return self.cluster.login

    @property
    def is_controller(self) -> bool:
        return "controller" in self.roles

    @property
    def is_broker(self) -> bool:
        return "broker" in self.roles

    def configure(self) -> None:
        """Writes the node's properties."""
        brokers = len(self.cluster.brokers)
        ports = {"PLAINTEXT": self.port} if self.is_broker else {}
        if self.is_controller:
            ports["CONTROLLER"] = self.controller_port
        # The address of a host can change, so its node listens on all addresses.
        bound = "" if self.cluster.network else self.host
        copies, least = str(min(3, brokers)), str(2 if brokers >= 3 else 1)
        properties = {
            "process.roles": self.roles,
            "node.id": str(self.number),
            **self.cluster.quorum_properties(),
            "controller.listener.names": "CONTROLLER",
            "listener.security.protocol.map": "CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT",
            "listeners": ",".join(f"{name}://{bound}:{port}" for name, port in ports.items()),
            "advertised.listeners": ",".join(f"{name}://{self.host}:{port}" for name, port in ports.items()),
            **({"ottla.http.address": f"[::]:{HTTP_PORT}"} if self.cluster.network else {}),
            **({"inter.broker.listener.name": "PLAINTEXT"} if self.is_broker else {}),
            "log.dirs": str(self.data),
            "default.replication.factor": copies,
            "min.insync.replicas": least,
            "offsets.topic.replication.factor": copies,
            "transaction.state.log.replication.factor": copies,
            "transaction.state.log.min.isr": least,
            "share.coordinator.state.topic.replication.factor": copies,
            "share.coordinator.state.topic.min.isr": least,
            **QUICK_SHARES,
            **self.cluster.overrides,
            **self.overrides,
        }
        self.properties = {key: value for key, value in properties.items() if value is not None}
        self.write_config()

    def command(self) -> list[str]:
        """Kafka exits if it cannot register with a controller within 60 s, and the JVMs of a cluster can need longer to
        start on a busy machine. The test's own wait is the only limit instead, unless the test sets another one."""
        key = "initial.broker.registration.timeout.ms"
        is_patient = self.target == "kafka" and key not in self.properties
        return super().command() + (["--override", f"{key}=3600000"] if is_patient else [])

    def format_options(self) -> list[str]:
        return self.cluster.format_options(self)

    def spawn(self):
        if self.cluster.network:
            self.cluster.network.hosts[self.machine].boot()
        return super().spawn()

    def vanish(self) -> None:
        """Powers off the node's host, so that no connection is closed. The next start boots the host again."""
        self.cluster.network.hosts[self.machine].power_off()
        self.kill()

    def page(self, path: str, timeout: float = 10) -> tuple[int | None, str]:
        """Returns the status and the body of an HTTP endpoint of a node with its own host. The status is None if there
        is no response."""
        address = self.cluster.network.address(self.machine)
        try:
            with closing(http.client.HTTPConnection(address, HTTP_PORT, timeout=timeout)) as connection:
                connection.request("GET", path)
                response = connection.getresponse()
                return response.status, response.read().decode()
        except OSError, http.client.HTTPException:
            return None, ""

    def pause(self) -> None:
        """Pauses the process. Its connections stay open. On a busy machine, threads continue after the signal until
        each of them was scheduled once, so this waits until all have stopped."""
        self._await_output()
        os.kill(self.pid, signal.SIGSTOP)
        self.paused = True
        until(f"{self} to be paused", lambda: all(state == "T" for state in self._states()))

    def _states(self) -> list[str]:
        """Returns the state of each thread as a letter, as in `ps`."""
        found = []
        for file in Path(f"/proc/{self.pid}/task").glob("*/stat"):
            try:
                found.append(file.read_text().rpartition(")")[2].split()[0])
            except OSError:
                pass  # the thread has ended
        return found

    def resume(self) -> None:
        """Continues a paused process."""
        if self.paused:
            os.kill(self.pid, signal.SIGCONT)
            self.paused = False

    def kill(self) -> None:
        super().kill()
        self.paused = False

    def lose_metadata(self, everything: bool = False) -> None:
        """Deletes the metadata of the stopped node, or all its data. The new empty directory has another id and is
        formatted for a node that is not a voter yet."""
        fresh = self.directory / "metadata"
        for lost in [fresh, *([self.data] if everything else self.data.glob("__cluster_metadata-*"))]:
            shutil.rmtree(lost, ignore_errors=True)
        self.overrides["metadata.log.dir"] = str(fresh)
        self.configure()
        self.cluster.initial = [n for n in self.cluster.initial if n is not self]
        self.format()
        self.directory_id = re.search(r"^directory\.id=(\S+)", (fresh / "meta.properties").read_text(), re.MULTILINE)[1]

    def become(self, kind: str, version: str = settings.KAFKA_BROKER_VERSION) -> Node:
        """Changes the kind that the stopped node has at its next start. Its files stay."""
        assert not self.alive(), f"node {self.number} runs"
        self.target, self.version = kind, version
        return self

    def __repr__(self) -> str:
        return (
            f"node {self.number} ({self.target if self.target == 'ottla' else 'kafka ' + self.version}, {self.roles})"
        )


class Cluster:
    """The nodes by their number. `quorum` is `static` (controller.quorum.voters) or `dynamic` (initial controllers,
    KIP-853). With `hosts` (`ipv4`, `ipv6` or `dual`), each node has its own host in `network`. `hosts` can also be
    a network that exists already, in which `first_host` is added to the numbers of this cluster's hosts."""

    #: librdkafka's settings for TLS and SASL, if the listeners need them.
    login: dict[str, str] | None = None
    #: The same for the listeners of controllers.
    controller_auth: dict[str, str] | None = None

    def __init__(
        self,
        directory: Path,
        layout: str = "3",
        kind: str = settings.TARGET,
        version: str = settings.KAFKA_BROKER_VERSION,
        overrides: dict[str, str] | None = None,
        hosts: str | Network | None = None,
        quorum: str = "static",
        kinds: dict[int, tuple[str, str]] | None = None,
        release: str | None = None,
        first_host: int = 0,
    ):
        self._first_host = first_host
        self.directory = Path(directory)
        self.directory.mkdir(parents=True, exist_ok=True)
        self.cluster_id, self.overrides, self.quorum = self._cluster_id(), overrides or {}, quorum
        combined, controllers, brokers = parse_layout(layout)
        roles = [COMBINED] * combined + [CONTROLLER] * controllers + [BROKER] * brokers
        self.network = Network(self.directory / "hosts", hosts) if isinstance(hosts, str) else hosts
        #: The release whose features the new cluster has. Use the oldest release of any broker that will join.
        self.release = release
        self.nodes: dict[int, Node] = {}
        #: The nodes that have been replaced.
        self.replaced: list[Node] = []
        for number, role in enumerate(roles, 1):
            self.add(number, role, *(kinds or {}).get(number, (kind, version)), configure=False)
        self.initial = [n for n in self.nodes.values() if n.is_controller]
        for node in self.nodes.values():
            node.configure()

    def _cluster_id(self) -> str:
        """Returns the cluster id. It is stored in the directory, so that a second start uses the same id."""
        kept = self.directory / "cluster.id"
        if not kept.exists():
            kept.write_text(cluster_id())
        return kept.read_text().strip()

    def add(
        self, number: int, roles: str, kind: str, version: str = settings.KAFKA_BROKER_VERSION, configure: bool = True
    ) -> Node:
        """Adds a node without starting it."""
        node = self.nodes[number] = Node(self, number, roles, kind, version)
        if self.network:
            self._give_host(node)
        else:
            node.place("127.0.0.1", free_port(), free_port(), ())
        if configure:
            node.configure()
        return node

    def _give_host(self, node: Node) -> None:
        node.machine += self._first_host
        host = self.network.add(node.machine, f"node{self._first_host + node.number}")
        node.place(host.name, 9092, 9093, host.prefix)

    def successor(self, old: Node) -> Node:
        """Creates a replacement node with the same id and name on a new host with an empty disk, without starting it.
        The old node may keep running. Without hosts, the replacement gets other ports."""
        self.replaced.append(old)
        node = Node(self, old.number, old.roles, old.target, old.version, machine=100 + len(self.replaced))
        self.nodes[old.number] = node
        node.overrides = dict(old.overrides)
        node.binary = old.binary
        node.jvm = old.jvm
        if self.network:
            self._give_host(node)
        else:
            node.place("127.0.0.1", free_port(), free_port(), ())
        node.configure()
        return node

    # ---- the cluster in the nodes' properties

    def quorum_properties(self) -> dict[str, str]:
        voters = [n for n in self.nodes.values() if n.is_controller]
        if self.quorum == "static":
            return {"controller.quorum.voters": ",".join(f"{n.number}@{n.host}:{n.controller_port}" for n in voters)}
        return {"controller.quorum.bootstrap.servers": ",".join(f"{n.host}:{n.controller_port}" for n in voters)}

    def format_options(self, node: Node) -> list[str]:
        """Returns the options of the storage tool for this node's place in the cluster."""
        release = ["--release-version", self.release] if self.release and node.is_controller else []
        if self.quorum == "static":
            return release
        if node not in self.initial:
            return ["--no-initial-controllers", "--ignore-formatted", *release]
        first = ",".join(f"{n.number}@{n.host}:{n.controller_port}:{n.directory_id}" for n in self.initial)
        return ["--initial-controllers", first, *release]

    # ---- nodes by role

    @property
    def brokers(self) -> list[Node]:
        return [n for n in self.nodes.values() if n.is_broker]

    @property
    def controllers(self) -> list[Node]:
        return [n for n in self.nodes.values() if n.is_controller]

    @property
    def bootstrap(self) -> str:
        """Returns the addresses of all brokers for clients."""
        return ",".join(f"{n.host}:{n.port}" for n in self.brokers)

    @property
    def bootstrap_controllers(self) -> str:
        """Returns the addresses of all controllers for tools that connect to them."""
        return ",".join(f"{n.host}:{n.controller_port}" for n in self.controllers)

    # ---- running

    def start(self, patience: float = 2 * settings.PATIENCE) -> Cluster:
        """Starts all stopped nodes and waits for them."""
        starting = [n for n in self.nodes.values() if not n.alive()]
        for node in starting:
            node.begin()
        for node in starting:
            node.wait_started(patience)
        return self

    def stop(self) -> None:
        """Stops every node cleanly. Brokers stop first, because they need the controllers. Nodes with the same role
        stop together."""
        for node in self.nodes.values():
            node.resume() if node.alive() else None
        for group in ([n for n in self.nodes.values() if not n.is_controller], self.controllers):
            running = [n for n in group if n.alive()]
            for node in running:
                os.kill(node.pid, signal.SIGTERM)
            for node in running:
                node.terminate()

    def close(self) -> None:
        """Kills all running nodes and removes the network."""
        for node in [*self.nodes.values(), *self.replaced]:
            if node.alive():
                node.kill()
        if self.network:
            self.network.close()
