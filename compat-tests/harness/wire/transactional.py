"""A transactional producer over a plain socket."""

from harness.waiting import until
from harness.wire.connection import Connection
from harness.wire.raw import build_batch, produce_v8

INVALID_TXN_STATE, CONCURRENT_TRANSACTIONS = 48, 51
#: The attribute of batches in a transaction.
TRANSACTIONAL = 0x10


class Client:
    """A transactional producer that sends each request when the test wants it."""

    def __init__(self, broker, name: str, timeout_ms: int = 60_000):
        self.timeout_ms = timeout_ms
        self.connection, self.name, self.sequence = Connection(broker), name, 0
        coordinator = lambda: self.connection.ask("FindCoordinator", 1, {"Key": name, "KeyType": 1})
        until("the coordinator", lambda: coordinator()["ErrorCode"] == 0)
        self.id, self.epoch = until("a producer id", self._init)

    def _init(self) -> tuple[int, int] | None:
        answer = self.connection.ask(
            "InitProducerId", 1, {"TransactionalId": self.name, "TransactionTimeoutMs": self.timeout_ms}
        )
        return (answer["ProducerId"], answer["ProducerEpoch"]) if answer["ErrorCode"] == 0 else None

    def producer(self) -> dict:
        """Returns the fields that name this producer in requests."""
        return {"TransactionalId": self.name, "ProducerId": self.id, "ProducerEpoch": self.epoch}

    def add(self, topic: str, index: int = 0) -> int:
        """Adds a partition to the transaction."""

        def added() -> tuple[int] | None:
            fields = self.producer() | {"Topics": [{"Name": topic, "Partitions": [index]}]}
            answer = self.connection.ask("AddPartitionsToTxn", 0, {f"V3AndBelow{k}": v for k, v in fields.items()})
            [result] = answer["ResultsByTopicV3AndBelow"]
            [partition] = result["ResultsByPartition"]
            assert (answer["ThrottleTimeMs"], result["Name"], partition["PartitionIndex"]) == (0, topic, index)
            error = partition["PartitionErrorCode"]
            return None if error == CONCURRENT_TRANSACTIONS else (error,)

        return until("the next transaction", added)[0]

    def end(self, commit: bool, version: int = 0) -> int:
        return self.connection.ask("EndTxn", version, self.producer() | {"Committed": commit})["ErrorCode"]

    def batch(self, value: bytes) -> bytes:
        self.sequence += 1
        return build_batch(
            [value], producer_id=self.id, epoch=self.epoch, sequence=self.sequence - 1, attributes=TRANSACTIONAL
        )

    def produce(self, topic: str, value: bytes) -> int:
        """Produces one record and returns the error code."""
        return produce_v8(self.connection, topic, self.batch(value), transactional_id=self.name)[0]
