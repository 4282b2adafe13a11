"""The operations of the workload's clients, which speak the wire protocol and record everything in the history.

Each kind of work is a generator that makes one operation per step, and yields the counts of what it has achieved. An
operation retries its requests through every outage, so its outcome is known when it ends.
"""

import itertools
import random
import time
from collections import Counter
from collections.abc import Callable, Iterator
from dataclasses import dataclass

from harness.checks.history import Acked, History, RecordId
from harness.disks.client import GROUP, TRANSACTION, Client, Refused, error_in
from harness.disks.logs import TRANSACTIONAL, Partition
from harness.nodes.view import TOPIC_CONFIGS
from harness.wire import requests
from harness.wire.members import TIMEOUT_MS, reading, topology
from harness.wire.raw import build_batch

#: The number of partitions of each internal topic.
INTERNAL_PARTITIONS = 2
#: The size of a value in bytes. A batch has up to four.
VALUE_BYTES = 200
#: Retention must keep this many of the newest records. They take less than half of `retention.bytes`.
RETAINED = 10
#: Commits use this many groups in turn, so that a later commit does not hide the loss of an earlier one.
GROUPS = 6
#: UNKNOWN_MEMBER_ID, FENCED_MEMBER_EPOCH and STALE_MEMBER_EPOCH. A member joins again after these errors.
_REJOIN = (25, 110, 113)
_PRODUCER_FENCED = 90
_WEEK_MS = 7 * 24 * 3600 * 1000

Steps = Iterator[dict[str, int]]


def value_of(record: RecordId) -> bytes:
    return "{} {}".format(*record).encode().ljust(VALUE_BYTES)


def id_of(value: bytes | None) -> RecordId | None:
    """Returns the record that has exactly this value, or None for a value that no producer sends."""
    words = (value or b"").split()
    if len(words) != 2 or not all(word.isdigit() for word in words):
        return None
    record = int(words[0]), int(words[1])
    return record if value_of(record) == value else None


class Producer:
    """An idempotent producer. Its name in the history is unique, even if two clusters issue the same producer id."""

    #: librdkafka's producers have the names below 100.
    _names = itertools.count(100)

    def __init__(self, client: Client, history: History, transactional_id: str | None = None):
        self.client = client
        self.history = history
        self.transactional_id = transactional_id
        self._name = next(self._names)
        self._numbers = itertools.count()
        self.initialize()

    def initialize(self) -> None:
        """Gets a producer id and an epoch. This aborts an open transaction."""
        route = (TRANSACTION, self.transactional_id) if self.transactional_id else ()
        body = {"TransactionalId": self.transactional_id, "TransactionTimeoutMs": 900_000}
        self._adopt(self.client.insist(route, "InitProducerId", 1, body))

    def _adopt(self, answer: dict) -> None:
        self.id, self.epoch, self._sequences = answer["ProducerId"], answer["ProducerEpoch"], Counter()

    @property
    def ids(self) -> dict:
        """Returns the fields that name the producer in requests about its transaction."""
        return {"TransactionalId": self.transactional_id, "ProducerId": self.id, "ProducerEpoch": self.epoch}

    def send(self, partition: Partition, count: int, key: bytes | None = None, version: int = 8) -> list[Acked]:
        """Writes a batch of new records, and waits for its acknowledgement."""
        records = [(self._name, next(self._numbers)) for _ in range(count)]
        self.history.sent[partition].update(dict.fromkeys(records, key))
        header = {"producer_id": self.id, "epoch": self.epoch, "sequence": self._sequences[partition]}
        attributes = TRANSACTIONAL if self.transactional_id else 0
        batch = build_batch([value_of(record) for record in records], attributes=attributes, key=key, **header)
        sent = time.monotonic()
        base = self.client.produce(partition, batch, self.transactional_id, version)
        self._sequences[partition] += count
        now = time.monotonic()
        acked = [Acked(name, partition, number, at, sent, now) for at, (name, number) in enumerate(records, base)]
        self.history.acked.extend(acked)
        return acked

    def announce(self, partitions: list[Partition], group: str) -> None:
        """Adds partitions of one topic and a group to the transaction, as producers do without KIP-890."""
        topics = [{"Name": partitions[0][0], "Partitions": [index for _, index in partitions]}]
        old = {f"V3AndBelow{key}": value for key, value in (self.ids | {"Topics": topics}).items()}
        self._ask("AddPartitionsToTxn", 3, old)
        self._ask("AddOffsetsToTxn", 3, self.ids | {"GroupId": group})

    def commit_offset(self, group: str, partition: Partition, offset: int, implicit: bool = False) -> None:
        """Commits an offset within the transaction."""
        body = requests.offset_commit(3, group, partition[0], offset, partition[1], **self.ids).body
        self.client.insist((GROUP, group), "TxnOffsetCommit", 5 if implicit else 3, body)

    def end(self, commit: bool, implicit: bool = False) -> None:
        """Ends the transaction. With `implicit`, the next one has a new epoch (KIP-890)."""
        answer = self._ask("EndTxn", 5 if implicit else 3, self.ids | {"Committed": commit})
        if implicit:
            self._adopt(answer)

    def bump_epoch(self) -> None:
        """Asks for the next epoch (KIP-360)."""
        # Kafka neither writes nor reads the previous epoch, so a new coordinator refuses a retried request.
        accepted = (_PRODUCER_FENCED,) if self.client.cluster.has_kafka else ()
        answer = self._ask("InitProducerId", 4, self.ids | {"TransactionTimeoutMs": 900_000}, accepted)
        self.initialize() if answer["ErrorCode"] else self._adopt(answer)

    def _ask(self, api: str, version: int, body: dict, accept: tuple[int, ...] = ()) -> dict:
        return self.client.insist((TRANSACTION, self.transactional_id), api, version, body, accept)


@dataclass
class Worker:
    """The state of one workload thread. `name` is unique in the campaign, and names its groups, topics and
    transactions."""

    name: str
    client: Client
    history: History
    dice: random.Random
    #: Groups commit their offsets for this partition.
    consumed: Partition
    #: Waits as long as the workload does between two operations.
    pause: Callable[[], None]

    def records(self, partitions: list[Partition], retained: bool = False) -> Steps:
        producer = Producer(self.client, self.history)
        while True:
            partition = self.dice.choice(partitions)
            acked = producer.send(partition, self.dice.randint(1, 4), key=b"key %d" % self.dice.randrange(12))
            if retained:
                self.history.release(partition, acked[-1].offset + 1 - RETAINED)
            yield {"records": len(acked)}

    def transactions(self, partitions: list[Partition], implicit: bool, has_late_requests: bool) -> Steps:
        """With `implicit`, the brokers add the partitions to the transaction (KIP-890).

        A delayed duplicate of InitProducerId would fence the producer with any broker. Before KIP-890, a delayed
        duplicate of EndTxn would also end the next transaction. With `has_late_requests`, the producer avoids both."""
        producer = Producer(self.client, self.history, self.name)
        self.history.offsets[self.name, self.consumed] = -1
        for number in itertools.count():
            if not implicit:
                producer.announce(partitions, self.name)
            version = 12 if implicit else 8
            acked = [one for to in partitions for one in producer.send(to, self.dice.randint(1, 4), version=version)]
            producer.commit_offset(self.name, self.consumed, number, implicit)
            # Most failures should hit an open transaction.
            self.pause()
            ending = self.dice.choice(
                ["commit", "commit", "commit", "abort", "abort" if has_late_requests else "fence"]
            )
            producer.initialize() if ending == "fence" else producer.end(ending == "commit", implicit)
            if has_late_requests and not implicit:
                producer.bump_epoch()
            for one in acked:
                one.committed = ending == "commit"
            if ending == "commit":
                self.history.offsets[self.name, self.consumed] = number
            yield {"records": len(acked), "commits" if ending == "commit" else "aborts": 1}

    def commits(self) -> Steps:
        """Commits offsets from outside the groups. With any broker, a delayed duplicate of a retried commit would
        overwrite a later commit, so new groups take over after each retry."""
        for number in itertools.count():
            group = f"{self.name}-{self.client.repeats}-{number % GROUPS}"
            self.client.insist((GROUP, group), *self._commit(7, group, number))
            self.history.offsets[group, self.consumed] = number
            yield {"offset commits": 1}

    def member(self, protocol: str) -> Steps:
        """Is the only member of a `Consumer` or `Streams` group. The group must never return to an older epoch."""
        route = (GROUP, self.name)
        epoch = newest = 0
        for number in itertools.count():
            body = {"GroupId": self.name, "MemberId": "only", "MemberEpoch": epoch}
            joining = _joining(protocol, self.consumed[0]) if epoch == 0 else {}
            answer = self.client.insist(route, f"{protocol}GroupHeartbeat", 1, body | joining, _REJOIN)
            epoch = 0 if answer["ErrorCode"] else answer["MemberEpoch"]
            if 0 < epoch < newest:
                raise Refused(f"the member's epoch went back from {newest} to {epoch}")
            newest = max(newest, epoch)
            commit = self._commit(9, self.name, number, MemberId="only", GenerationIdOrMemberEpoch=epoch)
            yield {"commits of members": epoch > 0 and not error_in(self.client.insist(route, *commit, _REJOIN))}

    def passing_topics(self, topics: set[str]) -> Steps:
        """Creates and deletes topics, and keeps `topics` up to date. A topic whose creation was retried stays, because
        a delayed duplicate of that request could create it again."""
        mine: list[str] = []
        for number in itertools.count():
            if len(mine) > self.dice.randrange(3):
                self.client.delete(mine[0])
                topics.remove(mine.pop(0))
            else:
                topic = f"{self.name}-{number}"
                repeats = self.client.repeats
                self.client.create(topic, [self.client.cluster.placement(self.dice)])
                topics.add(topic)
                if self.client.repeats == repeats:
                    mine.append(topic)
            yield {"topic changes": 1}

    def config_changes(self) -> Steps:
        """Changes a topic's config. Each value is new, because a change without an effect may not be written."""
        for value in itertools.count(_WEEK_MS):
            change = requests.alter_configs(TOPIC_CONFIGS, self.consumed[0], {"delete.retention.ms": str(value)})
            self.client.insist((), *change)
            yield {"config changes": 1}

    def _commit(self, version: int, group: str, offset: int, **member):
        return requests.offset_commit(version, group, self.consumed[0], offset, self.consumed[1], **member)


def _joining(protocol: str, topic: str) -> dict:
    """Returns the fields with which a member joins its group."""
    if protocol == "Consumer":
        return {"RebalanceTimeoutMs": TIMEOUT_MS, "SubscribedTopicNames": [topic], "TopicPartitions": []}
    empty = {field: [] for field in ("ActiveTasks", "StandbyTasks", "WarmupTasks", "ClientTags")}
    return {"RebalanceTimeoutMs": TIMEOUT_MS, "Topology": topology(reading(topic)), "ProcessId": "only", **empty}


class Applications:
    """The workload of a mirror's source, which the steps of a cutover drive one call at a time. An idempotent and a
    transactional producer both commit the end of their last batch, so that an offset beyond the mirrored records
    would be noticed."""

    def __init__(self, client: Client, history: History, topics: list[list[Partition]], seed: float):
        self.client = client
        self._history = history
        self._topics = topics
        self._dice = random.Random(seed)
        # This producer gets the first id of each cluster, so the ids of the two clusters collide.
        self._transactional = Producer(client, history, "transfers")
        self._idempotent = Producer(client, history)
        self._open: list[Acked] = []

    @staticmethod
    def group_of(partition: Partition) -> str:
        return "readers-{}-{}".format(*partition)

    def restart(self) -> None:
        """Reinitializes the producers as new processes would, which aborts the open transaction."""
        self._transactional.initialize()
        self._idempotent.initialize()
        self._open = []

    def work(self, turns: int = 1) -> None:
        """Writes to each partition in each turn. A transaction is open afterwards."""
        for _ in range(turns):
            self.end_transaction()
            self.write()
            self._begin_transaction(self._dice.choice(self._topics))

    def write(self) -> None:
        """Writes to each partition without a transaction."""
        partitions = [partition for topic in self._topics for partition in topic]
        for partition in self._dice.sample(partitions, len(partitions)):
            end = self._idempotent.send(partition, self._dice.randint(1, 3))[-1].offset + 1
            group = self.group_of(partition)
            self.client.insist((GROUP, group), *requests.offset_commit(7, group, partition[0], end, partition[1]))
            self._history.offsets[group, partition] = end

    def _begin_transaction(self, partitions: list[Partition]) -> None:
        group = self.group_of(partitions[-1])
        self._transactional.announce(partitions, group)
        self._open = [one for partition in partitions for one in self._transactional.send(partition, 2)]
        for one in self._open:
            one.committed = False
        self._transactional.commit_offset(group, partitions[-1], self._open[-1].offset + 1)

    def end_transaction(self) -> None:
        """Commits or aborts the open transaction, if there is one."""
        if not self._open:
            return
        commits = self._dice.random() < 0.7
        self._transactional.end(commits)
        for one in self._open:
            one.committed = commits
        if commits:
            last = self._open[-1]
            self._history.offsets[self.group_of(last.partition), last.partition] = last.offset + 1
        self._open = []
