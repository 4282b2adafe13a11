"""Transactions over plain sockets: the checks before the first batch of a transaction, and late markers."""

import pytest

from harness.waiting import until
from harness.wire.connection import Reader, Writer, request
from harness.wire.raw import batches, fetch_v4, produce_v8_body, read_produce_v8
from harness.wire.transactional import INVALID_TXN_STATE, TRANSACTIONAL, Client

FETCH, WRITE_MARKERS = 1, 27
NOT_ENOUGH_REPLICAS = 19
INVALID_PRODUCER_EPOCH, COORDINATOR_FENCED = 47, 52
CONTROL = 0x20


@pytest.fixture
def client(broker, unique):
    made = Client(broker, unique("txn"))
    yield made
    made.connection.close()


def test_partition_must_be_in_the_transaction(client, topic):
    name = topic()
    assert client.produce(name, b"not added") == INVALID_TXN_STATE
    client.sequence = 0
    assert (client.add(name), client.produce(name, b"added"), client.end(True)) == (0, 0, 0)

    def refused() -> int | None:
        client.sequence = 1
        error = client.produce(name, b"after the end")
        return None if error == NOT_ENOUGH_REPLICAS else error  # the transaction is not complete

    assert until("the end of the transaction", refused) == INVALID_TXN_STATE


def test_next_request_does_not_overtake_the_first_batch(broker, client, topic):
    """The broker first asks the coordinator about the first batch. The others are on the same connection."""
    name = topic()
    assert client.add(name) == 0
    count = 20
    for number in range(count):
        body = produce_v8_body(name, client.batch(str(number).encode()), transactional_id=client.name)
        client.connection.send(request(0, 8, number, body))
    for number in range(count):
        answer = Reader(client.connection.receive())
        assert answer.i32() == number
        assert read_produce_v8(answer, name) == (0, number)
    assert client.end(False) == 0


def test_old_markers_and_coordinators_are_refused(client, topic):
    name = topic()

    def end(epoch: int, coordinator_epoch: int, version: int) -> int:
        """Sends an abort marker, and returns the error code."""
        body = Writer().uvarint(2).i64(client.id).i16(epoch).i8(0)
        body.uvarint(2).compact_string(name).uvarint(2).i32(0).tags().i32(coordinator_epoch)
        answer = client.connection.call(
            WRITE_MARKERS, 2, body.i8(version).tags().tags().data, header=2, response_header=1
        )
        assert (answer.uvarint(), answer.i64(), answer.uvarint(), answer.compact_string()) == (2, client.id, 2, name)
        assert (answer.uvarint(), answer.i32()) == (2, 0)
        return answer.i16()

    assert (client.add(name), client.produce(name, b"v")) == (0, 0)
    assert end(client.epoch, 0, version=2) == INVALID_PRODUCER_EPOCH, "the marker is of the transaction before"
    assert end(client.epoch, 7, version=0) == 0
    assert end(client.epoch, 6, version=0) == COORDINATOR_FENCED
    assert end(client.epoch, 7, version=2) == 0, "a repeated marker"
    _, stored = fetch_v4(client.connection, name, 0, 0)
    assert [batch.attributes for batch in batches(stored)] == [TRANSACTIONAL, *[TRANSACTIONAL | CONTROL] * 2]


def test_fetch_lists_aborted_transactions_of_its_records(client, topic):
    """A small Fetch would otherwise list all aborted transactions of the partition."""
    name = topic(config={"index.interval.bytes": "1"})
    count = 20
    for _ in range(count):
        assert (client.add(name), client.produce(name, b"v" * 500), client.end(False)) == (0, 0, 0)

    def aborted(max_bytes: int) -> list[int] | None:
        """Returns the first offsets of the listed transactions, or None while the last one is open."""
        body = Writer().i32(-1).i32(0).i32(1).i32(max_bytes).i8(1)
        body.i32(1).string(name).i32(1).i32(0).i64(0).i32(max_bytes)
        answer = client.connection.call(FETCH, 4, body.data)
        answer.i32(), answer.i32(), answer.string(), answer.i32(), answer.i32()
        error, end, stable = answer.i16(), answer.i64(), answer.i64()
        assert error == 0
        listed = [(answer.i64(), answer.i64()) for _ in range(answer.i32())]
        return [first for _, first in listed] if end == stable == 2 * count else None

    assert until("the end of the last transaction", lambda: aborted(1 << 20)) == list(range(0, 2 * count, 2))
    assert aborted(100) == [0]
