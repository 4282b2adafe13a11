"""The console clients as separate processes: closed pipes, signals, restarts of the broker, unreadable input."""

import os
import signal
import subprocess

import pytest
from confluent_kafka import TopicPartition

from harness import settings
from harness.checks.commands import start
from harness.clients import rdkafka
from harness.waiting import until
from harness.wire import idle_members, requests
from harness.wire.connection import Connection

pytestmark = pytest.mark.xdist_group("tools")

REBALANCE_IN_PROGRESS = 27


def committed(broker, group: str, topic: str, partition: int = 0) -> int:
    client = rdkafka.consumer(broker.bootstrap, group)
    wanted = [TopicPartition(topic, partition)]
    [place] = rdkafka.once_coordinated(lambda: client.committed(wanted, timeout=settings.PATIENCE))
    client.close()
    return place.offset


def test_consumer_commits_only_what_was_read(broker, topic, unique):
    name, group = topic(), unique("group")
    rdkafka.produce(broker.bootstrap, name, [{"value": "x" * 1000} for _ in range(2000)])
    consumer = start(
        "kafka-console-consumer",
        broker.bootstrap,
        "--topic",
        name,
        "--group",
        group,
        "--from-beginning",
        stdout=subprocess.PIPE,
    )
    try:
        assert consumer.stdout.readline() == "x" * 1000 + "\n"
        consumer.stdout.close()
        assert consumer.wait(settings.PATIENCE) == 0
    finally:
        consumer.kill()
    # The pipe holds 64 KiB, and this process has read a little more.
    assert committed(broker, group, name) < 200


class Leader:
    """The leader of a group. It decides when the other member gets its partitions."""

    def __init__(self, broker, group: str, topic: str):
        self.connection, self.group, self.topic = Connection(broker), group, topic
        self.joined = {"MemberId": ""}

    def join(self) -> list[str]:
        """Waits until all members have joined. Returns their ids."""
        subscription, own = requests.subscription(self.topic), self.joined["MemberId"]
        answer = self.connection.ask(*requests.join_group(3, self.group, subscription, 300_000, MemberId=own))
        if answer["ErrorCode"]:
            return []
        self.joined = answer
        return [member["MemberId"] for member in answer["Members"]]

    def assign(self, member: str) -> None:
        """Gives partition 0 to a member."""
        request = requests.sync_group(1, self.group, self.joined, {member: requests.assignment(self.topic, [0])})
        answer = self.connection.ask(*request)
        assert (answer["ThrottleTimeMs"], answer["ErrorCode"]) == (0, 0)

    def must_join(self) -> bool:
        body = {"GroupId": self.group, "GenerationId": self.joined["GenerationId"], "MemberId": self.joined["MemberId"]}
        return self.connection.ask("Heartbeat", 1, body)["ErrorCode"] == REBALANCE_IN_PROGRESS


@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGTERM])
def test_consumer_ends_by_signal_while_it_joins_again(broker, topic, unique, number):
    name, group = topic(), unique("group")
    rdkafka.produce(broker.bootstrap, name, [{"value": "one"}])
    rdkafka.commit(broker.bootstrap, group, TopicPartition(name, 0, 0))
    leader = Leader(broker, group, name)
    [own] = until("the leader to join", leader.join)
    leader.assign(own)
    consumer = start(
        "kafka-console-consumer", broker.bootstrap, "--topic", name, "--group", group, stdout=subprocess.PIPE
    )
    try:
        until("the consumer to join", leader.must_join)
        [other] = [member for member in leader.join() if member != own]
        leader.assign(other)
        assert consumer.stdout.readline() == "one\n"
        # The consumer joins again, and then waits for partitions.
        assert other in leader.join()
        consumer.send_signal(number)
        assert consumer.wait(settings.PATIENCE) == 128 + number
    finally:
        consumer.kill()


def test_consumer_goes_on_after_a_restart_of_the_broker(new_broker, unique):
    broker, group = new_broker().start(), unique("group")
    name = rdkafka.create_topic(broker.bootstrap, unique("topic"))
    rdkafka.produce(broker.bootstrap, name, [{"value": "before"}])
    consumer = start(
        "kafka-console-consumer",
        broker.bootstrap,
        "--topic",
        name,
        "--group",
        group,
        "--from-beginning",
        stdout=subprocess.PIPE,
    )
    try:
        assert consumer.stdout.readline() == "before\n"
        broker.terminate()
        broker.start()
        rdkafka.produce(broker.bootstrap, name, [{"value": "after"}])
        # If the consumer had not committed, it reads the first record again.
        assert "after\n" in iter(consumer.stdout.readline, "")
    finally:
        consumer.kill()


def new_consumer(broker, group: str, topic: str, *properties: str) -> subprocess.Popen:
    """Starts a console consumer with the consumer protocol."""
    given = [word for one in ("group.protocol=consumer", *properties) for word in ("--command-property", one)]
    arguments = ["--topic", topic, "--group", group, "--from-beginning", *given]
    return start("kafka-console-consumer", broker.bootstrap, *arguments, stdout=subprocess.PIPE)


def members(broker, group: str) -> list[dict]:
    with Connection(broker) as connection:
        return connection.ask("ConsumerGroupDescribe", 0, {"GroupIds": [group]})["Groups"][0]["Members"]


def test_consumer_commits_before_it_gives_a_partition_up(broker, topic, unique):
    name, group = topic(partitions=2), unique("group")
    rdkafka.produce(broker.bootstrap, name, [{"value": "old", "partition": partition} for partition in (0, 1)])
    consumer = new_consumer(broker, group, name, "auto.commit.interval.ms=3600000")
    try:
        assert [consumer.stdout.readline() for _ in range(2)] == ["old\n"] * 2
        other = idle_members.consumer(broker, group, "other", [name])
        idle_members.settle([other], 1)
        [moved] = other.owned["TopicPartitions"][0]["Partitions"]
        assert committed(broker, group, name, moved) == 1
        for partition, value in [(moved, "moved"), (1 - moved, "kept")]:
            rdkafka.produce(broker.bootstrap, name, [{"value": value, "partition": partition}])
        assert consumer.stdout.readline() == "kept\n"
        other.leave()
        assert consumer.stdout.readline() == "moved\n"
        consumer.terminate()
        assert consumer.wait(settings.PATIENCE) == 128 + signal.SIGTERM
    finally:
        consumer.kill()
    assert [committed(broker, group, name, partition) for partition in (0, 1)] == [2, 2]
    assert members(broker, group) == []


def test_consumer_joins_again_when_it_was_removed(broker, topic, unique):
    name, group = topic(), unique("group")
    rdkafka.produce(broker.bootstrap, name, [{"value": "one"}])
    consumer = new_consumer(broker, group, name, "enable.auto.commit=false")
    try:
        assert consumer.stdout.readline() == "one\n"
        [member] = members(broker, group)
        leave = {"GroupId": group, "MemberId": member["MemberId"], "MemberEpoch": -1}
        with Connection(broker) as connection:
            assert connection.ask("ConsumerGroupHeartbeat", 1, leave)["ErrorCode"] == 0
        # The consumer has lost its partition and its position.
        assert consumer.stdout.readline() == "one\n"
        assert [again["MemberId"] for again in members(broker, group)] == [member["MemberId"]]
    finally:
        consumer.kill()


def test_static_consumer_keeps_its_place_when_it_ends(broker, topic, unique):
    name, group = topic(), unique("group")
    for value in ("one", "two"):
        rdkafka.produce(broker.bootstrap, name, [{"value": value}])
        consumer = new_consumer(broker, group, name, "group.instance.id=static")
        try:
            assert consumer.stdout.readline() == f"{value}\n"
            consumer.terminate()
            consumer.wait(settings.PATIENCE)
        finally:
            consumer.kill()
        [member] = members(broker, group)
        assert (member["InstanceId"], member["MemberEpoch"]) == ("static", -2)


def test_producer_fails_when_it_cannot_read_its_input(broker, topic, tmp_path):
    directory = os.open(tmp_path, os.O_RDONLY)
    producer = start(
        "kafka-console-producer", broker.bootstrap, "--topic", topic(), stdin=directory, stderr=subprocess.PIPE
    )
    os.close(directory)
    _, errors = producer.communicate(timeout=settings.PATIENCE)
    assert producer.returncode == 1
    assert "java.io.IOException: Is a directory" in errors
