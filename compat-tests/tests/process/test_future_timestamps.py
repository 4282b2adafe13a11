"""The log says why retention keeps a segment with a timestamp in the future."""

import time

import pytest

from harness.clients.rdkafka import create_topic
from harness.nodes.retention import BUSY, SMALL
from harness.waiting import until
from harness.wire import requests
from harness.wire.connection import Connection
from harness.wire.offsets import EARLIEST, offset
from harness.wire.raw import build_batch

pytestmark = pytest.mark.only("ottla", reason="Kafka warns at each check")


def test_warns_once_when_future_timestamp_blocks_retention(new_broker):
    broker = new_broker(BUSY).start()
    for topic in ("ahead", "usual"):
        create_topic(broker.bootstrap, topic, 1, SMALL | {"retention.ms": "1"})
    connection = Connection(broker)

    def append(topic: str, seconds_ahead: int = 0) -> int:
        batch = build_batch([bytes(150)], timestamp=int(time.time() + seconds_ahead) * 1000)
        written = requests.only_partition(connection.ask(*requests.produce(8, topic, batch)), topic)
        assert written["ErrorCode"] == 0
        return written["BaseOffset"]

    def warnings_after_more_checks() -> list[str]:
        for _ in range(4):
            written = append("usual")
            until("a check of retention", lambda: offset(connection, "usual", EARLIEST) > written)
        return [line for line in broker.log.splitlines() if "retention waits for a timestamp in the future" in line]

    for seconds_ahead in (3000, 0, 3000, 0):
        append("ahead", seconds_ahead)
    [warning] = warnings_after_more_checks()
    assert " WARN " in warning and "ahead-0" in warning
    assert offset(connection, "ahead", EARLIEST) == 0

    first = {"Name": "ahead", "Partitions": [{"PartitionIndex": 0, "Offset": 1}]}
    connection.ask("DeleteRecords", 1, {"Topics": [first], "TimeoutMs": 30_000})
    until("retention to reach the next such segment", lambda: offset(connection, "ahead", EARLIEST) == 2)
    assert len(warnings_after_more_checks()) == 2
