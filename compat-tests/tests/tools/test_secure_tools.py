"""Tools connect with TLS and SASL, by the settings of the Java client in `--command-config`."""

import re
import subprocess

import pytest

from harness import settings
from harness.checks.commands import start
from harness.clients import rdkafka
from harness.nodes import sasl
from harness.nodes.certificates import CA, key_store, trust_store
from harness.waiting import until

pytestmark = pytest.mark.xdist_group("tools")

MECHANISM = "SCRAM-SHA-512"


@pytest.fixture(scope="module")
def secured(tmp_path_factory):
    """A broker with TLS and SCRAM. Clients need a certificate, too."""
    directory = tmp_path_factory.mktemp("secure-tools")
    ca = CA(directory / "ca")
    broker = sasl.SaslBroker(
        directory / "broker",
        {
            "listener.security.protocol.map": "CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT,SASL:SASL_SSL",
            "listener.name.sasl.ssl.client.auth": "required",
            "delegation.token.secret.key": "a-long-random-text",
            **key_store(ca.issue("server")),
            **trust_store(ca),
        },
    ).start()
    sasl.add_scram(rdkafka.admin(broker.bootstrap), broker.user, broker.password)
    broker.ca, broker.client = ca, ca.issue("client")
    yield broker
    broker.kill()


def run(
    broker,
    tmp_path,
    *changes: str,
    name: str = "kafka-topics",
    arguments: tuple[str, ...] = ("--list",),
    stdin: str = "",
    has_trust_store: bool = True,
) -> tuple[int, str]:
    """Runs a tool with the right settings and these changes. Returns its exit status and everything that it printed."""
    config = tmp_path / "client.properties"
    stores = key_store(broker.client) | (trust_store(broker.ca) if has_trust_store else {})
    auth = sasl.java(MECHANISM, broker.user, broker.password).replace("SASL_PLAINTEXT", "SASL_SSL")
    config.write_text(
        "".join([auth, *(f"{key}={value}\n" for key, value in stores.items()), *(f"{line}\n" for line in changes)])
    )
    tool = start(
        name,
        broker.secure_bootstrap,
        "--command-config",
        str(config),
        *arguments,
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
    )
    try:
        out, _ = tool.communicate(stdin, timeout=settings.PATIENCE)
    finally:
        tool.kill()
    return tool.returncode, out


def test_tools_authenticate_over_tls(secured, tmp_path, unique):
    name = rdkafka.create_topic(secured.bootstrap, unique("topic"))
    status, out = run(secured, tmp_path)
    assert status == 0 and name in out.splitlines()
    assert run(secured, tmp_path, name="kafka-console-producer", arguments=("--topic", name), stdin="one\n")[0] == 0
    read = ("--topic", name, "--from-beginning", "--max-messages", "1")
    status, out = run(secured, tmp_path, name="kafka-console-consumer", arguments=read)
    assert status == 0 and "one" in out.splitlines()


def test_creates_renews_and_expires_a_token(secured, tmp_path):
    def tool(*arguments: str) -> str:
        status, out = run(secured, tmp_path, name="kafka-delegation-tokens", arguments=arguments)
        assert status == 0, out
        return out

    date, owner = r"\d{4}-\d\d-\d\dT\d\d:\d\d", f"User:{secured.user}"
    out = tool("--create", "--max-life-time-period", "-1", "--renewer-principal", "User:bob")
    row = re.search(rf"MAXDATE {{8}}\n\n(\S+) (\S+) {owner} {owner} \[User:bob\] {{16}}{date} {date} {date}\n", out)
    assert row and f"Created delegation token with tokenId : {row[1]}\n" in out, out
    until("the token", lambda: row[0] in tool("--describe", "--owner-principal", owner))
    if settings.TARGET == "ottla":
        assert row[0] in tool("--describe"), "without an owner, Ottla's tool prints all tokens that the user may see"
    auth = sasl.module(MECHANISM, row[1], row[2]).replace(";", ' tokenauth="true";')
    until("a login with the token", lambda: run(secured, tmp_path, f"sasl.jaas.config={auth}")[0] == 0)
    renewed = tool("--renew", "--hmac", row[2], "--renew-time-period", "3600000")
    assert re.search(f"Completed renew operation. New expiry date : {date}", renewed)
    assert "Completed expire operation." in tool("--expire", "--hmac", row[2], "--expiry-time-period", "-1")
    until("no token", lambda: "Total number of tokens : 0\n" in tool("--describe", "--owner-principal", owner))


def test_tools_name_the_reason_of_a_refused_authentication(secured, tmp_path):
    status, out = run(secured, tmp_path, f"sasl.jaas.config={sasl.module(MECHANISM, secured.user, 'wrong')}")
    assert status == 1
    assert "SaslAuthenticationException: Authentication failed during authentication due to invalid credentials" in out


def test_tools_check_the_certificate_of_the_broker(secured, tmp_path):
    stranger = CA(tmp_path / "stranger", "Stranger")
    status, out = run(secured, tmp_path, f"ssl.truststore.location={stranger.certificate}")
    assert status == 1 and "SslAuthenticationException: SSL handshake failed" in out


@pytest.mark.long
def test_tools_trust_javas_store_when_no_other_is_set(secured, tmp_path, monkeypatch):
    store = tmp_path / "trust.p12"
    keytool = ["keytool", "-importcert", "-noprompt", "-storepass", "secret", "-keystore", store]
    subprocess.run([*keytool, "-file", secured.ca.certificate], check=True, capture_output=True)
    monkeypatch.setenv("KAFKA_OPTS", f"-Djavax.net.ssl.trustStore={store} -Djavax.net.ssl.trustStorePassword=secret")
    status, out = run(secured, tmp_path, has_trust_store=False)
    assert status == 0, out
