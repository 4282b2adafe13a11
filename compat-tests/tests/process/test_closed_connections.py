"""Some requests close their connection without a response, so only the broker's log can give the reason."""

import contextlib
import http.client
import struct

import pytest

from harness.clients import rdkafka
from harness.waiting import until
from harness.wire.connection import Connection, Request

OWN = pytest.mark.only("ottla", reason="the lines and their limit are Ottla's own")
#: The request of `kcl acl list`, whose resource type is 0.
KCL_FILTER = {"ResourceTypeFilter": 0, "PatternTypeFilter": 2, "Operation": 1, "PermissionType": 1}
#: The body of this request ends before its list of topics.
TRUNCATED = Request("Metadata", 4, b"\0")


def send(broker, frame: bytes) -> None:
    with Connection(broker) as connection:
        connection.write(frame)
        assert connection.closed()


def warnings(broker) -> list[str]:
    return [line for line in broker.log.splitlines() if " WARN Closing the connection" in line]


def test_logs_api_and_reason_when_an_acl_filter_is_malformed(new_broker):
    broker = new_broker().start()
    with Connection(broker) as connection:
        connection.send(Request("DescribeAcls", 1, KCL_FILTER))
        assert connection.closed()
    api = "DescribeAcls" if broker.target == "ottla" else "DESCRIBE_ACLS"
    until("the API and the reason in the log", lambda: api in broker.log and "UNKNOWN" in broker.log, 10)


@OWN
def test_names_the_producer_when_a_batch_with_acks_0_fails(new_broker):
    broker = new_broker().start()
    rdkafka.create_topic(broker.bootstrap, "small", config={"max.message.bytes": "100"})
    config = {"acks": 0, "enable_idempotence": False, "client_id": "careless"}
    rdkafka.produce(broker.bootstrap, "small", [{"value": "x" * 1000}], **config)
    [line] = until("a warning", lambda: warnings(broker), 10)
    assert '"careless" at 127.0.0.1:' in line and "of Produce: a batch failed with MESSAGE_TOO_LARGE" in line


@OWN
@pytest.mark.parametrize(
    "client, protocol", [(http.client.HTTPConnection, "HTTP request"), (http.client.HTTPSConnection, "TLS handshake")]
)
def test_names_the_protocol_when_a_client_speaks_another_one(new_broker, client, protocol):
    broker = new_broker().start()
    with contextlib.closing(client(broker.bootstrap)) as connection, pytest.raises(OSError):
        connection.request("GET", "/")
        connection.getresponse()
    until("the protocol in the log", lambda: protocol in broker.log, 10)
    assert "raise socket.request.max.bytes" not in broker.log


@OWN
def test_warns_once_when_the_api_key_is_unknown(new_broker):
    broker = new_broker().start()
    header = struct.pack(">hhih", 999, 0, 1, 5) + b"newer"
    for _ in range(3):
        send(broker, struct.pack(">i", len(header)) + header)
    assert broker.terminate() == 0
    [line] = warnings(broker)
    assert '"newer" at 127.0.0.1:' in line and "does not serve API key 999" in line


@OWN
def test_warns_again_when_a_client_makes_another_mistake(new_broker):
    broker = new_broker().start()
    send(broker, TRUNCATED.frame())
    # The count of topics is more than the body can hold.
    send(broker, Request("Metadata", 4, b"\x7f\xff\xff\xff\0").frame())
    assert broker.terminate() == 0
    assert len(warnings(broker)) == 2


@OWN
def test_warns_once_about_a_request_and_never_about_noise(new_broker):
    broker = new_broker().start()
    for noise in (b"\0\3", b"GET / HTTP/1.1\r\n\r\n", b"\0\3\0\4" + b"\x7f" * 20):
        send(broker, struct.pack(">i", len(noise)) + noise)
    for _ in range(3):
        send(broker, TRUNCATED.frame(client_id="broken\nforged line " + "x" * 10_000))
    assert broker.terminate() == 0
    [line] = warnings(broker)
    assert r'"broken\nforged line xxx' in line and "after version 4 of Metadata: " in line and len(line) < 600


@OWN
def test_stops_warning_when_a_client_keeps_changing_its_id(new_broker):
    broker = new_broker().start()
    for number in range(1100):
        send(broker, TRUNCATED.frame(client_id=str(number)))
    assert broker.terminate() == 0
    assert len(warnings(broker)) == 1000
