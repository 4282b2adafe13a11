"""New topics are usable (docs/adr/0007): at once on the broker that created them, and on others as soon as they know
them."""

import pytest

from harness import settings
from harness.checks.lag import Lag
from harness.nodes import view
from harness.waiting import until
from harness.wire import requests
from harness.wire.connection import Connection
from harness.wire.raw import build_batch, produce_v8

UNKNOWN_TOPIC_OR_PARTITION, LEADER_NOT_AVAILABLE, NOT_LEADER_OR_FOLLOWER = 3, 5, 6
ROUNDS = 10


def create(on: Connection, name: str, replicas: list[list[int]]) -> int:
    """Creates a topic with the given replicas and returns the error code."""
    answer = on.ask(*requests.create_topic(4, name, replicas))
    [topic] = answer["Topics"]
    assert (answer["ThrottleTimeMs"], topic["Name"]) == (0, name)
    return topic["ErrorCode"]


def test_new_topic_accepts_records(new_cluster):
    """One broker that is not the controller creates a topic with partitions on every broker."""
    cluster = new_cluster("1+2", overrides={"min.insync.replicas": "2"})
    lag = Lag(cluster)
    asked, other = cluster.start().brokers
    leaders = [other, asked]
    replicas = [[other.number, asked.number], [asked.number, other.number]]
    # Brokers that do not know the topic yet return errors that clients retry.
    retriable = {0, UNKNOWN_TOPIC_OR_PARTITION, NOT_LEADER_OR_FOLLOWER}

    with Connection(asked) as to_asked, Connection(other) as to_other:
        write = lambda topic, partition: produce_v8(
            (to_other, to_asked)[partition], topic, build_batch([b"v"]), partition=partition
        )
        answers: dict[str, list[tuple[int, int]]] = {}

        def serves_new_topic() -> bool:
            topic = f"created-{len(answers)}"
            assert create(to_asked, topic, replicas) == 0
            answers[topic] = [write(topic, partition) for partition in range(len(replicas))]
            seen = view.partitions_by(asked, topic)
            assert {code for code, _ in answers[topic]} <= retriable, answers
            places = [(p, seen[p].leader, list(seen[p].replicas)) for p in sorted(seen)]
            return answers[topic][1] == (0, 0) and places == [(p, r[0], r) for p, r in enumerate(replicas)]

        for _ in range(ROUNDS):
            if settings.TARGET == "ottla":
                lag.check(asked, "a topic that it created", serves_new_topic)
            else:
                # Kafka's broker may not know its own new topic yet. Only its error codes are checked.
                serves_new_topic()
        for topic, first in answers.items():
            for partition, node in enumerate(leaders):
                if first[partition][0] != 0:
                    until(f"{node} to lead", lambda: write(topic, partition) == (0, 0))
            view.until_whole(cluster, topic, len(replicas))


def test_auto_creates_with_broker_defaults_when_set(new_cluster):
    cluster = new_cluster("1+2")
    controller, with_keys, without_keys = cluster.nodes.values()
    controller.properties |= {"num.partitions": "3", "default.replication.factor": "1"}
    with_keys.properties |= {"num.partitions": "4", "default.replication.factor": "2"}
    del without_keys.properties["default.replication.factor"]
    for node in cluster.nodes.values():
        node.write_config()
    cluster.start()

    def replica_counts(node, topic: str) -> list[int]:
        with Connection(node) as connection:
            [found] = connection.ask(*requests.metadata(7, topic, may_create=True))["Topics"]
        return [len(partition["ReplicaNodes"]) for partition in found["Partitions"]]

    assert until("the first topic", lambda: replica_counts(with_keys, "first")) == [2, 2, 2, 2]
    assert until("the second topic", lambda: replica_counts(without_keys, "second")) == [1, 1, 1]


@pytest.mark.long
@pytest.mark.only("ottla", reason="Kafka responds before it creates the topic")
def test_metadata_waits_for_its_topic_but_not_forever(new_cluster):
    controller, broker = new_cluster("1+1").start().nodes.values()
    with Connection(broker) as connection:
        ask = lambda topic: connection.ask(*requests.metadata(7, topic, may_create=True))["Topics"][0]
        assert [partition["LeaderId"] for partition in ask("first")["Partitions"]] == [broker.number]
        controller.pause()
        assert ask("second")["ErrorCode"] == LEADER_NOT_AVAILABLE
        assert ask("first")["ErrorCode"] == 0
        controller.resume()
        until("the second topic", lambda: ask("second")["ErrorCode"] == 0)


def test_follower_lists_offsets_when_any_replica_is_asked(new_cluster):
    cluster = new_cluster("2").start()
    with Connection(cluster.nodes[1]) as leader, Connection(cluster.nodes[2]) as follower:
        for topic, replicas in [("copied", [1, 2]), ("alone", [1])]:
            assert leader.ask(*requests.create_topic(4, topic, [replicas]))["Topics"][0]["ErrorCode"] == 0
            view.until_whole(cluster, topic, 1)
        until("a write", lambda: produce_v8(leader, "copied", build_batch([b"a", b"b"]))[0] == 0)

        def end(topic: str, replica_id: int) -> tuple[int, int]:
            body = requests.list_offsets(5, topic, -1).body | {"ReplicaId": replica_id}
            found = requests.only_partition(follower.ask("ListOffsets", 5, body), topic)
            return found["ErrorCode"], found["Offset"]

        assert end("copied", -2) == (0, 2)
        assert end("copied", -1) == end("copied", 1) == end("alone", -2) == (NOT_LEADER_OR_FOLLOWER, -1)
