"""kafka-acls.sh prints the same with both brokers."""

import re

import pytest

from harness.nodes.acls import PROPERTIES
from harness.waiting import until

pytestmark = pytest.mark.xdist_group("tools")

ACLS = "org.apache.kafka.tools.AclCommand"


@pytest.fixture(scope="module")
def guarded(tmp_path_factory):
    """A broker that enforces ACLs. Its clients are super users."""
    from harness.nodes.broker import Broker

    properties = PROPERTIES | {"super.users": "User:ANONYMOUS", "allow.everyone.if.no.acl.found": "false"}
    broker = Broker(tmp_path_factory.mktemp("guarded"), properties)
    broker.start()
    yield broker
    broker.kill()


def _lines(text: str) -> list[str]:
    """Returns the lines without order, because the tool prints sets."""
    return sorted(line.strip() for line in text.splitlines() if line.strip())


def _entry(operation: str, permission: str = "ALLOW", host: str = "*", principal: str = "User:ann") -> str:
    return f"(principal={principal}, host={host}, operation={operation}, permissionType={permission})"


def test_adds_lists_and_removes_acls(guarded, tools):
    tool = lambda *arguments: _lines(tools.run(ACLS, "--bootstrap-server", guarded.bootstrap, *arguments).ok().out)
    orders = "ResourcePattern(resourceType=TOPIC, name=orders, patternType=LITERAL)"
    added = tool("--add", "--allow-principal", "User:ann", "--producer", "--topic", "orders")
    current = [_entry("CREATE"), _entry("DESCRIBE"), _entry("WRITE")]
    # The tool then lists the current ACLs, but Kafka's broker may not have them yet.
    assert set(added) >= {f"Adding ACLs for resource `{orders}`:", *current}
    until("the ACLs", lambda: len(tool("--list")) == 4)
    prefixed = ("--resource-pattern-type", "prefixed", "--group", "app-")
    tool("--add", "--deny-principal", "User:bob", "--deny-host", "10.0.0.1", "--operation", "Read", *prefixed)
    group = "ResourcePattern(resourceType=GROUP, name=app-, patternType=PREFIXED)"
    denied = _entry("READ", "DENY", "10.0.0.1", "User:bob")
    listed = _lines(
        "\n".join([f"Current ACLs for resource `{orders}`:", *current, f"Current ACLs for resource `{group}`:", denied])
    )
    until("all ACLs", lambda: tool("--list") == listed)
    assert tool("--list", "--principal", "User:bob")[0] == denied
    assert tool("--list", "--resource-pattern-type", "match", "--group", "app-1") == _lines(
        f"Current ACLs for resource `{group}`:\n{denied}"
    )
    tool("--remove", "--force", "--topic", "orders")
    tool("--remove", "--force", *prefixed)
    until("no ACLs", lambda: tool("--list") == [])


def test_explains_missing_authorizer(broker, tools):
    refused = tools.run(ACLS, "--bootstrap-server", broker.bootstrap, "--list")
    assert re.search("SecurityDisabledException: No Authorizer is configured on the broker", refused.out + refused.err)
