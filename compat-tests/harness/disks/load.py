"""The load of a campaign: idempotent producers, transactions, offset commits, share consumers and passing topics.

Each kind has a thread, which repeats its current operation through every outage. After `finish`, each operation
therefore has a known outcome.
"""

import itertools
import random
import threading
import time
from collections import Counter
from collections.abc import Callable

from harness.checks.queue import DEAD_LETTER_TOPIC
from harness.disks.client import GROUP, TRANSACTION, Client
from harness.disks.ledger import Ledger, Sent
from harness.disks.logs import TRANSACTIONAL, Partition
from harness.disks.machines import Machines
from harness.disks.queue import Consumers
from harness.wire.raw import build_batch

SMALL = {"internal.segment.bytes": "4096"}
COMPACTED = SMALL | {"cleanup.policy": "compact", "min.cleanable.dirty.ratio": "0.01"}
RETAINED = SMALL | {"retention.bytes": "8192"}
#: Only the active segment of such a topic stays on the nodes.
TIERED = {"remote.storage.enable": "true", "local.retention.bytes": "1"}
#: The size of a value in bytes. A batch has up to four.
VALUE = 200
#: Commits use this many groups in turn, so that a later commit does not hide the loss of an earlier one.
GROUPS = 6


def placement(machines: Machines, dice: random.Random) -> list[int]:
    """Returns the replicas of a new partition: all brokers in a random order."""
    return dice.sample([node.number for node in machines.brokers], len(machines.brokers))


class Producer:
    """An idempotent producer that notes its records in the ledger."""

    def __init__(self, client: Client, ledger: Ledger, transactional_id: str | None = None):
        self.client, self.ledger, self.transactional_id = client, ledger, transactional_id
        self._numbers = itertools.count()
        self.initialize()

    def initialize(self) -> None:
        """Gets a producer id and an epoch. This aborts an open transaction."""
        route = (TRANSACTION, self.transactional_id) if self.transactional_id else ()
        body = {"TransactionalId": self.transactional_id, "TransactionTimeoutMs": 900_000}
        self.adopt(self.client.insist(route, "InitProducerId", 1, body))

    def adopt(self, answer: dict) -> None:
        """Continues with the producer id and the epoch of a response."""
        self.id, self.epoch, self._sequences = answer["ProducerId"], answer["ProducerEpoch"], Counter()

    @property
    def ids(self) -> dict:
        """Returns the fields that name the producer in requests about its transaction."""
        return {"TransactionalId": self.transactional_id, "ProducerId": self.id, "ProducerEpoch": self.epoch}

    def announce(self, partitions: list[Partition], group: str) -> None:
        """Adds partitions of one topic and a group to the transaction, as producers do without KIP-890."""
        coordinator = (TRANSACTION, self.transactional_id)
        topics = [{"Name": partitions[0][0], "Partitions": [index for _, index in partitions]}]
        old = {f"V3AndBelow{key}": value for key, value in (self.ids | {"Topics": topics}).items()}
        self.client.insist(coordinator, "AddPartitionsToTxn", 3, old)
        self.client.insist(coordinator, "AddOffsetsToTxn", 3, self.ids | {"GroupId": group})

    def send(self, partition: Partition, count: int, key: bytes | None = None, version: int = 8) -> list[Sent]:
        """Writes a batch of new values, and waits for its acknowledgement."""
        values = [f"{self.id} {next(self._numbers)}".encode().ljust(VALUE) for _ in range(count)]
        sent = [Sent(key) for _ in values]
        self.ledger.sent[partition].update(zip(values, sent))
        batch = build_batch(
            values,
            producer_id=self.id,
            epoch=self.epoch,
            sequence=self._sequences[partition],
            attributes=TRANSACTIONAL if self.transactional_id else 0,
            key=key,
        )
        base = self.client.produce(partition, batch, self.transactional_id, version)
        self._sequences[partition] += count
        for offset, one in enumerate(sent, base):
            one.offset = offset
        return sent


class Load:
    """Threads that work on new topics, groups and transactional ids. All names end with `name`."""

    def __init__(self, machines: Machines, name: str, seed: float):
        self.machines, self.name, self.dice = machines, name, random.Random(seed)
        self.ledger, self.counts = Ledger(), Counter()
        #: The errors that ended threads.
        self.errors: list[Exception] = []
        self._changed = threading.Condition()
        self._open, self._closed, self._busy, self._done = False, False, 0, 0
        self._clients: list[Client] = []
        self._consumers: list[Client] = []
        self.queue: Consumers | None = None

    def start(self, client: Client) -> None:
        """Creates the topics and the threads. These wait for `flow`."""
        tiered = TIERED if self.machines.is_tiered else {}
        plain = self._topic(client, "plain", 2, SMALL | tiered)
        compacted = self._topic(client, "compacted", 1, COMPACTED)
        retained = self._topic(client, "retained", 1, RETAINED | tiered)
        self.transactional = self._topic(client, "transactional", 2, SMALL | tiered)
        self.ledger.compacted, self.ledger.retained = set(compacted), set(retained)
        #: Groups commit their offsets for this partition.
        self.consumed = plain[0]
        for partitions in (plain, plain, compacted, retained):
            self._spawn(self._records, partitions)
        self._spawn(self._transactions, self.dice.random() < 0.5)
        self._spawn(self._commits)
        self._spawn(self._topics)
        dead_letters = f"dlq.{self.name}"
        client.create(dead_letters, [placement(self.machines, self.dice)], SMALL | DEAD_LETTER_TOPIC)
        self.ledger.topics.add(dead_letters)
        self.queue = Consumers(client, f"queue-{self.name}", plain, (dead_letters, 0))
        self._consumers = [self._spawn(self.queue.consume, member) for member in ("one", "two")]

    def _topic(self, client: Client, kind: str, count: int, config: dict[str, str]) -> list[Partition]:
        topic = f"{kind}-{self.name}"
        client.create(topic, [placement(self.machines, self.dice) for _ in range(count)], config)
        self.ledger.topics.add(topic)
        self.ledger.sent |= {(topic, index): {} for index in range(count)}
        return [(topic, index) for index in range(count)]

    # ---- control

    def flow(self, operations: int, unless: Callable[[], bool] = lambda: False) -> None:
        """Lets the threads work, and returns after that many operations. The threads continue until `hold`."""
        with self._changed:
            self._open, enough = True, self._done + operations
            self._changed.notify_all()
        self._wait("progress of the load", lambda: self._done >= enough or bool(self.errors) or unless())

    def hold(self) -> None:
        """Lets no thread begin another operation."""
        with self._changed:
            self._open = False

    def finish(self) -> None:
        """Waits until all begun operations have ended."""
        self.hold()
        self._wait("the end of the clients' operations", lambda: self._busy == 0)

    def end_consumers(self) -> None:
        """Ends the retries of the share consumers. They might never succeed after a fault that may lose their state."""
        for client in self._consumers:
            client.close()

    def close(self) -> None:
        with self._changed:
            self._closed = True
            self._changed.notify_all()
        for client in self._clients:
            client.close()

    def _wait(self, what: str, reached: Callable[[], bool]) -> None:
        def soon() -> bool:
            with self._changed:
                return self._changed.wait_for(reached, 0.2)

        self.machines.until(what, soon)

    def _spawn(self, work: Callable, *arguments) -> Client:
        client, dice = Client(self.machines), random.Random(self.dice.random())
        self._clients.append(client)
        threading.Thread(target=self._run, args=(work(client, dice, *arguments), dice), daemon=True).start()
        return client

    def _run(self, operations, dice: random.Random) -> None:
        """Runs a generator, which makes one operation per step and yields what to count."""
        while True:
            with self._changed:
                self._changed.wait_for(lambda: self._open or self._closed)
                if self._closed:
                    return
                self._busy += 1
            try:
                counted, error = next(operations), None
            except Exception as raised:  # the campaign reports it
                counted, error = {}, raised
            with self._changed:
                self.counts.update(counted)
                self.errors += [error] if error else []
                self._busy, self._done = self._busy - 1, self._done + 1
                self._changed.notify_all()
            if error:
                return
            time.sleep(dice.uniform(0, 0.01))

    # ---- the kinds of work

    def _records(self, client: Client, dice: random.Random, partitions: list[Partition]):
        producer = Producer(client, self.ledger)
        while True:
            sent = producer.send(dice.choice(partitions), dice.randint(1, 4), key=b"key %d" % dice.randrange(12))
            yield {"records": len(sent)}

    def _transactions(self, client: Client, dice: random.Random, implicit: bool):
        """With `implicit`, the brokers add partitions to the transaction, and each one has a new epoch (KIP-890)."""
        name = f"transactions-{self.name}"
        producer, coordinator = Producer(client, self.ledger, name), (TRANSACTION, name)
        for number in itertools.count():
            ids = producer.ids
            if not implicit:
                producer.announce(self.transactional, name)
            version = 12 if implicit else 8
            sent = [one for to in self.transactional for one in producer.send(to, dice.randint(1, 4), version=version)]
            client.insist((GROUP, name), "TxnOffsetCommit", 5 if implicit else 3, ids | self._commit(name, number))
            ending = dice.choice(["commit", "commit", "commit", "abort", "fence"])
            if ending == "fence":
                producer.initialize()
            else:
                body = ids | {"Committed": ending == "commit"}
                answer = client.insist(coordinator, "EndTxn", 5 if implicit else 3, body)
                if implicit:
                    producer.adopt(answer)
            for one in sent:
                one.committed = ending == "commit"
            self.ledger.offsets[name] = number if ending == "commit" else self.ledger.offsets.get(name, -1)
            yield {"records": len(sent), "commits" if ending == "commit" else "aborts": 1}

    def _commit(self, group: str, offset: int) -> dict:
        partitions = [{"PartitionIndex": self.consumed[1], "CommittedOffset": offset}]
        return {"GroupId": group, "Topics": [{"Name": self.consumed[0], "Partitions": partitions}]}

    def _commits(self, client: Client, dice: random.Random):
        for number in itertools.count():
            group = f"group{number % GROUPS}-{self.name}"
            client.insist((GROUP, group), "OffsetCommit", 7, self._commit(group, number))
            self.ledger.offsets[group] = number
            yield {"offset commits": 1}

    def _topics(self, client: Client, dice: random.Random):
        mine: list[str] = []
        for number in itertools.count():
            if len(mine) > dice.randrange(3):
                client.delete(mine[0])
                self.ledger.topics.remove(mine.pop(0))
            else:
                mine.append(f"passing{number}-{self.name}")
                client.create(mine[-1], [placement(self.machines, dice)])
                self.ledger.topics.add(mine[-1])
            yield {"topic changes": 1}
