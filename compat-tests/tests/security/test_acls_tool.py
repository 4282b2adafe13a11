"""kafka-acls.sh prints the same with both brokers, and so does Ottla's kafka-acls."""

import os
import re
import subprocess

import pytest

from harness import settings
from harness.checks.commands import BuiltIn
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


@pytest.fixture(params=["java", "ottla"])
def either(request, tools):
    """Kafka's kafka-acls, and then Ottla's."""
    return tools if request.param == "java" else BuiltIn("kafka-acls", tools)


def _lines(text: str) -> list[str]:
    """Returns the lines without order, because the tool prints sets."""
    return sorted(line.strip() for line in text.splitlines() if line.strip())


def _entry(operation: str, permission: str = "ALLOW", host: str = "*", principal: str = "User:ann") -> str:
    return f"(principal={principal}, host={host}, operation={operation}, permissionType={permission})"


def test_adds_lists_and_removes_acls(guarded, either):
    tool = lambda *arguments: _lines(either.run(ACLS, "--bootstrap-server", guarded.bootstrap, *arguments).ok().out)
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


def test_adds_and_removes_roles_at_a_controller(guarded, either):
    controller = ("--bootstrap-controller", f"127.0.0.1:{guarded.controller_port}")
    tool = lambda *arguments: _lines(either.run(ACLS, *controller, *arguments).ok().out)
    ann = ("--allow-principal", "User:ann", "--topic", "t")
    producer = ("--producer", "--idempotent", "--transactional-id", "x")
    tool("--add", *ann, *producer, "--consumer", "--group", "g")
    entries = lambda: [line for line in tool("--list") if line.startswith("(")]
    operations = ["CREATE", "DESCRIBE", "DESCRIBE", "IDEMPOTENT_WRITE", "READ", "READ", "WRITE", "WRITE"]
    until("the ACLs of both roles", lambda: entries() == [_entry(operation) for operation in operations])
    tool("--remove", "--force", *ann, *producer)
    until("only the right to read", lambda: entries() == [_entry("READ")] * 2)
    tool("--remove", "--force", "--topic", "t", "--group", "g")
    until("no ACLs", lambda: tool("--list") == [])


def test_removes_acls_only_after_a_yes_on_a_terminal(guarded):
    command = [settings.OTTLA_BIN, "kafka-acls", "--bootstrap-server", guarded.bootstrap, "--topic", "asked"]

    def tool(*arguments: str, **stdin) -> subprocess.CompletedProcess:
        return subprocess.run(
            [*command, *arguments], capture_output=True, text=True, timeout=settings.PATIENCE, **stdin
        )

    def answered(answer: bytes, user: str) -> subprocess.CompletedProcess:
        keyboard, terminal = os.openpty()
        try:
            os.write(keyboard, answer)
            return tool("--remove", "--allow-principal", f"User:{user}", stdin=terminal)
        finally:
            os.close(keyboard)
            os.close(terminal)

    users = lambda: re.findall(r"principal=User:(\w+)", tool("--list").stdout)
    tool("--add", "--allow-principal", "User:ann", "--allow-principal", "User:bob")
    until("the ACLs", lambda: users() == ["ann", "bob"])
    piped = tool("--remove", input="y\n")
    assert piped.returncode == 1 and "--force" in piped.stdout
    declined = answered(b"n\n", "ann")
    assert declined.returncode == 0 and declined.stdout.startswith("Are you sure you want to remove ACLs: \n")
    assert answered(b"Y\n", "bob").returncode == 0
    until("only the confirmed removal", lambda: users() == ["ann"])
    tool("--remove", "--force")
    until("no ACLs", lambda: users() == [])


def test_explains_missing_authorizer(broker, either):
    refused = either.run(ACLS, "--bootstrap-server", broker.bootstrap, "--list")
    assert re.search("SecurityDisabledException: No Authorizer is configured on the broker", refused.out + refused.err)
