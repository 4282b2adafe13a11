"""A small request can refer to a lot of state. Many such requests together must still need little memory."""

import select
from contextlib import ExitStack

import pytest

from harness.clients.rdkafka import create_topic
from harness.costs.measure import memory
from harness.waiting import until
from harness.wire import requests
from harness.wire.connection import Connection, Request

pytestmark = pytest.mark.only("ottla", reason="Kafka has none of these limits")

MIB = 1 << 20
SESSION_NOT_FOUND = 70


def fetch(topic: str, partitions: range, session: int = 0, epoch: int = 0, wait_ms: int = 0) -> Request:
    """Adds partitions to a session, or begins one."""
    topics = [{"Topic": topic, "Partitions": [{"Partition": one, "PartitionMaxBytes": MIB} for one in partitions]}]
    limits = {"MinBytes": 1, "MaxBytes": MIB, "MaxWaitMs": wait_ms}
    return Request("Fetch", 11, limits | {"SessionId": session, "SessionEpoch": epoch, "Topics": topics})


def test_ends_a_session_when_many_partitions_are_unknown(broker):
    with Connection(broker) as client:
        assert client.ask(*fetch("absent", range(4097)))["SessionId"] == 0
        session = client.ask(*fetch("absent", range(4096)))["SessionId"]
        assert client.ask(*fetch("absent", range(4096, 4097), session, 1))["ErrorCode"] == 0
        assert client.ask(*fetch("absent", range(0), session, 2))["ErrorCode"] == SESSION_NOT_FOUND


@pytest.mark.long
def test_bounds_memory_when_fetches_of_a_session_wait(new_broker):
    broker, partitions = new_broker().start(), 1000
    topic = create_topic(broker.bootstrap, "wide", partitions)
    before = memory(broker)["VmRSS"]
    with ExitStack() as connections:
        for _ in range(30):
            client = connections.enter_context(Connection(broker))
            session = client.ask(*fetch(topic, range(partitions)))["SessionId"]
            client.send(*(fetch(topic, range(0), session, epoch, 600_000) for epoch in range(1, 61)))
        # One copy of the session for each request would take 200 MB.
        assert memory(broker)["VmHWM"] - before < 50 * MIB


@pytest.mark.long
def test_bounds_memory_when_large_offsets_stay_unread(new_broker):
    sizes = {"queued.max.request.bytes": 8 * MIB, "socket.request.max.bytes": MIB, "socket.send.buffer.bytes": 65536}
    broker, partitions = new_broker(sizes | {"offsets.topic.num.partitions": 1}).start(), range(240)
    topic = create_topic(broker.bootstrap, "wide", len(partitions))
    with ExitStack() as connections:
        client = connections.enter_context(Connection(broker))
        client.ask("FindCoordinator", 3, {"Key": "group"})
        for partition in partitions:
            commit = requests.offset_commit(8, "group", topic, 1, partition, "m" * 4000)
            until("the commit", lambda: client.ask(*commit)["Topics"][0]["Partitions"][0]["ErrorCode"] == 0)
        topics = [{"Name": topic, "PartitionIndexes": list(partitions)}]
        before, waiting, count = memory(broker)["VmRSS"], select.poll(), 300
        for _ in range(count):
            silent = connections.enter_context(Connection(broker))
            silent.send(Request("OffsetFetch", 7, {"GroupId": "group", "Topics": topics}))
            waiting.register(silent.socket, select.POLLIN)
        until("a response or the end for each client", lambda: len(waiting.poll(0)) == count)
        # All responses together have 290 MB.
        assert memory(broker)["VmHWM"] - before < 80 * MIB
