"""A topic with one partition and numbered records, for tests of a single failure."""

from harness.disks import checks, consent, logs
from harness.disks.client import Client
from harness.disks.machines import Machines
from harness.nodes.cluster import Node
from harness.wire.raw import build_batch

TOPIC = "numbers"
PARTITION = (TOPIC, 0)
#: A segment has exactly five batches of `Numbers.write`.
FIVE_PER_SEGMENT = {"internal.segment.bytes": "1400"}


class Numbers:
    """Creates the topic on these brokers. The first one leads."""

    def __init__(self, machines: Machines, replicas: list[int], config: dict[str, str] | None = None):
        self.machines, self.client = machines, Client(machines)
        #: The number of acknowledged records. Each record has its offset as its value.
        self.count = 0
        self.client.create(TOPIC, [replicas], config)
        self.until_in_sync()
        self._producer = self.client.insist((), "InitProducerId", 1, {"TransactionalId": None})

    def until_in_sync(self) -> None:
        checks.until_in_sync(self.machines, self.client, {TOPIC})

    def next_batch(self, size: int = 200) -> bytes:
        """Returns the idempotent batch that follows the acknowledged ones."""
        value, producer = str(self.count).encode().ljust(size), self._producer
        return build_batch(
            [value], producer_id=producer["ProducerId"], epoch=producer["ProducerEpoch"], sequence=self.count
        )

    def write(self, count: int, size: int = 200) -> None:
        """Writes records one by one, with acks=all."""
        for _ in range(count):
            offset = self.client.produce(PARTITION, self.next_batch(size))
            assert offset == self.count, f"record {self.count} was acknowledged at offset {offset}"
            self.count += 1

    def delete_before(self, offset: int) -> None:
        """Moves the log start of all running replicas."""
        topics = [{"Name": TOPIC, "Partitions": [{"PartitionIndex": 0, "Offset": offset}]}]
        self.client.insist(PARTITION, "DeleteRecords", 1, {"Topics": topics, "TimeoutMs": 30_000})

    def read(self, end: int = 0) -> list[int]:
        """Returns the numbers that a consumer gets, when the high watermark has reached `end`."""
        return [int(record.value) for record in checks.read_to(self.machines, self.client, PARTITION, end).records]

    def stored(self, node: Node) -> list[int]:
        """Returns the numbers in a node's segments, up to the first gap or corruption."""
        return [int(record.value) for record in logs.surviving(node.segments(TOPIC))]

    def durable(self, node: Node) -> list[int]:
        """Returns the numbers that a node has after a power failure, in its segments or in its journal."""
        return [int(record.value) for record in logs.after_power_cut(node.segments(TOPIC)).records]

    def leader(self, asked: Node) -> int:
        """Returns the leader in a broker's metadata, or -1."""
        view = self.machines.until(f"the metadata of {asked}", lambda: self.client.partitions(asked, TOPIC))
        return view[PARTITION]["LeaderId"]

    def assert_no_election(self, asked: Node) -> None:
        """Gives the controller a chance to elect a leader, which it must not do."""
        assert not self.machines.watch(lambda: self.leader(asked) != -1), f"node {self.leader(asked)} was elected"

    def elect_uncleanly(self) -> None:
        """Sends the request of `kafka-leader-election.sh --election-type unclean`. Fails if there is a leader."""
        asked = next(node for node in self.machines.brokers if node.alive() and not node.paused)
        consent.elect_uncleanly(asked, TOPIC)

    def assert_everywhere(self, count: int) -> None:
        """Waits until all replicas are in sync. Each must have the first `count` records, and so must consumers."""
        self.until_in_sync()
        expected = list(range(count))
        for node in self.machines.brokers:
            assert (stored := self.stored(node)) == expected, f"{node} has {stored} of {count} records"
        assert (read := self.read(count)) == expected, f"consumers get {read} of {count} records"
