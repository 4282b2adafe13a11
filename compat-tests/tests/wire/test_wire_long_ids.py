"""Client ids so long that the member ids made of them do not fit into a response."""

import pytest

from harness.waiting import until
from harness.wire.connection import Connection, Reader, Writer, request

FIND_COORDINATOR, JOIN_GROUP, DESCRIBE_GROUPS = 10, 11, 15
#: A string has at most 32,767 bytes. A member id is the client id, a hyphen and a UUID.
LONGEST = 32_767 - 37


def ready(connection: Connection, group: str) -> str:
    """Waits until the group has a coordinator, and returns the group."""
    until("a coordinator", lambda: connection.call(FIND_COORDINATOR, 0, Writer().string(group).data).i16() == 0)
    described = lambda: connection.call(DESCRIBE_GROUPS, 0, Writer().i32(1).string(group).data)
    until("the group", lambda: described().data[8:10] == b"\0\0")
    return group


def join(connection: Connection, group: str, version: int, client: str) -> Reader:
    """Joins as a new member and returns the response from the error code on."""
    body = Writer().string(group).i32(6_000).i32(6_000).string("")
    if version >= 5:
        body.string(None)
    body.string("consumer").i32(1).string("range").bytes(b"")
    connection.send(request(JOIN_GROUP, version, 1, body.data, client=client))
    answer = connection.receive()
    assert answer is not None, "the connection was closed"
    reader = Reader(answer)
    assert (reader.i32(), reader.i32()) == (1, 0)
    return reader


@pytest.mark.parametrize("version, joined", [(3, 0), (5, 79)])
def test_returns_error_when_client_id_is_too_long(broker, unique, version, joined):
    with Connection(broker) as connection:
        refused = join(connection, ready(connection, unique("long-ids")), version, "x" * (LONGEST + 1))
        assert (refused.i16(), refused.i32()) == (-1, -1)
        assert (refused.string(), refused.string(), refused.string(), refused.i32()) == ("", "", "", 0)
        assert refused.done
        accepted = join(connection, ready(connection, unique("long-ids")), version, "x" * LONGEST)
        assert accepted.i16() == joined
