"""Rules that depend on `metadata.version`, or on the path by which a change reaches the controller."""

from harness import balancing
from harness.nodes import log_dirs, view
from harness.waiting import until
from harness.wire import requests
from harness.wire.connection import Connection

CORDON = "cordoned.log.dirs"
UNSUPPORTED_VERSION, INVALID_REPLICATION_FACTOR, INVALID_CONFIG = 35, 38, 40
#: `metadata.version` 4.3-IV0.
WITH_CORDONS = 30


def cordon(connection: Connection, dirs: str | None) -> int:
    answer = connection.ask(*requests.alter_configs(view.BROKER_CONFIGS, "1", {CORDON: dirs}))
    return answer["Responses"][0]["ErrorCode"]


def cordon_by_replacement(connection: Connection, dirs: str) -> int:
    resource = {"ResourceType": view.BROKER_CONFIGS, "ResourceName": "1", "Configs": [{"Name": CORDON, "Value": dirs}]}
    return connection.ask("AlterConfigs", 2, {"Resources": [resource]})["Responses"][0]["ErrorCode"]


def placement(connection: Connection) -> int:
    topics = [{"Name": "new", "NumPartitions": 1, "ReplicationFactor": 1}]
    return connection.ask("CreateTopics", 7, {"Topics": topics, "validateOnly": True})["Topics"][0]["ErrorCode"]


def test_gains_features_when_the_version_is_raised(new_cluster):
    node = new_cluster("1", release="3.6", overrides={CORDON: "*"}).start().nodes[1]
    with Connection(node) as broker, Connection(node, port=node.controller_port) as controller:
        controllers = lambda: controller.ask("DescribeCluster", 1, {"EndpointType": 2})
        assert controllers()["ErrorCode"] == UNSUPPORTED_VERSION
        assert cordon(broker, "*") == cordon_by_replacement(broker, "*") == INVALID_CONFIG
        assert placement(broker) == 0 and not balancing.is_cordoned(node)

        update = {"Feature": "metadata.version", "MaxVersionLevel": WITH_CORDONS, "UpgradeType": 1}
        assert broker.ask("UpdateFeatures", 1, {"FeatureUpdates": [update]})["ErrorCode"] == 0
        # The cordon works only after the broker has registered again, now with its log dirs.
        until("the cordon", lambda: placement(broker) == INVALID_REPLICATION_FACTOR)
        assert cordon(broker, str(node.data)) == 0
        until("the reported cordon", lambda: balancing.is_cordoned(node))
        until("the controller's registration", lambda: controllers()["Brokers"])
    assert "refused to register" not in node.log


def test_only_lifts_cordons_when_sent_to_a_controller(new_broker):
    node = new_broker().start()
    with Connection(node) as broker, Connection(node, port=node.controller_port) as controller:
        assert cordon(controller, "*") == cordon_by_replacement(controller, "*") == INVALID_CONFIG
        assert cordon(broker, str(node.data)) == 0
        assert cordon(controller, f"{node.data},/other") == INVALID_CONFIG
        assert cordon(controller, str(node.data)) == cordon(controller, None) == 0


def test_warns_of_several_log_dirs_when_version_is_old(new_cluster):
    cluster = new_cluster("1", release="3.6")
    log_dirs.start_with_two_dirs(cluster)
    until("the warning", lambda: "3.7-IV2" in cluster.nodes[1].log)
