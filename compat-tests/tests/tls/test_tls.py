"""Clients over TLS: with and without client certificates, with TLS 1.2, and with certificates that must be refused."""

import socket
import subprocess

import pytest
from confluent_kafka import Producer
from confluent_kafka.admin import AdminClient
from kafka import KafkaConsumer, KafkaProducer, TopicPartition

from harness import settings
from harness.clients.auth import Credentials, Java, Kafkajs, KafkaPython, Librdkafka
from harness.clients.rdkafka import QUICK, Deliveries, consumer, create_topic
from harness.nodes.certificates import CA, key_store, librdkafka, trust_store
from harness.ports import free_port
from harness.waiting import until
from harness.wire.connection import Connection

TOOLS = "org.apache.kafka.tools."
#: Listeners with TLS. Only MUTUAL requires client certificates.
LISTENERS = ["SSL", "MUTUAL", "OLD", "OTHERHOST", "EXPIRED", "TWOKEYS"]

pytestmark = pytest.mark.xdist_group("tls")


class Secure:
    """A broker with a listener for each situation, and the certificates of broker and clients."""

    def __init__(self, directory, new_broker):
        self.ca = CA(directory / "ca")
        self.stranger = CA(directory / "stranger", "Stranger")
        self.server, self.client = self.ca.issue("server"), self.ca.issue("client")
        self.ports = {name: free_port() for name in LISTENERS}
        addresses = ",".join(f"{name}://127.0.0.1:{port}" for name, port in self.ports.items())
        protocols = ",".join(f"{name}:SSL" for name in LISTENERS)
        broker = new_broker()
        other, expired = (self.ca.issue("other", "DNS:other.example"), self.ca.issue("expired", expired=True))
        #: Certificates of clients that MUTUAL must refuse.
        self.refused = {"missing": None, "stranger": self.stranger.issue("client"), "expired": expired}
        own = lambda name, properties: {f"listener.name.{name}.{key}": value for key, value in properties.items()}
        broker.properties |= {
            "listeners": f"{broker.properties['listeners']},{addresses}",
            "advertised.listeners": f"{broker.properties['advertised.listeners']},{addresses}",
            "listener.security.protocol.map": f"{broker.properties['listener.security.protocol.map']},{protocols}",
            **key_store(self.server),
            **trust_store(self.ca),
            "listener.name.mutual.ssl.client.auth": "required",
            "listener.name.old.ssl.enabled.protocols": "TLSv1.2",
            **own("otherhost", key_store(other)),
            **own("expired", key_store(expired)),
            **own(
                "twokeys",
                {
                    "ssl.keystore.type": "PKCS12",
                    "ssl.keystore.location": str(self.ca.two_keys("secret")),
                    "ssl.keystore.password": "secret",
                },
            ),
        }
        broker.write_config()
        self.broker = broker.start()

    def at(self, listener: str) -> str:
        return f"127.0.0.1:{self.ports[listener]}"

    def java(self, directory, certificate=None):
        """Returns a file with the properties of a Java client."""
        file = directory / "client.properties"
        pairs = {"security.protocol": "SSL", **trust_store(self.ca), **(key_store(certificate) if certificate else {})}
        file.write_text("".join(f"{key}={value}\n" for key, value in pairs.items()))
        return str(file)


@pytest.fixture(scope="module")
def secure(tmp_path_factory):
    from harness.nodes.broker import Broker

    directory = tmp_path_factory.mktemp("tls")
    made = Secure(directory, lambda: Broker(directory / "broker"))
    yield made
    alive, log = made.broker.alive(), made.broker.log
    made.broker.kill()
    assert alive and "panicked at" not in log, made.broker.tail()


def topic(secure, unique) -> str:
    return create_topic(secure.broker.bootstrap, unique("tls"))


@pytest.mark.parametrize("listener", ["SSL", "MUTUAL", "OLD"])
def test_librdkafka(secure, unique, listener):
    name, sizes = topic(secure, unique), [1, 16_000, 17_000, 100_000, 900_000]
    config = {"bootstrap.servers": secure.at(listener), **QUICK, **librdkafka(secure.ca, secure.client)}
    client, reports = Producer(config | {"message.max.bytes": 1_000_000}), Deliveries()
    for size in sizes * 5:
        client.produce(name, bytes([size % 251]) * size, on_delivery=reports)
    reports.wait(client)
    reader = consumer(
        secure.at(listener),
        unique("group"),
        **{k.replace(".", "_"): v for k, v in librdkafka(secure.ca, secure.client).items()},
    )
    reader.subscribe([name])
    seen = []
    until("all records", lambda: seen.extend(reader.consume(100, 0.2)) or len(seen) >= 25)
    reader.close()
    assert [message.value() for message in seen] == [bytes([size % 251]) * size for size in sizes * 5]


@pytest.mark.parametrize("listener", ["SSL", "MUTUAL"])
def test_java_client(secure, unique, tools, tmp_path, listener):
    name, config = topic(secure, unique), secure.java(tmp_path, secure.client)
    lines = "".join(f"line {i}\n" for i in range(1000))
    common = ["--bootstrap-server", secure.at(listener), "--topic", name, "--command-config", config]
    tools.run(TOOLS + "ConsoleProducer", *common, stdin=lines).ok()
    read = tools.run(TOOLS + "consumer.ConsoleConsumer", *common, "--from-beginning", "--max-messages", "1000").ok()
    assert read.out == lines


@pytest.mark.parametrize("listener", ["SSL", "MUTUAL"])
def test_kafka_python(secure, unique, listener):
    name = topic(secure, unique)
    config = {
        "bootstrap_servers": secure.at(listener),
        "security_protocol": "SSL",
        "ssl_cafile": str(secure.ca.certificate),
        "ssl_certfile": str(secure.client.certificate),
        "ssl_keyfile": str(secure.client.key),
    }
    producer = KafkaProducer(**config)
    sent = [producer.send(name, b"%d" % i * 1000) for i in range(100)]
    assert [record.get(settings.PATIENCE).offset for record in sent] == list(range(100))
    producer.close()
    reader, seen = KafkaConsumer(auto_offset_reset="earliest", **config), []
    reader.assign([TopicPartition(name, 0)])
    until("all records", lambda: [seen.extend(r) for r in reader.poll(500).values()] and len(seen) >= 100)
    reader.close()
    assert [record.value for record in seen] == [b"%d" % i * 1000 for i in range(100)]


@pytest.mark.parametrize("listener", ["SSL", "MUTUAL"])
def test_kafkajs(secure, unique, listener):
    credentials = Credentials(ca=secure.ca, certificate=secure.client)
    Kafkajs(secure.at(listener), credentials).exchange(topic(secure, unique))


@pytest.mark.parametrize("case", ["missing", "stranger", "expired"])
@pytest.mark.parametrize("kind", [Librdkafka, Java, KafkaPython, Kafkajs])
def test_refuses_client_certificate(secure, tools, kind, case):
    """A client gets an alert or only a closed connection, so the reason comes from the broker's log."""
    credentials = Credentials(ca=secure.ca, certificate=secure.refused[case])
    failures = lambda: secure.broker.log.count("(SSL handshake failed)")
    before = failures()
    assert kind(secure.at("MUTUAL"), credentials, tools).refusal()
    until("the refusal in the log", lambda: failures() > before)


@pytest.mark.parametrize(
    "listener, ca, reason",
    [
        ("SSL", "stranger", "certificate verify failed"),
        ("OTHERHOST", "ca", "certificate verify failed"),
        ("EXPIRED", "ca", "certificate verify failed"),
    ],
)
def test_client_refuses_broker(secure, listener, ca, reason):
    assert reason in Librdkafka(secure.at(listener), Credentials(ca=getattr(secure, ca))).refusal()


def test_speaks_only_enabled_protocols(secure):
    newest = librdkafka(secure.ca) | {"ssl.cipher.suites": "ECDHE-ECDSA-AES128-GCM-SHA256"}
    AdminClient({"bootstrap.servers": secure.at("OLD"), **newest}).list_topics(timeout=settings.PATIENCE)
    asked = ["openssl", "s_client", "-connect", secure.at("OLD"), "-tls1_3"]
    assert subprocess.run(asked, stdin=subprocess.DEVNULL, capture_output=True).returncode != 0
    assert subprocess.run([*asked[:-1], "-tls1_2"], stdin=subprocess.DEVNULL, capture_output=True).returncode == 0


@pytest.mark.parametrize(
    "options, name",
    [
        (["-tls1_2", "-cipher", "ECDHE-RSA-AES128-GCM-SHA256"], "rsa"),
        (["-tls1_2", "-cipher", "ECDHE-ECDSA-AES128-GCM-SHA256"], "ec"),
        (["-tls1_2"], "ec"),
        (["-tls1_3", "-sigalgs", "rsa_pss_rsae_sha256"], "rsa"),
        (["-tls1_3", "-sigalgs", "ecdsa_secp256r1_sha256"], "ec"),
        (["-tls1_3", "-sigalgs", "rsa_pss_rsae_sha256:ecdsa_secp256r1_sha256"], "rsa"),
        (["-tls1_3"], "ec"),
    ],
)
def test_shows_certificate_that_fits_the_client(secure, options, name):
    asked = ["openssl", "s_client", "-connect", secure.at("TWOKEYS"), *options]
    shown = subprocess.run(asked, stdin=subprocess.DEVNULL, capture_output=True, text=True).stdout
    assert f"subject=CN = {name}\n" in shown, shown


def test_closes_plaintext_clients(secure):
    with socket.create_connection(("127.0.0.1", secure.ports["SSL"]), timeout=settings.PATIENCE) as client:
        client.sendall(b"\0\0\0\x0a\0\x12\0\0\0\0\0\1\xff\xff")
        answer = b""
        while more := client.recv(1000):
            answer += more
    # A TLS alert, if anything.
    assert answer[:1] in (b"", b"\x15")


def serial_at(address: str) -> str:
    """Returns the serial number of the certificate that a listener presents. Empty if it does not respond."""
    shown = subprocess.run(
        ["openssl", "s_client", "-connect", address], stdin=subprocess.DEVNULL, capture_output=True, text=True
    )
    return subprocess.run(
        ["openssl", "x509", "-noout", "-serial"], input=shown.stdout, capture_output=True, text=True
    ).stdout


def test_changes_certificate_without_restart(secure, tools, tmp_path):
    """KIP-226: the new certificate has the same names, as Kafka requires."""

    def serial() -> str:
        return serial_at(secure.at("SSL"))

    alter = lambda change: tools.run(
        "kafka.admin.ConfigCommand",
        "--bootstrap-server",
        secure.broker.bootstrap,
        "--entity-type",
        "brokers",
        "--entity-name",
        "1",
        "--alter",
        *change,
    )
    before = serial()
    refused = alter(["--add-config", f"listener.name.ssl.ssl.keystore.location={tmp_path}/missing"])
    assert refused.status == 1 and f"SSL keystore {tmp_path}/missing" in refused.out + refused.err
    new = CA(tmp_path / "new").issue("server")
    alter(
        ["--add-config", f"listener.name.ssl.ssl.keystore.location={new.store},listener.name.ssl.ssl.keystore.type=PEM"]
    ).ok()
    until("the new certificate", lambda: serial() not in ("", before))
    alter(["--delete-config", "listener.name.ssl.ssl.keystore.location,listener.name.ssl.ssl.keystore.type"]).ok()
    until("the old certificate", lambda: serial() == before)


def with_tls_between_brokers(broker, stores: dict[str, str]):
    """Starts the broker. Returns a function that validates new settings of its listener, and returns the error code."""
    address = f"SSL://127.0.0.1:{free_port()}"
    for key in ("listeners", "advertised.listeners"):
        broker.properties[key] += f",{address}"
    broker.properties["listener.security.protocol.map"] += ",SSL:SSL"
    broker.properties |= stores | {"inter.broker.listener.name": "SSL", "ssl.client.auth": "required"}
    broker.write_config()
    broker.start()

    def validate(changes: dict[str, str]) -> int:
        configs = [{"Name": f"listener.name.ssl.{key}", "Value": value} for key, value in changes.items()]
        body = {"Resources": [{"ResourceType": 4, "ResourceName": "1", "Configs": configs}], "ValidateOnly": True}
        with Connection(broker) as connection:
            return connection.ask("IncrementalAlterConfigs", 1, body)["Responses"][0]["ErrorCode"]

    return validate


def test_refuses_stores_when_brokers_could_not_connect(new_broker, tmp_path):
    ca = CA(tmp_path / "ca")
    stranger = CA(tmp_path / "stranger", "Stranger")
    stores = key_store(ca.issue("server")) | trust_store(ca)
    validate = with_tls_between_brokers(new_broker({"ssl.allow.dn.changes": "true"}), stores)
    foreign = key_store(stranger.issue("server"))
    for changes in (foreign, trust_store(stranger), foreign | trust_store(stranger)):
        assert validate(changes) == 42, changes  # INVALID_REQUEST
    assert validate(key_store(ca.issue("renewed"))) == 0


@pytest.mark.only("ottla", reason="Kafka does not start with an expired certificate between brokers")
def test_accepts_store_when_the_old_one_has_expired(new_broker, tmp_path):
    ca = CA(tmp_path / "ca")
    stores = key_store(ca.issue("server", expired=True)) | trust_store(ca)
    validate = with_tls_between_brokers(new_broker({"ssl.allow.dn.changes": "true"}), stores)
    assert validate(key_store(ca.issue("renewed"))) == 0


@pytest.mark.only("ottla", reason="Kafka reads dynamic values at startup only if a metadata snapshot has them")
def test_starts_with_dynamic_certificate_alone(new_broker, tools, tmp_path):
    """The file that server.properties names may be gone, and a new listener with TLS is open again."""
    ca, ports = CA(tmp_path / "ca"), [free_port(), free_port()]
    old, new = ca.issue("server"), CA(tmp_path / "new").issue("server")
    broker = new_broker()
    listeners = f"{broker.properties['listeners']},SSL://127.0.0.1:{ports[0]}"
    broker.properties |= {
        "listeners": listeners,
        **key_store(old),
        "listener.security.protocol.map": f"{broker.properties['listener.security.protocol.map']},SSL:SSL,MORE:SSL",
    }
    broker.write_config()
    broker.start()
    more = f"[{listeners},MORE://127.0.0.1:{ports[1]}]"
    stores = ",".join(f"listener.name.{name}.ssl.keystore.location={new.store}" for name in ("ssl", "more"))
    tools.run(
        "kafka.admin.ConfigCommand",
        "--bootstrap-server",
        broker.bootstrap,
        "--entity-type",
        "brokers",
        "--entity-name",
        "1",
        "--alter",
        "--add-config",
        f"{stores},listeners={more}",
    ).ok()
    expected = subprocess.run(
        ["openssl", "x509", "-noout", "-serial", "-in", str(new.certificate)], capture_output=True, text=True
    ).stdout
    shows = lambda: [serial_at(f"127.0.0.1:{port}") for port in ports]
    until("the new certificate on both listeners", lambda: shows() == [expected] * 2)
    broker.kill()
    old.store.unlink()
    broker.start()
    assert shows() == [expected] * 2
    # Without the dynamic key store, the listeners use the one in server.properties.
    broker.terminate()
    new.store.rename(tmp_path / "moved.pem")
    old.store.write_text((tmp_path / "moved.pem").read_text())
    broker.start()
    assert shows() == [expected] * 2 and "The dynamic TLS settings are unusable" in broker.log
