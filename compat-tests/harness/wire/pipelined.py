"""Sends changes of topics and then queries on one connection, without waiting for responses."""

from collections.abc import Callable
from dataclasses import dataclass

from harness.waiting import until
from harness.wire.connection import Connection, Reader, Writer, request
from harness.wire.raw import build_batch

UNKNOWN_TOPIC_OR_PARTITION = 3
#: The group for committed offsets.
GROUP = "pipelined"


@dataclass
class Call:
    """A request, and a function that reads the relevant part of its response."""

    key: int
    version: int
    body: bytes
    read: Callable[[Reader], object]
    flexible: bool = False


def ask(connection: Connection, *calls: Call) -> list:
    """Sends all requests in one write, then reads their responses."""
    first = connection.correlation + 1
    connection.correlation += len(calls)
    frames = [
        request(call.key, call.version, first + at, call.body, header=2 if call.flexible else 1)
        for at, call in enumerate(calls)
    ]
    connection.send(b"".join(frames))
    answers = []
    for at, call in enumerate(calls):
        reader = Reader(connection.receive() or b"")
        assert reader.i32() == first + at
        if call.flexible:
            reader.tags()
        answers.append(call.read(reader))
    return answers


# ---- changes, which return an error code


def create(topic: str, node: int) -> Call:
    """Creates a topic with one partition on this node."""
    body = Writer().i32(1).string(topic).i32(-1).i16(-1).i32(1).i32(0).i32(1).i32(node).i32(0)
    return Call(
        19,
        4,
        body.i32(30_000).i8(0).data,
        lambda answer: (answer.i32(), answer.i32(), answer.string(), answer.i16())[3],
    )


def grow(topic: str, node: int) -> Call:
    """Adds a second partition on this node."""
    body = Writer().i32(1).string(topic).i32(2).i32(1).i32(1).i32(node)
    return Call(
        37,
        1,
        body.i32(30_000).i8(0).data,
        lambda answer: (answer.i32(), answer.i32(), answer.string(), answer.i16())[3],
    )


def set_retention(topic: str, value: str) -> Call:
    body = Writer().i32(1).i8(2).string(topic).i32(1).string("retention.ms").i8(0).string(value).i8(0)
    return Call(44, 0, body.data, lambda answer: (answer.i32(), answer.i32(), answer.i16())[2])


def delete(topic: str) -> Call:
    body = Writer().i32(1).string(topic).i32(30_000)
    return Call(20, 1, body.data, lambda answer: (answer.i32(), answer.i32(), answer.string(), answer.i16())[3])


# ---- queries, which return the error code of one partition


def metadata(topic: str, partition: int) -> Call:
    def read(answer: Reader) -> int:
        answer.i32()
        for _ in range(answer.i32()):
            answer.i32(), answer.string(), answer.i32(), answer.string()
        answer.string(), answer.i32(), answer.i32()
        error, _, _ = answer.i16(), answer.string(), answer.i8()
        errors = {}
        for _ in range(answer.i32()):
            code, index, _ = answer.i16(), answer.i32(), answer.i32()
            errors[index] = code
            for _ in range(2):
                answer.take(4 * answer.i32())
        return error or errors.get(partition, UNKNOWN_TOPIC_OR_PARTITION)

    return Call(3, 4, Writer().i32(1).string(topic).i8(0).data, read)


def describe_topic_partitions(topic: str, partition: int) -> Call:
    def read(answer: Reader) -> int:
        answer.i32(), answer.compact_count()
        error, _, _, _ = answer.i16(), answer.compact_string(), answer.take(16), answer.i8()
        errors = {}
        for _ in range(answer.compact_count()):
            code, index, _, _ = answer.i16(), answer.i32(), answer.i32(), answer.i32()
            errors[index] = code
            for _ in range(5):
                answer.take(4 * max(answer.compact_count(), 0))
            answer.tags()
        return error or errors.get(partition, UNKNOWN_TOPIC_OR_PARTITION)

    body = Writer().uvarint(2).compact_string(topic).tags().i32(100).i8(-1).tags()
    return Call(75, 0, body.data, read, flexible=True)


def produce(topic: str, partition: int, timestamp: int | None = None) -> Call:
    batch = build_batch([b"x"], timestamp=timestamp)
    body = Writer().string(None).i16(1).i32(30_000).i32(1).string(topic).i32(1).i32(partition).bytes(batch)
    return Call(
        0, 8, body.data, lambda answer: (answer.i32(), answer.string(), answer.i32(), answer.i32(), answer.i16())[4]
    )


def list_offsets(topic: str, partition: int) -> Call:
    body = Writer().i32(-1).i32(1).string(topic).i32(1).i32(partition).i64(-1)
    return Call(
        2, 1, body.data, lambda answer: (answer.i32(), answer.string(), answer.i32(), answer.i32(), answer.i16())[4]
    )


def offset_commit(topic: str, partition: int, offset: int = 0) -> Call:
    body = Writer().string(GROUP).i32(-1).string("").i64(-1)
    body.i32(1).string(topic).i32(1).i32(partition).i64(offset).string("")
    return Call(
        8, 2, body.data, lambda answer: (answer.i32(), answer.string(), answer.i32(), answer.i32(), answer.i16())[4]
    )


def newest_record(topic: str) -> Call:
    """Returns the offset of the record with the greatest timestamp, in partition 0."""

    def read(answer: Reader) -> int:
        answer.i32(), answer.compact_count(), answer.compact_string(), answer.compact_count()
        _, error, _, offset = answer.i32(), answer.i16(), answer.i64(), answer.i64()
        assert error == 0
        return offset

    body = Writer().i32(-1).i8(0).uvarint(2).compact_string(topic).uvarint(2).i32(0).i32(-1).i64(-3)
    return Call(2, 7, body.tags().tags().tags().data, read, flexible=True)


def describe_configs(topic: str, _: int = 0) -> Call:
    body = Writer().i32(1).i8(2).string(topic).i32(1).string("retention.ms").i8(0)
    return Call(32, 1, body.data, lambda answer: (answer.i32(), answer.i32(), answer.i16())[2])


def retention(topic: str) -> Call:
    """Returns the value of `retention.ms`."""

    def read(answer: Reader) -> str | None:
        error = (answer.i32(), answer.i32(), answer.i16(), answer.string(), answer.i8(), answer.string(), answer.i32())[
            2
        ]
        assert error == 0
        return (answer.string(), answer.string())[1]

    return Call(32, 1, describe_configs(topic).body, read)


# ---- groups


def offset_fetch(topic: str) -> Call:
    """Returns the committed offset of partition 0."""
    body = Writer().string(GROUP).i32(1).string(topic).i32(1).i32(0)
    return Call(
        9, 1, body.data, lambda answer: (answer.i32(), answer.string(), answer.i32(), answer.i32(), answer.i64())[4]
    )


def list_groups() -> Call:
    """Returns the ids of all groups."""

    def read(answer: Reader) -> list[str | None]:
        _, error = answer.i32(), answer.i16()
        assert error == 0
        return [(answer.string(), answer.string())[0] for _ in range(answer.i32())]

    return Call(16, 1, b"", read)


def delete_group(group: str) -> Call:
    body = Writer().i32(1).string(group)
    return Call(42, 0, body.data, lambda answer: (answer.i32(), answer.i32(), answer.string(), answer.i16())[3])


def find_coordinator(group: str) -> Call:
    return Call(10, 1, Writer().string(group).i8(0).data, lambda answer: (answer.i32(), answer.i16())[1])


def join_group(group: str) -> Call:
    """Returns an error code and the id of the new member."""

    def read(answer: Reader) -> tuple[int, str | None]:
        _, error, _, _, _, member = (
            answer.i32(),
            answer.i16(),
            answer.i32(),
            answer.string(),
            answer.string(),
            answer.string(),
        )
        return error, member

    body = (
        Writer().string(group).i32(30_000).i32(30_000).string("").string("consumer").i32(1).string("range").bytes(b"")
    )
    return Call(11, 2, body.data, read)


def leave_group(group: str, member: str) -> Call:
    return Call(13, 1, Writer().string(group).string(member).data, lambda answer: (answer.i32(), answer.i16())[1])


def describe_group(group: str) -> Call:
    """Returns the state of the group."""
    read = lambda answer: (answer.i32(), answer.i32(), answer.i16(), answer.string(), answer.string())[4]
    return Call(15, 1, Writer().i32(1).string(group).data, read)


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
