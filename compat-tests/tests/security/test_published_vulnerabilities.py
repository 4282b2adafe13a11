"""Attacks from Kafka's list of vulnerabilities (https://kafka.apache.org/cve-list).
docs/security.md has all results."""

import base64
import gzip
import hashlib
import hmac
import os

import pytest

from harness.clients.rdkafka import admin, create_topic
from harness.nodes.acls import PROPERTIES, protect, stranger
from harness.nodes.sasl import SaslBroker, add_scram
from harness.wire.connection import Connection, Request
from harness.wire.encoding import Writer, frame  # noqa: TID251
from harness.wire.raw import build_batch, produce_v8, resealed, varint

MIB = 1 << 20
AUTHENTICATION_FAILED, TOO_LARGE, INVALID_RECORD = 58, 10, 87
TRANSACTIONAL_ID_DENIED, CLUSTER_DENIED = 53, 31


@pytest.fixture(scope="module")
def broker(tmp_path_factory):
    """A broker with ACLs, and with the listener SASL."""
    made = SaslBroker(tmp_path_factory.mktemp("attacked"), PROPERTIES | {"max.decompressed.message.bytes": "1000000"})
    made.receive_telemetry()
    made.start()
    protect(made)
    yield made
    alive, log = made.alive(), made.log
    made.kill()
    assert alive and "panicked at" not in log, made.tail()


def survives(broker, memory: int) -> None:
    """Checks that the broker still serves clients, and uses hardly more memory than before."""
    assert stranger(broker).ask("ApiVersions", 0, {})["ErrorCode"] == 0
    # Kafka's memory is limited by its heap.
    assert broker.target == "kafka" or broker.resident - memory < 100 * MIB


def authenticate(client: Connection, mechanism: str, *messages) -> dict:
    """Sends tokens. A function makes a token from the server's last one. Returns the last response."""
    assert client.ask("SaslHandshake", 1, {"Mechanism": mechanism})["ErrorCode"] == 0
    answer = {"AuthBytes": b""}
    for message in messages:
        token = message if isinstance(message, bytes) else message(_bytes(answer["AuthBytes"]))
        answer = client.ask("SaslAuthenticate", 2, {"AuthBytes": token})
    return answer


def _bytes(value) -> bytes:
    return value if isinstance(value, bytes) else base64.b64decode(value)


def test_cve_2017_12610_users_cannot_act_as_others(broker):
    client = stranger(broker, port=broker.secure.port)
    answer = authenticate(client, "PLAIN", f"admin\0{broker.user}\0{broker.password}".encode())
    assert answer["ErrorCode"] == AUTHENTICATION_FAILED
    assert answer["ErrorMessage"].endswith("Client requested an authorization id that is different from username")


def test_cve_2018_17196_transactions_need_transactional_id(broker):
    topic = create_topic(broker.bootstrap, "transactional")
    batch = build_batch([b"a"], attributes=16, producer_id=5, epoch=0, sequence=0)
    data = [{"Name": topic, "PartitionData": [{"Index": 0, "Records": batch}]}]
    client = Connection(broker)
    answer = client.ask("Produce", 11, {"Acks": -1, "TimeoutMs": 10_000, "TopicData": data})
    assert answer["Responses"][0]["PartitionResponses"][0]["ErrorCode"] == TRANSACTIONAL_ID_DENIED


def test_cve_2024_56128_scram_checks_nonces(broker):
    add_scram(admin(broker.bootstrap), "bob", "secret", ("SCRAM-SHA-256",))

    def proof(first: bytes, changed: str) -> bytes:
        """Returns a valid proof, for the server's nonce with a changed end."""
        nonce, salt, iterations = (field.split("=", 1)[1] for field in first.decode().split(","))
        last = f"c=biws,r={nonce}{changed}"
        salted = hashlib.pbkdf2_hmac("sha256", b"secret", base64.b64decode(salt), int(iterations))
        key = hmac.digest(salted, b"Client Key", "sha256")
        signature = hmac.digest(hashlib.sha256(key).digest(), f"n=bob,r=own,{first.decode()},{last}".encode(), "sha256")
        return f"{last},p={base64.b64encode(bytes(a ^ b for a, b in zip(key, signature))).decode()}".encode()

    for changed, expected in (("", 0), ("x", AUTHENTICATION_FAILED)):
        client = stranger(broker, port=broker.secure.port)
        answer = authenticate(client, "SCRAM-SHA-256", b"n,,n=bob,r=own", lambda first: proof(first, changed))
        assert answer["ErrorCode"] == expected, answer


@pytest.mark.only("ottla", reason="Kafka refuses these modules only when it uses them")
@pytest.mark.parametrize("module", ["JndiLoginModule", "LdapLoginModule"])
def test_cve_2025_27818_and_27819_refuses_other_login_modules(broker, module):
    key = "listener.name.sasl.plain.sasl.jaas.config"
    value = f'com.sun.security.auth.module.{module} required user.provider.url="ldap://127.0.0.1:1/x";'
    config = {"Name": key, "ConfigOperation": 0, "Value": value}
    body = {"Resources": [{"ResourceType": 4, "ResourceName": "1", "Configs": [config]}]}
    assert Connection(broker).ask("IncrementalAlterConfigs", 1, body)["Responses"][0]["ErrorCode"] != 0


@pytest.mark.parametrize("api, version", [("IncrementalAlterConfigs", 1), ("AlterConfigs", 2)])
def test_cve_2026_112375_denied_clients_read_no_environment(broker, api, version):
    provider = "org.apache.kafka.common.config.provider.EnvVarConfigProvider"
    values = {"config.providers": "env", "config.providers.env.class": provider, "log.cleaner.threads": "${env:PATH}"}
    configs = [{"Name": name, "Value": value} for name, value in values.items()]
    body = {"Resources": [{"ResourceType": 4, "ResourceName": "1", "Configs": configs}]}
    answer = stranger(broker).ask(api, version, body)["Responses"][0]
    assert answer["ErrorCode"] == CLUSTER_DENIED and os.environ["PATH"] not in str(answer)


@pytest.mark.parametrize(
    "topics", [[], [{"Name": "__cluster_metadata", "Partitions": []}]], ids=["no topic", "no partition"]
)
def test_cve_2026_83525_controller_survives_empty_fetch_snapshot(broker, topics):
    controller = Connection(broker, port=broker.controller_port)
    controller.ask("FetchSnapshot", 1, {"Topics": topics})
    assert create_topic(broker.bootstrap, f"after-{len(topics)}")


@pytest.mark.parametrize("listener, count", [("PLAINTEXT", 20_000_000), ("SASL", 250_000)])
def test_cve_2026_111115_refuses_millions_of_tags(broker, listener, count):
    memory, port = broker.resident, broker.port if listener == "PLAINTEXT" else broker.secure.port
    head = Writer().i16(18).i16(3).i32(1).string("wire").uvarint(count).data
    with Connection(broker, port=port) as connection:
        connection.write(frame(head + bytes(2 * count)))
        assert connection.closed()
    survives(broker, memory)


def test_cve_2026_111108_refuses_millions_of_elements(broker):
    memory = broker.resident
    # Produce version 3 for 20 million topics with empty names.
    body = Writer().string(None).i16(1).i32(1000).i32(20_000_000).data + bytes(80_000_000)
    with Connection(broker) as connection:
        connection.send(Request("Produce", 3, body))
        assert connection.closed()
    survives(broker, memory)


def test_cve_2026_111073_limits_decompressed_metrics(broker):
    memory, client = broker.resident, stranger(broker)
    identity = "b2" * 10 + "AA"
    subscription = client.ask("GetTelemetrySubscriptions", 0, {"ClientInstanceId": identity})
    pushed = {
        "ClientInstanceId": identity,
        "SubscriptionId": subscription["SubscriptionId"],
        "CompressionType": 1,
        "Metrics": gzip.compress(bytes(300 * MIB)),
    }
    client.ask("PushTelemetry", 0, pushed)
    survives(broker, memory)


@pytest.mark.parametrize("config", [{"compression.type": "lz4"}, {"cleanup.policy": "compact"}], ids=str)
def test_cve_2026_114349_limits_announced_records(broker, config):
    """The decompressed record has a few bytes, and claims two gigabytes."""
    memory, topic = broker.resident, create_topic(broker.bootstrap, "-".join(config).replace(".", "-"), config=config)
    batch = resealed(build_batch([b""], attributes=1)[:61] + gzip.compress(varint(2**31 - 1) + bytes(20)))
    assert len(batch) < 120
    with Connection(broker) as connection:
        code, _ = produce_v8(connection, topic, batch)
    assert code in (TOO_LARGE, INVALID_RECORD)
    survives(broker, memory)
