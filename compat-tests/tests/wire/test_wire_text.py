"""Strings that are not UTF-8 are accepted, with U+FFFD for each malformed sequence. Every negative length is null."""

import pytest

from harness.waiting import until
from harness.wire.connection import Connection, Reader, Writer, frame, request

METADATA, OFFSET_COMMIT, OFFSET_FETCH, FIND_COORDINATOR, JOIN_GROUP, DESCRIBE_GROUPS = 3, 8, 9, 10, 11, 15
API_VERSIONS, CREATE_TOPICS, DESCRIBE_TOPIC_PARTITIONS = 18, 19, 75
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


def compact(value: bytes) -> bytes:
    """Returns a compact string with these bytes."""
    return Writer().uvarint(len(value) + 1).raw(value).data


def call_as(connection: Connection, client_id: bytes, key: int, version: int, body: bytes, header: int = 1) -> Reader:
    """Sends a request with this client id, which includes its length."""
    head = Writer().i16(key).i16(version).i32(7).raw(client_id)
    connection.send(frame((head.tags() if header == 2 else head).data + body))
    answer = connection.receive()
    assert answer is not None, f"the broker closed the connection after API {key} version {version}"
    reader = Reader(answer)
    assert reader.i32() == 7
    return reader


def served(connection: Connection, error: int) -> bool:
    """True if the group coordinator has completed the request. It may first have to create and load its topic."""
    if error in (14, 15, 16):
        connection.call(FIND_COORDINATOR, 0, Writer().string("any").data)
        return False
    assert error == 0
    return True


# ---- client ids


@pytest.mark.parametrize("client_id", [text(b"M\xfcller"), text(b"\0\xff"), b"\xff\xfe", b"\x80\x00"], ids=bytes.hex)
def test_accepts_every_client_id(connection, client_id):
    assert call_as(connection, client_id, API_VERSIONS, 0, b"").i16() == 0
    software = Writer().compact_string("x").compact_string("1").tags().data
    assert call_as(connection, client_id, API_VERSIONS, 3, software, header=2).i16() == 0
    assert call_as(connection, client_id, METADATA, 1, Writer().i32(0).data).i32() == 1


def test_group_member_has_the_corrected_client_id(connection, unique):
    group = unique("group")
    join = Writer().string(group).i32(30_000).i32(30_000).string("").string("consumer")
    join.i32(1).string("range").bytes(b"subscription")

    def joined() -> str | None:
        answer = call_as(connection, text(b"M\xfcller"), JOIN_GROUP, 2, join.data)
        answer.i32()
        if not served(connection, answer.i16()):
            return None
        answer.i32(), answer.string(), answer.string()
        return answer.string()

    member = until("the member joins", joined)
    assert member.startswith("M\ufffdller-")
    answer = connection.call(DESCRIBE_GROUPS, 0, Writer().i32(1).string(group).data)
    assert (answer.i32(), answer.i16(), answer.string()) == (1, 0, group)
    answer.string(), answer.string(), answer.string()
    assert (answer.i32(), answer.string(), answer.string()) == (1, member, "M\ufffdller")


# ---- topic names


@each_text
def test_an_invalid_topic_name_is_answered(connection, sent, read):
    answer = connection.call(METADATA, 1, Writer().i32(1).raw(text(sent)).data)
    for _ in range(answer.i32()):
        answer.i32(), answer.string(), answer.i32(), answer.string()
    answer.i32()
    assert (answer.i32(), answer.i16(), answer.string()) == (1, INVALID_TOPIC, read)


@each_text
def test_an_invalid_compact_topic_name_is_answered(connection, sent, read):
    body = Writer().uvarint(2).raw(compact(sent)).tags().i8(1).i8(0).i8(0).tags()
    answer = connection.call(METADATA, 9, body.data, header=2, response_header=1)
    answer.i32()
    for _ in range(answer.compact_count()):
        answer.i32(), answer.compact_string(), answer.i32(), answer.compact_string(), answer.tags()
    answer.compact_string(), answer.i32()
    assert (answer.compact_count(), answer.i16(), answer.compact_string()) == (1, INVALID_TOPIC, read)


def test_a_topic_with_an_invalid_name_is_not_created(connection):
    topic = Writer().i32(1).raw(text(b"gr\xf6\xdfe")).i32(1).i16(1).i32(0).i32(0).i32(30_000).i8(0)
    answer = connection.call(CREATE_TOPICS, 2, topic.data)
    assert (answer.i32(), answer.i32(), answer.string(), answer.i16()) == (0, 1, "gr\ufffd\ufffde", INVALID_TOPIC)
    assert "gr\ufffd\ufffde" in answer.string()


# ---- offsets


def commit(connection: Connection, group: str, topic: str, metadata: bytes) -> None:
    """Sends an OffsetCommit version 2 of offset 5. `metadata` includes its length."""
    body = Writer().string(group).i32(-1).string("").i64(-1)
    body.i32(1).string(topic).i32(1).i32(0).i64(5).raw(metadata)

    def done() -> bool:
        answer = connection.call(OFFSET_COMMIT, 2, body.data)
        assert (answer.i32(), answer.string(), answer.i32(), answer.i32()) == (1, topic, 1, 0)
        return served(connection, answer.i16())

    until("the offset is committed", done)


def committed(connection: Connection, group: str, topic: str) -> str | None:
    """Returns the metadata of the committed offset, read with OffsetFetch version 1."""
    body = Writer().string(group).i32(1).string(topic).i32(1).i32(0)

    def found() -> tuple | None:
        answer = connection.call(OFFSET_FETCH, 1, body.data)
        assert (answer.i32(), answer.string(), answer.i32(), answer.i32()) == (1, topic, 1, 0)
        offset, metadata, error = answer.i64(), answer.string(), answer.i16()
        return (offset, metadata) if served(connection, error) else None

    offset, metadata = until("the offset is read", found)
    assert offset == 5
    return metadata


@each_text
def test_stores_corrected_offset_metadata(connection, topic, unique, sent, read):
    group, name = unique("group"), topic()
    commit(connection, group, name, text(sent))
    assert committed(connection, group, name) == read


def test_stores_corrected_compact_offset_metadata(connection, topic, unique):
    sent, read = TEXTS["binary"]
    group, name = unique("group"), topic()
    commit(connection, group, name, text(b""))
    body = Writer().compact_string(group).i32(-1).compact_string("").compact_string(None)
    body.uvarint(2).compact_string(name).uvarint(2).i32(0).i64(5).i32(-1).raw(compact(sent)).tags().tags().tags()
    answer = connection.call(OFFSET_COMMIT, 8, body.data, header=2, response_header=1)
    assert (answer.i32(), answer.compact_count(), answer.compact_string()) == (0, 1, name)
    assert (answer.compact_count(), answer.i32(), answer.i16()) == (1, 0, 0)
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
    answer = connection.call(METADATA, 1, Writer().i32(count).data)
    assert name.encode() in answer.data
    # Version 0 has no null.
    connection.send(request(METADATA, 0, 1, Writer().i32(count).data))
    assert connection.closed()


@pytest.mark.parametrize("count", [0, 2**31 + 1, 2**32 - 1])
def test_every_negative_compact_count_is_null(connection, topic, count):
    name = topic()
    body = Writer().uvarint(count).i8(0).i8(0).tags().data
    answer = connection.call(METADATA, 12, body, header=2, response_header=1)
    assert name.encode() in answer.data


@pytest.mark.parametrize("presence", [-1, -2, -128])
def test_every_negative_presence_byte_is_null(connection, topic, presence):
    name = topic()
    body = Writer().uvarint(2).compact_string(name).tags().i32(10).i8(presence).tags().data
    answer = connection.call(DESCRIBE_TOPIC_PARTITIONS, 0, body, header=2, response_header=1)
    assert (answer.i32(), answer.compact_count(), answer.i16(), answer.compact_string()) == (0, 1, 0, name)


@pytest.mark.parametrize("presence", [0, 1, 127])
def test_every_other_presence_byte_is_a_structure(connection, topic, presence):
    name = topic()
    cursor = Writer().i8(presence).compact_string(name).i32(0).tags().data
    body = Writer().uvarint(2).compact_string(name).tags().i32(10).raw(cursor).tags().data
    answer = connection.call(DESCRIBE_TOPIC_PARTITIONS, 0, body, header=2, response_header=1)
    assert (answer.i32(), answer.compact_count(), answer.i16(), answer.compact_string()) == (0, 1, 0, name)
