"""Settings that restrict clients are either enforced or prevent startup. Harmless mistakes cause a warning."""

import subprocess

import pytest
from confluent_kafka.admin import AdminClient

from harness import settings
from harness.clients.rdkafka import QUICK, admin, create_topic
from harness.nodes import chains, sasl
from harness.nodes.broker import STARTED, Broker
from harness.nodes.certificates import CA, key_store, librdkafka
from harness.nodes.identity import Provider
from harness.ports import free_port
from harness.waiting import until
from harness.wire import requests
from harness.wire.connection import Connection, Place

OWN = pytest.mark.only("ottla", reason="Kafka runs Java code, and has no --check-config")


def check(broker: Broker, **environment: str) -> tuple[int, str]:
    """Returns the exit status and the output of `--check-config`."""
    command = [str(settings.OTTLA_BIN), str(broker.config), "--check-config"]
    done = subprocess.run(command, capture_output=True, text=True, timeout=settings.PATIENCE, env=environment)
    return done.returncode, done.stdout + done.stderr


def add_listener(broker: Broker, name: str, protocol: str, port: int) -> None:
    for key in ("listeners", "advertised.listeners"):
        broker.properties[key] += f",{name}://{broker.host}:{port}"
    broker.properties["listener.security.protocol.map"] += f",{name}:{protocol}"
    broker.write_config()


@OWN
@pytest.mark.parametrize("variable", ["KAFKA_OPTS", "JAVA_TOOL_OPTIONS"])
def test_refuses_start_when_revocation_has_no_lists(new_broker, variable):
    broker = new_broker()
    chains.add_listener(broker)
    options = "-Djavax.net.ssl.trustStorePassword=hunter2 -Dcom.sun.net.ssl.checkRevocation="
    status, output = check(broker, **{variable: f"{options}true"})
    assert status == 1 and "-Dcom.sun.net.ssl.checkRevocation" in output and "hunter2" not in output
    assert "Set ottla.ssl.crl.location" in output
    assert check(broker, **{variable: f"{options}false"})[0] == 0


@OWN
@pytest.mark.parametrize(
    "key, value, reason",
    [
        ("listener.name.plaintext.principal.builder.class", "a.B", "class a.B cannot be loaded"),
        ("create.topic.policy.class.name", "a.B", "class a.B cannot be loaded"),
        ("remote.log.storage.system.enable", "true", "has no store"),
    ],
    ids=["builder", "policy", "tiering"],
)
def test_refuses_start_when_a_key_cannot_be_obeyed(new_broker, key, value, reason):
    status, output = check(new_broker({key: value}))
    assert status == 1 and reason in output and f"remove {key}" in output


@OWN
def test_uses_its_own_assignors_when_others_are_named(new_broker):
    keys = ("group.consumer.assignors", "group.streams.assignors")
    broker = new_broker(dict.fromkeys(keys, "com.example.Assignor")).start()
    assert all(f"com.example.Assignor in {key} has no effect" in broker.log for key in keys)


def test_starts_when_the_shell_has_variables_of_an_application(new_broker):
    broker = new_broker()
    broker.prefix = (
        "env",
        "KAFKA_SASL_USERNAME=ann",
        "KAFKA_SASL_PASSWORD=hunter2",
        "KAFKA_CLIENT_PASSWORD=hunter2",
        "KAFKA_SSL_CA_LOCATION=/missing",
        "KAFKA_COMPRESSION_TYPE=none",
        "KAFKA_SASL_CLIENT_CALLBACK_HANDLER_CLASS=software.amazon.msk.auth.iam.IAMClientCallbackHandler",
    )
    create_topic(broker.start().bootstrap, "orders")
    assert "hunter2" not in broker.log


@OWN
def test_starts_when_a_log_level_is_invalid(new_broker):
    broker = new_broker()
    # The list syntax of compose files keeps such quotes.
    broker.prefix = ("env", 'KAFKA_LOG4J_LOGGERS="kafka.controller=INFO"')
    assert "is not a log level" in broker.start().log


def test_serves_scram_when_plain_has_no_login_module(new_broker, tmp_path):
    mechanism = "SCRAM-SHA-512"
    (tmp_path / "jaas.conf").write_text(f"KafkaServer {{ {sasl.module(mechanism)} }};")
    broker, port = new_broker({"sasl.enabled.mechanisms": f"{mechanism},PLAIN"}), free_port()
    add_listener(broker, "SASL", "SASL_PLAINTEXT", port)
    broker.options = f"-Djava.security.auth.login.config={tmp_path}/jaas.conf"
    sasl.add_scram(admin(broker.start().bootstrap), "ann", "secret")
    secure = {"bootstrap.servers": f"{broker.host}:{port}", **QUICK, **sasl.librdkafka(mechanism, "ann", "secret")}
    assert AdminClient(secure).list_topics(timeout=settings.PATIENCE).brokers
    with pytest.raises((OSError, AssertionError)):
        Connection(Place(broker.host, port, sasl.librdkafka("PLAIN", "ann", "secret")))


@pytest.mark.parametrize("claim", ["issuer", "audience"])
def test_refuses_start_when_a_claim_of_tokens_is_unverified(new_broker, tmp_path, claim):
    provider = Provider(tmp_path)
    try:
        key = f"sasl.oauthbearer.expected.{claim}"
        broker = new_broker({name: text for name, text in provider.listener("SASL").items() if not name.endswith(key)})
        add_listener(broker, "SASL", "SASL_PLAINTEXT", free_port())
        broker.options = provider.allow()
        broker.format()
        assert broker.spawn().wait(settings.PATIENCE) == 1
        assert f'requires "{key}" to be configured' in broker.log and STARTED not in broker.log
        broker.properties[f"sasl.oauthbearer.allow.unverified.{claim}"] = "true"
        broker.write_config()
        broker.start()
    finally:
        provider.close()


@OWN
def test_warns_when_mistakes_leave_a_listener_open(new_broker):
    module = "org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginModule required"
    properties = {
        "listener.security.protocol.map": "CONTROLLER:PLAINTEXT,PLAINTEXT:SASL_PLAINTEXT",
        "sasl.enabled.mechanisms": "OAUTHBEARER",
        "sasl.mechanism.inter.broker.protocol": "OAUTHBEARER",
        "sasl.oauthbearer.jwks.endpoint.url": "https://login.example.com/keys",
        "listener.name.plaintext.oauthbearer.sasl.jaas.config": f'{module} unsecuredLoginStringClaim_sub="a";',
        "listener.name.PLAINTEXT.ssl.client.auth": "required",
        "listener.name.typo.ssl.client.auth": "required",
    }
    status, output = check(new_broker(properties))
    assert status == 0, output
    assert "WARN listener PLAINTEXT accepts unsigned OAuth tokens" in output
    assert "listener.name.PLAINTEXT.ssl.client.auth has no effect: write it in lower case" in output
    assert "listener.name.typo.ssl.client.auth has no effect: its prefix matches no listener" in output


@pytest.mark.only("ottla", reason="Kafka does not warn")
def test_warns_when_a_new_listener_takes_unsigned_tokens(new_broker):
    broker = new_broker().start()
    module = "org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginModule required;"
    values = {
        "listeners": f"{broker.properties['listeners']},OPEN://{broker.host}:{free_port()}",
        "listener.security.protocol.map": f"{broker.properties['listener.security.protocol.map']},OPEN:SASL_PLAINTEXT",
        "listener.name.open.sasl.enabled.mechanisms": "OAUTHBEARER",
        "listener.name.open.oauthbearer.sasl.jaas.config": module,
    }
    with Connection(broker) as connection:
        [response] = connection.ask(*requests.alter_configs(4, "1", values))["Responses"]
    assert response["ErrorCode"] == 0, response
    until("the warning", lambda: "listener OPEN accepts unsigned OAuth tokens" in broker.log)


def test_trusts_javas_store_when_no_other_is_set(new_broker, tmp_path):
    ca, other = CA(tmp_path / "ca"), CA(tmp_path / "other", "Other CA")
    store = tmp_path / "trust.p12"
    keytool = ["keytool", "-importcert", "-noprompt", "-storepass", "secret", "-keystore", store]
    subprocess.run([*keytool, "-file", ca.certificate], check=True, capture_output=True)
    broker, port = new_broker({**key_store(ca.issue("server")), "ssl.client.auth": "required"}), free_port()
    add_listener(broker, "SSL", "SSL", port)
    broker.options = f"-Djavax.net.ssl.trustStore={store} -Djavax.net.ssl.trustStorePassword=secret"
    broker.start()

    def accepts(issuer: CA) -> bool:
        place = Place(broker.host, port, librdkafka(ca, issuer.issue("ann")))
        try:
            with Connection(place) as connection:
                return connection.ask("ApiVersions", 0)["ErrorCode"] == 0
        except OSError, AssertionError:
            return False

    assert accepts(ca) and not accepts(other)


@OWN
@pytest.mark.long
def test_refuses_start_when_a_tiered_topic_has_no_store(new_broker):
    """Kafka's controller accepts tiered topics without a plug-in for remote storage."""
    controller = new_broker({"process.roles": "controller", "remote.log.storage.system.enable": "true"}, target="kafka")
    controller.properties["listeners"] = f"CONTROLLER://127.0.0.1:{controller.controller_port}"
    del controller.properties["advertised.listeners"], controller.properties["inter.broker.listener.name"]
    controller.write_config()
    voters = controller.properties["controller.quorum.voters"]
    broker = new_broker({"process.roles": "broker", "node.id": "2", "controller.quorum.voters": voters})
    broker.properties["listeners"] = f"PLAINTEXT://{broker.bootstrap}"
    broker.cluster_id = controller.cluster_id
    broker.write_config()
    controller.start()
    create_topic(broker.start().bootstrap, "tiered", config={"remote.storage.enable": "true"})
    until("the error of the running broker", lambda: "tiered storage is off on this broker" in broker.log)
    assert broker.terminate() == 0
    broker.spawn()
    until("the end of the second start", lambda: not broker.alive() or broker.log.count(STARTED) > 1)
    assert not broker.alive() and "Topic tiered has remote.storage.enable=true" in broker.log, broker.tail()
