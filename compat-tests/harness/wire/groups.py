"""Groups over a plain socket, as an administrator sees them. `members` has their members."""

import itertools
from collections.abc import Callable

from harness.waiting import until
from harness.wire import requests
from harness.wire.connection import Connection

#: Errors of a coordinator that is loading or moving. Clients retry the request.
NOT_READY = {14, 15, 16}
ILLEGAL_GENERATION, INCONSISTENT_GROUP_PROTOCOL, UNKNOWN_MEMBER_ID, REBALANCE_IN_PROGRESS = 22, 23, 25, 27
TOPIC_AUTHORIZATION_FAILED, GROUP_AUTHORIZATION_FAILED, UNSUPPORTED_VERSION, INVALID_REQUEST = 29, 30, 35, 42
NON_EMPTY_GROUP, GROUP_ID_NOT_FOUND, MEMBER_ID_REQUIRED, GROUP_MAX_SIZE_REACHED = 68, 69, 79, 81
FENCED_INSTANCE_ID, GROUP_SUBSCRIBED_TO_TOPIC, FENCED_MEMBER_EPOCH = 82, 86, 110
UNRELEASED_INSTANCE_ID, STALE_MEMBER_EPOCH = 111, 113
#: The resource type of group configs.
GROUP_CONFIGS = 32
#: Group configs without delays: each heartbeat may compute an assignment.
QUICK = {
    "consumer.assignment.interval.ms": "0",
    "streams.assignment.interval.ms": "0",
    "streams.initial.rebalance.delay.ms": "0",
}
_marks = itertools.count(1)


class Client:
    """A connection to the coordinator of all groups. It creates topics, and knows their names by id."""

    def __init__(self, broker):
        self.connection = Connection(broker)
        self.topic_names: dict[str, str] = {}

    def connect(self, broker) -> None:
        """Continues with another broker, or with one that has started again."""
        self.connection.close()
        self.connection = Connection(broker)

    def ask(self, *request) -> dict:
        return self.connection.ask(*request)

    def catch_up(self) -> None:
        """Waits until the coordinator has applied all earlier metadata changes, by making another change and waiting
        for it."""
        key, value = "streams.initial.rebalance.delay.ms", str(next(_marks))
        assert self.alter("mark", {key: value}) == 0
        question = requests.describe_configs(4, GROUP_CONFIGS, "mark", [key])
        until("the metadata", lambda: self.ask(*question)["Results"][0]["Configs"][0]["Value"] == value)

    def alter(self, group: str, config: dict[str, str | None]) -> int:
        """Sets configs of a group, and returns the error code."""
        return self.ask(*requests.alter_configs(GROUP_CONFIGS, group, config))["Responses"][0]["ErrorCode"]

    def create(self, topic: str, partitions: int = 2, copies: int = 1) -> str:
        """Creates a topic, and returns its name."""
        new = {"Name": topic, "NumPartitions": partitions, "ReplicationFactor": copies}
        [made] = self.ask("CreateTopics", 7, {"Topics": [new], "timeoutMs": 30_000})["Topics"]
        assert made["ErrorCode"] == 0, made
        self.topic_names[made["TopicId"]] = topic
        self.catch_up()
        return topic

    def grow(self, topic: str, partitions: int) -> None:
        """Raises a topic's number of partitions."""
        body = {"Topics": [{"Name": topic, "Count": partitions, "Assignments": None}], "TimeoutMs": 30_000}
        assert self.ask("CreatePartitions", 3, body)["Results"][0]["ErrorCode"] == 0
        self.catch_up()

    def drop(self, topic: str) -> None:
        """Deletes a topic."""
        assert (
            self.ask("DeleteTopics", 5, {"TopicNames": [topic], "TimeoutMs": 30_000})["Responses"][0]["ErrorCode"] == 0
        )
        self.catch_up()

    def partition_count(self, topic: str) -> int:
        """Returns 0 for a missing topic."""
        return len(self.ask(*requests.metadata(12, topic))["Topics"][0]["Partitions"])

    def topic_id(self, topic: str) -> str:
        """Returns the newest id of a topic that this client has created."""
        return {name: topic_id for topic_id, name in self.topic_names.items()}[topic]


class Group:
    """A group id. The group exists when a member has joined."""

    def __init__(self, client: Client, name: str, config: dict[str, str] = QUICK):
        self.client, self.name = client, name
        if config:
            self.configure(config)
        self.wait_loaded()

    def wait_loaded(self) -> None:
        """Waits until the coordinator serves the group."""
        until("a coordinator", lambda: self.client.ask("FindCoordinator", 0, {"Key": self.name})["ErrorCode"] == 0)
        until(f"the coordinator of {self.name} to load", lambda: self.fetch()["ErrorCode"] not in NOT_READY)

    def configure(self, config: dict[str, str | None]) -> None:
        assert self.client.alter(self.name, config) == 0
        self.client.catch_up()

    def describe(self, api: str, **more) -> dict:
        """Returns the group from ConsumerGroupDescribe or StreamsGroupDescribe. Members are sorted by id."""
        [found] = self.client.ask(api, 1, {"GroupIds": [self.name]} | more)["Groups"]
        return found | {"Members": sorted(found["Members"], key=lambda member: member["MemberId"])}

    def describe_classic(self, version: int = 6) -> dict:
        [found] = self.client.ask("DescribeGroups", version, {"Groups": [self.name]})["Groups"]
        return found

    def listed(self, **filters) -> tuple[str, str, str] | None:
        """Returns the type, the protocol type and the state, or None if ListGroups omits the group."""

        def complete() -> dict | None:
            answer = self.client.ask("ListGroups", 5, filters)
            return None if answer["ErrorCode"] in NOT_READY else answer

        own = [one for one in until("all coordinators", complete)["Groups"] if one["GroupId"] == self.name]
        return next(((one["GroupType"], one["ProtocolType"], one["GroupState"]) for one in own), None)

    def type(self) -> str | None:
        return (self.listed() or [None])[0]

    def delete(self) -> int:
        return self.client.ask("DeleteGroups", 2, {"GroupsNames": [self.name]})["Results"][0]["ErrorCode"]

    def commit(self, place: tuple[str, int], offset: int = 7, version: int = 9, **more) -> int:
        """Commits an offset for a topic and a partition, by default from outside. Returns the error code."""
        answer = self.client.ask(*requests.offset_commit(version, self.name, place[0], offset, place[1], **more))
        return requests.only_partition(answer, *place)["ErrorCode"]

    def fetch(self, **more) -> dict:
        """Returns the group from an OffsetFetch for all topics."""
        [found] = self.client.ask("OffsetFetch", 9, {"Groups": [{"GroupId": self.name, "Topics": None} | more]})[
            "Groups"
        ]
        return found

    def offsets(self) -> dict[tuple[str, int], int]:
        """Returns the committed offsets by topic and partition."""
        found = self.fetch()
        assert found["ErrorCode"] == 0, found
        topics = found["Topics"]
        return {(t["Name"], p["PartitionIndex"]): p["CommittedOffset"] for t in topics for p in t["Partitions"]}

    def delete_offset(self, topic: str) -> int:
        """Deletes the offset of partition 0. Returns the error code of the group or of the partition."""
        topics = [{"Name": topic, "Partitions": [{"PartitionIndex": 0}]}]
        answer = self.client.ask("OffsetDelete", 0, {"GroupId": self.name, "Topics": topics})
        return answer["ErrorCode"] or requests.only_partition(answer, topic)["ErrorCode"]


def hand_over(broker, client: Client, target: str, properties: dict[str, str] | None = None) -> None:
    """Stops the broker if it runs, and starts one of this kind with the same directory and ports."""
    assert not broker.alive() or broker.terminate() in (0, 143)
    broker.target = target
    broker.properties |= properties or {}
    broker.write_config()
    client.connect(broker.start())
    Group(client, "any", {})


def when_ready(ask: Callable[[], dict]) -> dict:
    """Retries a request while its coordinator is loading or moving, and returns the first other response."""
    return until("the coordinator", lambda: None if (answer := ask())["ErrorCode"] in NOT_READY else answer)


def partitions(topic: str, count: int = 2) -> set[tuple[str, int]]:
    """Returns the first partitions of a topic."""
    return {(topic, index) for index in range(count)}
