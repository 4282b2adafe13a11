"""Request sequences (scenes) for transactional producers."""

from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from harness.converse.plan import Plan


class Producer:
    """A transactional producer. Its requests mostly refer to its newest id and epoch, and sometimes to older ones."""

    def __init__(self, plan: Plan, timeout_ms: int = 60_000):
        self.plan, self.world, self.name, self.timeout_ms = plan, plan.world, f"~x{len(plan.steps)}", timeout_ms
        plan.world.transactional_ids.append(self.name)
        self.group = ""
        #: True for clients with transactions version 2 (KIP-890). They get a new epoch after each transaction.
        self.is_new = plan.dice.random() < 0.6
        #: Numbers of the steps whose responses have the producer's id and epoch.
        self.ids: list[int] = []
        self.begin()

    def begin(self) -> None:
        """Adds an InitProducerId, which aborts an open transaction and fences older epochs."""
        own = self.world.one({}, self.identity()) if self.ids else {}
        self.restart(
            self.plan.ask(
                "InitProducerId",
                (0, 5),
                {"until": "ErrorCode!=51"},
                **{
                    "TransactionalId": self.name,
                    "TransactionTimeoutMs": self.timeout_ms,
                    "ProducerId": -1,
                    "ProducerEpoch": -1,
                }
                | own,
            )
        )

    def restart(self, number: int) -> None:
        """Uses the id and epoch in the response to a step. Sequence numbers begin again."""
        self.ids.append(number)
        self.world.producers.append(number)
        self.open = False  # true if the transaction probably has partitions
        self.sequences: dict[int, int] = {}  # next sequence number by partition

    def identity(self) -> dict:
        """Returns references to an id and its epoch."""
        number = self.world.one(self.ids[-1], odd=self.ids)
        return {name: f"${number}.{name}" for name in ("ProducerId", "ProducerEpoch")}

    def ask(self, api: str, versions: tuple[int, int] = (0, 99), **given) -> int:
        """Adds a request of the producer."""
        return self.plan.ask(api, versions, **{"TransactionalId": self.name} | self.identity() | given)

    def add(self, partition: int) -> None:
        """Adds an AddPartitionsToTxn. Clients use the versions up to 3."""
        topics, identity = (
            [{"Name": "~t2", "Partitions": [partition]}],
            {"TransactionalId": self.name} | self.identity(),
        )
        one = identity | {"VerifyOnly": self.world.one(False, odd=[True]), "Topics": topics}
        self.plan.ask(
            "AddPartitionsToTxn",
            (0, 3 if self.world.dice.random() < 0.8 else 5),
            Transactions=[one],
            V3AndBelowTopics=topics,
            **{f"V3AndBelow{key}": value for key, value in identity.items()},
        )

    def produce(self) -> None:
        """Adds a Produce. Old clients add the partition before, unless it is partition 2. Only new clients send unusual
        batches, because the next response to old ones would depend on the refused batch (docs/differences.md)."""
        partition = self.world.one(0, 0, 1, odd=[2])
        if not self.is_new and partition < 2:
            self.add(partition)
        sequence, identity = self.sequences.get(partition, 0), self.identity()
        batch = self.world.batch() if self.is_new else {"values": ["one", "two"], "codec": self.world.one(0, 1, 2, 3)}
        batch = {"attributes": 16} | batch | {"producer": identity["ProducerId"], "epoch": identity["ProducerEpoch"]}
        batch["sequence"] = self.world.one(sequence, odd=[0, sequence + 1])
        self.plan.produce(
            "~t2", partition, [batch], -1, (12, 99) if self.is_new else (3, 11), TransactionalId=self.name
        )
        self.sequences[partition] = sequence + len(batch["values"])
        self.open = True

    def commit_offsets(self) -> None:
        """Adds a TxnOffsetCommit. New clients do not need AddOffsetsToTxn before it. The group has another offset,
        because it would otherwise not exist after an aborted transaction (docs/differences.md)."""
        outside = {"GenerationIdOrMemberEpoch": -1, "MemberId": "", "GroupInstanceId": None}
        if not self.group:
            self.group = f"{self.name}-group"
            self.world.groups.append(self.group)
            offset = {
                "Name": "~t1",
                "TopicId": "$topic ~t1",
                "Partitions": [{"PartitionIndex": 0, "CommittedOffset": 1}],
            }
            self.plan.ask("OffsetCommit", GroupId=self.group, Topics=[offset], **outside)
        if not self.is_new:
            self.ask("AddOffsetsToTxn", GroupId=self.group)
        self.ask("TxnOffsetCommit", (5, 99) if self.is_new else (0, 4), GroupId=self.group, **outside)
        self.plan.ask("OffsetFetch")
        self.open = True

    def end(self) -> None:
        """Adds an EndTxn, sometimes twice."""
        versions, committed = (5, 5) if self.is_new else (0, 4), self.plan.dice.random() < 0.6
        number = self.ask("EndTxn", versions, Committed=committed)
        if self.plan.dice.random() < 0.2:
            self.ask("EndTxn", versions, Committed=self.world.one(committed, odd=[not committed], chance=0.3))
        if self.is_new and self.open:
            self.restart(number)

    def look(self) -> None:
        """Adds a request that shows the state of the transaction."""
        topic = {
            "Topic": "~t2",
            "TopicId": "$topic ~t2",
            "Partitions": [{"Partition": 0, "PartitionMaxBytes": 1 << 20}],
        }
        api, given = self.plan.dice.choice(
            [
                ("Fetch", {"IsolationLevel": 1, "MaxBytes": 1 << 30, "SessionEpoch": -1, "Topics": [topic]}),
                ("ListOffsets", {"IsolationLevel": 1}),
                ("DescribeProducers", {}),
                ("ListTransactions", {}),
                ("DescribeTransactions", {"TransactionalIds": [self.name]}),
                ("FindCoordinator", {"KeyType": 1, "Key": self.name, "CoordinatorKeys": [self.name]}),
            ]
        )
        self.plan.ask(api, **given)


def transactional(plan: Plan) -> None:
    """A transactional producer with a few transactions. Some requests are repeated or come from an old epoch."""
    one = Producer(plan)
    for _ in range(plan.dice.randint(4, 12)):
        plan.dice.choices([one.produce, one.commit_offsets, one.look, one.end, one.begin], [5, 2, 3, 3, 1])[0]()


def timeout(plan: Plan) -> None:
    """A transaction that ends because its timeout is over."""
    one = Producer(plan, timeout_ms=100)
    one.add(0)
    plan.ask("DescribeTransactions", sent={"until": "TransactionState='CompleteAbort'"}, TransactionalIds=[one.name])
    one.end()
    one.produce()
    plan.ask("DescribeTransactions", TransactionalIds=[one.name])
