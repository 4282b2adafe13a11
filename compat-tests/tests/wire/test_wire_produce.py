"""Produce: the error codes of refused batches, and the rules of idempotence."""

import pytest

from harness.clients.rdkafka import create_topic
from harness.waiting import until
from harness.wire import requests
from harness.wire.connection import Connection
from harness.wire.raw import batches, build_batch, fetch_v4, written
from harness.wire.raw import produce_v8 as produce

CORRUPT_MESSAGE, UNKNOWN_TOPIC_OR_PARTITION, MESSAGE_TOO_LARGE = 2, 3, 10
OUT_OF_ORDER_SEQUENCE, INVALID_PRODUCER_EPOCH, INVALID_RECORD, INVALID_TIMESTAMP = 45, 47, 87, 32


@pytest.fixture
def connection(broker):
    with Connection(broker) as opened:
        yield opened


def producer_id(connection: Connection) -> tuple[int, int]:
    """Returns a new producer id and its epoch."""

    def asked():
        answer = connection.ask("InitProducerId", 1, {"TransactionalId": None, "TransactionTimeoutMs": 60_000})
        assert answer["ErrorCode"] in (0, 14)
        return answer["ErrorCode"] == 0 and (answer["ProducerId"], answer["ProducerEpoch"])

    return until("a producer id", asked)


def end(connection: Connection, topic: str) -> int:
    return fetch_v4(connection, topic, 0, 0)[0]


def test_stores_batches_unchanged(connection, topic):
    name = topic()
    sent = build_batch([b"a", b"b", b"c"], key=b"k", timestamp=1_700_000_000_000)
    assert produce(connection, name, sent) == (0, 0)
    assert produce(connection, name, sent) == (0, 3)
    _, stored = fetch_v4(connection, name, 0, 0)
    first, second = batches(stored)
    # The broker writes the base offset and the leader epoch. From the magic byte on, nothing changes.
    assert (first.base_offset, second.base_offset) == (0, 3)
    assert first.data[16:] == second.data[16:] == sent[16:]
    assert first.leader_epoch == second.leader_epoch == 0


def test_producer_ids_are_distinct(broker):
    with Connection(broker) as one, Connection(broker) as two:
        seen = [producer_id(c) for c in (one, two, one, two)]
    assert len({identity for identity, _ in seen}) == 4 and {epoch for _, epoch in seen} == {0}


def test_sequences(connection, topic):
    name = topic()
    pid, epoch = producer_id(connection)

    def send(sequence: int, count: int = 1, *, with_epoch: int = epoch) -> tuple[int, int]:
        records = build_batch([b"v"] * count, producer_id=pid, epoch=with_epoch, sequence=sequence)
        return produce(connection, name, records)

    assert send(0, 2) == (0, 0)
    assert send(2) == (0, 2)
    # A gap, then an overlap.
    assert send(4)[0] == OUT_OF_ORDER_SEQUENCE
    assert send(1)[0] == OUT_OF_ORDER_SEQUENCE
    # The broker remembers the last five batches. Duplicates of these get the original offset.
    for i in range(3, 7):
        assert send(i) == (0, i)
    assert [send(i) for i in range(2, 7)] == [(0, i) for i in range(2, 7)]
    assert send(0, 2)[0] == OUT_OF_ORDER_SEQUENCE
    assert end(connection, name) == 7
    # A new epoch begins at 0, and the old epoch is no longer accepted.
    assert send(5, with_epoch=epoch + 1)[0] == OUT_OF_ORDER_SEQUENCE
    assert send(0, with_epoch=epoch + 1) == (0, 7)
    assert send(7)[0] == INVALID_PRODUCER_EPOCH
    assert end(connection, name) == 8


def test_response_to_a_duplicate_has_the_original_time(connection, topic):
    name = topic()
    pid, epoch = producer_id(connection)
    batch = build_batch([b"v"], producer_id=pid, epoch=epoch, sequence=0, timestamp=1_700_000_000_000)
    answers = [connection.ask(*requests.produce(8, name, batch)) for _ in range(2)]
    assert [written(answer, name) for answer in answers] == [(0, 0)] * 2
    times = [requests.only_partition(answer, name)["LogAppendTimeMs"] for answer in answers]
    # With CreateTime, an append has no append time. A duplicate gets the time of the original batch.
    assert times == [-1, 1_700_000_000_000]


def test_unknown_producer_may_start_with_any_sequence(connection, topic):
    name = topic()
    pid, epoch = producer_id(connection)
    assert produce(connection, name, build_batch([b"v"], producer_id=pid, epoch=epoch, sequence=1000)) == (0, 0)
    assert produce(connection, name, build_batch([b"v"], producer_id=pid, epoch=epoch, sequence=1001)) == (0, 1)


def test_sequence_numbers_wrap_around(connection, topic):
    name = topic()
    pid, epoch = producer_id(connection)

    def send(sequence: int, count: int) -> tuple[int, int]:
        return produce(connection, name, build_batch([b"v"] * count, producer_id=pid, epoch=epoch, sequence=sequence))

    assert send(2**31 - 3, 2) == (0, 0)
    # This batch has the sequence numbers 2147483647, 0 and 1.
    assert send(2**31 - 1, 3) == (0, 2)
    assert send(2**31 - 1, 3) == (0, 2)
    assert send(3, 1)[0] == OUT_OF_ORDER_SEQUENCE
    assert send(2, 1) == (0, 5)


def test_sequences_survive_a_kill(new_broker):
    own = new_broker().start()
    create_topic(own.bootstrap, "kept")
    with Connection(own) as connection:
        pid, epoch = producer_id(connection)

        def send(on: Connection, sequence: int) -> tuple[int, int]:
            return produce(on, "kept", build_batch([b"v"], producer_id=pid, epoch=epoch, sequence=sequence))

        assert [send(connection, i) for i in range(4)] == [(0, i) for i in range(4)]
    own.kill()
    own.start()
    with Connection(own) as connection:
        until("the leader", lambda: send(connection, 3)[0] == 0)
        assert send(connection, 3) == (0, 3)
        assert send(connection, 5)[0] == OUT_OF_ORDER_SEQUENCE
        assert send(connection, 4) == (0, 4)
        assert producer_id(connection)[0] != pid
        assert end(connection, "kept") == 5


def test_refused_batches(connection, topic):
    name = topic()
    good = build_batch([b"a", b"b"])
    broken_crc = good[:-1] + bytes([good[-1] ^ 1])
    assert produce(connection, name, broken_crc)[0] == CORRUPT_MESSAGE
    assert produce(connection, name, good[:16] + b"\x02\0\0\0\0" + good[21:])[0] == CORRUPT_MESSAGE
    assert produce(connection, name, build_batch([b"a"], count=2))[0] == INVALID_RECORD
    assert produce(connection, name, build_batch([b"a", b"b"], count=1))[0] == INVALID_RECORD
    # A control batch.
    assert produce(connection, name, build_batch([b"a"], attributes=0x20))[0] == INVALID_RECORD
    # The attributes say that the batch is compressed, but it is not.
    assert produce(connection, name, build_batch([b"a"], attributes=4))[0] != 0
    assert end(connection, name) == 0
    assert produce(connection, name, good) == (0, 0)


def test_two_batches_in_one_partition_are_refused(connection, topic):
    assert produce(connection, topic(), build_batch([b"a"]) * 2)[0] == INVALID_RECORD


@pytest.mark.parametrize(
    "config, timestamp",
    [
        ({"message.timestamp.before.max.ms": "1000"}, 1_600_000_000_000),
        ({"message.timestamp.after.max.ms": "1000"}, 4_000_000_000_000),
        ({}, 4_000_000_000_000),
    ],
)
def test_timestamps_out_of_bounds(connection, topic, config, timestamp):
    name = topic(config=config)
    assert produce(connection, name, build_batch([b"a"], timestamp=timestamp))[0] == INVALID_TIMESTAMP
    assert end(connection, name) == 0


def test_too_large(connection, topic):
    name = topic(config={"max.message.bytes": "500"})
    exact = build_batch([b"x" * (500 - len(build_batch([b""])) - 2)])
    assert len(exact) == 500
    assert produce(connection, name, exact) == (0, 0)
    assert produce(connection, name, build_batch([b"x" * 500]))[0] == MESSAGE_TOO_LARGE


def test_unknown_topics_get_an_error(connection, unique):
    assert produce(connection, unique("absent"), build_batch([b"a"]))[0] == UNKNOWN_TOPIC_OR_PARTITION


def test_error_names_the_invalid_record(connection, topic):
    name = topic(config={"cleanup.policy": "compact"})
    refused = requests.only_partition(connection.ask(*requests.produce(8, name, build_batch([b"a", b"b"]))), name)
    assert refused["ErrorCode"] == INVALID_RECORD
    assert [error["BatchIndex"] for error in refused["RecordErrors"]] == [0, 1]
    assert refused["ErrorMessage"]
