"""OAUTHBEARER with unusual keys and claims. The provider has signed every token."""

import base64
import time

import pytest

from harness import settings
from harness.nodes.identity import Provider, encode
from harness.nodes.sasl import SaslBroker
from harness.waiting import until
from harness.wire.connection import Connection, Request

pytestmark = pytest.mark.xdist_group("oauth-tokens")

NOW = int(time.time())
MALFORMED = {
    "nbf-as-text": {"nbf": str(NOW + 86_400)},
    "exp-in-milliseconds": {"exp": NOW * 1000},
    "exp-before-iat": {"iat": NOW + 864_000},
    "negative-iat": {"iat": -1},
    "number-in-aud": {"aud": ["kafka", 1]},
    "number-as-jti": {"jti": 1},
    "empty-scope": {"scope": ""},
    "empty-scope-in-list": {"scope": ["a", " "]},
    "repeated-scope": {"scope": ["a", "a"]},
    "number-in-scope": {"scope": ["a", 1]},
}
UNUSUAL = {
    "null-as-nbf": {"nbf": None},
    "number-as-scope": {"scope": 1},
    "repeated-word-in-scope": {"scope": "a a"},
    "exp-in-200-years": {"exp": NOW + 200 * 365 * 86_400},
}


@pytest.fixture(scope="module")
def provider(tmp_path_factory):
    """A provider that publishes its key in several forms."""
    provider = Provider(tmp_path_factory.mktemp("provider"))
    [key] = provider.keys
    modulus = base64.urlsafe_b64decode(key["n"] + "==")
    forms = {
        "leading-zero": {"n": encode(b"\0" + modulus)},
        "padding": {"n": key["n"] + "=="},
        "standard-base64": {"n": base64.b64encode(modulus).decode()},
        "verify": {"key_ops": ["verify"]},
        "encrypt": {"key_ops": ["encrypt"]},
    }
    provider.keys += [key | form | {"kid": name} for name, form in forms.items()]
    yield provider
    provider.close()


@pytest.fixture(scope="module")
def signed(provider, tmp_path_factory):
    broker = SaslBroker(tmp_path_factory.mktemp("oauth"), provider.listener("SASL"))
    broker.options = provider.allow()
    yield broker.start()
    broker.kill()


def accepts(broker, token: str, user: str = "ann") -> bool:
    """True if the token authenticates `user`."""
    with Connection(broker.secure) as connection:
        assert connection.ask("SaslHandshake", 1, {"Mechanism": "OAUTHBEARER"})["ErrorCode"] == 0
        message = f"n,a={user},\x01auth=Bearer {token}\x01\x01"
        request = Request("SaslAuthenticate", 1, {"AuthBytes": message.encode()})
        connection.send(request)
        # Some claims cause an exception in Kafka, which then closes the connection.
        if (frame := connection.receive()) is None:
            return False
        response = request.response(frame, connection.correlation)
        return response["ErrorCode"] == 0 and not response["AuthBytes"]


@pytest.mark.parametrize("key", ["leading-zero", "padding", "standard-base64", "verify"])
def test_accepts_token_when_its_key_is_unusual(signed, provider, key):
    assert accepts(signed, provider.sign(provider.claims(), kid=key))


def test_refuses_token_when_its_key_only_encrypts(signed, provider):
    assert not accepts(signed, provider.sign(provider.claims(), kid="encrypt"))
    if settings.TARGET == "ottla":
        cause = 'the key "encrypt" of the identity provider is ignored: its "key_ops" lack "verify"'
        until("the cause in the log", lambda: cause in signed.log)


@pytest.mark.parametrize("case", UNUSUAL)
def test_accepts_token_when_a_claim_is_unusual(signed, provider, case):
    assert accepts(signed, provider.token(**UNUSUAL[case]))


@pytest.mark.parametrize("case", MALFORMED)
def test_refuses_token_when_a_claim_is_malformed(signed, provider, case):
    assert not accepts(signed, provider.token(**MALFORMED[case]))


@pytest.mark.only("ottla", reason="the JSON key is special only to a Rust library")
def test_survives_when_a_token_nests_json_in_strings(signed, provider):
    """With its feature `raw_value`, serde_json parses the string after this key with a new limit of depth."""
    claims = ""
    for _ in range(60):
        escaped = claims.replace("\\", "\\u005c").replace('"', "\\u0022")
        claims = 125 * "[" + f'{{"$serde_json::private::RawValue":"{escaped}"'
    token = provider.sign('{"a":' + claims)
    assert len(token) < 65_000, "a longer token is not parsed"
    assert not accepts(signed, token)
    assert accepts(signed, provider.token())


@pytest.mark.long
def test_refuses_endless_token_when_sessions_are_limited(provider, tmp_path):
    """Kafka accepts the token, although it could be used forever."""
    broker = SaslBroker(tmp_path, provider.listener("SASL") | {"connections.max.reauth.ms": "3600000"})
    broker.options = provider.allow()
    try:
        assert accepts(broker.start(), provider.token())
        assert accepts(broker, provider.token(exp=NOW * 1000)) == (settings.TARGET == "kafka")
    finally:
        broker.kill()


def test_refuses_token_when_a_claim_is_repeated(signed, provider):
    assert not accepts(signed, provider.sign(provider.claims()[:-1] + ', "sub": "ann"}'))


def test_refuses_token_when_it_claims_to_be_nested(signed, provider):
    assert not accepts(signed, provider.sign(provider.claims(), cty="JWT"))


def test_trims_user_when_spaces_surround_it(signed, provider):
    assert accepts(signed, provider.token(sub=" ann "), user="ann")


@pytest.mark.only("ottla", reason="only Ottla refuses such a URL")
def test_hides_password_when_the_url_has_one(provider, tmp_path):
    url = {"sasl.oauthbearer.jwks.endpoint.url": "https://ann:open-sesame@localhost/keys"}
    broker = SaslBroker(tmp_path, provider.listener("SASL") | url)
    try:
        assert broker.spawn().wait(timeout=settings.PATIENCE) == 1, broker.tail()
    finally:
        broker.kill()
    assert "open-sesame" not in broker.log
    assert "has a user or password" in broker.log
