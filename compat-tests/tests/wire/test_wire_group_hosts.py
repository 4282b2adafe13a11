"""DescribeGroups returns the addresses of members in the format of Java's InetAddress.toString."""

from types import SimpleNamespace

import pytest

from harness.waiting import until
from harness.wire.connection import Connection, Writer

FIND_COORDINATOR, JOIN_GROUP, DESCRIBE_GROUPS = 10, 11, 15


@pytest.fixture(scope="module")
def dual_stack(tmp_path_factory):
    """A broker that listens on all addresses of the machine, IPv4 and IPv6."""
    from harness.nodes.broker import Broker

    made = Broker(tmp_path_factory.mktemp("dual-stack"))
    made.properties["listeners"] = made.properties["listeners"].replace("PLAINTEXT://127.0.0.1:", "PLAINTEXT://:", 1)
    made.write_config()
    yield made.start()
    made.kill()


@pytest.mark.parametrize("address, shown", [("127.0.0.1", "/127.0.0.1"), ("::1", "/0:0:0:0:0:0:0:1")])
def test_describe_groups_writes_hosts_as_java_does(dual_stack, unique, address, shown):
    group = unique("group")
    with Connection(SimpleNamespace(host=address, port=dual_stack.port)) as connection:
        ready = lambda: connection.call(FIND_COORDINATOR, 0, Writer().string(group).data).i16() == 0
        until("a coordinator", ready)
        until("the member to join", lambda: join(connection, group) == 0)
        assert hosts(connection, group) == [shown]


def join(connection: Connection, group: str) -> int:
    """Sends a JoinGroup version 3, which needs no member id. Returns the error code."""
    body = (
        Writer().string(group).i32(10_000).i32(10_000).string("").string("consumer").i32(1).string("range").bytes(b"")
    )
    answer = connection.call(JOIN_GROUP, 3, body.data)
    answer.i32()
    return answer.i16()


def hosts(connection: Connection, group: str) -> list[str]:
    """Returns the hosts of a group's members."""
    answer = connection.call(DESCRIBE_GROUPS, 0, Writer().i32(1).string(group).data)
    assert (answer.i32(), answer.i16(), answer.string()) == (1, 0, group)
    answer.string(), answer.string(), answer.string()
    found = []
    for _ in range(answer.i32()):
        answer.string(), answer.string()
        found.append(answer.string())
        answer.bytes(), answer.bytes()
    assert answer.done
    return found
