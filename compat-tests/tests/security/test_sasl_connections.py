"""The rules of a connection with SASL, over plain sockets."""

from collections import Counter

import pytest

from harness import settings
from harness.checks.metrics import Monitored
from harness.nodes import sasl
from harness.waiting import until
from harness.wire.connection import Connection, Request
from harness.wire.encoding import Writer, frame  # noqa: TID251

UNSUPPORTED_MECHANISM, ILLEGAL_STATE, FAILED = 33, 34, 58
#: Time in milliseconds until clients must authenticate again. No test takes so long.
LIFETIME = 3_600_000
#: The same time for tests that wait for the end of a session.
BRIEF = 1000
#: A password that server.properties has in UTF-8, and the text that Kafka reads there.
ACCENTED = "voilà"
LATIN_1 = ACCENTED.encode().decode("latin-1")


@pytest.fixture(scope="module")
def secured(tmp_path_factory):
    """A broker with three users of PLAIN. Their sessions have a limited lifetime."""
    broker = sasl.SaslBroker(
        tmp_path_factory.mktemp("sasl"), {"listener.name.sasl.plain.connections.max.reauth.ms": str(LIFETIME)}
    )
    users = {broker.user: broker.password, "ben": "secret", "dora": ACCENTED}
    broker.properties |= sasl.listener("SASL", (broker.user, broker.password), users, ("PLAIN",))
    broker.write_config()
    yield broker.start()
    broker.kill()


def handshake(connection: Connection, mechanism: str = "PLAIN", version: int = 1) -> tuple[int, list[str]]:
    answer = connection.ask("SaslHandshake", version, {"Mechanism": mechanism})
    return answer["ErrorCode"], answer["Mechanisms"]


def token(broker) -> bytes:
    return f"\0{broker.user}\0{broker.password}".encode()


def authenticate(connection: Connection, text: bytes) -> tuple[int, str | None, int]:
    """Returns the error code, the message, and the lifetime of the session."""
    answer = connection.ask("SaslAuthenticate", 1, {"AuthBytes": text})
    return answer["ErrorCode"], answer["ErrorMessage"], answer["SessionLifetimeMs"]


def metadata(connection: Connection) -> dict | None:
    """Requests the metadata of no topic. Returns None if the broker has closed the connection."""
    request = Request("Metadata", 1)
    connection.write(request.frame(9))
    answer = connection.receive()
    return answer and request.response(answer, 9)


def test_serves_nothing_before_authentication(secured):
    with Connection(secured.secure) as connection:
        assert connection.ask("ApiVersions", 0)["ErrorCode"] == 0
        assert metadata(connection) is None


def test_lists_mechanisms(secured):
    with Connection(secured.secure) as connection:
        assert handshake(connection) == (0, ["PLAIN"])
    with Connection(secured.secure) as connection:
        assert handshake(connection, "GSSAPI") == (UNSUPPORTED_MECHANISM, ["PLAIN"])
        assert connection.closed()


def test_tokens_without_header(secured):
    """Version 0 of the handshake comes from clients before KIP-152."""
    with Connection(secured.secure) as connection:
        assert handshake(connection, version=0)[0] == 0
        connection.write(frame(token(secured)))
        assert connection.receive() == b""
        assert metadata(connection)
    with Connection(secured.secure) as connection:
        assert handshake(connection, version=0)[0] == 0
        connection.write(frame(b"\0eve\0wrong"))
        assert connection.closed()


def test_reads_password_as_latin_1_when_it_is_not_ascii(secured):
    for password, error in (LATIN_1, 0), (ACCENTED, FAILED):
        with Connection(secured.secure) as connection:
            handshake(connection)
            assert authenticate(connection, f"\0dora\0{password}".encode())[0] == error


@pytest.mark.only("ottla", reason="Kafka's open listeners keep their settings")
def test_new_users_of_an_open_listener_can_authenticate(secured):
    users = {secured.user: secured.password, "ben": "secret", "cleo": "new", "dora": LATIN_1}
    value = sasl.module("PLAIN", secured.user, secured.password, users)
    config = {"Name": "listener.name.sasl.plain.sasl.jaas.config", "Value": value, "ConfigOperation": 0}
    resource = {"ResourceType": 4, "ResourceName": "1", "Configs": [config]}
    answer = Connection(secured).ask("IncrementalAlterConfigs", 1, {"Resources": [resource]})
    assert answer["Responses"][0]["ErrorCode"] == 0

    def authenticates() -> bool:
        with Connection(secured.secure) as connection:
            handshake(connection)
            return authenticate(connection, b"\0cleo\0new")[0] == 0

    until("the new user", authenticates)


def test_long_tokens_close_the_connection(secured):
    with Connection(secured.secure) as connection:
        connection.write(Writer().i32(1 << 20).data)
        assert connection.closed()


def test_failure_closes_the_connection(secured):
    with Connection(secured.secure) as connection:
        handshake(connection)
        assert authenticate(connection, b"\0eve\0x") == (
            FAILED,
            "Authentication failed: Invalid username or password",
            0,
        )
        assert connection.closed()


def test_other_requests_during_the_exchange(secured):
    with Connection(secured.secure) as connection:
        handshake(connection)
        assert handshake(connection)[0] == ILLEGAL_STATE
        assert connection.closed()


def test_closes_when_a_request_interrupts_a_reauthentication(secured):
    """Kafka sends an error before it closes the connection (docs/differences.md)."""
    with Connection(secured.secure) as connection:
        handshake(connection)
        assert authenticate(connection, token(secured))[0] == 0
        assert handshake(connection)[0] == 0
        connection.send(Request("ListGroups", 0))
        if settings.TARGET == "kafka":
            assert connection.response() == {"ErrorCode": ILLEGAL_STATE, "Groups": []}
        assert connection.closed()


def test_sessions_expire(secured, tmp_path):
    brief = sasl.SaslBroker(tmp_path, {"listener.name.sasl.plain.connections.max.reauth.ms": str(BRIEF)}).start()
    try:
        with Connection(secured.secure) as lasting, Connection(brief.secure) as ending:
            for connection, broker, lifetime in (lasting, secured, LIFETIME), (ending, brief, BRIEF):
                handshake(connection)
                assert authenticate(connection, token(broker)) == (0, "", lifetime)
            until("the end of the session", lambda: metadata(ending) is None)
            assert metadata(lasting)
    finally:
        brief.kill()


def test_metrics_count_authentications(tmp_path, java):
    broker = sasl.SaslBroker(tmp_path, {"listener.name.sasl.plain.connections.max.reauth.ms": str(BRIEF)})
    right = token(broker)
    wrong = right + b"?"
    expected = {
        "successful_authentication_total": 5,
        "failed_authentication_total": 4,
        "successful_reauthentication_total": 3,
        "failed_reauthentication_total": 2,
        "expired_connections_killed_count": 1,
    }

    def counts() -> dict[str, float]:
        found = Counter()
        for (name, labels), value in monitored.samples().items():
            if ("listener", "SASL") in labels:
                found[name.removeprefix("kafka_server_socket_server_metrics_")] += value
        return {name: found[name] for name in expected}

    def send_tokens(connection: Connection, tokens: list[bytes]) -> None:
        for text in tokens:
            handshake(connection)
            assert authenticate(connection, text)[0] == (0 if text == right else FAILED)

    try:
        monitored = Monitored(broker, java)
        for tokens in 4 * [[wrong]] + 2 * [[right, wrong], [right, right]]:
            with Connection(broker.secure) as connection:
                send_tokens(connection, tokens)
        with Connection(broker.secure) as connection:
            send_tokens(connection, [right, right])
            until("the end of the session", lambda: metadata(connection) is None)
        until(f"the counts {expected}", lambda: counts() == expected)
    finally:
        broker.kill()


def test_authentication_again(secured):
    with Connection(secured.secure) as connection:
        handshake(connection)
        authenticate(connection, token(secured))
        # The second attempt within a second is refused, and the session lasts.
        # One write keeps both attempts in that second.
        begin = Request("SaslHandshake", 1, {"Mechanism": "PLAIN"})
        connection.send(begin, Request("SaslAuthenticate", 1, {"AuthBytes": token(secured)}), begin)
        first, renewed, second = (connection.response() for _ in range(3))
        assert (first["ErrorCode"], second["ErrorCode"]) == (0, ILLEGAL_STATE)
        assert renewed == {"ErrorCode": 0, "ErrorMessage": "", "AuthBytes": b"", "SessionLifetimeMs": LIFETIME}
        assert metadata(connection)


def test_users_cannot_change(secured):
    with Connection(secured.secure) as connection:
        handshake(connection)
        authenticate(connection, token(secured))
        assert handshake(connection)[0] == 0
        text = f"Cannot change principals during re-authentication from User.{secured.user}: User.ben"
        assert authenticate(connection, b"\0ben\0secret") == (FAILED, text, 0)
        assert connection.closed()
