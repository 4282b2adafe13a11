"""Broker configs of consumer groups and Streams groups: defaults and limits for individual groups, and changes at run
time."""

import pytest

from harness.clients.rdkafka import create_topic
from harness.nodes.broker import Broker
from harness.waiting import until
from harness.wire.connection import Connection

BROKER, GROUP = 4, 32
INVALID_CONFIG, INVALID_REQUEST, UNSUPPORTED_ASSIGNOR = 40, 42, 112
STATIC_BROKER, DEFAULT, OF_GROUP = 4, 5, 8
STICKY = "org.apache.kafka.coordinator.group.streams.assignor.StickyTaskAssignor"
INTERVAL = "group.consumer.assignment.interval.ms"
PROPERTIES = {
    "offsets.topic.num.partitions": "1",
    "group.consumer.assignors": "org.apache.kafka.coordinator.group.assignor.RangeAssignor",
    "group.consumer.heartbeat.interval.ms": "7000",
    "group.consumer.max.heartbeat.interval.ms": "50000",
    "group.consumer.max.assignment.interval.ms": "600000",
    INTERVAL: "600000",
    "group.streams.assignors": STICKY,
    "group.streams.max.standby.replicas": "5",
}


@pytest.fixture(scope="module")
def broker(tmp_path_factory):
    made = Broker(tmp_path_factory.mktemp("group-settings"), PROPERTIES)
    made.start()
    yield made
    made.kill()


@pytest.fixture
def connection(broker):
    with Connection(broker) as opened:
        yield opened


def alter(connection: Connection, kind: int, name: str, key: str, value: str | None) -> tuple[int, str | None]:
    """Sets a value, or deletes it for None. Returns the error code and the message."""
    change = {"Name": key, "ConfigOperation": int(value is None), "Value": value}
    resource = {"ResourceType": kind, "ResourceName": name, "Configs": [change]}
    (answer,) = connection.ask("IncrementalAlterConfigs", 1, {"Resources": [resource]})["Responses"]
    return answer["ErrorCode"], answer["ErrorMessage"]


def describe(connection: Connection, group: str, key: str) -> tuple[str, list[tuple[int, str, str]]]:
    """Returns the value of a group, and its synonyms."""
    resource = {"ResourceType": GROUP, "ResourceName": group, "ConfigurationKeys": [key]}
    (result,) = connection.ask("DescribeConfigs", 4, {"Resources": [resource], "IncludeSynonyms": True})["Results"]
    (entry,) = result["Configs"]
    return entry["Value"], [(one["Source"], one["Name"], one["Value"]) for one in entry["Synonyms"]]


def join(connection: Connection, group: str, member: str, topic: str, **more) -> dict:
    """Joins a consumer group when its coordinator is ready. A member may join again."""
    body = {"GroupId": group, "MemberId": member, "RebalanceTimeoutMs": 60_000, "TopicPartitions": []}

    def answer() -> dict | None:
        connection.ask("FindCoordinator", 0, {"Key": group})
        found = connection.ask("ConsumerGroupHeartbeat", 1, body | {"SubscribedTopicNames": [topic]} | more)
        return None if found["ErrorCode"] in (14, 15, 16) else found

    return until("the coordinator", answer)


@pytest.mark.parametrize(
    "key, value, message",
    [
        ("consumer.heartbeat.interval.ms", "50001", "{} must be in the range 5000 to 50000 inclusive."),
        ("consumer.heartbeat.interval.ms", "45000", "consumer.session.timeout.ms must be greater than {}"),
        ("consumer.assignment.interval.ms", "600001", "{} must be in the range 0 to 600000 inclusive."),
        ("streams.session.timeout.ms", "44999", "{} must be in the range 45000 to 60000 inclusive."),
        ("streams.num.standby.replicas", "6", "{} must be less than or equal to 5"),
        ("streams.task.offset.interval.ms", "14999", "{} must be greater than or equal to 15000"),
        ("streams.assignor.name", "x", "{} 'x' is not a registered task assignor. Registered assignors are: [sticky]."),
    ],
)
def test_refuses_group_value_when_out_of_bounds(connection, key, value, message):
    assert alter(connection, GROUP, "refused", key, value) == (INVALID_CONFIG, message.format(key))


def test_names_assignor_when_the_broker_names_its_class(connection):
    synonyms = [(STATIC_BROKER, "group.streams.assignors", STICKY), (DEFAULT, "group.streams.assignors", "sticky")]
    assert describe(connection, "unset", "streams.assignor.name") == ("sticky", synonyms)
    assert alter(connection, GROUP, "named", "streams.assignor.name", "sticky")[0] == 0


def test_uses_broker_value_until_the_group_has_its_own(broker, connection):
    key, topic = "consumer.heartbeat.interval.ms", create_topic(broker.bootstrap, "own")
    synonyms = [(STATIC_BROKER, f"group.{key}", "7000"), (DEFAULT, f"group.{key}", "5000")]
    assert describe(connection, "own", key) == ("7000", synonyms)
    assert join(connection, "own", "a", topic)["HeartbeatIntervalMs"] == 7000
    assert alter(connection, GROUP, "own", key, "20000")[0] == 0
    until("the group's interval", lambda: join(connection, "own", "a", topic)["HeartbeatIntervalMs"] == 20_000)
    assert describe(connection, "own", key) == ("20000", [(OF_GROUP, key, "20000"), *synonyms])


def test_refuses_assignor_when_the_broker_omits_it(connection):
    assert join(connection, "assigned", "a", "t", ServerAssignor="uniform")["ErrorCode"] == UNSUPPORTED_ASSIGNOR
    assert join(connection, "assigned", "a", "t", ServerAssignor="range")["ErrorCode"] == 0


def test_refuses_broker_value_when_out_of_bounds(connection):
    message = f"{INTERVAL} must be less than or equal to group.consumer.max.assignment.interval.ms"
    assert alter(connection, BROKER, "", INTERVAL, "600001") == (INVALID_REQUEST, message)


def test_assigns_again_when_the_interval_is_shortened(broker, connection):
    topic = create_topic(broker.bootstrap, "shortened", 2)
    first = join(connection, "shortened", "a", topic)["MemberEpoch"]
    assert join(connection, "shortened", "b", topic)["MemberEpoch"] == first, "the next assignment must wait"
    assert alter(connection, BROKER, "", INTERVAL, "0")[0] == 0
    until("the next assignment", lambda: join(connection, "shortened", "b", topic)["MemberEpoch"] > first)
    assert alter(connection, BROKER, "", INTERVAL, None)[0] == 0
