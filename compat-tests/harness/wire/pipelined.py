"""Sends changes of topics and then queries on one connection, without waiting for responses."""

from collections.abc import Callable
from dataclasses import dataclass
from operator import itemgetter

from harness.waiting import until
from harness.wire import requests
from harness.wire.connection import Connection, Request
from harness.wire.raw import build_batch

UNKNOWN_TOPIC_OR_PARTITION = 3
#: The group for committed offsets.
GROUP = "pipelined"
#: The resource type of a topic's configs.
_TOPIC = 2


@dataclass
class Call:
    """A request, and a function that reads the relevant part of its response."""

    request: Request
    read: Callable[[dict], object]


def ask(connection: Connection, *calls: Call) -> list:
    """Sends all requests in one write, then reads their responses."""
    connection.send(*(call.request for call in calls))
    return [call.read(connection.response()) for call in calls]


def _error_in(field: str) -> Callable[[dict], int]:
    return lambda response: response[field][0]["ErrorCode"]


def _of_partition(field: str, topic: str, partition: int = 0) -> Callable[[dict], int]:
    return lambda response: requests.only_partition(response, topic, partition)[field]


# ---- changes, which return an error code


def create(topic: str, node: int) -> Call:
    """Creates a topic with one partition on this node."""
    return Call(requests.create_topic(4, topic, [[node]]), _error_in("Topics"))


def grow(topic: str, node: int) -> Call:
    """Adds a second partition on this node."""
    grown = {"Name": topic, "Count": 2, "Assignments": [{"BrokerIds": [node]}]}
    return Call(Request("CreatePartitions", 1, {"Topics": [grown], "TimeoutMs": 30_000}), _error_in("Results"))


def set_retention(topic: str, value: str) -> Call:
    return Call(requests.alter_configs(_TOPIC, topic, {"retention.ms": value}), _error_in("Responses"))


def delete(topic: str) -> Call:
    return Call(Request("DeleteTopics", 1, {"TopicNames": [topic], "TimeoutMs": 30_000}), _error_in("Responses"))


# ---- queries, which return the error code of one partition


def _described_error(response: dict, partition: int) -> int:
    [topic] = response["Topics"]
    errors = {one["PartitionIndex"]: one["ErrorCode"] for one in topic["Partitions"]}
    return topic["ErrorCode"] or errors.get(partition, UNKNOWN_TOPIC_OR_PARTITION)


def metadata(topic: str, partition: int) -> Call:
    return Call(requests.metadata(4, topic), lambda response: _described_error(response, partition))


def describe_topic_partitions(topic: str, partition: int) -> Call:
    request = Request("DescribeTopicPartitions", 0, {"Topics": [{"Name": topic}], "ResponsePartitionLimit": 100})
    return Call(request, lambda response: _described_error(response, partition))


def produce(topic: str, partition: int, timestamp: int | None = None) -> Call:
    request = requests.produce(8, topic, build_batch([b"x"], timestamp=timestamp), partition, Acks=1)
    return Call(request, _of_partition("ErrorCode", topic, partition))


def list_offsets(topic: str, partition: int) -> Call:
    return Call(requests.list_offsets(1, topic, -1, partition), _of_partition("ErrorCode", topic, partition))


def offset_commit(topic: str, partition: int, offset: int = 0) -> Call:
    request = requests.offset_commit(2, GROUP, topic, offset, partition)
    return Call(request, _of_partition("ErrorCode", topic, partition))


def newest_record(topic: str) -> Call:
    """Returns the offset of the record with the greatest timestamp, in partition 0."""

    def read(response: dict) -> int:
        partition = requests.only_partition(response, topic)
        assert partition["ErrorCode"] == 0
        return partition["Offset"]

    return Call(requests.list_offsets(7, topic, -3), read)


def describe_configs(topic: str, _: int = 0) -> Call:
    return Call(requests.describe_configs(1, _TOPIC, topic, ["retention.ms"]), _error_in("Results"))


def retention(topic: str) -> Call:
    """Returns the value of `retention.ms`."""

    def read(response: dict) -> str | None:
        [result] = response["Results"]
        assert result["ErrorCode"] == 0
        return result["Configs"][0]["Value"]

    return Call(describe_configs(topic).request, read)


# ---- groups


def offset_fetch(topic: str) -> Call:
    """Returns the committed offset of partition 0."""
    return Call(requests.offset_fetch(1, GROUP, topic), _of_partition("CommittedOffset", topic))


def list_groups() -> Call:
    """Returns the ids of all groups."""

    def read(response: dict) -> list[str]:
        assert response["ErrorCode"] == 0
        return [group["GroupId"] for group in response["Groups"]]

    return Call(Request("ListGroups", 1), read)


def delete_group(group: str) -> Call:
    return Call(Request("DeleteGroups", 0, {"GroupsNames": [group]}), _error_in("Results"))


def find_coordinator(group: str) -> Call:
    return Call(Request("FindCoordinator", 1, {"Key": group}), itemgetter("ErrorCode"))


def join_group(group: str) -> Call:
    """Returns an error code and the id of the new member."""
    return Call(requests.join_group(2, group), itemgetter("ErrorCode", "MemberId"))


def leave_group(group: str, member: str) -> Call:
    return Call(Request("LeaveGroup", 1, {"GroupId": group, "MemberId": member}), itemgetter("ErrorCode"))


def describe_group(group: str) -> Call:
    """Returns the state of the group."""
    return Call(Request("DescribeGroups", 1, {"Groups": [group]}), lambda response: response["Groups"][0]["GroupState"])


# ---- pairs

#: Queries that a node answers from its own data, if it leads the partition.
QUESTIONS = [metadata, describe_topic_partitions, produce, list_offsets, describe_configs]


def creation_seen(connection: Connection, topic: str, node: int, question: Callable[[str, int], Call]) -> bool:
    """True if a query directly after CreateTopics finds the topic."""
    created, answered = ask(connection, create(topic, node), question(topic, 0))
    assert created == 0
    return answered == 0


def growth_seen(connection: Connection, topic: str, node: int, question: Callable[[str, int], Call]) -> bool:
    """True if a query directly after CreatePartitions finds the new partition."""
    _await(connection, topic, node, question)
    grown, answered = ask(connection, grow(topic, node), question(topic, 1))
    assert grown == 0
    return answered == 0


def deletion_seen(connection: Connection, topic: str, node: int, question: Callable[[str, int], Call]) -> bool:
    """True if a query directly after DeleteTopics no longer finds the topic."""
    _await(connection, topic, node, question)
    deleted, answered = ask(connection, delete(topic), question(topic, 0))
    assert deleted == 0
    return answered == UNKNOWN_TOPIC_OR_PARTITION


def setting_seen(connection: Connection, topic: str, value: str) -> bool:
    """True if DescribeConfigs directly after IncrementalAlterConfigs returns the new value."""
    altered, answered = ask(connection, set_retention(topic, value), retention(topic))
    assert altered == 0
    return answered == value


def _await(connection: Connection, topic: str, node: int, question: Callable[[str, int], Call]) -> None:
    """Creates the topic and waits until the query finds it."""
    assert ask(connection, create(topic, node)) == [0]
    until(f"{topic} to be found", lambda: ask(connection, question(topic, 0)) == [0])
