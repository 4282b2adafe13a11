"""The part of the load that speaks the wire protocol: transactions, groups of the newer protocols, and a queue.

Each kind of work has a thread, which repeats its operation through every outage. So each outcome is known at the end,
and each error that would be fatal for a client is an anomaly.
"""

import itertools
import random
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import suppress

from harness.checks.history import Anomaly
from harness.disks.client import GROUP, TRANSACTION, Client, Refused, error_in
from harness.disks.ledger import Ledger
from harness.disks.load import Producer
from harness.disks.queue import MIXED, Consumers, text
from harness.nodes.cluster import Cluster
from harness.waiting import until
from harness.wire.members import TIMEOUT_MS, reading, topology

PAYMENTS = "payments"
JOBS = "jobs"
DEAD_LETTERS = "dlq.jobs"
#: The time in seconds after which a client gives up a connection, and repeats its request on another.
TIMEOUT = 4
#: The longest pause in seconds between two operations of a thread.
PAUSE = 1.0
#: UNKNOWN_MEMBER_ID, FENCED_MEMBER_EPOCH and STALE_MEMBER_EPOCH. A member joins again after these errors.
_REJOIN = (25, 110, 113)
_PRODUCER_FENCED = 90
_CONSUMER = {"SubscribedTopicNames": [JOBS], "TopicPartitions": []}
_STREAMS = {
    "Topology": topology(reading(JOBS)),
    "ProcessId": "only",
    **{field: [] for field in ("ActiveTasks", "StandbyTasks", "WarmupTasks", "ClientTags")},
}


class Work:
    """Running threads. The topics must exist, PAYMENTS and JOBS with `count` partitions."""

    def __init__(self, cluster: Cluster, count: int, dice: random.Random):
        self._cluster = cluster
        self._dice = dice
        self._payments = [(PAYMENTS, index) for index in range(count)]
        self._jobs = [(JOBS, index) for index in range(count)]
        self._ledger = Ledger({partition: {} for partition in self._payments + self._jobs})
        self._ending = threading.Event()
        self._threads: list[threading.Thread] = []
        self._clients: list[Client] = []
        #: The time at which each running thread has finished its latest operation.
        self._progress: dict[str, float] = {}
        #: The errors that have ended threads.
        self.failures: list[Anomaly] = []
        self._queue = Consumers(self._client(), "queue", self._jobs, (DEAD_LETTERS, 0))
        self._spawn("old transactions", self._transactions, False)
        self._spawn("new transactions", self._transactions, True)
        self._spawn("consumer group", self._member, "ConsumerGroupHeartbeat", _CONSUMER)
        self._spawn("streams group", self._member, "StreamsGroupHeartbeat", _STREAMS)
        self._spawn("producer of jobs", self._add_jobs)
        self._spawn("share group", self._do_jobs)

    def _client(self) -> Client:
        self._clients.append(Client(self._cluster, TIMEOUT, max_backoff=0.5))
        return self._clients[-1]

    def _spawn(self, name: str, work: Callable[..., Iterator], *arguments) -> None:
        dice = random.Random(self._dice.random())
        operations = work(self._client(), dice, *arguments)
        self._progress[name] = 0
        self._threads.append(threading.Thread(target=self._run, args=(name, operations, dice), daemon=True))
        self._threads[-1].start()

    def _run(self, name: str, operations: Iterator[bool], dice: random.Random) -> None:
        """Runs a generator, which makes one operation per step and yields True if that was progress."""
        try:
            while not self._ending.wait(dice.uniform(0, PAUSE)):
                if next(operations):
                    self._progress[name] = time.monotonic()
        except Exception as error:  # the campaign reports it
            self.failures.append(Anomaly("failed", None, f"{name}, at {time.strftime('%T')}: {error!r}"))
            self._progress[name] = float("inf")

    def idle_since(self, moment: float) -> list[str]:
        """Returns the kinds of work without progress after this time."""
        return [name for name, at in self._progress.items() if at < moment]

    def close(self) -> None:
        self._ending.set()
        for client in self._clients:
            client.close()

    # ---- the kinds of work

    def _transactions(self, client: Client, dice: random.Random, implicit: bool):
        name = f"payer-{'new' if implicit else 'old'}"
        producer = Producer(client, self._ledger, name)
        self._ledger.offsets[name] = -1
        for number in itertools.count():
            partitions = dice.sample(self._payments, 2)
            if not implicit:
                producer.announce(partitions, name)
            sent = [one for to in partitions for one in producer.send(to, 1, version=12 if implicit else 8)]
            client.insist((GROUP, name), "TxnOffsetCommit", 5 if implicit else 3, producer.ids | _commit(name, number))
            # Most faults shall meet an open transaction.
            time.sleep(dice.uniform(0, PAUSE))
            commit = dice.random() < 0.7
            _end(producer, commit, implicit)
            for one in sent:
                one.committed = commit
            if commit:
                self._ledger.offsets[name] = number
            yield True

    def _member(self, client: Client, _: random.Random, api: str, joining: dict):
        """Is the only member of a group. The group must never return to an older epoch."""
        group = api.removesuffix("GroupHeartbeat").lower()
        epoch = newest = 0
        for number in itertools.count():
            body = {"GroupId": group, "MemberId": "only", "MemberEpoch": epoch}
            if epoch == 0:
                body |= joining | {"RebalanceTimeoutMs": TIMEOUT_MS}
            answer = client.insist((GROUP, group), api, 1, body, _REJOIN)
            epoch = 0 if answer["ErrorCode"] else answer["MemberEpoch"]
            if 0 < epoch < newest:
                raise Refused(f"the member's epoch went back from {newest} to {epoch}")
            newest = max(newest, epoch)
            commit = _commit(group, number) | {"MemberId": "only", "GenerationIdOrMemberEpoch": epoch}
            yield epoch > 0 and not error_in(client.insist((GROUP, group), "OffsetCommit", 9, commit, _REJOIN))

    def _add_jobs(self, client: Client, dice: random.Random):
        producer = Producer(client, self._ledger)
        for partition in itertools.cycle(self._jobs):
            yield producer.send(partition, dice.randint(1, 2))

    def _do_jobs(self, client: Client, dice: random.Random):
        for partition in itertools.cycle(self._jobs):
            deliveries = self._queue.work(client, "only", partition, dice.choices(MIXED, k=5))
            yield any(one.confirmed for one in deliveries)

    # ---- the verdict

    def finish(self, patience: float) -> Iterator[Anomaly]:
        """Lets the threads end their operations, and compares the cluster with their records. The queue gets
        `patience` seconds to become empty."""
        self._ending.set()
        for thread in self._threads:
            thread.join()
        yield from self.failures
        client = self._client()
        # A thread that has failed may have left its transaction open.
        committed = not self.failures
        for partition in self._ledger.sent:
            seen = until(f"the end of all transactions in {partition}", lambda: client.read(partition, committed))
            yield from self._ledger.anomalies(partition, seen)
        if committed:
            stored = {group: client.committed_offset(group, self._jobs[0]) for group in self._ledger.offsets}
            yield from self._ledger.offset_anomalies(stored)
            yield from self._judge_queue(client, patience)

    def _judge_queue(self, client: Client, patience: float) -> list[Anomaly]:
        history = self._queue.history
        history.produced = {text(value) for partition in self._jobs for value in self._ledger.sent[partition]}
        # The history names the records that are left.
        with suppress(AssertionError):
            until("an empty queue", lambda: self._queue.drain(client), patience)
        return history.anomalies()


def _commit(group: str, offset: int) -> dict:
    partitions = [{"PartitionIndex": 0, "CommittedOffset": offset}]
    return {"GroupId": group, "Topics": [{"Name": JOBS, "Partitions": partitions}]}


def _end(producer: Producer, commit: bool, implicit: bool) -> None:
    """Ends a transaction, and continues with a new epoch.

    Before KIP-890, a delayed copy of EndTxn ends the producer's next transaction, with any broker. So a producer of the
    old protocol asks for the new epoch itself (KIP-360)."""
    coordinator = (TRANSACTION, producer.transactional_id)
    answer = producer.client.insist(coordinator, "EndTxn", 5 if implicit else 3, producer.ids | {"Committed": commit})
    if not implicit:
        body = producer.ids | {"TransactionTimeoutMs": 900_000}
        # Kafka neither writes nor reads the previous epoch, so a new coordinator refuses a repeated request.
        has_kafka = any(node.target == "kafka" for node in producer.client.cluster.brokers)
        accepted = (_PRODUCER_FENCED,) if has_kafka else ()
        answer = producer.client.insist(coordinator, "InitProducerId", 4, body, accepted)
    if answer["ErrorCode"]:
        producer.initialize()
    else:
        producer.adopt(answer)
