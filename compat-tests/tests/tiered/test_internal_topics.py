"""No request, default or setting makes the brokers lose the state in their internal topics."""

import pytest

from harness import tiering
from harness.disks.client import error_in
from harness.nodes import acls
from harness.nodes.view import TOPIC_CONFIGS
from harness.tiering import EARLIEST, INVALID_CONFIG, METADATA_TOPIC
from harness.waiting import until
from harness.wire import requests
from harness.wire.connection import Connection
from harness.wire.raw import build_batch

pytestmark = pytest.mark.only("ottla", reason="Kafka accepts these requests")

UNKNOWN_TOPIC, INVALID_TOPIC, TOPIC_AUTHORIZATION_FAILED = 3, 17, 29
#: For each internal topic, the configs that would delete its state.
HARMFUL = {
    METADATA_TOPIC: {"retention.ms": "1", "retention.bytes": "1", "cleanup.policy": "compact"},
    "__share_group_state": {"retention.ms": "1", "retention.bytes": "1", "cleanup.policy": "compact"},
    "__consumer_offsets": {"cleanup.policy": "compact,delete"},
    "__transaction_state": {"cleanup.policy": "delete"},
}


def test_refuses_requests_that_harm_internal_topics(new_broker, store):
    broker = new_broker(tiering.properties(store)).start()
    with Connection(broker) as connection:
        error = lambda *request: error_in(connection.ask(*request))
        for topic, harmful in HARMFUL.items():
            assert tiering.try_create(broker, topic, harmful)["ErrorCode"] == INVALID_CONFIG
            assert tiering.try_create(broker, topic, {})["ErrorCode"] == 0
            tiering.until_served(broker, topic)
            for key, value in harmful.items():
                assert error(*requests.alter_configs(TOPIC_CONFIGS, topic, {key: value})) == INVALID_CONFIG
            assert error(*requests.alter_configs(TOPIC_CONFIGS, topic, {"segment.ms": "60000"})) == 0
            for api, fields in {
                "CreatePartitions": {"Topics": [{"Name": topic, "Count": 51, "Assignments": None}]},
                "DeleteRecords": {"Topics": [{"Name": topic, "Partitions": [{"PartitionIndex": 0, "Offset": -1}]}]},
                "DeleteTopics": {"TopicNames": [topic]},
            }.items():
                assert error(api, 2, fields | {"TimeoutMs": 30_000}) == INVALID_TOPIC, (api, topic)
            assert tiering.append(broker, topic, build_batch([b"text"], key=b"key"))["ErrorCode"] == INVALID_TOPIC
    tiering.check(broker, tiering.offloaded(broker, "orders"), 0, 35)


def test_keeps_the_catalog_when_defaults_expire_records(new_broker, store):
    defaults = {"log.retention.ms": "1", "log.retention.bytes": "1", "auto.create.topics.enable": "true"}
    broker = new_broker(tiering.properties(store) | defaults).start()
    with Connection(broker) as connection:
        assert error_in(connection.ask(*requests.metadata(12, METADATA_TOPIC, may_create=True))) == UNKNOWN_TOPIC
    assert tiering.try_create(broker, METADATA_TOPIC, {})["ErrorCode"] == 0
    for topic in ("orders", "later"):
        tiering.offloaded(broker, topic, {"retention.bytes": "-1"})
    assert tiering.offset(broker, METADATA_TOPIC, EARLIEST) == 0
    broker.terminate()
    tiering.check(broker.start(), "orders", 0, 35)


def test_refuses_catalog_records_without_cluster_action(new_broker, store):
    broker = new_broker(tiering.properties(store) | acls.PROPERTIES).start()
    tiering.offloaded(broker, "orders")

    def write(topic: str, client_id: str) -> int:
        with Connection(broker, source=acls.CLIENT, client_id=client_id) as connection:
            return error_in(connection.ask(*requests.produce(8, topic, build_batch([b"forged"]), 0)))

    with acls.protect(broker) as administrator:
        administrator.ask("CreateAcls", 3, {"Creations": [acls.acl("write", "topic", "*")]})
        until("the permission to write", lambda: write("orders", "1") == 0)
        for client_id in ("1", "__admin_client", "__remote_log_metadata_client_1"):
            assert write(METADATA_TOPIC, client_id) == TOPIC_AUTHORIZATION_FAILED
        administrator.ask("CreateAcls", 3, {"Creations": [acls.acl("cluster-action", "cluster", "kafka-cluster")]})
        until("a broker's permission", lambda: write(METADATA_TOPIC, "1") == 0)
