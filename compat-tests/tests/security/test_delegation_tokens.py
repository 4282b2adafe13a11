"""Delegation tokens: kafka-delegation-tokens, clients that use a token, and the permissions for tokens of others."""

import re

import pytest

from harness.clients import rdkafka
from harness.nodes import sasl
from harness.nodes.acls import acl
from harness.waiting import until
from harness.wire.connection import Connection

TOKENS = "org.apache.kafka.tools.DelegationTokenCommand"
TOPICS = "org.apache.kafka.tools.TopicCommand"
SCRAM = "SCRAM-SHA-256"
BEN = ("ben", "bens-secret")


@pytest.fixture(scope="module")
def secured(tmp_path_factory):
    """A broker with tokens and ACLs. Clients without SASL may do everything, except use tokens."""
    broker = sasl.SaslBroker(
        tmp_path_factory.mktemp("tokens"),
        {
            "delegation.token.secret.key": "secret",
            "delegation.token.expiry.check.interval.ms": "500",
            "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
            "super.users": "User:ANONYMOUS",
        },
    ).start()
    for user in (broker.user, broker.password), BEN:
        sasl.add_scram(rdkafka.admin(broker.bootstrap), *user, (SCRAM,))
    yield broker
    broker.kill()


@pytest.fixture
def run(secured, tools, tmp_path):
    """Runs a tool with credentials, by default those of the broker's user."""

    def run(main: str, *arguments: str, auth: str | None = None):
        file = tmp_path / "client.properties"
        file.write_text(auth or sasl.java(SCRAM, secured.user, secured.password))
        return tools.run(
            main, "--bootstrap-server", secured.secure_bootstrap, "--command-config", str(file), *arguments
        )

    return run


def create(run, *arguments: str, lifetime: str = "-1", **options) -> tuple[str, str]:
    """Creates a token. Returns its id and its HMAC."""
    created = run(TOKENS, "--create", "--max-life-time-period", lifetime, *arguments, **options).ok().out
    return re.search(r"^(\S+)\s+(\S+==)\s+User:", created, re.MULTILINE).groups()


def describe(run, owner: str, **options) -> str:
    """Returns the output of kafka-delegation-tokens for the tokens of a user."""
    return run(TOKENS, "--describe", "--owner-principal", f"User:{owner}", **options).ok().out


def test_life_of_a_token(secured, run):
    identifier, hmac = create(run, "--renewer-principal", "User:ben")
    until("the token", lambda: identifier in describe(run, secured.user))
    described = describe(run, secured.user)
    assert hmac in described and "User:ben" in described
    assert identifier not in describe(run, "nobody")

    auth = sasl.java(SCRAM, identifier, hmac).replace(";", ' tokenauth="true";')
    run(TOPICS, "--list", auth=auth).ok()
    refused = run(TOKENS, "--create", "--max-life-time-period", "-1", auth=auth)
    assert refused.status == 1 and "Delegation Token requests are not allowed" in refused.out + refused.err

    renew, expire = ("--renew", "--renew-time-period", "-1"), ("--expire", "--expiry-time-period", "-1")
    assert "Completed renew operation" in run(TOKENS, *renew, "--hmac", hmac, auth=sasl.java(SCRAM, *BEN)).ok().out
    assert "Completed expire operation" in run(TOKENS, *expire, "--hmac", hmac).ok().out
    until("the end of the token", lambda: run(TOPICS, "--list", auth=auth).status == 1)
    missing = run(TOKENS, *expire, "--hmac", hmac)
    assert missing.status == 1 and "Delegation Token is not found on server" in missing.out + missing.err


def test_expired_tokens_are_removed(secured, run):
    """One token reaches its maximum lifetime. The other one is listed first, and then gets a near expiry."""
    brief, _ = create(run, lifetime="1")
    shortened, hmac = create(run)
    listed = lambda identifier: identifier in describe(run, secured.user)
    until("the token", lambda: listed(shortened))
    run(TOKENS, "--expire", "--expiry-time-period", "1", "--hmac", hmac).ok()
    until("the removal of the tokens", lambda: not listed(brief) and not listed(shortened))
    # The first token ends too soon to be listed. The metadata log shows that it was stored and then removed.
    segments = lambda: (secured.data / "__cluster_metadata-0").glob("*.log")
    until("two records of the token", lambda: sum(file.read_bytes().count(brief.encode()) for file in segments()) >= 2)


def test_tokens_of_others_need_permissions(secured, run):
    ben = sasl.java(SCRAM, *BEN)
    administrator = Connection(secured)

    def allow(operation: str, kind: str, name: str) -> None:
        rule = acl(operation, kind, name) | {"Principal": "User:ben", "Host": "*"}
        assert not administrator.ask("CreateAcls", 3, {"Creations": [rule]})["Results"][0]["ErrorCode"]

    first, _ = create(run)
    listed = lambda identifier: identifier in describe(run, secured.user, auth=ben)
    assert not listed(first)
    allow("describe", "delegation-token", first)
    until("the first token", lambda: listed(first))
    second, _ = create(run)
    assert not listed(second)
    allow("describe-tokens", "user", f"User:{secured.user}")
    until("the second token", lambda: listed(second))

    other = ("--create", "--max-life-time-period", "-1", "--owner-principal", "User:cat")
    refused = run(TOKENS, *other, auth=ben)
    assert refused.status == 1 and "Delegation Token authorization failed." in refused.out + refused.err
    allow("create-tokens", "user", "User:cat")
    until("a token for another user", lambda: run(TOKENS, *other, auth=ben).status == 0)


def test_disabled_without_a_secret(tmp_path, tools):
    broker = sasl.SaslBroker(tmp_path).start()
    try:
        file = tmp_path / "client.properties"
        file.write_text(sasl.java("PLAIN", broker.user, broker.password))
        for address, text in (
            (broker.secure_bootstrap, "Delegation Token feature is not enabled."),
            (broker.bootstrap, "Delegation Token requests are not allowed on PLAINTEXT/1-way SSL channels"),
        ):
            if address == broker.bootstrap:
                file.write_text("")
            refused = tools.run(TOKENS, "--bootstrap-server", address, "--describe", "--command-config", str(file))
            assert refused.status == 1 and text in refused.out + refused.err
    finally:
        broker.kill()
