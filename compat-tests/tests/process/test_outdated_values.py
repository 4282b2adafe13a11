"""Dynamic values that an older Kafka has stored, and that are no longer valid."""

import struct

import pytest

from harness.nodes import view
from harness.nodes.view import BROKER_CONFIGS, TOPIC_CONFIGS
from harness.waiting import until
from harness.wire import requests
from harness.wire.connection import Connection
from harness.wire.raw import build_batch

CLIENT_METRICS, GROUP_CONFIGS = 16, 32
INVALID_CONFIG = 40


def config_record(kind: int, *texts: str) -> bytes:
    """Returns a ConfigRecord. The texts are the resource's name, the key and the value."""
    return bytes([1, 4, 0, kind]) + b"".join(bytes([len(text) + 1]) + text.encode() for text in texts) + b"\0"


def start_with(broker, records: list[bytes]):
    """Starts a broker that has the topic `old`, and these records at the end of its metadata log."""
    with Connection(broker.start()) as connection:
        assert connection.ask(*requests.create_topic(4, "old", [[1]]))["Topics"][0]["ErrorCode"] == 0
    broker.terminate()
    segment = broker.segments("__cluster_metadata")[-1]
    log, position = segment.read_bytes(), 0
    while position < len(log):
        base, length, epoch, last_delta = struct.unpack_from(">qii7xi", log, position)
        position += 12 + length
    batch = build_batch(records)
    segment.write_bytes(log + struct.pack(">qii", base + last_delta + 1, len(batch) - 12, epoch) + batch[16:])
    return broker.start()


def test_changes_other_keys_when_stored_ones_are_gone(new_broker):
    records = [
        config_record(TOPIC_CONFIGS, "old", "segment.ms", "9999999"),
        config_record(TOPIC_CONFIGS, "old", "message.format.version", "3.0"),
        config_record(GROUP_CONFIGS, "old", "vendor.key", "1"),
        config_record(CLIENT_METRICS, "old", "vendor.key", "1"),
        config_record(BROKER_CONFIGS, "", "log.segment.bytes", "20000"),
        config_record(BROKER_CONFIGS, "1", "advertised.listeners", "PLAINTEXT://gone.invalid:1"),
    ]
    broker = start_with(new_broker({"log.segment.bytes": "2000000"}), records)
    assert view.config_by(broker, TOPIC_CONFIGS, "old", "segment.ms") == "9999999", "the records were not read"
    assert view.config_by(broker, TOPIC_CONFIGS, "old", "segment.bytes") == "2000000"
    view.configure(broker, TOPIC_CONFIGS, "old", {"retention.ms": "7200000"})
    view.configure(broker, GROUP_CONFIGS, "old", {"consumer.session.timeout.ms": "50000"})
    view.configure(broker, CLIENT_METRICS, "old", {"interval.ms": "5000"})
    for name in ("", "1"):
        view.configure(broker, BROKER_CONFIGS, name, {"log.retention.ms": "7200000"})
    with Connection(broker) as connection:
        assert connection.ask(*requests.metadata(7, "old"))["Brokers"][0]["Port"] == broker.port
        refused = connection.ask(*requests.alter_configs(TOPIC_CONFIGS, "old", {"message.format.version": "2.8"}))
    assert refused["Responses"][0]["ErrorCode"] == INVALID_CONFIG


@pytest.mark.only("ottla", reason="Kafka cannot load such a topic")
def test_uses_the_minimum_when_a_stored_value_is_lower(new_broker):
    broker = start_with(new_broker(), [config_record(TOPIC_CONFIGS, "old", "segment.bytes", "20000")])
    view.configure(broker, TOPIC_CONFIGS, "old", {"retention.ms": "7200000"})
    assert view.config_by(broker, TOPIC_CONFIGS, "old", "segment.bytes") == "1048576"
    until("the warning", lambda: "segment.bytes for topic old is outdated: it counts as the minimum" in broker.log)
