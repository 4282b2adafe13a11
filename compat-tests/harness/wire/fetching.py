"""Sends Fetch requests (API 1) in every version, for one partition, and parses the response."""

from dataclasses import dataclass

from harness.wire.connection import Connection, Reader, Writer, request

FETCH = 1
VERSIONS = range(4, 19)


@dataclass
class Asked:
    """A partition in a consumer's request. `epoch` is the leader epoch that the consumer knows, or -1."""

    topic: str
    topic_id: bytes
    partition: int = 0
    offset: int = 0
    epoch: int = -1
    wait_ms: int = 0
    session: tuple[int, int] = (0, -1)
    rack: str = ""


@dataclass
class Response:
    """The parsed response. `error` is the partition's error code, or None if the response does not have the
    partition."""

    request_error: int
    session: int
    error: int | None = None
    leader: tuple[int, int] | None = None
    records: bytes = b""


def send_fetch(connection: Connection, version: int, asked: Asked) -> None:
    """Sends the request. `receive_fetch` reads the response."""
    connection.correlation += 1
    header = 2 if version >= 12 else 1
    connection.send(request(FETCH, version, connection.correlation, _body(version, asked), header=header))


def receive_fetch(connection: Connection, version: int) -> Response:
    answer = connection.receive()
    assert answer is not None, f"the broker closed the connection after Fetch version {version}"
    reader = Reader(answer)
    assert reader.i32() == connection.correlation
    if version >= 12:
        reader.tags()
    return _parse(version, reader)


def fetch(connection: Connection, version: int, asked: Asked) -> Response:
    send_fetch(connection, version, asked)
    return receive_fetch(connection, version)


def _body(version: int, asked: Asked) -> bytes:
    flexible = version >= 12
    body = Writer()
    if version < 15:
        body.i32(-1)
    body.i32(asked.wait_ms).i32(1).i32(1 << 20).i8(0)
    if version >= 7:
        body.i32(asked.session[0]).i32(asked.session[1])
    if not flexible:
        body.i32(1).string(asked.topic).i32(1)
    else:
        body.uvarint(2)
        body.raw(asked.topic_id) if version >= 13 else body.compact_string(asked.topic)
        body.uvarint(2)
    body.i32(asked.partition)
    if version >= 9:
        body.i32(asked.epoch)
    body.i64(asked.offset)
    if flexible:
        body.i32(-1)
    if version >= 5:
        body.i64(-1)
    body.i32(1 << 20)
    if flexible:
        return body.tags().tags().uvarint(1).compact_string(asked.rack).tags().data
    if version >= 7:
        body.i32(0)
    if version >= 11:
        body.string(asked.rack)
    return body.data


def _parse(version: int, answer: Reader) -> Response:
    flexible = version >= 12
    count = answer.compact_count if flexible else answer.i32
    answer.i32()
    response = Response(answer.i16(), answer.i32()) if version >= 7 else Response(0, 0)
    for _ in range(count()):
        answer.take(16) if version >= 13 else answer.compact_string() if flexible else answer.string()
        for _ in range(count()):
            answer.i32()
            response.error = answer.i16()
            answer.i64(), answer.i64()
            if version >= 5:
                answer.i64()
            for _ in range(count()):
                answer.i64(), answer.i64()
                if flexible:
                    answer.tags()
            if version >= 11:
                answer.i32()
            response.records = answer.take(answer.compact_count()) if flexible else answer.bytes() or b""
            leader = answer.tags().get(1) if flexible else None
            if leader:
                response.leader = (Reader(leader).i32(), Reader(leader[4:]).i32())
        if flexible:
            answer.tags()
    if flexible:
        answer.tags()
    assert answer.done
    return response
