"""Authentication, permissions, ACLs and secrets, between two clusters with SASL_SSL."""

import json
import re

import pytest

from harness import mirroring
from harness.mirroring import ERROR, NEEDS_ATTENTION, Mirror, commit, filled, until_committed, until_copied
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


def revoke(cluster, name: str) -> None:
    """Takes away all permissions of the user eve on a resource."""
    ask(cluster, "DeleteAcls", 3, {"Filters": [ANY_ACL | {"PrincipalFilter": "User:eve", "ResourceNameFilter": name}]})
    until("the revocation", lambda: all(resource != name for _, resource in rights(cluster)))


def refusal_of(mirror: Mirror, *arguments: str) -> dict[str, list[str]]:
    """Runs an action that must be refused before its timeout, and returns the differing objects by kind."""
    done = mirror.attempt(*arguments, "--timeout", "3600", "--json")
    assert done.returncode == ERROR, done
    differences = json.loads(done.stdout)["comparison"]["differences"]
    return {one["kind"]: one["objects"] for one in differences if one["kind"]}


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


def test_keeps_the_acls_when_the_source_revokes_them_after_a_cutover(clusters):
    source, destination = clusters
    filled(*source.brokers, "other")
    for name in ("orders", "fenced"):
        allow(source, "write", "topic", name)
    mirror = managed_by("app", *clusters).create(auth(source, "app"))
    revoke(source, "fenced")
    output = mirror.run("--stop", "--drain", "--topics", "orders")
    assert re.search("recently deleted.*\n  ALLOW User:eve WRITE on TOPIC fenced", output), output

    # Neither the deletion of the only cut-over topic nor a restart lets the ACLs follow again.
    revoke(source, "orders")
    mirror.configure("--alter", auth(source, "app") | {"topics.exclude": "__.*,orders"})
    ask(destination, "DeleteTopics", 4, {"TopicNames": ["orders"], "TimeoutMs": 10_000})
    [node] = destination.brokers
    node.kill()
    node.start()
    allow(source, "read", "topic", "guarded")
    for topic in ("guarded", "plain"):
        filled(*source.brokers, topic)
    mirror.until_partition("plain")
    until("the reason", lambda: "READ on TOPIC guarded" in str(mirror.describe()["errors"]))
    assert "guarded" not in [row["topic"] for row in mirror.describe()["partitions"]]
    assert rights(destination) == {("write", "orders")}

    allow(destination, "read", "topic", "guarded")
    mirror.until_partition("guarded")
    allow(source, "read", "topic", "other")
    assert refusal_of(mirror, "--stop", "--drain") == {"acls": ["ALLOW User:eve READ on TOPIC other from host *"]}
    mirror.run("--stop", "--drain", "--topics", "plain")
    output = mirror.run("--stop")
    assert re.search("only the source has these ACLs.*\n  ALLOW User:eve READ on TOPIC other", output), output
    assert re.search("only this cluster has these ACLs.*\n  ALLOW User:eve WRITE on TOPIC orders", output), output


@pytest.mark.parametrize("is_revoked", [pytest.param(False, marks=pytest.mark.long), True])
def test_refuses_the_failback_only_when_it_restores_a_right(clusters, is_revoked):
    main, standby = clusters
    allow(main, "write", "topic", "orders")
    forth = managed_by("app", main, standby).create(auth(main, "app"))
    until_copied(*main.brokers, *standby.brokers, "orders")
    forth.run("--stop")
    allow(standby, "read", "topic", "orders")
    if is_revoked:
        revoke(standby, "orders")
    back = managed_by("app", standby, main).create(auth(standby, "app"))
    back.run("--start", "--topics", ".*")
    if is_revoked:
        restored = {"acls": ["ALLOW User:eve WRITE on TOPIC orders from host *"]}
        assert refusal_of(back, "--stop", "--drain") == restored
        back.run("--stop", "--drain", "--accept", "acls")
        assert refusal_of(forth, "--start", "--topics", ".*") == restored
        assert rights(standby) == set()
        revoke(main, "orders")
    else:
        back.run("--stop", "--drain")
    forth.run("--start", "--topics", ".*")
    allow(main, "read", "group", "later")
    until("that the ACLs follow again", lambda: rights(standby) == rights(main))
    assert (("write", "orders") in rights(standby)) != is_revoked


def test_refuses_the_cutover_when_the_source_hides_groups(new_cluster, new_broker, source_kind):
    source = new_cluster("1", kind=source_kind, secure=True, overrides=mirroring.SMALL).start()
    destination = new_broker(mirroring.SMALL).start()
    commit(*source.brokers, "billing", filled(*source.brokers, "orders"), 6)
    for operation in ("read", "describe-configs"):
        allow(source, operation, "topic", "orders")
    config = auth(source, "eve") | {"acls.include": ""}
    mirror = Mirror(source, destination)
    for output in (mirror.configure("--create", config), mirror.run("--describe", "--watch")):
        assert "the source hides the groups" in output and "the source hides the topics" in output
    assert refusal_of(mirror, "--stop", "--drain").keys() == {"topics", "groups"}
    assert refusal_of(mirror, "--stop", "--drain", "--topics", "orders").keys() == {"groups"}

    # A user whose rights cover exactly what the mirror selects needs no flag.
    allow(source, "describe", "group", "billing")
    mirror.configure("--alter", config | {"topics.include": "orders", "groups.include": "billing"})
    output = mirror.run("--stop", "--drain")
    assert "not compared: ACLs" in output and "not compared: SCRAM users" in output
    until_committed(destination, "billing", "orders", 6)


@pytest.mark.long
def test_refuses_the_cutover_when_a_client_has_no_password_here(new_cluster, source_kind):
    source, destination = clusters = [
        new_cluster("1", kind=kind, secure=True, overrides=mirroring.SMALL).start() for kind in (source_kind, "ottla")
    ]

    def add_user(cluster, name: str) -> None:
        user = {"Name": name, "Mechanism": 1, "Iterations": 4096, "Salt": b"salt", "SaltedPassword": b"x" * 32}
        ask(cluster, "AlterUserScramCredentials", 0, {"Deletions": [], "Upsertions": [user]})
        users = lambda: ask(cluster, "DescribeUserScramCredentials", 0, {"Users": None})["Results"]
        until("the user", lambda: name in [one["User"] for one in users()])

    allow(source, "read", "topic", filled(*source.brokers, "orders"))
    # The mirror's own user, and one without any permission, are no obstacles.
    for name in ("eve", "app", "unused"):
        add_user(source, name)
    mirror = managed_by("app", *clusters).create(auth(source, "app"))
    assert refusal_of(mirror, "--stop", "--drain") == {"users": ["User:eve"]}
    add_user(destination, "eve")
    assert "  User:unused" in mirror.run("--stop", "--drain")


@pytest.mark.long
def test_refuses_the_cutover_when_only_one_cluster_is_open(new_cluster, new_broker, source_kind):
    source = new_broker(mirroring.SMALL, target=source_kind).start()
    destination = new_cluster("1", secure=True, overrides=mirroring.SMALL).start()
    filled(source, "orders")
    mirror = managed_by("app", source, destination).create()
    assert "the source allows everyone" in mirror.run("--stop", "--drain", code=ERROR)
    mirror.run("--stop", "--drain", "--accept", "acls")

    closed = new_cluster("1", kind=source_kind, secure=True, overrides=mirroring.SMALL).start()
    filled(*closed.brokers, "orders")
    authorizer = acls.PROPERTIES | {"allow.everyone.if.no.acl.found": "true", "super.users": "User:ANONYMOUS"}
    mirror = Mirror(closed, new_broker(mirroring.SMALL | authorizer).start()).create(auth(closed, "app"))
    assert "this cluster allows everyone" in mirror.run("--stop", "--drain", code=ERROR)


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
    managed_by("app", *clusters).create(auth(source, "app")).until_partition("private")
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

    for change in (source.bootstrap, "STOPPED"):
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
