"""OAUTHBEARER: clients authenticate with tokens of an identity provider. test_sasl_clients.py tries every client."""

import itertools
import socket
import subprocess
import time
from contextlib import ExitStack, closing

import pytest
from confluent_kafka import KafkaError, Producer
from confluent_kafka.admin import AdminClient

from harness import settings
from harness.clients import rdkafka
from harness.clients.auth import Credentials, Librdkafka
from harness.nodes import sasl
from harness.nodes.identity import CLIENT, PACKAGE, Provider
from harness.waiting import until

TOPICS = "org.apache.kafka.tools.TopicCommand"
BASE = {"security.protocol": "SASL_PLAINTEXT", "sasl.mechanism": "OAUTHBEARER", **rdkafka.QUICK}
JAVA = (
    f"security.protocol=SASL_PLAINTEXT\nsasl.mechanism=OAUTHBEARER\n"
    f"sasl.jaas.config={PACKAGE}.OAuthBearerLoginModule required"
)
HANDLER = f"sasl.login.callback.handler.class={PACKAGE}.OAuthBearerLoginCallbackHandler\n"


@pytest.fixture(scope="module")
def provider(tmp_path_factory):
    provider = Provider(tmp_path_factory.mktemp("provider"))
    yield provider
    provider.close()


@pytest.fixture(scope="module")
def signed(provider, tmp_path_factory):
    """A broker that accepts the provider's tokens."""
    broker = sasl.SaslBroker(tmp_path_factory.mktemp("oauth"), provider.listener("SASL"))
    broker.options = provider.allow()
    yield broker.start()
    broker.kill()


def client(broker, token: str) -> dict:
    return BASE | {"bootstrap.servers": broker.secure_bootstrap, "oauth_cb": lambda _: (token, time.time() + 3600)}


def test_unsigned_tokens(tmp_path, tools):
    """Without a validator class, tokens are unsigned. That is for tests only."""
    broker = sasl.SaslBroker(tmp_path, sasl.listener("SASL", ("", ""), {}, ("OAUTHBEARER",)))
    broker.start()
    try:
        auth = BASE | {"bootstrap.servers": broker.secure_bootstrap, "enable.sasl.oauthbearer.unsecure.jwt": "true"}
        admin = AdminClient(auth | {"sasl.oauthbearer.config": "principal=ann"})
        assert admin.list_topics(timeout=settings.PATIENCE).brokers
        file = tmp_path / "client.properties"
        file.write_text(f'{JAVA} unsecuredLoginStringClaim_sub="ann";\n')
        tools.run(TOPICS, "--bootstrap-server", broker.secure_bootstrap, "--command-config", str(file), "--list").ok()
    finally:
        broker.kill()


@pytest.mark.parametrize(
    "claims", [{"aud": "other"}, {"iss": "other"}, {"exp": 1}], ids=["audience", "issuer", "expired"]
)
def test_wrong_tokens_are_refused(signed, provider, claims):
    auth = Credentials("OAUTHBEARER", secret=provider.token(**claims))
    assert "invalid_token" in Librdkafka(signed.secure_bootstrap, auth).refusal()


def test_java_gets_token_from_the_provider(signed, provider, tools, tmp_path, monkeypatch):
    file = tmp_path / "client.properties"
    monkeypatch.setenv("KAFKA_OPTS", provider.allow())
    auth = f'{JAVA} clientId="{CLIENT[0]}" clientSecret="{CLIENT[1]}";\n{HANDLER}'
    file.write_text(f"{auth}sasl.oauthbearer.token.endpoint.url={provider.token_url}\n")
    tools.alone(TOPICS, "--bootstrap-server", signed.secure_bootstrap, "--command-config", str(file), "--list").ok()


def test_new_keys_of_the_provider(signed, provider):
    """A token with an unknown key makes the broker read the keys again."""
    provider.add_key("two")
    admin = AdminClient(client(signed, provider.token()))
    admin.poll(0)
    assert admin.list_topics(timeout=settings.PATIENCE).brokers


@pytest.mark.long
@pytest.mark.only("ottla", reason="Kafka does not start without the provider's keys")
def test_authenticates_clients_when_the_provider_returns(tmp_path):
    with closing(Provider(tmp_path)) as provider, ExitStack() as stack:
        provider.is_down = True
        broker = sasl.SaslBroker(tmp_path / "broker", provider.listener("SASL"))
        broker.options = provider.allow()
        stack.callback(broker.start().kill)
        topic, errors = rdkafka.create_topic(broker.bootstrap, "t"), []
        producer = Producer(client(broker, provider.token()) | {"error_cb": lambda error: errors.append(error.code())})
        reports = rdkafka.Deliveries()
        producer.produce(topic, b"value", on_delivery=reports)
        until("a refused login", lambda: producer.poll(0.05) and KafkaError._AUTHENTICATION in errors)
        assert not reports.messages
        provider.is_down = False
        assert len(reports.wait(producer)) == 1


@pytest.mark.only("ottla", reason="the tool belongs to Ottla's binary")
def test_own_tools(signed, provider, tmp_path):
    file = tmp_path / "client.properties"
    command = [
        settings.OTTLA_BIN,
        "kafka-topics",
        "--bootstrap-server",
        signed.secure_bootstrap,
        "--command-config",
        file,
        "--list",
    ]
    for secret, status in (CLIENT[1], 0), ("wrong", 1):
        auth = f'{JAVA} clientId="{CLIENT[0]}" clientSecret="{secret}";\n{HANDLER}'
        file.write_text(f"{auth}sasl.oauthbearer.token.endpoint.url={provider.token_url}\n")
        done = subprocess.run(command, capture_output=True, text=True, timeout=settings.PATIENCE)
        assert done.returncode == status, done.stdout + done.stderr
    assert "invalid_client" in done.stdout + done.stderr


@pytest.mark.long
@pytest.mark.only("ottla", reason="Kafka does not start without a token")
@pytest.mark.parametrize(
    "scheme, keys, cause",
    [
        ("http", {"read.timeout.ms": 10, "retry.backoff.ms": 0}, "it does not answer in time"),
        (
            "https",
            {"connect.timeout.ms": 10, "retry.backoff.ms": 3_600_000, "retry.backoff.max.ms": 1},
            "cannot connect in time",
        ),
    ],
    ids=["read-and-first-wait", "connect-and-longest-wait"],
)
def test_asks_a_silent_provider_often_when_waits_are_short(signed, new_broker, scheme, keys, cause):
    """With the default timeout or the default backoff, attempts would soon be ten seconds apart."""
    with socket.create_server(("127.0.0.1", 0)) as silent, ExitStack() as attempts:
        url = f"{scheme}://127.0.0.1:{silent.getsockname()[1]}/token"
        own, module = "listener.name.controller.oauthbearer", f"{PACKAGE}.OAuthBearerLoginModule"
        broker = new_broker({f"sasl.login.{key}": str(value) for key, value in keys.items()})
        broker.properties |= {
            "process.roles": "broker",
            "node.id": "2",
            "listeners": f"PLAINTEXT://{broker.bootstrap}",
            "listener.security.protocol.map": "CONTROLLER:SASL_PLAINTEXT,PLAINTEXT:PLAINTEXT",
            # No authentication succeeds, so any listener with this mechanism can be the controller.
            "controller.quorum.voters": f"1@{signed.secure_bootstrap}",
            "sasl.mechanism.controller.protocol": "OAUTHBEARER",
            f"{own}.sasl.jaas.config": f'{module} required clientId="{CLIENT[0]}" clientSecret="{CLIENT[1]}";',
            f"{own}.sasl.login.callback.handler.class": f"{PACKAGE}.OAuthBearerLoginCallbackHandler",
            "sasl.oauthbearer.token.endpoint.url": url,
            "controller.quorum.retry.backoff.ms": "0",
            "reconnect.backoff.ms": "5",
            "reconnect.backoff.max.ms": "10",
        }
        broker.options = f"-Dorg.apache.kafka.sasl.oauthbearer.allowed.urls={url}"
        broker.write_config()
        broker.begin()
        silent.settimeout(settings.PATIENCE)
        # The connections stay open, so that only a timeout ends an attempt.
        counts = (count for count in itertools.count(1) if attempts.enter_context(silent.accept()[0]))
        more_than_default = 10 + settings.PATIENCE / 10
        until("many attempts", lambda: next(counts) > more_than_default)
        until("the cause in the log", lambda: cause in broker.log)
