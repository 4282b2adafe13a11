"""Transactions over plain sockets: the checks before the first batch of a transaction, and late markers."""

import pytest

from harness.waiting import until
from harness.wire import markers, requests
from harness.wire.connection import Connection
from harness.wire.raw import batches, build_batch, fetch_v4, produce_v8, written
from harness.wire.transactional import INVALID_TXN_STATE, TRANSACTIONAL, Client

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
        batch = client.batch(str(number).encode())
        client.connection.send(requests.produce(8, name, batch, TransactionalId=client.name))
    for number in range(count):
        assert written(client.connection.response(), name) == (0, number)
    assert client.end(False) == 0


def test_old_markers_and_coordinators_are_refused(client, topic):
    name = topic()

    def end(epoch: int, coordinator_epoch: int, version: int) -> int:
        """Sends an abort marker, and returns the error code."""
        marker = {
            "ProducerId": client.id,
            "ProducerEpoch": epoch,
            "TransactionResult": False,
            "Topics": [{"Name": name, "PartitionIndexes": [0]}],
            "CoordinatorEpoch": coordinator_epoch,
            "TransactionVersion": version,
        }
        [result] = client.connection.ask("WriteTxnMarkers", 2, {"Markers": [marker]})["Markers"]
        assert result["ProducerId"] == client.id
        return requests.only_partition(result, name)["ErrorCode"]

    assert (client.add(name), client.produce(name, b"v")) == (0, 0)
    assert end(client.epoch, 0, version=2) == INVALID_PRODUCER_EPOCH, "the marker is of the transaction before"
    assert end(client.epoch, 7, version=0) == 0
    assert end(client.epoch, 6, version=0) == COORDINATOR_FENCED
    assert end(client.epoch, 7, version=2) == 0, "a repeated marker"
    _, stored = fetch_v4(client.connection, name, 0, 0)
    assert [batch.attributes for batch in batches(stored)] == [TRANSACTIONAL, *[TRANSACTIONAL | CONTROL] * 2]


@pytest.mark.long
@pytest.mark.only("ottla", reason="Kafka's transaction never completes")
def test_completes_when_a_partition_has_a_newer_epoch(broker, client, topic):
    fenced, other = topic(), topic()
    for name in (fenced, other):
        client.sequence = 0
        assert (client.add(name), client.produce(name, b"v")) == (0, 0)
    [result] = client.connection.ask(*markers.marker(fenced, client.id, False, client.epoch + 5))["Markers"]
    assert requests.only_partition(result, fenced)["ErrorCode"] == 0
    assert client.end(False) == 0
    # The coordinator refuses the next producer until the transaction is complete.
    Client(broker, client.name).connection.close()
    for name in (fenced, other):
        _, stored = fetch_v4(client.connection, name, 0, 0)
        assert [batch.attributes for batch in batches(stored)] == [TRANSACTIONAL, TRANSACTIONAL | CONTROL]


def test_fetch_lists_aborted_transactions_of_its_records(client, topic):
    """A small Fetch would otherwise list all aborted transactions of the partition."""
    name = topic(config={"index.interval.bytes": "1"})
    count = 20
    for _ in range(count):
        assert (client.add(name), client.produce(name, b"v" * 500), client.end(False)) == (0, 0, 0)

    def aborted(max_bytes: int) -> list[int] | None:
        """Returns the first offsets of the listed transactions, or None while the last one is open."""
        answer = client.connection.ask(*requests.fetch(4, name, limit=max_bytes, IsolationLevel=1))
        found = requests.only_partition(answer, name)
        assert found["ErrorCode"] == 0
        listed = [transaction["FirstOffset"] for transaction in found["AbortedTransactions"] or []]
        return listed if found["HighWatermark"] == found["LastStableOffset"] == 2 * count else None

    assert until("the end of the last transaction", lambda: aborted(1 << 20)) == list(range(0, 2 * count, 2))
    assert aborted(100) == [0]


@pytest.mark.parametrize("offset, limit, aborted", [(0, 10, None), (0, 0, []), (1, 10, [])])
def test_aborts_are_null_only_when_batch_exceeds_limit(broker, topic, offset, limit, aborted):
    """Only the first partition with records may exceed its limit. A limit of 0 and the log end give an empty list."""
    names = topic(), topic()
    with Connection(broker) as connection:
        for name in names:
            assert produce_v8(connection, name, build_batch([b"v"]))[0] == 0
        wanted = [{"FetchOffset": 0, "PartitionMaxBytes": 10}, {"FetchOffset": offset, "PartitionMaxBytes": limit}]
        topics = [{"Topic": name, "Partitions": [partition]} for name, partition in zip(names, wanted)]
        answer = connection.ask(*requests.fetch(4, names[0], IsolationLevel=1, Topics=topics))
    found = [response["Partitions"][0] for response in answer["Responses"]]
    seen = [(one["ErrorCode"], bool(one["Records"]), one["AbortedTransactions"]) for one in found]
    assert seen == [(0, True, []), (0, False, aborted)]
