"""A transactional producer over a plain socket."""

from harness.waiting import until
from harness.wire.connection import Connection, Writer
from harness.wire.raw import build_batch, produce_v8

FIND_COORDINATOR, INIT_PRODUCER_ID, ADD_PARTITIONS, END_TXN = 10, 22, 24, 26
INVALID_TXN_STATE, CONCURRENT_TRANSACTIONS = 48, 51
#: The attribute of batches in a transaction.
TRANSACTIONAL = 0x10


class Client:
    """A transactional producer that sends each request when the test wants it."""

    def __init__(self, broker, name: str):
        self.connection, self.name, self.sequence = Connection(broker), name, 0

        def coordinated() -> bool:
            answer = self.connection.call(FIND_COORDINATOR, 1, Writer().string(name).i8(1).data)
            answer.i32()
            return answer.i16() == 0

        until("the coordinator", coordinated)
        self.id, self.epoch = until("a producer id", self._init)

    def _init(self) -> tuple[int, int] | None:
        answer = self.connection.call(INIT_PRODUCER_ID, 1, Writer().string(self.name).i32(60_000).data)
        answer.i32()
        error, identity, epoch = answer.i16(), answer.i64(), answer.i16()
        return (identity, epoch) if error == 0 else None

    def producer(self) -> Writer:
        return Writer().string(self.name).i64(self.id).i16(self.epoch)

    def add(self, topic: str) -> int:
        """Adds partition 0 to the transaction."""

        def added() -> tuple[int] | None:
            body = self.producer().i32(1).string(topic).i32(1).i32(0)
            answer = self.connection.call(ADD_PARTITIONS, 0, body.data)
            assert (answer.i32(), answer.i32(), answer.string(), answer.i32(), answer.i32()) == (0, 1, topic, 1, 0)
            error = answer.i16()
            return None if error == CONCURRENT_TRANSACTIONS else (error,)

        return until("the next transaction", added)[0]

    def end(self, commit: bool) -> int:
        answer = self.connection.call(END_TXN, 0, self.producer().i8(commit).data)
        answer.i32()
        return answer.i16()

    def batch(self, value: bytes) -> bytes:
        self.sequence += 1
        return build_batch(
            [value], producer_id=self.id, epoch=self.epoch, sequence=self.sequence - 1, attributes=TRANSACTIONAL
        )

    def produce(self, topic: str, value: bytes) -> int:
        """Produces one record and returns the error code."""
        return produce_v8(self.connection, topic, self.batch(value), transactional_id=self.name)[0]
