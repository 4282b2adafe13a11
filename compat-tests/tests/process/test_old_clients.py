"""A client that is too old sees only a closed connection. The log and a metric tell the operator."""

import struct

import pytest

from harness.checks import metrics
from harness.checks.console import offsets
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


@pytest.mark.parametrize("shape", ["1", pytest.param("1+1", marks=pytest.mark.long)])
def test_creates_topics_when_the_version_is_0_or_1(new_cluster, shape):
    """Faust sends version 1, and Ansible version 0. A broker without a controller forwards them."""
    [broker] = new_cluster(shape).start().brokers

    def create(version: int, name: bytes, validate_only: bytes) -> bytes:
        """Returns the response after the topic's name."""
        topic = struct.pack(">ih", 1, len(name)) + name
        body = topic + struct.pack(">ihiii", 1, 1, 0, 0, 30_000) + validate_only
        connection.write(Request("CreateTopics", version, body).frame(correlation=7))
        head, name, rest = connection.receive().partition(topic)
        assert (head, name) == (struct.pack(">i", 7), topic)
        return rest

    with Connection(broker) as connection:
        assert create(1, b"zero", b"\1") == create(1, b"one", b"\0") == struct.pack(">hh", 0, -1)
        assert [create(0, b"zero", b"") for _ in range(2)] == [struct.pack(">h", code) for code in (0, 36)]
        exists = b"Topic 'one' already exists."
        assert create(1, b"one", b"\0") == struct.pack(">hh", 36, len(exists)) + exists
    assert offsets(broker, "zero") == offsets(broker, "one") == (0, 0)
