"""A voter, and with flush.messages=1 a replica, acknowledges a record only after a successful sync."""

import select

import pytest

from harness.clients.rdkafka import create_topic
from harness.disks.calls import failing_calls
from harness.waiting import until
from harness.wire import requests
from harness.wire.connection import Connection
from harness.wire.raw import build_batch, produce_v8

pytestmark = pytest.mark.root("strace attaches to the broker")
stays_online = pytest.mark.only("ottla", reason="Kafka takes a log directory offline after each error")

REQUEST_TIMED_OUT = 7
KAFKA_STORAGE_ERROR = 56
FLUSH = {"log.flush.interval.messages": "1", "ottla.acks.all.fsync": "never"}


def failing_syncs(broker, topic: str, error: str):
    """Makes each sync of the topic's only segment fail with this error. Yields a file with the failed calls."""
    [segment] = broker.directory.glob(f"*/{topic}-0/*.log")
    return failing_calls(broker, [segment], "fsync,fdatasync", error)


@pytest.mark.parametrize("acks", [1, -1])
def test_returns_storage_error_when_the_sync_fails(new_broker, tmp_path, acks):
    # A broker exits if its last log directory fails, or the one with the metadata.
    dirs = {"log.dirs": f"{tmp_path}/a,{tmp_path}/b", "metadata.log.dir": f"{tmp_path}/data"}
    broker = new_broker(FLUSH | dirs, tmp_path).start()
    topic = create_topic(broker.bootstrap, "synced")
    with Connection(broker) as connection:
        assert produce_v8(connection, topic, build_batch([b"first"]), acks=acks) == (0, 0)
        with failing_syncs(broker, topic, "EIO"):
            assert produce_v8(connection, topic, build_batch([b"second"]), acks=acks)[0] == KAFKA_STORAGE_ERROR


@stays_online
def test_refuses_a_retry_when_the_sync_still_fails(new_broker):
    broker = new_broker(FLUSH).start()
    topic = create_topic(broker.bootstrap, "synced")
    first, second = (build_batch([b"v"], producer_id=7, epoch=0, sequence=number) for number in range(2))
    with Connection(broker) as connection:
        assert produce_v8(connection, topic, first) == (0, 0)
        with failing_syncs(broker, topic, "EMFILE"):
            assert [produce_v8(connection, topic, second)[0] for _ in range(2)] == [KAFKA_STORAGE_ERROR] * 2
        assert produce_v8(connection, topic, second) == (0, 1)


@stays_online
def test_waits_for_a_follower_when_its_sync_fails(new_cluster):
    leader, follower = new_cluster("1+2", overrides=FLUSH | {"min.insync.replicas": "2"}).start().brokers
    batch = build_batch([b"v"])
    with Connection(leader) as connection:
        connection.ask(*requests.create_topic(4, "synced", [[leader.number, follower.number]]))
        until("the first record", lambda: produce_v8(connection, "synced", batch)[0] == 0)
        with failing_syncs(follower, "synced", "EMFILE") as trace:
            assert produce_v8(connection, "synced", batch, timeout_ms=1000)[0] == REQUEST_TIMED_OUT
            until("a second attempt to sync", lambda: trace.read_text().count("INJECTED") > 1)
        assert produce_v8(connection, "synced", batch) == (0, 2)


@stays_online
def test_delays_a_metadata_change_when_its_sync_lacks_descriptors(new_cluster):
    node = new_cluster("1").start().nodes[1]
    with Connection(node) as connection:
        with failing_syncs(node, "__cluster_metadata", "EMFILE") as trace:
            connection.send(requests.create_topic(4, "synced", [[node.number]]))
            until("several attempts to sync", lambda: trace.read_text().count("INJECTED") > 5)
            readable, _, _ = select.select([connection.socket], [], [], 0)
            assert not readable, "the response came before the sync"
        assert connection.response()["Topics"][0]["ErrorCode"] == 0
