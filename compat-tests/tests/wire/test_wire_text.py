"""Strings that are not UTF-8 are accepted, with U+FFFD for each malformed sequence. Every negative length is null."""

import pytest

from harness.waiting import until
from harness.wire import requests
from harness.wire.connection import Connection, Request
from harness.wire.encoding import Writer, frame  # noqa: TID251

INVALID_TOPIC = 17

#: Byte strings, and the results of Java's `new String(bytes, UTF_8)`.
TEXTS = {
    "binary": (b"\x0a\x04\x96\x01\xff\x00", "\n\x04\ufffd\x01\ufffd\0"),
    "latin-1": (b"gr\xf6\xdfer", "gr\ufffd\ufffder"),
    "truncated": (b"a\xf0\x9f\xa6", "a\ufffd"),
    "truncated-inside": (b"\xe4\xb8a", "\ufffda"),
    "overlong": (b"a\xc0\xaf\xe0\x80\xaf", "a" + 5 * "\ufffd"),
    "beyond-unicode": (b"a\xf4\x90\x80\x80", "a" + 4 * "\ufffd"),
    "surrogate": (b"a\xed\xa0\x80b", "a\ufffdb"),
    "surrogate-pair": (b"\xed\xa0\xbd\xed\xb8\x80", "\ufffd\ufffd"),
    "truncated-surrogate": (b"\xed\xa0b", "\ufffdb"),
}
each_text = pytest.mark.parametrize(("sent", "read"), TEXTS.values(), ids=TEXTS)


@pytest.fixture
def connection(broker):
    with Connection(broker) as opened:
        yield opened


def text(value: bytes) -> bytes:
    """Returns a string with these bytes."""
    return Writer().i16(len(value)).raw(value).data


def ask_as(connection: Connection, client_id: bytes, request: Request) -> dict:
    """Sends a request with this client id, which includes its length."""
    # The header has the client id after 12 bytes. An empty one takes two.
    plain = request.frame(7, "")
    connection.write(frame(plain[4:12] + client_id + plain[14:]))
    answer = connection.receive()
    assert answer is not None, f"the broker closed the connection after {request.api} version {request.version}"
    return request.response(answer, 7)


def served(connection: Connection, error: int) -> bool:
    """True if the group coordinator has completed the request. It may first have to create and load its topic."""
    if error in (14, 15, 16):
        connection.ask("FindCoordinator", 0, {"Key": "any"})
        return False
    assert error == 0
    return True


# ---- client ids


@pytest.mark.parametrize("client_id", [text(b"M\xfcller"), text(b"\0\xff"), b"\xff\xfe", b"\x80\x00"], ids=bytes.hex)
def test_accepts_every_client_id(connection, client_id):
    assert ask_as(connection, client_id, requests.API_VERSIONS)["ErrorCode"] == 0
    software = {"ClientSoftwareName": "x", "ClientSoftwareVersion": "1"}
    assert ask_as(connection, client_id, Request("ApiVersions", 3, software))["ErrorCode"] == 0
    assert len(ask_as(connection, client_id, Request("Metadata", 1))["Brokers"]) == 1


def test_group_member_has_the_corrected_client_id(connection, unique):
    group = unique("group")

    def joined() -> str | None:
        answer = ask_as(connection, text(b"M\xfcller"), requests.join_group(2, group, b"subscription"))
        return answer["MemberId"] if served(connection, answer["ErrorCode"]) else None

    member = until("the member joins", joined)
    assert member.startswith("M\ufffdller-")
    [described] = connection.ask("DescribeGroups", 0, {"Groups": [group]})["Groups"]
    assert (described["ErrorCode"], described["GroupId"]) == (0, group)
    assert [(one["MemberId"], one["ClientId"]) for one in described["Members"]] == [(member, "M\ufffdller")]


# ---- topic names


@each_text
@pytest.mark.parametrize("version", [1, 9], ids=["plain", "compact"])
def test_an_invalid_topic_name_is_answered(connection, version, sent, read):
    [topic] = connection.ask(*requests.metadata(version, sent, may_create=True))["Topics"]
    assert (topic["ErrorCode"], topic["Name"]) == (INVALID_TOPIC, read)


def test_a_topic_with_an_invalid_name_is_not_created(connection):
    new = {"Name": b"gr\xf6\xdfe", "NumPartitions": 1, "ReplicationFactor": 1}
    answer = connection.ask("CreateTopics", 2, {"Topics": [new], "timeoutMs": 30_000})
    [topic] = answer["Topics"]
    assert (answer["ThrottleTimeMs"], topic["Name"], topic["ErrorCode"]) == (0, "gr\ufffd\ufffde", INVALID_TOPIC)
    assert "gr\ufffd\ufffde" in topic["ErrorMessage"]


# ---- offsets


def commit(connection: Connection, group: str, topic: str, metadata: bytes) -> None:
    """Sends an OffsetCommit version 2 of offset 5. `metadata` includes its length."""
    # The metadata is the last field. An empty one takes two bytes.
    body = requests.offset_commit(2, group, topic, 5).encoded()[:-2] + metadata
    error = lambda: requests.only_partition(connection.ask("OffsetCommit", 2, body), topic)["ErrorCode"]
    until("the offset is committed", lambda: served(connection, error()))


def committed(connection: Connection, group: str, topic: str) -> str | None:
    """Returns the metadata of the committed offset, read with OffsetFetch version 1."""

    def found() -> dict | None:
        partition = requests.only_partition(connection.ask(*requests.offset_fetch(1, group, topic)), topic)
        return partition if served(connection, partition["ErrorCode"]) else None

    partition = until("the offset is read", found)
    assert partition["CommittedOffset"] == 5
    return partition["Metadata"]


@each_text
def test_stores_corrected_offset_metadata(connection, topic, unique, sent, read):
    group, name = unique("group"), topic()
    commit(connection, group, name, text(sent))
    assert committed(connection, group, name) == read


def test_stores_corrected_compact_offset_metadata(connection, topic, unique):
    sent, read = TEXTS["binary"]
    group, name = unique("group"), topic()
    commit(connection, group, name, text(b""))
    answer = connection.ask(*requests.offset_commit(8, group, name, 5, metadata=sent))
    assert (answer["ThrottleTimeMs"], requests.only_partition(answer, name)["ErrorCode"]) == (0, 0)
    assert committed(connection, group, name) == read


def test_offset_metadata_survives_a_restart(new_broker, unique):
    from harness.clients.rdkafka import create_topic

    broker, group, name = new_broker().start(), unique("group"), unique("topic")
    create_topic(broker.bootstrap, name, 1, None)
    sent, read = TEXTS["binary"]
    with Connection(broker) as connection:
        commit(connection, group, name, text(sent))
    broker.kill()
    broker.start()
    with Connection(broker) as connection:
        assert committed(connection, group, name) == read


@pytest.mark.parametrize("null", [-1, -2, -(2**15)])
def test_offset_metadata_may_be_null(connection, topic, unique, null):
    group, name = unique("group"), topic()
    commit(connection, group, name, Writer().i16(null).data)
    assert committed(connection, group, name) == ""


def test_limits_offset_metadata_after_its_correction(connection, topic, unique):
    """The limit of 4096 counts characters, and U+FFFD is one character."""
    group, name = unique("group"), topic()
    commit(connection, group, name, text(b"\xff" * 4096))
    assert committed(connection, group, name) == "\ufffd" * 4096


# ---- null


@pytest.mark.parametrize("count", [-1, -2, -(2**31)])
def test_every_negative_count_is_null(broker, connection, topic, count):
    name = topic()
    answer = connection.ask("Metadata", 1, Writer().i32(count).data)
    assert name in [one["Name"] for one in answer["Topics"]]
    # Version 0 has no null.
    connection.send(Request("Metadata", 0, Writer().i32(count).data))
    assert connection.closed()


@pytest.mark.parametrize("count", [0, 2**31 + 1, 2**32 - 1])
def test_every_negative_compact_count_is_null(connection, topic, count):
    name = topic()
    body = Writer().uvarint(count).i8(0).i8(0).tags().data
    answer = connection.ask("Metadata", 12, body)
    assert name in [one["Name"] for one in answer["Topics"]]


@pytest.mark.parametrize("presence", [-1, -2, -128])
def test_every_negative_presence_byte_is_null(connection, topic, presence):
    name = topic()
    body = Writer().uvarint(2).compact_string(name).tags().i32(10).i8(presence).tags().data
    answer = connection.ask("DescribeTopicPartitions", 0, body)
    assert answer["ThrottleTimeMs"] == 0
    assert [(one["ErrorCode"], one["Name"]) for one in answer["Topics"]] == [(0, name)]


@pytest.mark.parametrize("presence", [0, 1, 127])
def test_every_other_presence_byte_is_a_structure(connection, topic, presence):
    name = topic()
    cursor = Writer().i8(presence).compact_string(name).i32(0).tags().data
    body = Writer().uvarint(2).compact_string(name).tags().i32(10).raw(cursor).tags().data
    answer = connection.ask("DescribeTopicPartitions", 0, body)
    assert answer["ThrottleTimeMs"] == 0
    assert [(one["ErrorCode"], one["Name"]) for one in answer["Topics"]] == [(0, name)]
