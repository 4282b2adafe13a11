"""kafka-python, a client in pure Python with its own implementation of the protocol."""

import threading

import pytest
from kafka import KafkaAdminClient, KafkaConsumer, KafkaProducer, TopicPartition
from kafka.admin import NewPartitions, NewTopic
from kafka.protocol.api_header import ResponseClassRegistry
from kafka.structs import OffsetAndMetadata

from harness import settings
from harness.waiting import until

#: A rebalance must begin and end within one poll, because kafka-python 3.0.13 has a bug. It affects a leader that
#: rejoins after a metadata update, which happens because the first assignment is made without metadata. If a poll ends
#: between JoinGroup and SyncGroup, that leader loses its new assignment. `_perform_assignment`
#: (coordinator/consumer.py) sets `need_rejoin` to false, and no later poll waits for `_join_task` (coordinator/base.py)
#: or uses its result. The member then neither owns partitions nor sends heartbeats. The broker is not the cause: it
#: responds to every request. But the bug is more likely if SyncGroup takes longer.
POLL_MS = 1000


@pytest.fixture(autouse=True, scope="module")
def create_response_classes():
    """Creates the classes of all responses in advance, because kafka-python 3.0.13 has a race.

    It creates the class of a response's version at its first use. If threads of two clients do this at the same
    time, the class that is registered, by a weak reference, is not the one that is kept (protocol/api_message.py,
    `__getitem__`). The registration happens because protocol/data_container.py does not pass `init` on. All later
    responses of that kind then fail with a ReferenceError.
    """
    for response in list(ResponseClassRegistry._response_class_registry.values()):
        for version in range(response.max_version + 1):
            assert response[version] is response[version]


def consumer(broker, *topics: str, **config) -> KafkaConsumer:
    base = {"auto_offset_reset": "earliest", "enable_auto_commit": False, "fetch_max_wait_ms": 100}
    return KafkaConsumer(*topics, bootstrap_servers=broker.bootstrap, **(base | config))


def read(client: KafkaConsumer, count: int) -> list:
    found = []

    def enough() -> bool:
        for records in client.poll(timeout_ms=POLL_MS).values():
            found.extend(records)
        return len(found) >= count

    until(f"{count} records", enough)
    return found


@pytest.mark.parametrize("codec", [None, "gzip", "snappy", "lz4", "zstd"])
def test_produce_and_consume(broker, topic, codec):
    name = topic(partitions=2)
    producer = KafkaProducer(bootstrap_servers=broker.bootstrap, compression_type=codec, acks="all", linger_ms=5)
    headers = [("h", b"1"), ("h", b"2"), ("n", b"")]
    sent = [
        producer.send(name, key=b"k%d" % (i % 5), value=b"v%d" % i, headers=headers, timestamp_ms=1_650_000_000_000 + i)
        for i in range(500)
    ]
    places = {(m.partition, m.offset): b"v%d" % i for i, m in enumerate(f.get(settings.PATIENCE) for f in sent)}
    producer.close()
    client = consumer(broker, name)
    got = read(client, 500)
    client.close()
    assert {(m.partition, m.offset): m.value for m in got} == places and len(got) == 500
    assert all([tuple(h) for h in m.headers] == headers for m in got)
    assert all(m.timestamp == 1_650_000_000_000 + int(m.value[1:]) for m in got)


def test_idempotent_producer(broker, topic):
    name = topic()
    producer = KafkaProducer(bootstrap_servers=broker.bootstrap, enable_idempotence=True)
    assert [producer.send(name, value=b"%d" % i).get(settings.PATIENCE).offset for i in range(20)] == list(range(20))
    producer.close()


def test_transactions(broker, topic, unique):
    name, group = topic(), unique("group")
    place = TopicPartition(name, 0)
    producer = KafkaProducer(bootstrap_servers=broker.bootstrap, transactional_id=unique("txn"))
    producer.init_transactions()
    for offset, outcome in enumerate(["commit", "abort", "commit", "abort"], 1):
        producer.begin_transaction()
        producer.send(name, value=b"%s %d" % (outcome.encode(), offset)).get(settings.PATIENCE)
        producer.send_offsets_to_transaction({place: OffsetAndMetadata(offset, "", -1)}, group)
        getattr(producer, f"{outcome}_transaction")()
    producer.close()
    client = consumer(broker, name, isolation_level="read_committed")
    assert [m.value for m in read(client, 2)] == [b"commit 1", b"commit 3"]
    client.close()
    client = consumer(broker, group_id=group)
    assert client.committed(place) == 3
    client.close()


def test_group(broker, topic, unique):
    """Two members share four partitions. When one leaves, the other continues at its offsets."""
    name, group = topic(partitions=4), unique("group")
    config = {"group_id": group, "heartbeat_interval_ms": 300, "session_timeout_ms": 10_000}
    members = [consumer(broker, name, **config) for _ in range(2)]
    got: list[list[bytes]] = [[], []]
    ends = [threading.Event(), threading.Event()]

    def run(i: int) -> None:
        while not ends[i].is_set():
            for records in members[i].poll(timeout_ms=POLL_MS).values():
                got[i].extend(m.value for m in records)
                members[i].commit()
        members[i].close()

    threads = [threading.Thread(target=run, args=(i,), daemon=True) for i in range(2)]
    for thread in threads:
        thread.start()
    try:
        until("two shares of two", lambda: [len(m.assignment()) for m in members] == [2, 2])
        assert not members[0].assignment() & members[1].assignment()
        producer = KafkaProducer(bootstrap_servers=broker.bootstrap)
        for i in range(40):
            producer.send(name, value=b"%d" % i, partition=i % 4)
        producer.flush()
        until("all records", lambda: len(got[0] + got[1]) >= 40)
        assert sorted(map(int, got[0] + got[1])) == list(range(40)) and len(got[0]) == len(got[1]) == 20
        ends[1].set()
        threads[1].join(settings.PATIENCE)
        until("all partitions", lambda: len(members[0].assignment()) == 4)
        for i in range(40, 44):
            producer.send(name, value=b"%d" % i, partition=i % 4)
        producer.close()
        until("the rest", lambda: {40, 41, 42, 43} <= set(map(int, got[0])))
        assert len(got[0]) == 24, "committed records were read again"
    finally:
        for end, thread in zip(ends, threads):
            end.set()
            thread.join(settings.PATIENCE)


def test_commit_and_resume(broker, topic, unique):
    name, group = topic(), unique("group")
    place = TopicPartition(name, 0)
    producer = KafkaProducer(bootstrap_servers=broker.bootstrap)
    for i in range(10):
        producer.send(name, value=b"%d" % i)
    producer.close()
    client = consumer(broker, name, group_id=group)
    read(client, 10)
    client.commit({place: OffsetAndMetadata(4, "four", -1)})
    client.close()
    client = consumer(broker, name, group_id=group)
    assert [m.value for m in read(client, 6)] == [b"%d" % i for i in range(4, 10)]
    assert client.committed(place) == 4
    assert client.end_offsets([place]) == {place: 10}
    client.close()


def test_offsets_for_times(broker, topic):
    name = topic()
    place = TopicPartition(name, 0)
    producer = KafkaProducer(bootstrap_servers=broker.bootstrap, linger_ms=100)
    for i in range(5):
        producer.send(name, value=b"x", timestamp_ms=1_650_000_000_000 + 10 * i)
    producer.close()
    client = consumer(broker)
    assert client.offsets_for_times({place: 1_650_000_000_011})[place].offset == 2
    client.close()


def test_admin(broker, unique):
    name = unique("admin")
    admin = KafkaAdminClient(bootstrap_servers=broker.bootstrap)
    admin.create_topics([NewTopic(name=name, num_partitions=2, replication_factor=1)])
    until("the topic", lambda: name in admin.list_topics())
    admin.create_partitions({name: NewPartitions(total_count=3)})
    until("three partitions", lambda: len(admin.describe_topics([name])[0]["partitions"]) == 3)
    admin.delete_topics([name])
    until("the topic to be gone", lambda: name not in admin.list_topics())
    admin.close()
