"""One run of a group of rows on one target: starts its brokers, scales its loads and records its values."""

import json
import os
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing, contextmanager
from dataclasses import dataclass, field
from pathlib import Path

from bench import client, system
from bench.table import Values, figure
from harness import settings
from harness.disks.disk import private_mounts
from harness.disks.slow import CLOUD, SlowDisk
from harness.nodes.broker import Broker
from harness.nodes.certificates import CA, key_store, trust_store
from harness.nodes.cluster import Cluster
from harness.nodes.memory_limit import MemoryLimit, NoCgroups
from harness.ports import free_port

KAFKA_VERSION = os.environ.get("KAFKA_VERSION", settings.KAFKA_BROKER_VERSION)
#: The heap and the flags of Kafka's own start script.
JVM = {
    "KAFKA_HEAP_OPTS": "-Xms1G -Xmx1G",
    "KAFKA_JVM_OPTS": "-server -XX:+UseG1GC -XX:MaxGCPauseMillis=20 -XX:InitiatingHeapOccupancyPercent=35 "
    "-XX:+ExplicitGCInvokesConcurrent -Djava.awt.headless=true",
    "KAFKA_LOG4J": str(settings.ROOT / "kafka/server-log4j2.properties"),
}
#: The time of a round trip between two nodes in a cloud, in ms.
_ROUND_TRIP = 1
#: The size of a cloud disk in MiB, at scale 1 and below.
_DISK = 8192
#: The memory limit of a node with a full page cache is the sum of these, in MiB: room for Kafka's JVM, and room for the
#: records of one load at scale 1.
_PROCESS_MEMORY, _CACHE_MEMORY = 1536, 1536
#: A warm-up starts no further step after this many steps or seconds.
_WARM_UP_STEPS, _WARM_UP_SECONDS = 12, 180
#: The seconds for which a disk rests after a sync, because the device can still be busy with writes and discards.
_REST = 10
#: Properties with which the harness shortens the waits of tests. Benchmarks use the defaults.
_FOR_TESTS = ("group.", "transaction.abort.", "share.coordinator.state.topic.num.partitions")


@dataclass(frozen=True)
class Target:
    """A column of the table. `kind` is `ottla` or `kafka`."""

    name: str
    kind: str = "ottla"
    binary: Path = settings.OTTLA_BIN.resolve()
    properties: dict[str, str] = field(default_factory=dict)


TARGETS = {"ottla": Target("ottla"), "kafka": Target("kafka", kind="kafka")}


def say(text: str) -> None:
    print(text, file=sys.stderr, flush=True)


def has_stopped_falling(costs: list[float]) -> bool:
    """True if neither of the last two costs is 5% below the lowest earlier one. A single one could be noise."""
    return len(costs) > 2 and min(costs[-2:]) > 0.95 * min(costs[:-2])


class Brokers:
    """The processes under load. `access` has the arguments with which the client reaches them."""

    def __init__(self, nodes: list[Broker]):
        self.nodes = nodes
        #: The disk of each node, in a cloud.
        self.disks: list[SlowDisk] = []
        #: The memory limit of each node in MiB, which includes its page cache.
        self.memory_limit: int | None = None
        self.access = {"brokers": ",".join(node.bootstrap for node in nodes)}

    def cpu(self) -> float:
        """Returns the CPU seconds of all running nodes."""
        return sum(system.cpu(node.pid) for node in self.nodes if node.alive())

    def rss(self) -> int:
        """Returns the resident memory of all running nodes in bytes."""
        return sum(node.resident for node in self.nodes if node.alive())

    def idle_percent(self, seconds: float) -> float:
        """Waits, and returns the share of a processor that the nodes used meanwhile."""
        before = self.cpu()
        time.sleep(seconds)
        return (self.cpu() - before) / seconds * 100

    def load(self, command: str, after: Callable[[], object] = lambda: None, **arguments) -> dict:
        """Runs a command of the client. Adds the nodes' CPU seconds to its measurements, also per GB.

        If the client reports the end of its setup with `{}`, then `after` is called, and the CPU time counts from its
        return. Commands that wait for the end of their input begin their load only then."""
        line = client.command(command, self.access | arguments)
        before, result = self.cpu(), {}
        with subprocess.Popen(line, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as process:
            for printed in process.stdout:
                if measured := json.loads(printed):
                    result = measured | {"cpu": self.cpu() - before}
                else:
                    after()
                    before = self.cpu()
                    process.stdin.close()
        if process.returncode:
            raise subprocess.CalledProcessError(process.returncode, line)
        if "bytes" in result:
            result["cpu_per_gb"] = result["cpu"] / result["bytes"] * 1e9
        return result

    def warm_up(self, step: Callable[[], object]) -> None:
        """Repeats a fixed amount of work until Kafka's CPU time for it stops falling, because a JVM compiles the code
        that it runs often. Ottla gets the work once."""
        if self.nodes[0].target != "kafka":
            step()
            return
        costs, deadline = [], time.monotonic() + _WARM_UP_SECONDS
        while not has_stopped_falling(costs):
            if len(costs) >= _WARM_UP_STEPS or time.monotonic() > deadline:
                say("  the warm-up has reached its limit, so Kafka may not be warm")
                break
            before = self.cpu()
            step()
            costs.append(self.cpu() - before)
        say(f"  CPU seconds of the warm-up's steps: {', '.join(map(figure, costs))}")

    def fill_page_cache(self, topic: str, partitions: int = 1) -> None:
        """Writes as much as the memory limit of a node, if it has one. Each node must have a replica of all
        partitions."""
        if self.memory_limit:
            count = self.memory_limit * 1024
            self.load("produce", topic=topic, partitions=partitions, size=1024, count=count, acks="all")


class Single(Brokers):
    """A cluster of one node."""

    def __init__(self, broker: Broker):
        super().__init__([broker])
        self.broker = broker

    def use_tls(self) -> None:
        """Adds a listener with TLS before the start. The client then connects to that one."""
        ca, properties = CA(self.broker.directory / "certificates"), self.broker.properties
        self.certificate, self.tls_port = ca.issue("server"), free_port()
        self.access = {"brokers": f"{self.broker.host}:{self.tls_port}", "ca": ca.certificate}
        for key in ("listeners", "advertised.listeners"):
            properties[key] += f",SSL://{self.access['brokers']}"
        properties["listener.security.protocol.map"] += ",SSL:SSL"
        properties |= key_store(self.certificate) | trust_store(ca)

    def first_ack(self, topic: str, *options: str, keep: bool = False) -> dict:
        """Lets the client start the broker, and returns the time until the first acknowledged record."""
        line = client.command("first-ack", self.access | {"topic": topic, "keep": int(keep)})
        jvm = JVM if self.broker.target == "kafka" else {}
        return client.result([*line, "--", *self.broker.command(), *options], env=os.environ | jvm)

    @contextmanager
    def restarted(self, topic: str) -> Iterator[dict]:
        """Kills the broker and starts it again. Yields the measurements of `first_ack`."""
        self.broker.kill()
        result = self.first_ack(topic, keep=True)
        try:
            yield result
        finally:
            system.kill(result["pid"])


@dataclass
class Run:
    """The argument of each group of rows."""

    target: Target
    scale: float
    round: int
    seen: Values
    #: The kinds of network failures, or None for all.
    faults: list[str] | None = None
    #: The number of clusters that get network failures in parallel.
    jobs: int = 1
    #: Whether the values will be published, so that the run must fail if it cannot follow the method.
    is_published: bool = False

    @property
    def is_kafka(self) -> bool:
        return self.target.kind == "kafka"

    def scaled(self, amount: float) -> int:
        """Returns a count or a number of seconds for this run's scale. It is at least 1."""
        return max(1, round(amount * self.scale))

    def paced(self, rate: int, seconds: int, acks: str = "all") -> dict:
        """Returns the arguments of the client's command `latency`, for records of 1 KiB."""
        return dict(size=1024, rate=rate, acks=acks, seconds=self.scaled(seconds), warm=self.scaled(3))

    def settle(self, brokers: Brokers) -> None:
        """Lets the disks finish the work of earlier loads."""
        for disk in brokers.disks:
            disk.sync()
        # A simulated disk has no work left after a sync.
        if not brokers.disks:
            system.sync()
            time.sleep(self.scaled(_REST))

    def record(self, row: str, value: float) -> None:
        """Adds a value to a row. A group may measure a row several times."""
        values = self.seen.setdefault(row, {}).setdefault(self.target.name, {})
        values[self.round, sum(number == self.round for number, _ in values)] = value

    def record_throughput(self, name: str, result: dict) -> None:
        self.record(f"{name}: CPU-s/GB", result["cpu_per_gb"])
        self.record(f"{name}: MB/s", result["mb_per_s"])

    def record_latency(self, name: str, result: dict, quantiles=("p50", "p99", "p999")) -> None:
        for quantile in quantiles:
            self.record(f"{name} acknowledged {quantile}, ms", result[f"ack_{quantile}"])

    def record_end_to_end(self, name: str, result: dict, quantiles=("p50", "p99", "p999")) -> None:
        for quantile in quantiles:
            self.record(f"{name} end to end {quantile}, ms", result[f"e2e_{quantile}"])

    @contextmanager
    def single(
        self,
        properties: dict[str, str] | None = None,
        tls=False,
        start=True,
        version=KAFKA_VERSION,
        cloud=False,
        limited=False,
    ) -> Iterator[Single]:
        """Yields one node with a new directory. In a `cloud`, it has a network disk. A `limited` node has a
        memory limit, for `fill_page_cache`."""
        with tempfile.TemporaryDirectory(prefix="bench-", dir=system.DIRECTORY) as directory:
            broker = Broker(directory, self.target.properties | (properties or {}), self.target.kind, version)
            broker.properties = {k: v for k, v in broker.properties.items() if not k.startswith(_FOR_TESTS)}
            node = Single(broker)
            if tls:
                node.use_tls()
            broker.write_config()
            with self._owning(node, cloud, limited):
                if start:
                    broker.start()
                    node.load("probe", topic="probe", partition=0)
                yield node

    @contextmanager
    def three(
        self,
        properties: dict[str, str] | None = None,
        version=KAFKA_VERSION,
        hosts: str | None = None,
        jvm=JVM,
        cloud=False,
        limited=False,
    ) -> Iterator[tuple[Brokers, Cluster]]:
        """Yields three combined nodes with new directories. Topics have RF 3 and min.insync.replicas 2. In a
        `cloud`, each node has a network disk and a host, and packets between the nodes are delayed. `limited` nodes
        each have a memory limit, for `fill_page_cache`."""
        with tempfile.TemporaryDirectory(prefix="bench-", dir=system.DIRECTORY) as directory:
            overrides = self.target.properties | (properties or {})
            cluster = Cluster(directory, "3", self.target.kind, version, overrides, "ipv4" if cloud else hosts)
            nodes = Brokers(cluster.brokers)
            with closing(cluster), self._owning(nodes, cloud, limited, jvm):
                if cloud:
                    cluster.network.offload()
                    cluster.network.delay(_ROUND_TRIP / 2)
                cluster.start()
                yield nodes, cluster

    @contextmanager
    def _owning(self, brokers: Brokers, cloud: bool, limited: bool, jvm=JVM) -> Iterator[None]:
        """Gives the nodes the target's program, their disks and their memory limits, and kills them at the end."""
        for node in brokers.nodes:
            node.binary, node.jvm = (str(self.target.binary),), jvm
        with self._cloud_disks(brokers.nodes if cloud else []) as brokers.disks, ExitStack() as limits:
            if limited:
                self._limit_memory(brokers, limits)
            try:
                yield
            except Exception:
                for node in brokers.nodes:
                    say(node.complaints())
                raise
            finally:
                for node in brokers.nodes:
                    if node.alive():
                        node.kill()

    def _limit_memory(self, brokers: Brokers, limits: ExitStack) -> None:
        megabytes = _PROCESS_MEMORY + self.scaled(_CACHE_MEMORY)
        try:
            for node in brokers.nodes:
                limits.enter_context(closing(MemoryLimit(megabytes))).apply(node)
            brokers.memory_limit = megabytes
        except NoCgroups as error:
            if self.is_published:
                raise
            say(f"  the page cache will not be full, because {error}")

    @contextmanager
    def _cloud_disks(self, nodes: list[Broker]) -> Iterator[list[SlowDisk]]:
        disks = [SlowDisk(node.data, megabytes=max(_DISK, self.scaled(_DISK))) for node in nodes]
        with ExitStack() as stack:
            if disks:
                stack.enter_context(private_mounts())
            for disk in disks:
                stack.callback(disk.close)
                disk.create()
                disk.limit(**CLOUD)
            yield disks
