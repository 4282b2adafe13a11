"""DescribeTopicPartitions (KIP-966): the order of topics, the limit of partitions, and the cursor between two pages."""

import pytest

from harness.wire.connection import Connection

UNKNOWN_TOPIC_OR_PARTITION, INVALID_TOPIC, INVALID_REQUEST = 3, 17, 42
#: The permitted operations on a topic without an authorizer, and the value for a refused topic.
ALL, OMITTED = 3576, -(1 << 31)

Cursor = tuple[str, int] | None


@pytest.fixture(scope="module")
def connection(broker):
    with Connection(broker) as opened:
        yield opened


@pytest.fixture(scope="module")
def names(broker):
    """Topics `a`, `b` and `c` with three, two and one partitions. `x` does not exist."""
    from harness.clients.rdkafka import create_topic

    full = {name: f"paged-{name}" for name in "abcx"}
    for name, partitions in (("a", 3), ("b", 2), ("c", 1)):
        create_topic(broker.bootstrap, full[name], partitions)
    return full


def describe(
    connection: Connection, topics: list[str], limit: int = 2000, cursor: Cursor = None
) -> tuple[list, Cursor]:
    """Returns the name, error, partitions and permitted operations of each topic, and the cursor of the next page."""
    body = {
        "Topics": [{"Name": name} for name in topics],
        "ResponsePartitionLimit": limit,
        "Cursor": cursor and {"TopicName": cursor[0], "PartitionIndex": cursor[1]},
    }
    answer = connection.ask("DescribeTopicPartitions", 0, body)
    assert answer["ThrottleTimeMs"] == 0
    found = [
        (topic["Name"], topic["ErrorCode"], list(map(_index, topic["Partitions"])), topic["TopicAuthorizedOperations"])
        for topic in answer["Topics"]
    ]
    following = answer["NextCursor"]
    return found, following and (following["TopicName"], following["PartitionIndex"])


def _index(partition: dict) -> int:
    assert partition["ErrorCode"] == 0
    assert None not in (partition["EligibleLeaderReplicas"], partition["LastKnownElr"])
    return partition["PartitionIndex"]


@pytest.mark.parametrize(
    "topics, limit, cursor, partitions, following",
    [
        ("ba", 9, None, {"a": [0, 1, 2], "b": [0, 1]}, None),
        ("aab", 9, None, {"a": [0, 1, 2], "b": [0, 1]}, None),
        ("abc", 4, None, {"a": [0, 1, 2], "b": [0]}, ("b", 1)),
        ("abc", 5, None, {"a": [0, 1, 2], "b": [0, 1]}, ("c", 0)),
        ("abc", 0, None, {"a": [0]}, ("a", 1)),
        ("abc", -5, None, {"a": [0]}, ("a", 1)),
        ("abc", 9, ("b", 1), {"b": [1], "c": [0]}, None),
        ("abc", 2, ("a", 1), {"a": [1, 2]}, ("b", 0)),
        # The cursor's topic has fewer partitions than the cursor says.
        ("ab", 9, ("a", 7), {"a": [], "b": [0, 1]}, None),
        ("ab", 1, ("a", 3), {"a": [], "b": [0]}, ("b", 1)),
        # The next page begins with a missing topic.
        ("ax", 3, None, {"a": [0, 1, 2]}, ("x", 0)),
    ],
)
def test_pages_continue_at_the_cursor(connection, names, topics, limit, cursor, partitions, following):
    def full(place: Cursor) -> Cursor:
        return place and (names[place[0]], place[1])

    expected = [(names[name], 0, numbers, ALL) for name, numbers in partitions.items()]
    assert describe(connection, [names[name] for name in topics], limit, full(cursor)) == (expected, full(following))


def test_returns_all_topics_in_pages_if_none_is_named(connection, names):
    """In this case the cursor may name a deleted topic."""
    [first], following = describe(connection, [], 1, ("paged-aa", 5))
    assert (first, following) == ((names["b"], 0, [0], ALL), (names["b"], 1))


@pytest.mark.parametrize("cursor", [("c", 0), ("a", -1)], ids=["topic not named", "negative partition"])
def test_invalid_cursor_refuses_every_topic(connection, names, cursor):
    asked = [names["b"], names["a"]]
    refused = [(name, INVALID_REQUEST, [], OMITTED) for name in asked]
    assert describe(connection, asked, 9, (names[cursor[0]], cursor[1])) == (refused, None)
    assert describe(connection, [], 9, (names["a"], -1)) == ([], None)


def test_unknown_topics_do_not_count_towards_the_limit(connection, names):
    answered, following = describe(connection, [names["x"], names["a"], "no/name"], 3)
    assert answered == [("no/name", INVALID_TOPIC, [], ALL), (names["a"], 0, [0, 1, 2], ALL)]
    assert following == (names["x"], 0)
    assert describe(connection, [names["x"]], 1) == ([(names["x"], UNKNOWN_TOPIC_OR_PARTITION, [], ALL)], None)
