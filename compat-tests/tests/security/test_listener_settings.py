"""Security settings take effect: names of certificates in ACLs, cipher suites, and changes without a restart."""

import subprocess

import pytest

from harness.clients import rdkafka
from harness.nodes import sasl, view
from harness.nodes.acls import PROPERTIES, acl, denials
from harness.nodes.certificates import CA, key_store, librdkafka, trust_store
from harness.ports import free_port
from harness.waiting import until
from harness.wire.connection import Connection, Place
from harness.wire.transactional import INVALID_TXN_STATE
from harness.wire.transactional import Client as Transactional

pytestmark = pytest.mark.xdist_group("listener-settings")

#: Listeners with TLS, and their own settings. Each test has its own listener.
LISTENERS = {
    "NAMES": {"ssl.client.auth": "required", "ssl.principal.mapping.rules": "RULE:^CN=(.*),O=Ottla$/$1/U,DEFAULT"},
    "CIPHERS": {"ssl.cipher.suites": "TLS_AES_256_GCM_SHA384,TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384"},
    "TRUST": {"ssl.client.auth": "required"},
    "AUTH": {},
}


@pytest.fixture(scope="module")
def secured(tmp_path_factory):
    """A broker with these listeners, one with SASL, and an authorizer. Resources without ACLs are open to all."""
    ca = CA(tmp_path_factory.mktemp("ca"))
    broker = sasl.SaslBroker(
        tmp_path_factory.mktemp("settings"),
        {**PROPERTIES, **key_store(ca.issue("server")), **trust_store(ca), "transaction.state.log.num.partitions": "1"},
    )
    broker.ca, broker.ports = ca, {name: free_port() for name in LISTENERS}
    for name, own in LISTENERS.items():
        for key in ("listeners", "advertised.listeners"):
            broker.properties[key] += f",{name}://{broker.host}:{broker.ports[name]}"
        broker.properties["listener.security.protocol.map"] += f",{name}:SSL"
        broker.properties |= {f"listener.name.{name.lower()}.{key}": value for key, value in own.items()}
    broker.write_config()
    yield broker.start()
    alive, log = broker.alive(), broker.log
    broker.kill()
    assert alive and "panicked at" not in log


def place(broker, listener: str, certificate=None) -> Place:
    return Place(broker.host, broker.ports[listener], librdkafka(broker.ca, certificate))


def accepts(broker, listener: str, certificate=None) -> bool:
    """True if the listener responds to a client with this certificate."""
    try:
        with Connection(place(broker, listener, certificate)) as connection:
            return connection.ask("ApiVersions", 0)["ErrorCode"] == 0
    except OSError, AssertionError:
        return False


def change(broker, config: dict[str, str | None]) -> None:
    view.configure(broker, view.BROKER_CONFIGS, "1", config)


def test_acls_apply_to_mapped_name_of_certificate(secured, unique):
    """The rule turns `CN=ann,O=Ottla` into `ANN`. An ACL for the whole name of ben's certificate has no effect."""
    name = rdkafka.create_topic(secured.bootstrap, unique("topic"))
    rules = [acl("describe", "topic", name, "*") | {"Principal": f"User:{user}"} for user in ("ANN", "CN=ben,O=Ottla")]
    created = Connection(secured).ask("CreateAcls", 3, {"Creations": rules})
    assert not any(result["ErrorCode"] for result in created["Results"])
    ann, ben = (Connection(place(secured, "NAMES", secured.ca.issue(user))) for user in ("ann", "ben"))
    denied = lambda client: denials(client.ask("Metadata", 9, {"Topics": [{"Name": name}]}))
    until("the denial", lambda: denied(ben))
    assert not denied(ann)


@pytest.mark.parametrize(
    "options, accepted",
    [
        (["-tls1_3", "-ciphersuites", "TLS_AES_256_GCM_SHA384"], True),
        (["-tls1_3", "-ciphersuites", "TLS_AES_128_GCM_SHA256"], False),
        (["-tls1_2", "-cipher", "ECDHE-ECDSA-AES256-GCM-SHA384"], True),
        (["-tls1_2", "-cipher", "ECDHE-ECDSA-AES128-GCM-SHA256"], False),
    ],
    ids=lambda value: value[-1] if isinstance(value, list) else None,
)
def test_speaks_only_listed_cipher_suites(secured, options, accepted):
    def connects(port: int) -> bool:
        asked = ["openssl", "s_client", "-connect", f"{secured.host}:{port}", *options]
        shown = subprocess.run(asked, stdin=subprocess.DEVNULL, capture_output=True, text=True).stdout
        return f"Cipher is {options[-1]}" in shown

    assert connects(secured.ports["AUTH"]), "a listener without the list has the suite"
    assert connects(secured.ports["CIPHERS"]) == accepted


def test_changes_trust_store_without_restart(secured, tmp_path):
    other = CA(tmp_path, "Other CA")
    old, new = secured.ca.issue("client"), other.issue("client")
    seen = lambda: [accepts(secured, "TRUST", certificate) for certificate in (old, new)]
    assert seen() == [True, False]
    change(secured, {f"listener.name.trust.{key}": value for key, value in trust_store(other).items()})
    until("the new trust store", lambda: seen() == [False, True])


@pytest.mark.only("ottla", reason="Kafka's open listeners keep this setting")
def test_demands_certificates_without_restart(secured):
    key, certificate = "listener.name.auth.ssl.client.auth", secured.ca.issue("client")
    assert accepts(secured, "AUTH")
    change(secured, {key: "required"})
    until("the refusal", lambda: not accepts(secured, "AUTH"))
    assert accepts(secured, "AUTH", certificate)
    change(secured, {key: None})
    until("the old setting", lambda: accepts(secured, "AUTH"))


@pytest.mark.only("ottla", reason="Kafka's open listeners keep this setting")
def test_changes_mechanisms_without_restart(secured):
    def offers(mechanism: str) -> bool:
        with Connection(secured.secure) as connection:
            return connection.ask("SaslHandshake", 1, {"Mechanism": mechanism})["ErrorCode"] == 0

    key, offered = "listener.name.sasl.sasl.enabled.mechanisms", lambda: tuple(filter(offers, sasl.MECHANISMS))
    assert offered() == sasl.MECHANISMS
    change(secured, {key: ",".join(sasl.SCRAM)})
    until("only SCRAM", lambda: offered() == sasl.SCRAM)
    change(secured, {key: None})
    until("all mechanisms", lambda: offered() == sasl.MECHANISMS)


def test_turns_verification_off_without_restart(secured, unique):
    """Without the verification, a producer can write to a partition that is not in its transaction."""
    name = rdkafka.create_topic(secured.bootstrap, unique("topic"))
    produce = lambda: Transactional(secured, unique("txn")).produce(name, b"not added")
    key = "transaction.partition.verification.enable"
    assert produce() == INVALID_TXN_STATE
    view.configure(secured, view.BROKER_CONFIGS, "", {key: "false"})
    until("a write without verification", lambda: produce() == 0)
    view.configure(secured, view.BROKER_CONFIGS, "", {key: None})
    until("the verification", lambda: produce() == INVALID_TXN_STATE)
