"""librdkafka in transactions: outcomes over several partitions, offsets of groups, fenced producers, and a killed
broker."""

import pytest
from confluent_kafka import IsolationLevel, KafkaError, KafkaException, Producer, TopicPartition
from confluent_kafka.admin import OffsetSpec

from harness import settings
from harness.clients.rdkafka import (
    Deliveries,
    admin,
    commit,
    consumer,
    create_topic,
    produce,
    producer,
    repeated,
    until_stable,
    values,
    with_leaders,
)
from harness.nodes.view import transactions
from harness.waiting import until

PARTITIONS = 3


def transactional(bootstrap: str, name: str, **config) -> Producer:
    """Returns a producer that has fenced earlier ones with the same transactional id."""
    client = producer(bootstrap, transactional_id=name, **config)
    client.init_transactions(settings.PATIENCE)
    return client


def send(client: Producer, topic: str, *values: str) -> None:
    """Produces the values to the partitions in turn, and waits until they are written."""
    reports = Deliveries()
    for at, value in enumerate(values):
        client.produce(topic, value, partition=at % PARTITIONS, on_delivery=reports)
    reports.wait(client)


def read(bootstrap: str, topic: str, isolation: str) -> list[str]:
    """Returns all values that a consumer can read now, sorted."""
    return sorted(value for found in values(bootstrap, topic, PARTITIONS, isolation).values() for value in found)


def committed(bootstrap: str, topic: str) -> list[str]:
    """Returns the values of all committed transactions, when no transaction is open."""
    until_stable(bootstrap, topic, PARTITIONS)
    return read(bootstrap, topic, "read_committed")


def ends(bootstrap: str, topic: str) -> tuple[int, ...]:
    """Returns the end offsets of partition 0 for consumers with read_committed and with read_uncommitted."""
    asker, place = with_leaders(admin(bootstrap)), TopicPartition(topic, 0)
    levels = IsolationLevel.READ_COMMITTED, IsolationLevel.READ_UNCOMMITTED
    asked = [asker.list_offsets({place: OffsetSpec.latest()}, isolation_level=level)[place] for level in levels]
    return tuple(answer.result(settings.PATIENCE).offset for answer in asked)


def test_readers_see_committed_transactions_only(broker, topic, unique):
    name = topic(partitions=PARTITIONS)
    client = transactional(broker.bootstrap, unique("txn"))
    for outcome in ("commit", "abort", "commit again", "abort again"):
        client.begin_transaction()
        send(client, name, *(f"{outcome} {i}" for i in range(2 * PARTITIONS)))
        if outcome.startswith("commit"):
            client.commit_transaction(settings.PATIENCE)
        else:
            client.abort_transaction(settings.PATIENCE)
    expected = sorted(f"{outcome} {i}" for outcome in ("commit", "commit again") for i in range(2 * PARTITIONS))
    assert committed(broker.bootstrap, name) == expected
    assert len(read(broker.bootstrap, name, "read_uncommitted")) == 8 * PARTITIONS


def test_open_transaction_holds_later_records_back(broker, topic, unique):
    name = topic(partitions=PARTITIONS)
    first, second = (transactional(broker.bootstrap, unique("txn")) for _ in range(2))
    first.begin_transaction()
    send(first, name, "open")
    second.begin_transaction()
    send(second, name, "later", "elsewhere")
    second.commit_transaction(settings.PATIENCE)

    until("the later transaction", lambda: read(broker.bootstrap, name, "read_committed") == ["elsewhere"])
    assert ends(broker.bootstrap, name) == (0, 3)
    first.abort_transaction(settings.PATIENCE)
    assert committed(broker.bootstrap, name) == ["elsewhere", "later"]
    assert ends(broker.bootstrap, name) == (4, 4)


def test_offsets_count_when_the_transaction_commits(broker, topic, unique):
    name, group = topic(partitions=PARTITIONS), unique("group")
    commit(broker.bootstrap, group, TopicPartition(name, 0, 1))
    reader = consumer(broker.bootstrap, group, isolation_level="read_committed")
    client = transactional(broker.bootstrap, unique("txn"))

    def offsets() -> list[int]:
        places = [TopicPartition(name, p) for p in range(2)]
        return [place.offset for place in reader.committed(places, timeout=settings.PATIENCE)]

    for outcome, expected in ((client.abort_transaction, [1, -1001]), (client.commit_transaction, [5, 6])):
        client.begin_transaction()
        send(client, name, "value")
        places = [TopicPartition(name, 0, 5), TopicPartition(name, 1, 6)]
        client.send_offsets_to_transaction(places, reader.consumer_group_metadata(), settings.PATIENCE)
        with pytest.raises(KafkaException):
            # The offsets are not stable, so the client retries until the timeout.
            reader.committed(places, timeout=0.5)
        outcome(settings.PATIENCE)
        assert offsets() == expected
    reader.close()


def refusal(call) -> KafkaError:
    """Returns the error of a call that must fail."""
    with pytest.raises(KafkaException) as refused:
        call()
    return refused.value.args[0]


@pytest.mark.long
def test_fails_two_transactions_when_one_record_is_invalid(broker, topic, unique):
    """librdkafka keeps its epoch after INVALID_RECORD, but skips the sequence number of the refused record."""
    name = topic(config={"cleanup.policy": "compact"})
    client = transactional(broker.bootstrap, unique("txn"))

    def transact(key: str | None) -> int:
        client.begin_transaction()
        client.produce(name, "value", key)
        try:
            repeated(lambda: client.commit_transaction(settings.PATIENCE))
        except KafkaException as failure:
            repeated(lambda: client.abort_transaction(settings.PATIENCE))
            return failure.args[0].code()
        return 0

    codes = [transact(key) for key in ("first", None, "second", "third")]
    assert codes == [0, KafkaError.INVALID_RECORD, KafkaError.OUT_OF_ORDER_SEQUENCE_NUMBER, 0]


@pytest.mark.parametrize("method", ["send_offsets", "commit", "abort"])
def test_new_producer_fences_the_old_one(broker, topic, unique, method):
    name, transactional_id = topic(partitions=PARTITIONS), unique("txn")
    old = transactional(broker.bootstrap, transactional_id)
    old.begin_transaction()
    send(old, name, "old")
    new = transactional(broker.bootstrap, transactional_id)
    members = consumer(broker.bootstrap).consumer_group_metadata()
    error = refusal(
        {
            "send_offsets": lambda: old.send_offsets_to_transaction(
                [TopicPartition(name, 0, 1)], members, settings.PATIENCE
            ),
            "commit": lambda: old.commit_transaction(settings.PATIENCE),
            "abort": lambda: old.abort_transaction(settings.PATIENCE),
        }[method]
    )
    assert error.fatal() and error.code() in (KafkaError._FENCED, KafkaError.PRODUCER_FENCED), error
    new.begin_transaction()
    send(new, name, "new")
    new.commit_transaction(settings.PATIENCE)
    assert committed(broker.bootstrap, name) == ["new"]


def test_init_reports_wrong_and_short_timeouts(broker, unique):
    client = producer(broker.bootstrap, transactional_id=unique("txn"), transaction_timeout_ms=900_001)
    error = refusal(lambda: client.init_transactions(settings.PATIENCE))
    assert error.fatal() and error.code() == KafkaError.INVALID_TRANSACTION_TIMEOUT, error
    client = producer(broker.bootstrap, transactional_id=unique("txn"))
    error = refusal(lambda: client.init_transactions(0.0001))
    assert error.retriable() and error.code() == KafkaError._TIMED_OUT, error
    client.init_transactions(settings.PATIENCE)


def test_transaction_continues_after_refused_calls(broker, topic, unique):
    """Calls in the wrong order, and a record that the broker refuses."""
    name = topic(partitions=PARTITIONS, config={"max.message.bytes": "1000"})
    client = producer(broker.bootstrap, transactional_id=unique("txn"))
    methods = {
        "begin": client.begin_transaction,
        "commit": client.commit_transaction,
        "abort": client.abort_transaction,
    }
    assert {refusal(method).code() for method in methods.values()} == {KafkaError._STATE}
    client.init_transactions(settings.PATIENCE)
    assert refusal(client.commit_transaction).code() == KafkaError._STATE
    client.begin_transaction()
    assert refusal(client.begin_transaction).code() == KafkaError._STATE
    client.produce(name, "x" * 5000)
    error = refusal(lambda: client.commit_transaction(settings.PATIENCE))
    assert error.txn_requires_abort(), error

    def commits() -> bool:
        client.abort_transaction(settings.PATIENCE)
        client.begin_transaction()
        client.produce(name, "value")
        try:
            client.commit_transaction(settings.PATIENCE)
            return True
        except KafkaException as refused:
            # With the queue of the aborted transaction, librdkafka can also purge the next record.
            assert refused.args[0].txn_requires_abort(), refused
            return False

    until("the next transaction", commits)
    assert committed(broker.bootstrap, name) == ["value"]


def test_transactions_survive_a_killed_broker(new_broker):
    """The broker is killed while one transaction is open and another one has ended."""
    broker = new_broker().start()
    name = create_topic(broker.bootstrap, "t", PARTITIONS)
    open_one, ended = transactional(broker.bootstrap, "open"), transactional(broker.bootstrap, "ended")
    open_one.begin_transaction()
    send(open_one, name, "before", "before", "before")
    for outcome in ("abort", "commit"):
        ended.begin_transaction()
        send(ended, name, outcome, outcome, outcome)
        getattr(ended, f"{outcome}_transaction")(settings.PATIENCE)
    # During startup, Kafka 4.4.0 can forget markers that it has yet to write (KAFKA-20734).
    until("the markers", lambda: transactions(broker)["ended"] == "CompleteCommit")
    broker.kill()
    broker.start()
    assert read(broker.bootstrap, name, "read_committed") == []
    send(open_one, name, "after", "after", "after")
    open_one.commit_transaction(settings.PATIENCE)
    assert committed(broker.bootstrap, name) == sorted(["before", "after", "commit"] * PARTITIONS)


@pytest.mark.parametrize("others, stable", [(0, 4), (2, 3)])
def test_start_forgets_transaction_of_an_empty_log(new_broker, others, stable):
    """DeleteRecords removes the records of an open transaction.
    If no others follow them, the next startup forgets it."""
    broker = new_broker().start()
    name = create_topic(broker.bootstrap, "t")
    client = transactional(broker.bootstrap, "open")
    client.begin_transaction()
    for value in "abc":
        send(client, name, value)
    produce(broker.bootstrap, name, [{"value": "other"}] * others)
    asker, place = with_leaders(admin(broker.bootstrap)), TopicPartition(name, 0, 3)
    assert asker.delete_records([place])[place].result(settings.PATIENCE).low_watermark == 3
    broker.terminate()
    broker.start()
    produce(broker.bootstrap, name, [{"value": "later"}])
    assert ends(broker.bootstrap, name) == (stable, 4 + others)
