"""Authentication, permissions, ACLs and secrets, between two clusters with SASL_SSL."""

import re

import pytest

from harness import mirroring
from harness.mirroring import ERROR, NEEDS_ATTENTION, Mirror, filled, until_copied
from harness.nodes import acls, sasl, view
from harness.nodes.certificates import trust_store
from harness.nodes.secure_cluster import SCRAM, USERS
from harness.ports import free_port
from harness.waiting import until
from harness.wire import requests
from harness.wire.connection import Connection, Place

pytestmark = pytest.mark.only("ottla", reason="no release of Kafka has mirrors")
ANY_ACL = dict.fromkeys(["ResourceTypeFilter", "PatternTypeFilter", "Operation", "PermissionType"], 1)
ANY_ACL |= dict.fromkeys(["ResourceNameFilter", "PrincipalFilter", "HostFilter"])


@pytest.fixture
def clusters(new_cluster):
    """A source with the topic `orders`, and a destination."""
    source, destination = (new_cluster("1", secure=True, overrides=mirroring.SMALL).start() for _ in range(2))
    filled(source.brokers[0], "orders")
    return source, destination


def auth(cluster, user: str, password: str = "", mechanism: str = "PLAIN") -> dict[str, str]:
    module = sasl.module(mechanism, user, password or USERS[user])
    return trust_store(cluster.ca) | {
        "security.protocol": "SASL_SSL",
        "sasl.mechanism": mechanism,
        "sasl.jaas.config": module,
    }


def managed_by(user: str, source, destination) -> Mirror:
    file = mirroring.write_properties(destination.directory / f"{user}.properties", auth(destination, user))
    return Mirror(source, destination, options=("--command-config", file))


def ask(cluster, *request) -> dict:
    """Sends a request as the super user."""
    [node] = cluster.brokers
    with Connection(Place(node.host, node.port, cluster.auth_of("node"))) as connection:
        return connection.ask(*request)


def rights(cluster) -> set[tuple[str, str]]:
    """Returns the operation and the resource of each ACL of the user eve."""
    found = ask(cluster, "DescribeAcls", 3, ANY_ACL | {"PrincipalFilter": "User:eve"})["Resources"]
    return {(acls.OPERATIONS[acl["Operation"] - 2], one["ResourceName"]) for one in found for acl in one["Acls"]}


def allow(cluster, operation: str, kind: str, name: str) -> None:
    """Grants the user eve a permission."""
    ask(cluster, "CreateAcls", 3, {"Creations": [acls.acl(operation, kind, name, "*") | {"Principal": "User:eve"}]})
    until("the ACL", lambda: (operation, name) in rights(cluster))


def test_creates_nothing_when_a_password_or_right_is_wrong(clusters):
    source, destination = clusters
    mirror = managed_by("app", *clusters)
    refusal = mirror.configure("--create", auth(source, "eve", "wrong-secret"), ERROR)
    assert "password" in refusal and "wrong-secret" not in refusal + destination.brokers[0].log
    allow(source, "describe", "cluster", "kafka-cluster")
    allow(source, "describe", "topic", "orders")
    allow(source, "describe-configs", "topic", "orders")
    assert "topic orders: the mirror's user may not read" in mirror.configure("--create", auth(source, "eve"), ERROR)
    assert source.bootstrap not in mirror.run("--list")

    allow(source, "read", "topic", "orders")
    mirror.create(auth(source, "eve"))
    until_copied(*source.brokers, *destination.brokers, "orders")


def test_keeps_local_acls_when_those_of_the_source_change(new_cluster, source_kind):
    source, destination = clusters = [
        new_cluster("1", kind=kind, secure=True, overrides=mirroring.SMALL).start() for kind in (source_kind, "ottla")
    ]
    filled(source.brokers[0], "orders")
    for cluster, topic in ((source, "orders"), (source, "both"), (destination, "both"), (destination, "local")):
        allow(cluster, "read", "topic", topic)
    allow(source, "alter", "cluster", "kafka-cluster")
    local = rights(destination)
    managed_by("app", *clusters).create(auth(source, "node", mechanism=SCRAM))
    until_copied(*source.brokers, *destination.brokers, "orders")
    allow(source, "read", "group", "later")
    until("the copied ACLs", lambda: rights(destination) == local | {("read", "orders"), ("read", "later")})

    ask(source, "DeleteAcls", 3, {"Filters": [ANY_ACL | {"PrincipalFilter": "User:eve"}]})
    allow(source, "read", "group", "last")
    until("the deletion of the copied ACLs", lambda: rights(destination) == local | {("read", "last")})


def test_refuses_changes_when_the_user_may_not_alter(clusters):
    source, destination = clusters
    mirror = managed_by("app", *clusters).create(auth(source, "app"))
    stranger = managed_by("eve", *clusters)
    refusals = [stranger.run("--describe", code=ERROR)]
    allow(destination, "describe", "cluster", "kafka-cluster")
    allow(destination, "describe", "topic", "orders")
    stranger.until_partition("orders", state="MIRRORING")
    refusals += [stranger.configure(action, auth(source, "app"), ERROR) for action in ("--create", "--alter")]
    refusals += [
        stranger.run(*action.split(), code=ERROR)
        for action in ("--pause", "--stop", "--stop --drain", "--delete", "--start --topics .*")
    ]
    assert all(re.search("(?i)authoriz|on the cluster", refusal) for refusal in refusals), refusals
    mirror.until_partition("orders", state="MIRRORING")


def test_hides_names_when_the_user_may_not_describe_them(clusters):
    source, destination = clusters
    filled(*destination.brokers, "orders")
    filled(*source.brokers, "private")
    managed_by("app", *clusters).create(auth(source, "app"), NEEDS_ATTENTION).until_partition("private")
    allow(destination, "describe", "cluster", "kafka-cluster")
    allow(destination, "describe", "topic", "orders")
    shown = managed_by("eve", *clusters).run("--describe", code=NEEDS_ATTENTION)
    assert "some data is not mirrored" in shown and "private" not in shown


def test_shows_no_secret_when_it_reports_and_audits(clusters):
    source, destination = clusters
    [node] = destination.brokers
    mirror = managed_by("app", *clusters)
    shown = [mirror.configure("--create", auth(source, "app"))]
    mirror.until_partition("orders", state="MIRRORING")
    shown += [mirror.run(action, *form) for action in ("--list", "--describe") for form in ([], ["--json"])]
    malformed = {"sasl.jaas.config": f'password="{USERS["app"]}'}
    shown.append(mirror.configure("--alter", auth(source, "app") | malformed, ERROR))
    for resource in ((view.BROKER_CONFIGS, ""), (view.BROKER_CONFIGS, "1"), (view.TOPIC_CONFIGS, "orders")):
        [result] = ask(destination, *requests.describe_configs(4, *resource, None, IncludeSynonyms=True))["Results"]
        assert result["ErrorCode"] == 0, result
        shown.append(str(result))
    shown += [mirror.run("--stop"), mirror.run("--delete")]

    for change in (source.bootstrap, "STOPPING"):
        line = rf"{change}.*OttlaAlterMirror request\. Asked by User:app .*\(ottla\.audit\)"
        until(f"the audit line with {change}", lambda: re.search(line, node.log))
    assert [text for text in [*shown, *node.log.splitlines()] if USERS["app"] in text] == []


def test_creates_nothing_when_a_broker_is_unreachable(pair):
    address = f"127.0.0.1:{free_port()}"
    source, destination = pair({"advertised.listeners": f"PLAINTEXT://{address}"})
    mirror = Mirror(source, destination)
    assert address in mirror.configure("--create", code=ERROR)
    assert source.bootstrap not in mirror.run("--list")


@pytest.mark.long
@pytest.mark.parametrize("number", [1, 2, 3])
def test_creates_nothing_when_one_address_of_three_fails(new_cluster, new_broker, number):
    source = new_cluster("3")
    address = f"127.0.0.1:{free_port()}"
    source.nodes[number].overrides["advertised.listeners"] = f"PLAINTEXT://{address}"
    source.nodes[number].configure()
    source.start()
    for node in source.brokers:
        with Connection(node) as connection:
            until("three brokers", lambda: len(connection.ask("Metadata", 4, {"Topics": []})["Brokers"]) == 3)
    mirror = Mirror(source, new_broker().start())
    assert address in mirror.configure("--create", code=ERROR)
    assert source.bootstrap not in mirror.run("--list")
