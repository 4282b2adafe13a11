"""A coordinator that does not hear from its follower may have been replaced, so it must not return stable offsets.
Consumers must still start at their committed offsets once a coordinator can respond."""

import logging
import threading
from logging.handlers import BufferingHandler

import pytest
from confluent_kafka import Consumer, TopicPartition

from harness import settings
from harness.clients.member import CLIENTS
from harness.clients.rdkafka import commit, produce
from harness.nodes import view
from harness.topics import make_topic, reassign
from harness.waiting import until
from harness.wire import requests
from harness.wire.connection import Connection
from harness.wire.relay import Relay

COORDINATOR_LOAD_IN_PROGRESS, NEVER = 14, "600000"
OVERRIDES = {
    "offsets.topic.num.partitions": "1",
    "offsets.topic.replication.factor": "2",
    "offsets.commit.timeout.ms": "1000",
    "broker.session.timeout.ms": NEVER,
    "replica.lag.time.max.ms": NEVER,
}
OFFSETS = "__consumer_offsets"
#: The first bytes of an OffsetFetch request.
OFFSET_FETCH = b"\0\x09"
#: Lines of librdkafka's log.
SENT, RECEIVED = "Sent OffsetFetchRequest", "Received OffsetFetchResponse"
#: The records of both partitions of `t`. The group `g` has read the first one of each.
VALUES = ["read", "unread"]


def fetch(node, stable: bool) -> tuple[int, list[int]]:
    """Returns the error and the offsets of the group."""
    with Connection(node) as connection:
        answer = connection.ask("OffsetFetch", 7, {"GroupId": "g", "Topics": None, "RequireStable": int(stable)})
    return answer["ErrorCode"], [one["CommittedOffset"] for topic in answer["Topics"] for one in topic["Partitions"]]


def start(cluster):
    """Starts a cluster. Returns the coordinator of `g` and its follower. Only the coordinator has replicas of `t`."""
    cluster.start()
    make_topic(cluster, "t", 2, 1)
    produce(cluster.bootstrap, "t", [{"value": value, "partition": at} for at in (0, 1) for value in VALUES])
    commit(cluster.bootstrap, "g", TopicPartition("t", 0, 1), TopicPartition("t", 1, 1))
    view.until_whole(cluster, OFFSETS, 1)
    coordinator = cluster.nodes[view.coordinator(cluster, "g")]
    reassign(cluster, "t", {at: [coordinator.number] for at in (0, 1)})
    until(
        "`t` to move",
        lambda: {one.replicas for one in view.partitions(cluster, "t").values()} == {(coordinator.number,)},
    )
    until("the stable offsets", lambda: fetch(coordinator, stable=True) == (0, [1, 1]))
    return coordinator, next(node for node in cluster.brokers if node is not coordinator)


class DefaultConsumer:
    """A librdkafka consumer that knows the coordinator. It has default settings, a log, and `isolation`."""

    def __init__(self, coordinator, isolation: str = "read_committed"):
        self.log, self.records = BufferingHandler(100_000), []
        logger = logging.Logger("librdkafka")
        logger.addHandler(self.log)
        config = {"bootstrap.servers": coordinator.bootstrap, "group.id": "g", "debug": "protocol", "logger": logger}
        self.client = Consumer(config | {"isolation.level": isolation})
        self.client.committed([TopicPartition("t", 0)], settings.PATIENCE)

    def count(self, text: str) -> int:
        """Polls, and returns the number of log lines with this text."""
        message = self.client.poll(0.02)
        if message is not None and not message.error():
            self.records.append((message.partition(), message.value().decode()))
        return sum(text in line.getMessage() for line in self.log.buffer)

    def assign(self, partition: int, until_logged: str) -> None:
        """Adds a partition, and waits for one more log line with this text."""
        before = self.count(until_logged)
        self.client.incremental_assign([TopicPartition("t", partition)])
        until(until_logged, lambda: self.count(until_logged) > before)

    def check(self, *partitions: int) -> None:
        """Waits until the consumer has read the unread record of each partition, and nothing else."""
        until("the unread records", lambda: self.count("") and len(self.records) >= len(partitions))
        assert sorted(self.records) == [(partition, "unread") for partition in partitions]
        self.client.close()


@pytest.mark.only("ottla", reason="Kafka's coordinator does not confirm its leadership")
def test_refuses_stable_offsets_when_follower_is_silent(new_cluster):
    coordinator, follower = start(new_cluster("1+2", overrides=OVERRIDES))
    follower.pause()
    assert fetch(coordinator, stable=False) == (0, [1, 1])
    assert fetch(coordinator, stable=True) == (COORDINATOR_LOAD_IN_PROGRESS, [])
    follower.resume()
    until("the stable offsets", lambda: fetch(coordinator, stable=True) == (0, [1, 1]))


def test_consumer_starts_when_a_follower_has_paused(new_cluster):
    coordinator, follower = start(new_cluster("1+2", overrides=OVERRIDES))
    consumer = DefaultConsumer(coordinator)
    follower.pause()
    consumer.assign(0, until_logged=RECEIVED)
    follower.resume()
    consumer.check(0)


def test_read_uncommitted_starts_when_a_commit_is_late(new_cluster):
    coordinator, follower = start(new_cluster("1+2", overrides=OVERRIDES))
    consumer = DefaultConsumer(coordinator, "read_uncommitted")
    follower.pause()
    with Connection(coordinator) as connection:
        connection.ask(*requests.offset_commit(7, "other", "t", 1))
    consumer.assign(0, until_logged=RECEIVED)
    follower.resume()
    consumer.check(0)


@pytest.mark.long
def test_consumer_skips_nothing_when_its_assignment_grows(new_cluster):
    """librdkafka does not retry a request that belongs to an outdated assignment, and could start at the end of the log
    instead."""
    coordinator, follower = start(new_cluster("1+2", overrides=OVERRIDES))
    consumer = DefaultConsumer(coordinator)
    follower.pause()
    consumer.assign(0, until_logged=SENT)
    answered = consumer.count(RECEIVED)
    consumer.client.incremental_assign([TopicPartition("t", 1)])
    until("another response", lambda: consumer.count(RECEIVED) > answered)
    follower.resume()
    consumer.check(0, 1)


@pytest.mark.long
def test_consumer_starts_when_the_coordinator_moves_meanwhile(new_cluster):
    """The controller hands the group to the paused follower, while the consumer waits for its offsets."""
    coordinator, follower = start(new_cluster("1+2", overrides=OVERRIDES))
    consumer = DefaultConsumer(coordinator)
    cluster = coordinator.cluster
    reassign(cluster, OFFSETS, {0: [follower.number, coordinator.number]})
    until("the new order", lambda: view.partitions_by(coordinator, OFFSETS)[0].replicas[0] == follower.number)
    follower.pause()
    consumer.assign(0, until_logged=SENT)
    with Connection(coordinator) as connection:
        connection.ask("ElectLeaders", 1, {"TopicPartitions": [{"Topic": OFFSETS, "Partitions": [0]}]})
    until("the new leader", lambda: view.partitions_by(coordinator, OFFSETS)[0].leader == follower.number)
    follower.resume()
    consumer.check(0)


@pytest.mark.long
@pytest.mark.parametrize("client", CLIENTS)
def test_member_starts_when_a_follower_pauses_after_the_join(new_cluster, new_member, request, client):
    """A relay pauses the follower from the member's first OffsetFetch until the response to it."""
    cluster = new_cluster("1+2", overrides=OVERRIDES)
    relays = {node: Relay().to(node) for node in cluster.brokers}
    for node, relay in relays.items():
        request.addfinalizer(relay.close)
        node.overrides["advertised.listeners"] = f"PLAINTEXT://127.0.0.1:{relay.port}"
        node.configure()
    coordinator, follower = start(cluster)
    asking: list[threading.Thread] = []

    def pause(frame: bytes) -> None:
        if frame.startswith(OFFSET_FETCH) and not asking:
            asking.append(threading.current_thread())
            follower.pause()

    def resume(response: bytes) -> bytes:
        if threading.current_thread() in asking:
            follower.resume()
        return response

    relays[coordinator].inspect, relays[coordinator].change = pause, resume
    member = new_member(cluster.bootstrap, "g", "t", client)
    until("the unread records", lambda: len(member.seen()) >= 2)
    assert asking and member.seen() == ["unread"] * 2
