"""Brokers whose clients authenticate with SASL, and the settings of such clients."""

import secrets
from types import SimpleNamespace

from confluent_kafka.admin import AdminClient, ScramCredentialInfo, ScramMechanism, UserScramCredentialUpsertion

from harness import settings
from harness.nodes.broker import Broker
from harness.ports import free_port

SCRAM = ("SCRAM-SHA-256", "SCRAM-SHA-512")
MECHANISMS = ("PLAIN", *SCRAM)


def module(mechanism: str, username: str = "", password: str = "", users: dict[str, str] | None = None) -> str:
    """Returns a value of sasl.jaas.config: the credentials of this process, and the users of PLAIN."""
    name = {"PLAIN": "plain.Plain", "OAUTHBEARER": "oauthbearer.OAuthBearer"}.get(mechanism, "scram.Scram")
    options = ({"username": username, "password": password} if username else {}) | {
        f"user_{user}": secret for user, secret in (users or {}).items()
    }
    return (
        " ".join(
            [
                f"org.apache.kafka.common.security.{name}LoginModule required",
                *(f'{k}="{v}"' for k, v in options.items()),
            ]
        )
        + ";"
    )


def listener(
    name: str, credentials: tuple[str, str], users: dict[str, str], mechanisms: tuple[str, ...] = MECHANISMS
) -> dict[str, str]:
    """Returns the properties of a listener with SASL. `credentials` is the user as which nodes connect to it."""
    prefix = f"listener.name.{name.lower()}"
    return {f"{prefix}.sasl.enabled.mechanisms": ",".join(mechanisms)} | {
        f"{prefix}.{mechanism.lower()}.sasl.jaas.config": module(
            mechanism, *credentials, users if mechanism == "PLAIN" else None
        )
        for mechanism in mechanisms
    }


class SaslBroker(Broker):
    """A broker with the listener SASL beside PLAINTEXT. `secure` has its address."""

    def __init__(self, directory, overrides: dict[str, str] | None = None):
        super().__init__(directory)
        self.secure = SimpleNamespace(host=self.host, port=free_port())
        #: The user of PLAIN, who gets credentials for SCRAM with `add_scram`.
        self.user, self.password = f"ann-{secrets.token_hex(4)}", secrets.token_hex(8)
        address = f"SASL://{self.host}:{self.secure.port}"
        for key in ("listeners", "advertised.listeners"):
            self.properties[key] += f",{address}"
        self.properties["listener.security.protocol.map"] += ",SASL:SASL_PLAINTEXT"
        self.properties |= listener("SASL", (self.user, self.password), {self.user: self.password}) | (overrides or {})
        self.write_config()

    @property
    def secure_bootstrap(self) -> str:
        """Returns `host:port` of the listener with SASL."""
        return f"{self.secure.host}:{self.secure.port}"


def add_scram(client: AdminClient, user: str, password: str, mechanisms: tuple[str, ...] = SCRAM) -> None:
    """Gives a user credentials for SCRAM, in one request per mechanism."""
    for mechanism in mechanisms:
        info = ScramCredentialInfo(ScramMechanism[mechanism.replace("-", "_")], 4096)
        new = UserScramCredentialUpsertion(user, info, password.encode())
        for done in client.alter_user_scram_credentials([new]).values():
            done.result(settings.PATIENCE)


def librdkafka(mechanism: str, username: str, password: str) -> dict[str, str]:
    """Returns the settings of a librdkafka client."""
    return {
        "security.protocol": "SASL_PLAINTEXT",
        "sasl.mechanism": mechanism,
        "sasl.username": username,
        "sasl.password": password,
    }


def java(mechanism: str, username: str, password: str) -> str:
    """Returns the properties of a Java client."""
    return (
        f"security.protocol=SASL_PLAINTEXT\nsasl.mechanism={mechanism}\n"
        f"sasl.jaas.config={module(mechanism, username, password)}\n"
    )
