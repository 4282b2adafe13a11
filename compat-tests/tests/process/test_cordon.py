"""A cordon (KIP-1066) does not wait for the next regular heartbeat."""

import pytest

from harness.nodes import view
from harness.waiting import until
from harness.wire.connection import Connection

pytestmark = pytest.mark.only("ottla", reason="Kafka's controller learns of a cordon only from the broker")

BROKER, INVALID_REPLICATION_FACTOR = 4, 38


def test_cordons_when_no_heartbeat_is_due(new_broker):
    broker = new_broker({"broker.heartbeat.interval.ms": "600000", "broker.session.timeout.ms": "1800000"}).start()

    def cordon(dirs: str | None) -> None:
        view.configure(broker, BROKER, "1", {"cordoned.log.dirs": dirs})

    def placement() -> int:
        topics = [{"Name": "new", "NumPartitions": 1, "ReplicationFactor": 1}]
        with Connection(broker) as connection:
            return connection.ask("CreateTopics", 7, {"Topics": topics, "validateOnly": True})["Topics"][0]["ErrorCode"]

    assert placement() == 0
    cordon("*")
    assert placement() == INVALID_REPLICATION_FACTOR
    cordon(None)
    until("the end of the cordon", lambda: placement() == 0)
    cordon(str(broker.data))
    until("the cordon of a path", lambda: placement() == INVALID_REPLICATION_FACTOR)
    cordon(None)
    until("the end of the path's cordon", lambda: placement() == 0)
