"""A Fetch with a backlog does not wait for MinBytes, and the idle partitions of a session are not read."""

import pytest

from harness.checks import metrics
from harness.clients.rdkafka import create_topic
from harness.ports import free_port
from harness.waiting import until
from harness.wire import requests
from harness.wire.connection import Connection, Request
from harness.wire.raw import batches, build_batch, produce_v8
from harness.wire.share import acquired

MIB = 1 << 20
#: A request that waits this long fails its test, because the connection has a timeout.
HOUR_MS = 3_600_000
SMALL = build_batch([b"x" * 100])


@pytest.fixture
def connection(broker):
    with Connection(broker) as opened:
        yield opened


def fill(connection: Connection, topic: str, batch: bytes, count: int) -> None:
    """Appends a batch to partition 0, once in each of `count` requests."""
    connection.send(*[requests.produce(8, topic, batch, Acks=0)] * (count - 1))
    assert produce_v8(connection, topic, batch) == (0, count - 1)


def offsets(connection: Connection, topic: str, offset: int, **more) -> list[int]:
    """Returns the batches of a Fetch that must not wait."""
    response = connection.ask(*requests.fetch(11, topic, offset, MaxWaitMs=HOUR_MS, **more))
    return [batch.base_offset for batch in batches(requests.only_partition(response, topic)["Records"])]


def test_returns_many_small_batches_at_once(connection, topic):
    name = topic()
    fill(connection, name, SMALL, 700)
    assert offsets(connection, name, 0, MinBytes=600 * len(SMALL)) == list(range(700))


def test_does_not_wait_at_the_end_of_a_segment(new_broker):
    broker = new_broker({"ottla.tail.cache.bytes": "0"}).start()
    name = create_topic(broker.bootstrap, "rolled", 1, {"segment.bytes": str(MIB)})
    with Connection(broker) as connection:
        fill(connection, name, build_batch([b"x" * 400_000]), 4)
        assert offsets(connection, name, 1, MinBytes=MIB, limit=2 * MIB) == [1]


def test_does_not_wait_when_the_response_is_full(connection, topic):
    name = topic()
    fill(connection, name, build_batch([b"x" * 600]), 3)
    assert offsets(connection, name, 0, MinBytes=1000, limit=1000) == [0]


@pytest.mark.only("ottla", reason="Kafka waits, although the response cannot grow")
def test_does_not_wait_when_a_partition_is_full(connection, topic):
    name = topic()
    fill(connection, name, SMALL, 20)
    limits = {"limit": 2 * len(SMALL), "MinBytes": 10 * len(SMALL), "MaxBytes": MIB}
    assert offsets(connection, name, 0, **limits) == [0, 1]


def test_share_fetch_does_not_wait_behind_small_batches(connection, shares, jobs, session):
    fill(connection, jobs, SMALL, 400)
    session.take(MaxRecords=1, BatchSize=1)
    assert len(acquired(session.fetch(MinBytes=300 * len(SMALL), MaxWaitMs=HOUR_MS))) > 300


class Consumer:
    """A fetch session."""

    def __init__(self, connection: Connection, topic: str, partitions: int):
        self.connection, self.topic, self.id, self.epoch = connection, topic, 0, 0
        self.id = connection.ask(*self.request(dict.fromkeys(range(partitions), 0)))["SessionId"]

    def request(self, moved: dict[int, int], wait_ms: int = 0) -> Request:
        """Returns the next request. `moved` has the new offsets by partition."""
        wanted = [{"Partition": index, "FetchOffset": at, "PartitionMaxBytes": MIB} for index, at in moved.items()]
        body = {"MinBytes": 1, "MaxBytes": MIB, "MaxWaitMs": wait_ms, "SessionId": self.id, "SessionEpoch": self.epoch}
        self.epoch += 1
        return Request("Fetch", 11, body | {"Topics": [{"Topic": self.topic, "Partitions": wanted}]})


@pytest.mark.only("ottla", reason="Kafka reads all partitions of a session in each request")
@pytest.mark.parametrize("partitions", [50, pytest.param(10_000, marks=pytest.mark.long)])
def test_reads_no_idle_partition_of_a_session(new_broker, partitions):
    broker = new_broker({"ottla.http.address": f"127.0.0.1:{free_port()}"}).start()
    name = create_topic(broker.bootstrap, "wide", partitions)
    reads = lambda: metrics.of(broker)[
        metrics.sample("kafka_server_brokertopicmetrics_totalfetchrequests_total", topic=name)
    ]
    with Connection(broker) as connection, Connection(broker) as producer:
        consumer = Consumer(connection, name, partitions)
        connection.ask(*consumer.request({}))
        before = reads()
        for offset in range(20):
            connection.send(consumer.request({7: offset}, HOUR_MS))
            assert produce_v8(producer, name, SMALL, 7) == (0, offset)
            assert len(requests.only_partition(connection.response(), name, 7)["Records"]) == len(SMALL)
        assert reads() - before == 20


@pytest.mark.only("ottla", reason="Kafka limits only the number of sessions")
def test_refuses_sessions_beyond_the_memory_budget(new_broker):
    broker = new_broker({"ottla.memory.bytes": str(64 * MIB), "ottla.http.address": f"127.0.0.1:{free_port()}"}).start()
    memory = lambda kind: metrics.of(broker)[metrics.sample(f"ottla_memory_{kind}_bytes", pool="fetch_sessions")]
    name = create_topic(broker.bootstrap, "narrow")
    with Connection(broker, client_id="greedy") as connection:
        # Unknown partitions take as much memory as others.
        consumers = [Consumer(connection, name, 2000) for _ in range(3)]
        assert [consumer.id != 0 for consumer in consumers] == [True, True, False]
        assert memory("limit") / 2 < memory("used") <= memory("limit")
        until(
            "the warning", lambda: 'Client "greedy" of User:ANONYMOUS at 127.0.0.1 gets no fetch session' in broker.log
        )
        for consumer in consumers[:2]:
            connection.ask("Fetch", 11, {"SessionId": consumer.id, "SessionEpoch": -1})
        assert memory("used") == 0
