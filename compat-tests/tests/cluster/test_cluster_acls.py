"""A cluster with ACLs. Its controllers are super users. Brokers need only the permission `ClusterAction`."""

from harness.nodes import sasl
from harness.nodes.acls import KINDS, PROPERTIES, acl, denials
from harness.waiting import until
from harness.wire.connection import Connection
from harness.wire.raw import build_batch

#: Addresses of the administrator, the nodes and a client.
ADMINISTRATOR, NODES, CLIENT = "127.0.0.2", "127.0.0.1", "127.0.0.9"


#: The user of the nodes at controllers. A new controller has no ACLs yet, and serves only super users.
CONTROLLER = ("node", "nodes-secret")


def test_brokers_need_only_cluster_action(new_cluster):
    cluster = new_cluster(
        "3",
        overrides={
            **PROPERTIES,
            "super.users": "User:node",
            "listener.security.protocol.map": "CONTROLLER:SASL_PLAINTEXT,PLAINTEXT:PLAINTEXT",
            "sasl.mechanism.controller.protocol": "PLAIN",
            **sasl.listener("CONTROLLER", CONTROLLER, dict([CONTROLLER]), ("PLAIN",)),
        },
    ).start()
    nodes = list(cluster.nodes.values())
    administrator = Connection(nodes[0], source=ADMINISTRATOR)
    everything = [acl("all", kind, "kafka-cluster" if kind == "cluster" else "*", ADMINISTRATOR) for kind in KINDS]
    acls = [*everything, acl("cluster-action", "cluster", "kafka-cluster", NODES), acl("write", "topic", "t")]
    created = administrator.ask("CreateAcls", 3, {"Creations": acls})
    assert not any(result["ErrorCode"] for result in created["Results"])
    for node in nodes:
        until(
            f"the ACLs on {node}",
            lambda: denials(Connection(node, source=CLIENT).ask("DescribeLogDirs", 4, {})) == {31},
        )

    topic = {"Name": "t", "NumPartitions": 1, "ReplicationFactor": 3}
    assert administrator.ask("CreateTopics", 5, {"Topics": [topic], "timeoutMs": 10_000})["Topics"][0]["ErrorCode"] == 0
    described = lambda node: Connection(node, source=ADMINISTRATOR).ask(
        "Metadata", 9, {"Topics": [{"Name": "t"}], "AllowAutoTopicCreation": False}
    )
    for node in nodes:
        until(f"the topic on {node}", lambda: described(node)["Topics"][0]["Partitions"])
    in_sync = lambda: administrator.ask("Metadata", 9, {"Topics": [{"Name": "t"}]})["Topics"][0]["Partitions"][0]
    until("three in-sync replicas", lambda: len(in_sync()["IsrNodes"]) == 3)

    leader = cluster.nodes[in_sync()["LeaderId"]]
    batch = {"Name": "t", "PartitionData": [{"Index": 0, "Records": build_batch([b"a"])}]}
    produced = Connection(leader, source=CLIENT).ask(
        "Produce", 9, {"Acks": -1, "TimeoutMs": 10_000, "TopicData": [batch]}
    )
    assert produced["Responses"][0]["PartitionResponses"][0]["ErrorCode"] == 0, "the followers may fetch"

    follower = next(node for node in nodes[1:] if node is not leader)
    follower.kill()
    follower.start()
    until("the restarted follower", lambda: len(in_sync()["IsrNodes"]) == 3)
    until(
        "the ACLs after the restart",
        lambda: denials(Connection(follower, source=CLIENT).ask("DescribeLogDirs", 4, {})) == {31},
    )
