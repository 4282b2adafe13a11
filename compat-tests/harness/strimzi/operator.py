"""The operator's reconciliation: it compares each node's settings with its file, and restarts one pod at a time."""

import re
from contextlib import ExitStack, closing, suppress
from pathlib import Path

from harness.nodes.certificates import CA, librdkafka
from harness.nodes.host import ZONE
from harness.nodes.network import CLIENTS, Network
from harness.strimzi import config
from harness.strimzi.config import Spec
from harness.strimzi.pod import USER, Pod
from harness.strimzi.secrets import Secrets
from harness.waiting import until
from harness.wire import requests
from harness.wire.connection import Connection, Place

_BROKER = 4
_DEFAULT_SOURCE = 5
#: `controller.quorum.fetch.timeout.ms`. A voter that lags the leader by less counts as caught up.
_FETCH_TIMEOUT_MS = 2000
#: The keys that the operator does not compare, because it ignores them or because Kafka does not define them.
_IGNORED = re.compile(
    r"broker\.id|broker\.rack|advertised\.listeners|super\.users|allow\.everyone\.if\.no\.acl\.found"
    r"|(ottla|listener\.name|config\.providers|prometheus)\..*"
)


class Operator:
    """A cluster in a private network, in which the calling thread lives until `close`. Change `spec`, then `roll`."""

    def __init__(self, directory: Path, spec: Spec, family: str = "ipv4"):
        self.spec, self._directory = spec, directory
        self.pods: dict[int, Pod] = {}
        with ExitStack() as parts:
            self._network = parts.enter_context(closing(Network(directory / "network", family)))
            self._hosts = [self._network.add(node + 1, config.pod_name(node)) for node in range(len(spec.roles))]
            self.secrets = parts.enter_context(closing(Secrets(directory / "api", self._network.address(CLIENTS))))
            self._issue_certificates()
            self._parts = parts.pop_all()

    def _issue_certificates(self) -> None:
        self.ca, self.clients_ca = CA(self._directory / "cluster-ca"), CA(self._directory / "clients-ca", "Clients")
        trusted = {"cluster-ca.crt": self.ca.certificate, "clients-ca.crt": self.clients_ca.certificate}
        self.secrets.data["s-trustbundle"] = {key: path.read_text() for key, path in trusted.items()}
        for node in range(len(self.spec.roles)):
            pod = config.pod_name(node)
            own = self.ca.issue("s-kafka", f"DNS:{pod}.{ZONE}")
            self.secrets.data[pod] = {f"{pod}.crt": own.certificate.read_text(), f"{pod}.key": own.key.read_text()}
        self._login = librdkafka(self.ca, self.ca.issue("cluster-operator"))

    def close(self) -> None:
        with self._parts:
            for pod in self.pods.values():
                pod.container.remove()

    @property
    def bootstrap(self) -> str:
        """Returns the addresses of the listener without authentication."""
        return ",".join(f"{pod.host}:{config.PLAIN}" for pod in self.pods.values() if pod.is_broker)

    # ---- pods

    def create(self, node: int, user: int = USER) -> Pod:
        """Creates the pod of a node from the current `spec`."""
        lines = [f"{host.addresses[0]} {host.name}\n" for host in self._hosts]
        hosts = "".join(["127.0.0.1 localhost kafka\n", *lines])
        home = self._directory / config.pod_name(node)
        self.pods[node] = Pod(home, self.spec, node, self._hosts[node], hosts, self.secrets, user)
        return self.pods[node]

    def start(self) -> Operator:
        """Creates all pods, and waits until they are ready."""
        for node in range(len(self.spec.roles)):
            self.create(node)
        self.until_ready(*self.pods)
        return self

    def delete(self, *nodes: int) -> None:
        """Deletes pods at the same time, like `kubectl delete pod`. Each returns as soon as it has stopped, or
        after the grace period, which Kafka's last controller needs."""
        for node in nodes:
            self.pods[node].terminate()
        left = set(nodes)
        while left:
            stopped = lambda: [node for node in left if self.pods[node].process.poll() is not None]
            with suppress(AssertionError):
                until("a pod to stop", stopped, patience=30)
            for node in stopped() or list(left):
                self.pods[node].remove()
                self.create(node)
                left.remove(node)

    def until_ready(self, *nodes: int) -> None:
        for node in nodes:
            until(f"the readiness of node {node}", lambda: self._is_ready(node))

    def _is_ready(self, node: int) -> bool:
        """Like Kubernetes, restarts a Kafka that has halted because another voter still names it as the leader.
        It has forgotten that, because Strimzi's script deletes `quorum-state`. Any other exit fails the test."""
        pod = self.pods[node]
        if pod.process.poll() is not None and "which is inconsistent with current leader" in pod.log:
            pod.remove()
            pod = self.create(node)
        return pod.is_ready()

    def ask(self, node: int, *request, port: int | None = None) -> dict:
        """Sends a request with the operator's certificate, by default to the broker if the node has one."""
        pod = self.pods[node]
        port = port or (config.REPLICATION if pod.is_broker else config.CONTROLLERS)
        with Connection(Place(pod.host, port, self._login)) as connection:
            return connection.ask(*request)

    # ---- the comparison of settings

    def settings(self, node: int, kind: int = _BROKER) -> dict[str, dict]:
        """Returns the entries of DescribeConfigs by their names."""
        (result,) = self.ask(node, *requests.describe_configs(4, kind, str(node), None))["Results"]
        assert result["ErrorCode"] == 0, result
        return {entry["Name"]: entry for entry in result["Configs"]}

    def differences(self, node: int) -> dict[str, tuple[str | None, str | None]]:
        """Returns the current and the desired value of each setting that the operator would try to change."""
        desired, entries = config.server_config(self.spec, node), self.settings(node)
        keys = desired.keys() | {key for key, entry in entries.items() if entry["ConfigSource"] != _DEFAULT_SOURCE}
        pairs = {key: (entries.get(key, {}).get("Value"), desired.get(key)) for key in keys}
        return {key: pair for key, pair in pairs.items() if pair[0] != pair[1] and not _IGNORED.fullmatch(key)}

    # ---- rolling restarts

    def quorum(self) -> dict | None:
        """Returns the leader's response to DescribeQuorum, or None if no controller leads."""
        topics = [{"TopicName": "__cluster_metadata", "Partitions": [{"PartitionIndex": 0}]}]
        for node in (node for node, pod in self.pods.items() if pod.is_controller):
            with suppress(OSError, AssertionError):
                answer = self.ask(node, "DescribeQuorum", 1, {"Topics": topics}, port=config.CONTROLLERS)
                if not answer["ErrorCode"] and not answer["Topics"][0]["Partitions"][0]["ErrorCode"]:
                    return answer["Topics"][0]["Partitions"][0]
        return None

    def _voters(self) -> dict[int, bool]:
        """Returns whether each voter has caught up, or nothing if no controller leads."""
        if not (quorum := self.quorum()):
            return {}
        times = {voter["ReplicaId"]: voter["LastCaughtUpTimestamp"] for voter in quorum["CurrentVoters"]}
        return {at: time >= 0 and times[quorum["LeaderId"]] - time < _FETCH_TIMEOUT_MS for at, time in times.items()}

    def keeps_quorum_without(self, node: int) -> bool:
        """True if the other voters that have caught up are a majority, or if the node is the only voter."""
        voters = self._voters()
        return len(voters) == 1 or sum(is_recent for at, is_recent in voters.items() if at != node) > len(voters) // 2

    def _is_settled(self) -> bool:
        """True if all pods are ready and all voters have caught up. Readiness alone is not enough, because Kafka's
        controller can still halt after it has opened its port."""
        return all([self._is_ready(node) for node in self.pods]) and set(self._voters().values()) == {True}

    def _keeps_min_isr_without(self, node: int) -> bool:
        least = int(config.server_config(self.spec, node)["min.insync.replicas"])
        topics = self.ask(node, "Metadata", 12, {"Topics": None})["Topics"]
        partitions = [partition for topic in topics for partition in topic["Partitions"]]
        needed = [partition["IsrNodes"] for partition in partitions if len(partition["ReplicaNodes"]) > least]
        return all(len(isr) > least for isr in needed if node in isr)

    def may_restart(self, node: int) -> bool:
        pod = self.pods[node]
        keeps_quorum = not pod.is_controller or self.keeps_quorum_without(node)
        return keeps_quorum and (not pod.is_broker or self._keeps_min_isr_without(node))

    def outdated(self) -> list[int]:
        """Returns the nodes whose pods need a restart, in order: controllers, the active controller, and brokers."""
        leader = until("an active controller", self.quorum)["LeaderId"]
        nodes = [node for node, pod in self.pods.items() if pod.spec != self.spec]
        return sorted(nodes, key=lambda node: (not self.pods[node].is_controller, node == leader))

    def replace_next(self) -> int:
        """Replaces the next outdated pod as soon as that is safe, and returns its node."""
        node = self.outdated()[0]
        until(f"a safe moment to restart node {node}", lambda: self.may_restart(node))
        self.delete(node)
        return node

    def roll(self) -> None:
        """Brings all pods up to date. Afterwards, the operator must find nothing more to change."""
        until("all pods and voters", self._is_settled)
        while self.outdated():
            self.until_ready(self.replace_next())
        assert {node: self.differences(node) for node in self.pods} == dict.fromkeys(self.pods, {})
