"""Real clients authenticate with every SASL mechanism, with and without TLS, with right and wrong credentials.

kafkajs has no GSSAPI. confluent-kafka is built without it, so kcat stands for librdkafka there. Only Java can use
delegation tokens: librdkafka, kafka-python and kafkajs cannot send the extension `tokenauth=true` of SCRAM.
"""

import base64
import re
from contextlib import ExitStack, closing
from dataclasses import replace

import pytest

from harness import settings
from harness.clients import rdkafka
from harness.clients.auth import Credentials, Java, Kafkajs, KafkaPython, Kcat, Librdkafka, RealClient
from harness.clients.jvm import Jvm
from harness.nodes import sasl
from harness.nodes.acls import PROPERTIES
from harness.nodes.certificates import CA, key_store
from harness.nodes.identity import Provider
from harness.nodes.kerberos import Kdc
from harness.ports import free_port
from harness.waiting import until

pytestmark = pytest.mark.xdist_group("sasl")

#: The clients for each kind of authentication.
CLIENTS = {
    **{mechanism: [Librdkafka, Java, KafkaPython, Kafkajs] for mechanism in (*sasl.MECHANISMS, "OAUTHBEARER")},
    "GSSAPI": [Kcat, Java, KafkaPython],
    **{f"token-{mechanism}": [Java] for mechanism in sasl.SCRAM},
}
every_client = pytest.mark.parametrize("way, kind", [(way, kind) for way, kinds in CLIENTS.items() for kind in kinds])
every_protocol = pytest.mark.parametrize("protocol", ["SASL_PLAINTEXT", "SASL_SSL"])


class Secured:
    """A broker with all mechanisms on two listeners.
    All valid credentials belong to the same user, and other users may do nothing."""

    def __init__(self, new_directory, stack: ExitStack):
        self.kdc = stack.enter_context(closing(Kdc(new_directory("kdc"))))
        self.provider = stack.enter_context(closing(Provider(new_directory("provider"))))
        self.ca = CA(new_directory("ca"))
        self.broker = broker = sasl.SaslBroker(new_directory("sasl"))
        self.addresses = {"SASL_PLAINTEXT": broker.secure_bootstrap, "SASL_SSL": f"{broker.host}:{free_port()}"}
        directory = new_directory("java")
        broker.options = f"{self.kdc.options} {self.provider.allow(Java.token_file(directory).as_uri())}"
        self.jvm = stack.enter_context(Jvm(settings.KAFKA_TOOLS_VERSION, directory, broker.options))
        environment = stack.enter_context(pytest.MonkeyPatch.context())
        for name, value in (self.kdc.environment | {"KRB5_CLIENT_KTNAME": str(self.kdc.keytab(broker.user))}).items():
            environment.setenv(name, value)
        self._configure()
        stack.callback(lambda: broker.alive() and broker.kill())
        broker.start()
        sasl.add_scram(rdkafka.admin(broker.bootstrap), broker.user, broker.password)
        self.auth = self._create_credentials()

    def _configure(self) -> None:
        broker, user = self.broker, (self.broker.user, self.broker.password)
        for key in ("listeners", "advertised.listeners"):
            broker.properties[key] += f",TLS://{self.addresses['SASL_SSL']}"
        broker.properties["listener.security.protocol.map"] += ",TLS:SASL_SSL"
        for name in ("sasl", "tls"):
            broker.properties |= (
                sasl.listener(name, user, dict([user])) | self.provider.listener(name) | self.kdc.listener(name)
            )
            broker.properties[f"listener.name.{name}.sasl.enabled.mechanisms"] = ",".join(
                [*sasl.MECHANISMS, "OAUTHBEARER", "GSSAPI"]
            )
        broker.properties |= (
            key_store(self.ca.issue("server"))
            | PROPERTIES
            | {
                "allow.everyone.if.no.acl.found": "false",
                "super.users": f"User:ANONYMOUS;User:{broker.user}",
                "delegation.token.secret.key": "secret",
                "offsets.topic.num.partitions": "1",
            }
        )
        broker.write_config()

    def _create_credentials(self) -> dict[str, tuple[Credentials, Credentials]]:
        """Returns valid and invalid credentials of each kind."""
        user, password = self.broker.user, self.broker.password
        auth = {name: (Credentials(name, user, password), Credentials(name, user, "wrong")) for name in sasl.MECHANISMS}
        # The wrong token has the right claims, and the signature of another token.
        token, other = self.provider.token(sub=user), self.provider.token(sub="eve")
        forged = f"{token.rpartition('.')[0]}.{other.rpartition('.')[2]}"
        auth["OAUTHBEARER"] = Credentials("OAUTHBEARER", secret=token), Credentials("OAUTHBEARER", secret=forged)
        # The wrong ticket comes from the same server, but is for another service.
        self.kdc.keytab("other/localhost")
        auth["GSSAPI"] = (
            Credentials("GSSAPI", user, kdc=self.kdc),
            Credentials("GSSAPI", user, kdc=self.kdc, service="other"),
        )
        owner = Java(self.broker.secure_bootstrap, auth["PLAIN"][0], self.jvm)
        created = owner.run("DelegationTokenCommand", "--create", "--max-life-time-period", "-1").ok().out
        identifier, hmac = re.search(r"^(\S+)\s+(\S+==)\s+User:", created, re.MULTILINE).groups()
        # The broker learns of the token after it has learned of the SCRAM users.
        until(
            "the token",
            lambda: (
                identifier
                in owner.run("DelegationTokenCommand", "--describe", "--owner-principal", f"User:{user}").ok().out
            ),
        )
        for name in sasl.SCRAM:
            right = Credentials(name, identifier, hmac, delegated=True)
            auth[f"token-{name}"] = right, replace(right, secret=base64.b64encode(bytes(64)).decode())
        return auth

    def client(self, kind: type[RealClient], protocol: str, credentials: Credentials) -> RealClient:
        """Returns a client of the listener with this protocol."""
        return kind(
            self.addresses[protocol], replace(credentials, ca=self.ca if protocol == "SASL_SSL" else None), self.jvm
        )


@pytest.fixture(scope="module")
def secured(tmp_path_factory):
    with ExitStack() as stack:
        made = Secured(tmp_path_factory.mktemp, stack)
        yield made
        assert made.broker.alive() and "panicked at" not in made.broker.log, made.broker.tail()


def refusal(mechanism: str) -> str:
    """Returns the text that the broker sends to a client with wrong credentials."""
    return {"PLAIN": "Authentication failed: Invalid username or password", "OAUTHBEARER": "invalid_token"}.get(
        mechanism,
        f"Authentication failed during authentication due to invalid credentials with SASL mechanism {mechanism}",
    )


@every_protocol
@every_client
def test_serves_client_with_right_credentials(secured, unique, way, kind, protocol):
    right, _ = secured.auth[way]
    secured.client(kind, protocol, right).exchange(rdkafka.create_topic(secured.broker.bootstrap, unique("topic")))


@every_protocol
@every_client
def test_refuses_client_with_wrong_credentials(secured, way, kind, protocol):
    _, wrong = secured.auth[way]
    # kafkajs ignores the refusal of an OAuth token. The broker then refuses its next request.
    ignores = (way, kind) == ("OAUTHBEARER", Kafkajs)
    reason = "during SASL authentication" if ignores else refusal(wrong.mechanism)
    logged = lambda: len(re.findall(f"Failed authentication with .*{reason}", secured.broker.log))
    before = logged()
    reported = secured.client(kind, protocol, wrong).refusal()
    until("the reason in the broker's log", lambda: logged() > before)
    # kafka-python drops a response that arrives together with the end of the connection.
    assert reason in reported or ignores or kind is KafkaPython


@pytest.mark.only("ottla", reason="Kafka 4 refuses the nonce of librdkafka before 2.6.1")
@pytest.mark.parametrize("mechanism", sasl.SCRAM)
def test_serves_scram_when_librdkafka_repeats_its_nonce(secured, unique, mechanism):
    """Debian 12's kcat has librdkafka 2.0.2. With a newer one, only the unit tests of the nonce cover this case."""
    right, wrong = (secured.client(Kcat, "SASL_PLAINTEXT", credentials) for credentials in secured.auth[mechanism])
    right.exchange(rdkafka.create_topic(secured.broker.bootstrap, unique("topic")))
    assert refusal(mechanism) in wrong.refusal()


@every_protocol
@pytest.mark.parametrize("mechanism", sasl.MECHANISMS)
def test_refuses_unknown_user(secured, mechanism, protocol):
    assert refusal(mechanism) in secured.client(Librdkafka, protocol, Credentials(mechanism, "eve", "wrong")).refusal()
