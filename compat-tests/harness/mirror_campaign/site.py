"""One of the two clusters, with the applications that work on it while it is the main one."""

import itertools
import random
from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager
from pathlib import Path

from harness import tiering
from harness.checks.replicas import partition_bytes
from harness.disks.client import GROUP, TRANSACTION, Client
from harness.disks.disk import Disk, private_mounts
from harness.disks.ledger import Ledger, Sent
from harness.disks.load import Producer
from harness.disks.logs import Partition
from harness.disks.machines import Machines
from harness.nodes.namespaces import Namespace
from harness.wire import requests
from harness.wire.raw import Batch, batches

TOPICS = {topic: [(topic, 0), (topic, 1)] for topic in ("orders", "payments")}
PARTITIONS = [partition for partitions in TOPICS.values() for partition in partitions]
#: Each partition has its own group, so that an offset in the ledger needs only a group's name.
GROUPS = {(topic, index): f"readers-{topic}-{index}" for topic, index in PARTITIONS}
#: The pause in seconds between two expensive looks at a cluster.
POLL = 0.2

Logs = dict[Partition, list[Batch]]


class Site(Machines):
    """Three nodes. `client` is for the checks and the faults."""

    def __init__(self, directory: Path, fsync: str):
        overrides = {"ottla.acks.all.fsync": fsync, "replica.fetch.wait.max.ms": "500"}
        super().__init__(directory, "3", overrides=overrides | {"broker.heartbeat.interval.ms": "500"})
        self.name = directory.name
        self.always_syncs = fsync == "always"
        self.client = Client(self, max_backoff=POLL)

    def close(self) -> None:
        self.client.close()
        super().close()

    def until_slowly(self, what: str, probe):
        return self.until(f"{what} in {self.name}", lambda: probe() or self.watch(seconds=POLL))

    def settle(self) -> None:
        """Starts all stopped nodes, and waits until all replicas are in sync."""

        def is_whole(node) -> bool:
            states = self.client.partitions(node)
            return states is not None and all(len(state["IsrNodes"]) == 3 for state in states.values())

        self.boot()
        self.until_slowly("all replicas to be in sync", lambda: all(map(is_whole, self.brokers)))

    def sync(self) -> None:
        for disk in self.disks.values():
            disk.sync()

    def end(self, partition: Partition) -> int:
        return self.client.list_offset(partition, tiering.LATEST)

    def offsets(self) -> dict[str, int]:
        return {group: self.client.committed_offset(group, partition) for partition, group in GROUPS.items()}

    def stored(self, partition: Partition) -> set[bytes]:
        """Returns the distinct logs of the running replicas. Empty while a segment is removed."""
        try:
            return {partition_bytes(node.data, *partition) for node in self.brokers if node.alive()}
        except FileNotFoundError:
            return set()

    def log(self, partition: Partition) -> list[Batch]:
        """Waits until all replicas have the same bytes, and returns their batches."""
        equal = lambda: len(found := self.stored(partition)) == 1 and found
        return batches(self.until_slowly(f"equal replicas of {partition}", equal).pop())

    def logs(self) -> Logs:
        return {partition: self.log(partition) for partition in PARTITIONS}


@contextmanager
def two_sites(directory: Path, file_system: str | None, fsync: str) -> Iterator[list[Site]]:
    """Starts both clusters. With a file system, they get disks and a private network, which needs root."""
    sites = [Site(directory / name, fsync) for name in ("east", "west")]
    with ExitStack() as stack:
        disks = stack.enter_context(ExitStack())
        for site in sites:
            stack.enter_context(site)
        if file_system:
            # With a mount namespace for each cluster, the first one would keep its disks mounted after a power cut.
            disks.enter_context(private_mounts())
            network = disks.enter_context(closing(Namespace()))
            network.ip("link set lo up")
            disks.enter_context(network.entered())
            for node in [node for site in sites for node in site.brokers]:
                # All nodes have the same address, so the firewall knows a node's sockets by their group id.
                node.prefix = ("setpriv", f"--regid={node.port}", "--clear-groups")
                node.cluster.disks[node] = disks.enter_context(closing(Disk(node.data, file_system)))
                node.cluster.disks[node].create()
        for site in sites:
            site.begin(*site.brokers)
        for site in sites:
            site.boot()
            site.until_voting(*site.controllers)
        yield sites


class _Producer(Producer):
    """A producer whose values are unique, even if the other cluster has issued the same producer id."""

    _shared_numbers = itertools.count()

    def __init__(self, *arguments):
        super().__init__(*arguments)
        self._numbers = self._shared_numbers


class Applications:
    """An idempotent and a transactional producer. Both commit the end of their last batch for its group."""

    def __init__(self, site: Site, ledger: Ledger, seed: float):
        self.client = Client(site, max_backoff=POLL)
        self._ledger = ledger
        self._dice = random.Random(seed)
        # This producer gets the first id of each cluster, so the two collide.
        self._transactional = _Producer(self.client, ledger, "transfers")
        self._idempotent = _Producer(self.client, ledger)
        self._open: list[Sent] = []
        self._pending: dict[str, int] = {}

    def restart(self) -> None:
        """Begins as new processes would. That aborts the open transaction."""
        self._transactional.initialize()
        self._idempotent.initialize()
        self._open = []

    def work(self, turns: int = 1) -> None:
        """Writes to each partition in each turn. A transaction is open afterwards."""
        for _ in range(turns):
            self.end_transaction()
            self.write()
            self._begin_transaction(self._dice.choice(list(TOPICS.values())))

    def write(self) -> None:
        """Writes to each partition without a transaction."""
        for partition in self._dice.sample(PARTITIONS, len(PARTITIONS)):
            end = self._idempotent.send(partition, self._dice.randint(1, 3))[-1].offset + 1
            group = GROUPS[partition]
            self.client.insist((GROUP, group), *requests.offset_commit(7, group, partition[0], end, partition[1]))
            self._ledger.offsets[group] = end

    def _begin_transaction(self, partitions: list[Partition]) -> None:
        topic, index = partitions[-1]
        group = GROUPS[topic, index]
        self._transactional.announce(partitions, group)
        self._open = [one for partition in partitions for one in self._transactional.send(partition, 2)]
        for one in self._open:
            one.committed = False
        self._pending = {group: self._open[-1].offset + 1}
        commit = requests.offset_commit(3, group, topic, self._pending[group], index, **self._transactional.ids)
        self.client.insist((GROUP, group), "TxnOffsetCommit", 3, commit.body)

    def end_transaction(self) -> None:
        """Commits or aborts the open transaction, if there is one."""
        if not self._open:
            return
        commits = self._dice.random() < 0.7
        self.client.insist((TRANSACTION, "transfers"), "EndTxn", 3, self._transactional.ids | {"Committed": commits})
        for one in self._open:
            one.committed = commits
        self._ledger.offsets |= self._pending if commits else {}
        self._open = []
