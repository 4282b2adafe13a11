"""DescribeGroups returns the addresses of members in the format of Java's InetAddress.toString."""

from types import SimpleNamespace

import pytest

from harness.waiting import until
from harness.wire import requests
from harness.wire.connection import Connection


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
        until("a coordinator", lambda: connection.ask("FindCoordinator", 0, {"Key": group})["ErrorCode"] == 0)
        # Version 3 needs no member id.
        until("the member to join", lambda: connection.ask(*requests.join_group(3, group))["ErrorCode"] == 0)
        [described] = connection.ask("DescribeGroups", 0, {"Groups": [group]})["Groups"]
    assert (described["ErrorCode"], described["GroupId"]) == (0, group)
    assert [member["ClientHost"] for member in described["Members"]] == [shown]
