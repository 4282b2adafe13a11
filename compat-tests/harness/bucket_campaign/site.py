"""A tiered cluster with its store, its load, and the commands of its operator."""

import random
import shutil
import subprocess
import time
from collections.abc import Callable
from functools import partial

from harness import settings, tiering
from harness.bucket_campaign.ledger import Ledger, Partition
from harness.disks.machines import Machines
from harness.nodes import view, voters
from harness.nodes.cluster import Node
from harness.stores import s3
from harness.stores.proxy import Proxy
from harness.wire.raw import build_batch

GRACE = "ottla.remote.delete.grace.ms"
#: The topic `expiring` keeps at least this number of batches.
KEPT_BATCHES = 12


def properties(proxy: Proxy, prefix: str) -> dict[str, str]:
    """Returns the settings of the nodes. The grace period is short, so a wrong deletion shows within a round or two."""
    quick = {
        GRACE: "1000",
        "remote.log.manager.task.interval.ms": "500",
        "remote.log.manager.task.retry.backoff.max.ms": "1000",
        "ottla.remote.backup.interval.ms": "1000",
        "ottla.remote.scrub.interval.ms": "10000",
    }
    return tiering.QUICK | s3.properties(proxy.endpoint, prefix) | quick


class Site:
    """The cluster that owns the bucket. A restore replaces the contents of its disks."""

    def __init__(self, machines: Machines, proxy: Proxy, ledger: Ledger, seed: int):
        self.machines = machines
        self.nodes = machines.brokers
        self.proxy = proxy
        self.ledger = ledger
        self.dice = random.Random(seed)
        #: The number of partitions of each topic.
        self.topics: dict[str, int] = {}
        everywhere = [node.number for node in self.nodes]
        self.create("replicated", [everywhere, everywhere[::-1]])
        self.create("single", [[number] for number in everywhere])
        self.create("expiring", [everywhere], {"retention.bytes": str((KEPT_BATCHES + 2) * tiering.BATCH_BYTES)})

    @property
    def partitions(self) -> list[Partition]:
        return [(topic, index) for topic, count in self.topics.items() for index in range(count)]

    def create(self, topic: str, replicas: list[list[int]], config: dict[str, str] | None = None) -> None:
        """Creates a tiered topic, which the load and the checks then include."""
        made = tiering.try_create(self.nodes[0], topic, tiering.TIERED | (config or {}), replicas)
        assert made["ErrorCode"] == 0, made
        self.topics[topic] = len(replicas)

    def write(self) -> None:
        """Appends unique batches to each partition. Returns at a random moment of their copies."""
        for partition in self.partitions:
            for _ in range(self.dice.randint(2, 4)):
                base = self.append(self.machines, partition)
                if partition[0] == "expiring":
                    self.ledger.release(partition, base - (KEPT_BATCHES - 1) * tiering.BATCH_RECORDS)
        time.sleep(self.dice.uniform(0, 0.8))

    def append(self, machines: Machines, partition: Partition) -> int:
        """Appends one batch to a cluster, and returns its offset."""
        topic, index = partition
        batch = build_batch([self.dice.randbytes(tiering.VALUE_BYTES) for _ in range(tiering.BATCH_RECORDS)])
        send = lambda leader: tiering.append(leader, topic, batch, index)
        return ask_leader(machines, partition, send, lambda answer: answer["ErrorCode"] == 0)["BaseOffset"]

    def settle(self) -> None:
        """Waits until all replicas are in sync, and the leaders have offloaded all sealed segments."""
        for topic, count in (self.topics | {tiering.METADATA_TOPIC: 3}).items():
            self.machines.until(f"all replicas of {topic}", partial(view.whole, self.machines, topic, count))
        is_offloaded = lambda ends: None not in ends and ends[1] - ends[0] <= tiering.SEGMENT_RECORDS
        for partition in self.partitions:
            ask_leader(self.machines, partition, partial(_local_offsets, partition), is_offloaded)
        self.ledger.read_bucket()

    def check(self, machines: Machines) -> None:
        """Checks that a cluster serves all that the ledger promises."""
        for partition in self.partitions:
            self.ledger.check(partition, partial(_fetch, machines, partition))

    def remote(self, *arguments: str) -> None:
        """Runs `ottla remote`."""
        node = self.nodes[0]
        command = [*node.binary, "remote", *arguments, "-c", str(node.config), "--bootstrap-server", node.bootstrap]
        done = subprocess.run(command, capture_output=True, text=True, timeout=settings.PATIENCE)
        assert done.returncode == 0, done.stderr

    def add_voter(self, node: Node) -> None:
        """Makes a node with a new disk a voter."""
        node.directory_id = identity(node, "directory.id")
        voters.add(self.machines, node)


def ask_leader(machines: Machines, partition: Partition, ask: Callable, is_final: Callable):
    """Calls `ask` with the partition's leader until its answer is final, and returns that answer."""
    topic, index = partition
    last = "no leader"

    def attempt() -> bool:
        nonlocal last
        seen = view.partitions(machines, topic).get(index)
        if seen and seen.leader >= 0 and is_final(last := ask(machines.nodes[seen.leader])):
            return True
        time.sleep(0.1)
        return False

    try:
        machines.until(f"the leader of {topic}-{index}", attempt)
    except AssertionError as error:
        raise AssertionError(f"{error}; the last answer: {last}") from None
    return last


def identity(node: Node, key: str) -> str:
    """Returns a value of the node's meta.properties."""
    return (node.data / "meta.properties").read_text().partition(f"{key}=")[2].split()[0]


def wipe(node: Node) -> None:
    """Empties the disk of a stopped node."""
    for entry in node.data.iterdir():
        shutil.rmtree(entry) if entry.is_dir() else entry.unlink()


def _local_offsets(partition: Partition, leader: Node) -> list[int | None]:
    topic, index = partition
    return [tiering.offset(leader, topic, which, index) for which in (tiering.EARLIEST_LOCAL, tiering.LATEST)]


def _fetch(machines: Machines, partition: Partition, offset: int) -> dict:
    topic, index = partition
    fetch = lambda leader: tiering.fetch(leader, topic, offset, index, MaxWaitMs=500)
    is_final = lambda answer: answer["Records"] or answer["ErrorCode"] == tiering.OFFSET_OUT_OF_RANGE
    return ask_leader(machines, partition, fetch, is_final)
