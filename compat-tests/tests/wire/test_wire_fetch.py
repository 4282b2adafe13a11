"""Fetch, ListOffsets and Metadata: long polls, limits, sessions, and the difference between null and empty."""

import pytest

from harness.wire import requests
from harness.wire.connection import Connection
from harness.wire.raw import batches, build_batch
from harness.wire.raw import produce_v8 as produce
from harness.wire.schema import NO_ID

OFFSET_OUT_OF_RANGE, UNKNOWN_TOPIC_OR_PARTITION = 1, 3


@pytest.fixture
def connection(broker):
    with Connection(broker) as opened:
        yield opened


def fetch(connection: Connection, topic: str, offset: int, **more) -> tuple[int, int, int, bytes]:
    """Sends a Fetch version 4, and returns the result of `fetched`."""
    return fetched(connection.ask(*requests.fetch(4, topic, offset, **more)), topic)


def fetched(answer: dict, topic: str) -> tuple[int, int, int, bytes]:
    """Returns the error, high watermark, last stable offset and records."""
    found = requests.only_partition(answer, topic)
    return found["ErrorCode"], found["HighWatermark"], found["LastStableOffset"], found["Records"] or b""


def test_fetch_after_the_log_end_is_out_of_range(connection, topic):
    name = topic()
    produce(connection, name, build_batch([b"a", b"b"]))
    assert fetch(connection, name, 2)[0] == 0
    assert fetch(connection, name, 3)[0] == OFFSET_OUT_OF_RANGE
    assert fetch(connection, name, -5)[0] == OFFSET_OUT_OF_RANGE
    assert fetch(connection, name, 0)[1:3] == (2, 2)


def test_fetch_returns_the_whole_batch_with_the_offset(connection, topic):
    name = topic()
    for _ in range(3):
        produce(connection, name, build_batch([b"a", b"b", b"c"]))
    _, _, _, records = fetch(connection, name, 4)
    assert [b.base_offset for b in batches(records)] == [3, 6]


def test_fetch_returns_a_first_batch_of_any_size(connection, topic):
    name = topic()
    produce(connection, name, build_batch([b"x" * 5000]))
    produce(connection, name, build_batch([b"y" * 5000]))
    _, _, _, records = fetch(connection, name, 0, limit=100)
    assert [b.base_offset for b in batches(records)] == [0]
    assert len(records) == len(batches(records)[0].data)


def test_fetch_waits_for_min_bytes(connection, broker, topic):
    name = topic()
    with Connection(broker) as waiting:
        waiting.send(requests.fetch(4, name, MaxWaitMs=60_000, MinBytes=300))
        for i in range(5):
            assert produce(connection, name, build_batch([b"x" * 60])) == (0, i)
        error, _, _, records = fetched(waiting.response(), name)
        assert error == 0 and len(records) >= 300


def test_fetch_ends_after_max_wait(connection, topic):
    assert fetch(connection, topic(), 0, MaxWaitMs=50, MinBytes=1000) == (0, 0, 0, b"")


def test_fetch_of_an_unknown_topic(connection, unique):
    assert fetch(connection, unique("absent"), 0)[0] == UNKNOWN_TOPIC_OR_PARTITION


def fetch_v7(connection: Connection, session: int, epoch: int, topics: list[tuple[str, list[tuple[int, int]]]]):
    """Sends a Fetch version 7, which has sessions.
    Returns the error, the session id, and the partitions of each topic."""
    places = lambda offsets: [{"Partition": p, "FetchOffset": at, "PartitionMaxBytes": 1 << 20} for p, at in offsets]
    wanted = [{"Topic": name, "Partitions": places(offsets)} for name, offsets in topics]
    body = {"MinBytes": 1, "MaxBytes": 1 << 20, "SessionId": session, "SessionEpoch": epoch, "Topics": wanted}
    answer, found = connection.ask("Fetch", 7, body), {}
    for topic in answer["Responses"]:
        for one in topic["Partitions"]:
            offsets = [batch.base_offset for batch in batches(one["Records"] or b"")]
            found[topic["Topic"], one["PartitionIndex"]] = (one["ErrorCode"], one["HighWatermark"], offsets)
    return answer["ErrorCode"], answer["SessionId"], found


def test_fetch_sessions(connection, topic):
    """KIP-227: after a full fetch, client and broker only send partitions with changes."""
    name = topic(partitions=2)
    error, session, found = fetch_v7(connection, 0, 0, [(name, [(0, 0), (1, 0)])])
    assert error == 0 and session != 0
    assert found == {(name, 0): (0, 0, []), (name, 1): (0, 0, [])}
    assert fetch_v7(connection, session, 1, []) == (0, session, {})
    produce(connection, name, build_batch([b"a"]))
    assert fetch_v7(connection, session, 2, []) == (0, session, {(name, 0): (0, 1, [0])})
    assert fetch_v7(connection, session, 3, [(name, [(0, 1)])]) == (0, session, {})
    # 71 INVALID_FETCH_SESSION_EPOCH, 70 FETCH_SESSION_ID_NOT_FOUND
    assert fetch_v7(connection, session, 9, [])[0] == 71
    assert fetch_v7(connection, 123456, 1, [])[0] == 70
    # Epoch -1 closes the session.
    assert fetch_v7(connection, session, -1, [])[:2] == (0, 0)
    assert fetch_v7(connection, session, 4, [])[0] == 70


def test_list_offsets(connection, topic):
    name = topic()
    for i in range(3):
        produce(connection, name, build_batch([b"a", b"b"], timestamp=1_700_000_000_000 + i))

    def ask(when: int) -> tuple[int, int, int]:
        found = requests.only_partition(connection.ask(*requests.list_offsets(1, name, when)), name)
        return found["ErrorCode"], found["Timestamp"], found["Offset"]

    assert ask(-2) == (0, -1, 0)
    assert ask(-1) == (0, -1, 6)
    assert ask(1_700_000_000_001) == (0, 1_700_000_000_001, 2)
    assert ask(1_700_000_000_003) == (0, -1, -1)


def test_metadata_null_and_empty_topic_lists(connection, topic):
    name = topic()

    def names(version: int, topics: list | None) -> list[str]:
        found = connection.ask("Metadata", version, {"Topics": topics})["Topics"]
        assert not any(one["ErrorCode"] for one in found)
        return [one["Name"] for one in found]

    assert name in names(0, [])
    assert name in names(1, None)
    assert names(1, []) == []


@pytest.mark.parametrize("version", [10, 11])
def test_refuses_metadata_by_id_in_versions_that_need_a_name(connection, topic, version):
    name, some_id = topic(), "AAECAwQFBgcICQoLDA0ODw"
    answer = connection.ask("Metadata", version, {"Topics": [{"TopicId": some_id, "Name": None}, {"Name": name}]})
    nothing = -(1 << 31)
    refused = {"ErrorCode": 42, "IsInternal": False, "Partitions": [], "TopicAuthorizedOperations": nothing}
    assert answer == {
        "ThrottleTimeMs": 0,
        "Brokers": [],
        "ClusterId": None,
        "ControllerId": -1,
        "Topics": [refused | {"Name": "", "TopicId": some_id}, refused | {"Name": name, "TopicId": NO_ID}],
        **({"ClusterAuthorizedOperations": nothing} if version == 10 else {}),
    }
