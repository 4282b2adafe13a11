"""A client is served while 2000 unauthenticated connections send slowly or announce 100 MB. Random frames never
authenticate anyone."""

import random
import socket
import ssl

import pytest
from confluent_kafka import Producer

from harness.clients.rdkafka import QUICK, Deliveries, consumer, create_topic
from harness.nodes.certificates import CA, key_store, trust_store
from harness.nodes.sasl import SaslBroker
from harness.ports import free_port
from harness.waiting import until
from harness.wire.connection import Connection, Request
from harness.wire.encoding import frame  # noqa: TID251
from harness.wire.hostile import Attack, slow_handshakes, slow_requests

MIB = 1 << 20
#: Kafka cannot pass these tests.
RESERVES = "Kafka reserves the announced memory of these clients, and ten of them use up its heap"

# On a busy machine, 2000 TLS handshakes take minutes.
pytestmark = pytest.mark.timeout(600)


@pytest.fixture
def attacked(tmp_path):
    """A broker with the listeners PLAINTEXT, SASL and SSL. `tls` is the port of the last one."""
    broker = SaslBroker(tmp_path / "broker", {"connection.failed.authentication.delay.ms": "0"})
    ca = CA(tmp_path / "ca")
    broker.tls = free_port()
    for key in ("listeners", "advertised.listeners"):
        broker.properties[key] += f",SSL://{broker.host}:{broker.tls}"
    broker.properties["listener.security.protocol.map"] += ",SSL:SSL"
    broker.properties |= key_store(ca.issue("server")) | trust_store(ca)
    broker.write_config()
    yield broker.start()
    alive, log = broker.alive(), broker.log
    broker.kill()
    assert alive and "panicked at" not in log, broker.tail()


def serves(broker, name: str) -> None:
    """Sends and reads 200 records with new connections. No request may fail, because the client does not retry."""
    client, reports = (
        Producer({"bootstrap.servers": broker.bootstrap, **QUICK, "linger.ms": 0, "message.send.max.retries": 0}),
        Deliveries(),
    )
    for number in range(200):
        client.produce(name, b"%d" % number, on_delivery=reports)
        client.flush()
    reports.wait(client)
    reader, seen = consumer(broker.bootstrap, name), []
    reader.subscribe([name])
    until("all records", lambda: seen.extend(reader.consume(100, 0.2)) or len(seen) >= 200)
    reader.close()
    assert [int(message.value()) for message in seen] == list(range(200))


def check(broker, openings) -> None:
    serves(broker, create_topic(broker.bootstrap, "before"))
    before = broker.resident
    with Attack(openings):
        for number in range(5):
            serves(broker, create_topic(broker.bootstrap, f"beside-{number}"))
        # The announced frames would need 100 GB. All requests together may use 256 MiB (queued.max.request.bytes).
        assert broker.target == "kafka" or broker.resident - before < 350 * MIB


@pytest.mark.heavy
def test_serves_clients_beside_slow_sasl_clients(attacked):
    check(attacked, slow_requests(attacked.secure.port))


@pytest.mark.heavy
def test_serves_clients_beside_slow_tls_handshakes(attacked):
    check(attacked, slow_handshakes(attacked.tls))


@pytest.mark.only("ottla", reason=RESERVES)
@pytest.mark.heavy
def test_serves_clients_beside_slow_plaintext_clients(attacked):
    check(attacked, slow_requests(attacked.port))


@pytest.mark.only("ottla", reason=RESERVES)
@pytest.mark.long
@pytest.mark.heavy
def test_serves_clients_beside_slow_clients_inside_tls(attacked):
    context = ssl.create_default_context()
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    check(attacked, slow_requests(attacked.tls, context))


def corrupted(dice: random.Random, data: bytes) -> bytes:
    """Changes, removes or adds bytes in half of all cases."""
    at = dice.randrange(len(data))
    other = [data[:at] + dice.randbytes(1) + data[at + 1 :], data[:at], data + dice.randbytes(at)]
    return dice.choice([data] * 3 + other) or b"\0"


def before_authentication(dice: random.Random) -> bytes:
    """Returns a frame that a client may send before it has authenticated, or one that looks like it."""
    name = dice.choice(["PLAIN", "SCRAM-SHA-256", "SCRAM-SHA-512", "GSSAPI", ""])
    token = corrupted(dice, dice.choice([b"\0eve\0wrong", b"n,,n=eve,r=abc", b"c=biws,r=abc,p=AAAA"]))
    version = dice.randrange(4)
    data = dice.choice(
        [
            Request("ApiVersions", version, {"ClientSoftwareName": "a", "ClientSoftwareVersion": "1"}).frame(),
            Request("SaslHandshake", version % 2, {"Mechanism": name}).frame(),
            frame(token),
            Request("SaslAuthenticate", 1, {"AuthBytes": token}).frame(),
            Request("SaslAuthenticate", 2, {"AuthBytes": token}).frame(),
        ]
    )
    return frame(corrupted(dice, data[4:]))


def test_random_frames_let_nobody_in(attacked):
    metadata = Request("Metadata", 1).frame(9)
    for seed in range(1000):
        dice = random.Random(seed)
        with Connection(attacked.secure) as connection:
            frames = [before_authentication(dice) for _ in range(dice.randint(1, 4))]
            connection.write(b"".join(frames) + metadata)
            try:
                connection.socket.shutdown(socket.SHUT_WR)
                seen = b"".join(iter(lambda: connection.socket.recv(1 << 16), b""))
            except OSError:  # closed with unread bytes
                continue
            # Kafka may respond with an error. A real response has the address of the broker.
            assert attacked.host.encode() not in seen, (seed, frames)
