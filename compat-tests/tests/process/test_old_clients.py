"""A client that is too old sees only a closed connection. The log and a metric tell the operator."""

import pytest

from harness.checks import metrics
from harness.ports import free_port
from harness.wire.connection import Connection, Request

pytestmark = pytest.mark.only("ottla", reason="Kafka has another log line, and no metric")


def test_warns_once_when_a_client_is_too_old(new_broker):
    broker = new_broker({"ottla.http.address": f"127.0.0.1:{free_port()}"}).start()
    for client_id in ["old", "old", "other\nline", "old"]:
        with Connection(broker) as connection:
            connection.write(Request("ListOffsets", 0, b"").frame(client_id=client_id))
            assert connection.closed()
    assert metrics.of(broker)[metrics.sample("ottla_unsupported_version_requests_total")] == 4
    assert broker.terminate() == 0
    first, second = [line for line in broker.log.splitlines() if "after version 0 of ListOffsets" in line]
    assert " WARN " in first and '"old" at 127.0.0.1' in first and "Upgrade the client" in first
    assert r'"other\nline"' in second


def test_names_each_client_when_many_come_at_once(new_broker):
    broker, count = new_broker().start(), 200
    for number in range(count):
        with Connection(broker) as connection:
            connection.write(Request("ListOffsets", 0, b"").frame(client_id=f"old{number}"))
            assert connection.closed()
    assert broker.terminate() == 0
    assert broker.log.count("after version 0 of ListOffsets") == count
