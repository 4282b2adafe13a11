"""The audit log: the active controller logs each of its decisions once, with its reason and its requester."""

import json
import subprocess

import pytest

from harness import settings
from harness.clients import browser
from harness.nodes.acls import acl
from harness.nodes.secure_cluster import USERS, SecureCluster
from harness.waiting import until
from harness.wire.connection import Connection, Place

pytestmark = [pytest.mark.only("ottla", reason="the audit log is Ottla's own"), pytest.mark.xdist_group("audit")]

#: The clients' address, which differs from that of the nodes.
SOURCE = "127.0.0.9"
#: A substring of every secret in these tests.
SECRET = "hush"
BROKER = 4
NODE = "User:node at 127.0.0.1"


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    """Three combined nodes with SASL, which log JSON."""
    overrides = {
        "broker.session.timeout.ms": "4000",
        "broker.heartbeat.interval.ms": "500",
        "auto.leader.rebalance.enable": "false",
        "delegation.token.secret.key": f"{SECRET}-key",
    }
    made = SecureCluster(tmp_path_factory.mktemp("audit"), "3", overrides=overrides)
    for node in made.nodes.values():
        node.prefix = ("env", "OTTLA_LOG_FORMAT=json")
    try:
        yield browser.with_consoles(made).start()
    finally:
        made.close()


def connect(cluster, node, user: str = "node", client_id: str = "auditor") -> Connection:
    return Connection(Place(node.host, node.port, cluster.auth_of(user)), source=SOURCE, client_id=client_id)


def lines(node) -> list[dict]:
    """Parses each complete line of a node's log."""
    return [json.loads(line) for line in node.log.split("\n")[:-1]]


def audit(cluster, event: str, text: str) -> list[dict]:
    """Returns the audit lines of all nodes for an event, if their messages contain `text`."""
    every = [line for node in cluster.nodes.values() for line in lines(node) if line["logger"] == "ottla.audit"]
    return [line for line in every if line["event"] == event and text in line["message"]]


def create(client: Connection, name: str, replicas: list[list[int]]) -> None:
    assignments = [{"PartitionIndex": index, "BrokerIds": ids} for index, ids in enumerate(replicas)]
    topic = {"Name": name, "NumPartitions": -1, "ReplicationFactor": -1, "Assignments": assignments}
    [answer] = client.ask("CreateTopics", 7, {"Topics": [topic], "timeoutMs": 60_000})["Topics"]
    assert answer["ErrorCode"] == 0, answer


def test_names_the_client_once_when_a_broker_forwards(cluster):
    # One node is the active controller, and the others forward.
    for node in cluster.brokers:
        with connect(cluster, node, "app") as client:
            create(client, f"via{node.number}", [[1, 2, 3]])
    for node in cluster.brokers:
        until("the last topic", lambda: f"Broker {node.number} got 1 replica (via3-0)" in node.log)
    for node in cluster.brokers:
        [line] = audit(cluster, "topic_created", f"topic via{node.number} ")
        assert (line["principal"], line["address"], line["client_id"]) == ("User:app", SOURCE, "auditor")
        assert (line["level"], line["count"], line["reason"]) == ("INFO", 1, "CreateTopics request")
        assert all({"time", "level", "logger", "message"} <= set(one) for one in lines(node))
    assert {line.get("through") for line in audit(cluster, "topic_created", "topic via")} == {None, NODE}


def test_names_each_sender_when_a_console_asks(cluster):
    for node in cluster.brokers:
        cookie = browser.session(node, "app", USERS["app"])
        headers = {"Cookie": cookie, "Origin": f"http://{node.properties[browser.ADDRESS]}"}
        secret = browser.token(browser.request(node, "/access/set-user", **headers)[2])
        form = {"token": secret, "user": f"visitor{node.number}", "password": SECRET}
        assert browser.request(node, "/access/set-user", form, **headers)[0] == 303
    until("the last line", lambda: audit(cluster, "credential_set", "user visitor3"))
    found = {(line["principal"], line["through"]) for line in audit(cluster, "credential_set", "user visitor")}
    # Each console sends its request to its own broker, which forwards it unless it is the active controller.
    assert found == {("User:app", NODE), ("User:app", f"{NODE} and {NODE}")}


def test_hides_secrets_when_they_change(cluster):
    keys = ("plugin.key", "listener.name.other.ssl.key.password")
    configs = [{"Name": key, "ConfigOperation": 0, "Value": f"{SECRET}-value"} for key in keys]
    resource = {"ResourceType": BROKER, "ResourceName": "1", "Configs": configs}
    user = {"Name": "ben", "Mechanism": 1, "Iterations": 4096, "Salt": b"hush-salt", "SaltedPassword": b"hush" * 8}
    with connect(cluster, cluster.nodes[1]) as client:
        [altered] = client.ask("IncrementalAlterConfigs", 1, {"Resources": [resource]})["Responses"]
        [stored] = client.ask("AlterUserScramCredentials", 0, {"Upsertions": [user]})["Results"]
        token = client.ask("CreateDelegationToken", 2, {"MaxLifetimeMs": -1})
        expired = client.ask("ExpireDelegationToken", 2, {"Hmac": token["Hmac"], "ExpiryTimePeriodMs": -1})
    assert [answer["ErrorCode"] for answer in (altered, stored, token, expired)] == [0] * 4, altered
    for key in keys:
        assert len(audit(cluster, "config_changed", f"{key}=[hidden] of broker 1")) == 1
    assert len(audit(cluster, "credential_set", "SCRAM-SHA-256 of user ben")) == 1
    for event in ("token_created", "token_deleted"):
        [line] = audit(cluster, event, token["TokenId"])
        assert line["principal"] == "User:node"
    assert not any(SECRET in node.log for node in cluster.nodes.values())


def test_keeps_each_line_when_a_hostile_client_floods(cluster):
    with connect(cluster, cluster.nodes[2], client_id='"\nforged' * 1000) as client:
        for number in range(100):
            rule = acl("read", "group", f"flood{number}\n" + "x" * 10_000)
            assert client.ask("CreateAcls", 3, {"Creations": [rule]})["Results"][0]["ErrorCode"] == 0
    messages = [line["message"] for line in audit(cluster, "acl_created", "Group:LITERAL:flood")]
    assert len(messages) == 100
    assert all(len(message) < 1000 and "\n" not in message for message in messages)


def test_logs_one_line_when_1000_partitions_go_offline(cluster):
    with connect(cluster, cluster.nodes[1]) as client:
        metadata_log = {"TopicName": "__cluster_metadata", "Partitions": [{"PartitionIndex": 0}]}
        active = client.ask("DescribeQuorum", 0, {"Topics": [metadata_log]})["Topics"][0]["Partitions"][0]["LeaderId"]
    victim = next(node for node in cluster.brokers if node.number != active)
    with connect(cluster, victim) as client:
        create(client, "copied", [[victim.number, active]])
        create(client, "followed", [[active, victim.number]] * 100)
        create(client, "alone", [[victim.number]] * 1000)
    until("the broker's line", lambda: f"Broker {victim.number} got 1000 replicas (alone-0, " in victim.log)
    victim.pause()
    try:
        [offline] = until("offline partitions", lambda: audit(cluster, "partition_offline", "alone-"))
    finally:
        victim.resume()
    assert (offline["level"], offline["count"], offline["principal"]) == ("WARN", 1000, "the controller")
    assert offline["reason"] == f"broker {victim.number} sent no heartbeat within broker.session.timeout.ms"
    assert len(offline["message"]) < 500 and "address" not in offline
    [online] = until("the return", lambda: audit(cluster, "partition_online", "alone-"))
    assert online["count"] == 1000
    assert audit(cluster, "broker_fenced", f"Fenced broker {victim.number}.")
    assert len(audit(cluster, "leader_elected", f"copied-0 ({victim.number} -> {active})")) == 1

    def grown() -> list[str]:
        """Returns the leader's own audit lines about the partitions whose follower has rejoined the ISR."""
        messages = (line["message"] for line in lines(cluster.nodes[active]))
        return [text for text in messages if text.startswith("The in-sync replicas are now") and "followed-" in text]

    until("one line for many partitions", lambda: any(text.endswith(" more") for text in grown()))
    assert len(grown()) < 50


def test_logs_nothing_again_when_a_controller_replays(new_cluster):
    [node] = new_cluster("1").start().nodes.values()
    with Connection(node, source=SOURCE) as client:
        create(client, "once", [[1]])
    node.kill()
    node.start()
    line = (
        "INFO Created topic once (partitions 1, replication factor 1). Reason: CreateTopics request. "
        f'Asked by User:ANONYMOUS at {SOURCE} with client id "wire" (ottla.audit)\n'
    )
    assert node.log.count(line) == 1 and node.log.count("Registered broker 1 ") == 2
    assert node.log.count("Broker 1 got 1 replica (once-0)") == 1


def test_names_the_setting_when_a_topic_is_created_automatically(new_cluster):
    [node] = new_cluster("1", overrides={"auto.create.topics.enable": "true"}).start().nodes.values()
    with Connection(node, source=SOURCE) as client:
        client.ask("Metadata", 4, {"Topics": [{"Name": "implied"}], "AllowAutoTopicCreation": True})
    line = (
        f'INFO Automatically created implied for a Metadata request of client "wire" at {SOURCE}, '
        "because auto.create.topics.enable is true"
    )
    until("the broker's line", lambda: line in node.log)


def test_logs_one_line_when_a_tool_throttles_many_topics(new_cluster, tmp_path):
    [node] = new_cluster("1").start().nodes.values()
    names = [f"slow{number}" for number in range(5)]
    with Connection(node) as client:
        for name in names:
            create(client, name, [[1]])
    plan = tmp_path / "plan.json"
    plan.write_text(json.dumps({"partitions": [{"topic": name, "partition": 0, "replicas": [1]} for name in names]}))
    tool = [settings.OTTLA_BIN, "kafka-reassign-partitions", "--bootstrap-server", node.bootstrap, "--execute"]
    options = ["--throttle", "1000", "--reassignment-json-file", plan]
    subprocess.run([*tool, *options], check=True, timeout=settings.PATIENCE)
    [line] = [line for line in node.log.splitlines() if "throttled.replicas" in line and "(ottla.audit)" in line]
    assert all(f"leader.replication.throttled.replicas=0:1 of topic {name}" in line for name in names)
