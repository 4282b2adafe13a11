"""Revocation lists from files."""

import shutil
import socket
import ssl
from contextlib import suppress

import pytest

from harness import settings
from harness.checks import metrics
from harness.nodes import chains
from harness.ports import free_port
from harness.waiting import until
from harness.wire import requests
from harness.wire.connection import Connection

pytestmark = pytest.mark.only("ottla", reason="Kafka reads no revocation lists from files")

KEY = "ottla.ssl.crl.location"
CASES = chains.cases()


class Secure:
    """A started broker whose listener SSL requires certificates."""

    def __init__(self, broker, options: str = ""):
        self.broker, self.http = broker, free_port()
        broker.properties["ottla.http.address"] = f"127.0.0.1:{self.http}"
        broker.options, self.port = options, chains.add_listener(broker)
        broker.start()

    def context(self, name: str):
        return CASES[name].context(self.broker.directory)

    def accepts(self, name: str) -> bool:
        return chains.accepts(self.port, self.context(name))

    def use(self, file: str) -> int:
        """Gives the listener another file with lists. Returns the error code."""
        change = requests.alter_configs(4, "1", {f"listener.name.ssl.{KEY}": file and str(chains.FILES / file)})
        with Connection(self.broker) as connection:
            return connection.ask(*change)["Responses"][0]["ErrorCode"]

    def metric(self, name: str) -> float:
        return metrics.parse(metrics.get(self.http, "/metrics")[1])[metrics.sample(f"ottla_ssl_crl_{name}")]


def test_refuses_clients_when_lists_revoke_them(new_broker):
    secure = Secure(new_broker({KEY: str(chains.FILES / "current.crl")}), "-Dcom.sun.net.ssl.checkRevocation=true")
    listed = [name for name in CASES if name.startswith("listed")]
    assert [name for name in listed if secure.accepts(name)] == [name for name in listed if "good" in name]
    until(
        "the cause in the log",
        lambda: not secure.accepts("listed, revoked: usual") and "is revoked" in secure.broker.log,
    )
    # The file has no list of this chain's CA.
    assert not secure.accepts("usual")
    assert f"has no list in {KEY}, so its certificates are refused" in secure.broker.log
    assert "OtherError" not in secure.broker.log
    assert 0 < secure.metric("remaining_seconds") < float("inf")
    assert secure.use("") != 0, "Java's option demands lists"
    assert secure.use("expired.crl") == 0
    until("the refusal", lambda: not secure.accepts("listed, good: usual"))
    until("the expiry in the metric", lambda: secure.metric("remaining_seconds") < 0)


def test_resumes_no_session_when_a_new_list_revokes_it(new_broker):
    secure = Secure(new_broker())
    context = secure.context("listed, revoked: usual")
    with chains.connect(secure.port, context) as first:
        assert chains.is_served(first)
        with chains.connect(secure.port, context, first.session) as second:
            assert chains.is_served(second) and second.session_reused
            session = second.session
        assert secure.use("forged.crl") != 0 and secure.use("der.crl") == 0
        until("the refusal", lambda: not secure.accepts("listed, revoked: usual"))
        assert not chains.accepts(secure.port, context, session)
        assert secure.accepts("listed, good: usual")
        assert chains.is_served(first), "open connections stay"


@pytest.mark.long
def test_keeps_old_lists_until_the_file_is_usable(new_broker, tmp_path):
    file = tmp_path / "lists.crl"
    shutil.copy(chains.FILES / "empty.crl", file)
    secure = Secure(new_broker({KEY: str(file)}))
    file.write_bytes((chains.FILES / "der.crl").read_bytes()[:-1])
    until("the error in the metric", lambda: secure.metric("unusable") == 1)
    until("the error in the log", lambda: f"{file} is corrupt" in secure.broker.log)
    assert secure.accepts("listed, revoked: usual") and not secure.accepts("usual")
    shutil.copy(chains.FILES / "current.crl", file)
    until("the refusal", lambda: not secure.accepts("listed, revoked: usual"))
    until("the end of the error", lambda: secure.metric("unusable") == 0)
    assert secure.accepts("listed, good: usual")


def test_refuses_controller_when_a_list_revokes_it(new_broker):
    broker = new_broker({f"listener.name.controller.{KEY}": str(chains.FILES / "current.crl")})
    with chains.FalseController(broker) as controller:
        assert controller.is_trusted(CASES["listed, good: usual"])
        assert not controller.is_trusted(CASES["listed, revoked: usual"])


def test_keeps_restrictions_when_a_dynamic_store_is_gone(new_broker, tmp_path):
    secure, store = Secure(new_broker()), shutil.copy(chains.FILES / "good.pem", tmp_path / "dynamic.pem")
    trusted = shutil.copy(chains.FILES / "trusted.pem", tmp_path / "trusted.pem")
    secure.broker.properties["ssl.client.auth"] = "none"
    secure.broker.write_config()
    dynamic = {"ssl.keystore.location": store, "ssl.client.auth": "required", KEY: chains.FILES / "current.crl"}
    dynamic["ssl.truststore.location"] = trusted
    change = requests.alter_configs(4, "1", {f"listener.name.ssl.{key}": str(value) for key, value in dynamic.items()})
    with Connection(secure.broker) as connection:
        assert connection.ask(*change)["Responses"][0]["ErrorCode"] == 0
    secure.broker.terminate()
    store.unlink()
    secure.broker.start()
    assert "The dynamic TLS settings are unusable" in secure.broker.log
    assert secure.accepts("listed, good: usual") and not secure.accepts("listed, revoked: usual")


def test_refuses_client_when_revoked_during_its_handshake(new_broker):
    secure, context = Secure(new_broker()), CASES["listed, revoked: usual"].context
    with socket.create_connection(("127.0.0.1", secure.port), settings.PATIENCE) as early:
        assert secure.accepts("listed, revoked: usual") and secure.use("current.crl") == 0
        until("the new list", lambda: not secure.accepts("listed, revoked: usual"))
        with suppress(ssl.SSLError, ConnectionError), context(secure.broker.directory).wrap_socket(early) as client:
            assert not chains.is_served(client)
