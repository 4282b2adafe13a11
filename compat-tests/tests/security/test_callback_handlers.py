"""A broker never falls back to the users of its JAAS entry when its configuration names another callback handler."""

from contextlib import contextmanager

import pytest

from harness import settings
from harness.clients import rdkafka
from harness.clients.auth import Credentials, Librdkafka
from harness.nodes import sasl
from harness.nodes.broker import STARTED
from harness.waiting import until

PACKAGE = "org.apache.kafka.common.security"


@contextmanager
def with_handler(directory, mechanism: str, name: str, **overrides: str):
    """Yields a broker, not yet started, whose listener with SASL has this handler for the mechanism."""
    broker = sasl.SaslBroker(directory, overrides)
    broker.format()
    broker.properties[f"listener.name.sasl.{mechanism.lower()}.sasl.server.callback.handler.class"] = name
    broker.write_config()
    try:
        yield broker
    finally:
        if broker.alive():
            broker.kill()


def client(broker, mechanism: str) -> Librdkafka:
    return Librdkafka(broker.secure_bootstrap, Credentials(mechanism, broker.user, broker.password))


def test_refuses_start_when_a_handler_only_has_kafkas_name(tmp_path):
    """Kafka does not start either, because its class path lacks the class."""
    name = "com.acme.ldap.PlainServerCallbackHandler"
    between_brokers = {"inter.broker.listener.name": "SASL", "sasl.mechanism.inter.broker.protocol": "PLAIN"}
    with with_handler(tmp_path, "PLAIN", name, **between_brokers) as broker:
        process = broker.spawn()
        until("the broker to end or to start", lambda: process.poll() is not None or STARTED in broker.log)
        assert STARTED not in broker.log and process.wait(settings.PATIENCE) == 1
        assert name in broker.log and "must be included in sasl.enabled.mechanisms" not in broker.log


@pytest.mark.parametrize(
    "mechanism, name",
    [
        ("PLAIN", "plain.internals.PlainServerCallbackHandler"),
        pytest.param(
            "SCRAM-SHA-256",
            "scram.internals.ScramServerCallbackHandler",
            marks=pytest.mark.only("ottla", reason="Kafka cannot create its default handler from the name"),
        ),
    ],
    ids=["plain", "scram"],
)
def test_serves_client_when_the_handler_is_kafkas_default(tmp_path, mechanism, name):
    with with_handler(tmp_path, mechanism, f"{PACKAGE}.{name}") as broker:
        broker.start()
        sasl.add_scram(rdkafka.admin(broker.bootstrap), broker.user, broker.password)
        client(broker, mechanism).exchange(rdkafka.create_topic(broker.bootstrap, "t"))
