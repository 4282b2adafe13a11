"""Client ids so long that the member ids made of them do not fit into a response."""

import pytest

from harness.waiting import until
from harness.wire import requests
from harness.wire.connection import Connection

#: A string has at most 32,767 bytes. A member id is the client id, a hyphen and a UUID.
LONGEST = 32_767 - 37


def ready(connection: Connection, group: str) -> str:
    """Waits until the group has a coordinator, and returns the group."""
    until("a coordinator", lambda: connection.ask("FindCoordinator", 0, {"Key": group})["ErrorCode"] == 0)
    until("the group", lambda: connection.ask("DescribeGroups", 0, {"Groups": [group]})["Groups"][0]["ErrorCode"] == 0)
    return group


def join(connection: Connection, group: str, version: int, client_id: str) -> dict:
    """Joins as a new member and returns the response."""
    connection.client_id = client_id
    answer = connection.ask(*requests.join_group(version, group, timeout_ms=6_000))
    assert answer.pop("ThrottleTimeMs") == 0
    return answer


@pytest.mark.parametrize("version, joined", [(3, 0), (5, 79)])
def test_returns_error_when_client_id_is_too_long(broker, unique, version, joined):
    with Connection(broker) as connection:
        refused = join(connection, ready(connection, unique("long-ids")), version, "x" * (LONGEST + 1))
        empty = {"ProtocolName": "", "Leader": "", "MemberId": "", "Members": []}
        assert refused == {"ErrorCode": -1, "GenerationId": -1} | empty
        accepted = join(connection, ready(connection, unique("long-ids")), version, "x" * LONGEST)
        assert accepted["ErrorCode"] == joined
