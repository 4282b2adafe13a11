"""Clusters that need balancing, and `ottla cluster` as a process. `checks/balance.py` checks the results.

cluster = balancing.lopsided(new_cluster("3", overrides=balancing.PROPERTIES).start())
assert balancing.run(cluster, "balance", *balancing.AGREED).status == 0
balance.until_even(cluster, {1, 2, 3})
"""

import itertools
import json
import shutil
import subprocess
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from harness import settings
from harness.checks import balance
from harness.nodes import view
from harness.nodes.cluster import BROKER, Cluster, Node
from harness.nodes.placement import make_topic_at
from harness.nodes.restarts import SESSIONS
from harness.waiting import until
from harness.wire import requests
from harness.wire.connection import Connection
from harness.wire.raw import Batch, build_batch, stored_batches

TOPIC, PARTITIONS = "orders", 6
#: `fill` writes this number of batches to each partition, each with one value of this size in bytes.
BATCHES, VALUE_BYTES = 32, 16_000
#: A fetch has only one batch, so that throttles work on small logs. Only the balancer moves leaders back.
PROPERTIES = SESSIONS | {"replica.fetch.max.bytes": "16384", "auto.leader.rebalance.enable": "false"}
#: Options that skip the confirmation prompt and ignore disk usage, because all nodes share the disk with other
#: programs.
AGREED = ("--yes", "--disk-limit", "100")
#: With this throttle, a move takes minutes.
CRAWL = ("--throttle", "2KB")
_runs = itertools.count()


@contextmanager
def roomy(directory: Path) -> Iterator[Path]:
    """Yields `directory`, or one in memory if its file system is too full for the balancer, which moves replicas for an
    even load only to disks with 8% free, whatever the limit."""
    usage = shutil.disk_usage(directory)
    if usage.free > usage.total / 10:
        yield directory
        return
    with tempfile.TemporaryDirectory(prefix="ottla-", dir="/dev/shm") as path:
        yield Path(path)


def fill(cluster: Cluster, topic: str, batches: int = BATCHES) -> None:
    """Writes the same number of bytes to each partition of a topic."""
    batch = build_batch([b"x" * VALUE_BYTES])
    for index, partition in view.partitions(cluster, topic).items():
        with Connection(cluster.nodes[partition.leader]) as connection:
            written = lambda: requests.only_partition(connection.response(), topic, index)["ErrorCode"] == 0
            request = requests.produce(8, topic, batch, index)
            until(f"the leader of {topic}-{index}", lambda: connection.send(request) or written())
            connection.send(*[request] * (batches - 1))
            assert all(written() for _ in range(batches - 1))


def check_records(cluster: Cluster, topic: str = TOPIC, batches: int = BATCHES) -> None:
    """Checks that the leader of each partition has the batches of `fill`."""

    def served(index: int) -> list[Batch]:
        # The balancer elects leaders after its moves, so each attempt asks for the leader again.
        partition = balance.layout(cluster)[topic, index]
        if partition.leader < 0:
            return []
        leader = cluster.nodes[partition.leader]
        latest = balance.ask(leader, *requests.list_offsets(5, topic, -1, index))
        try:
            is_ready = requests.only_partition(latest, topic, index)["Offset"] > 0
            return stored_batches(leader, topic, index) if is_ready else []
        except AssertionError:
            if balance.layout(cluster)[topic, index] == partition:
                raise
            return []

    for name, index in balance.layout(cluster):
        if name == topic:
            stored = until(f"the batches of {topic}-{index}", lambda: served(index))
            assert [batch.base_offset for batch in stored if batch.crc_holds] == list(range(batches))


def spread(cluster: Cluster, nodes: list[Node]) -> Cluster:
    """Creates and fills TOPIC, with two replicas of each partition. They are spread evenly on these nodes."""
    pair = lambda index: [nodes[(index + step) % len(nodes)].number for step in range(2)]
    make_topic_at(cluster, TOPIC, {index: pair(index) for index in range(PARTITIONS)}, min_insync_replicas="1")
    fill(cluster, TOPIC)
    return cluster


def configure(cluster: Cluster, **values: str) -> None:
    """Sets `ottla.balance.*` configs for all brokers. The names have `_` instead of a dot."""
    config = {f"ottla.balance.{key.replace('_', '.')}": value for key, value in values.items()}
    view.configure(view.askable(cluster)[0], view.BROKER_CONFIGS, "", config)


def in_racks(cluster: Cluster, racks: str) -> Cluster:
    """Assigns each broker one letter of `racks` as its rack. Call this before the cluster starts."""
    for node, rack in zip(cluster.brokers, racks, strict=True):
        node.overrides["broker.rack"] = rack
        node.configure()
    return cluster


def lopsided(cluster: Cluster) -> Cluster:
    """Puts TOPIC on the first two brokers. A third broker must get four of the twelve replicas."""
    return spread(cluster, cluster.brokers[:2])


def join(cluster: Cluster) -> Node:
    """Starts one more broker, of the same kind as the first node."""
    return cluster.add(max(cluster.nodes) + 1, BROKER, cluster.nodes[1].target).start()


def cordon(node: Node, log_dir: Path | str = "*") -> None:
    """Cordons one log dir or all, and waits until the broker reports that."""
    view.configure(node, view.BROKER_CONFIGS, str(node.number), {"cordoned.log.dirs": str(log_dir)})
    until(f"the cordon of {node}", lambda: is_cordoned(node))


def is_cordoned(node: Node) -> bool:
    """True if a log dir of the broker is cordoned."""
    return any(one["IsCordoned"] for one in balance.log_dirs(node).values())


class Command:
    """A running `ottla cluster`, without a terminal. Use it in a `with` statement."""

    #: A command can take many steps, each of which deserves the usual patience on a slow machine.
    patience = 5 * settings.PATIENCE

    def __init__(self, cluster: Cluster, *arguments: str, stdin: int = subprocess.DEVNULL, stderr: int | None = None):
        stem = cluster.directory / f"command{next(_runs)}"
        self._out, self._err = stem.with_suffix(".out"), stem.with_suffix(".err")
        line = [settings.OTTLA_BIN, "cluster", "--bootstrap-server", cluster.bootstrap]
        with self._out.open("w") as out, self._err.open("w") as err:
            self.process = subprocess.Popen([*line, *arguments], stdin=stdin, stdout=out, stderr=stderr or err)

    def __enter__(self) -> Command:
        return self

    def __exit__(self, *_) -> None:
        self.process.kill()
        self.process.wait()
        # pytest shows this after a failure.
        print(*self.process.args, f"\n{self.text[-4000:]}")

    @property
    def text(self) -> str:
        """Returns the standard output so far, and then the standard error."""
        return self._out.read_text() + self._err.read_text()

    @property
    def json(self) -> dict:
        """Returns the standard output, which must be one object."""
        return json.loads(self._out.read_text())

    @property
    def status(self) -> int:
        """Waits for the end of the process, and returns its exit code."""
        return self.process.wait(timeout=self.patience)

    def until(self, what: str, probe):
        """Like `waiting.until`, but fails at once if the process ends before."""

        def seen():
            ended, found = self.process.poll() is not None, probe()
            assert found or not ended, f"the command ended with {self.status} before {what}"
            return found

        return until(what, seen, self.patience)

    def until_said(self, words: str) -> None:
        """Waits until the output has these words."""
        self.until(f"the words {words!r}", lambda: words in self.text)


def partition_names(objects: list[dict]) -> list[str]:
    """Returns the partitions of objects in a command's JSON output, each as `orders-0`."""
    return [f"{one['topic']}-{one['partition']}" for one in objects]


def run(cluster: Cluster, *arguments: str) -> Command:
    """Runs `ottla cluster` to its end."""
    with Command(cluster, *arguments) as command:
        command.process.wait(timeout=settings.PATIENCE)
    return command
