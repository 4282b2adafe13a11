"""Users that are created by formatting (KIP-900) can authenticate to a broker that has just started."""

from confluent_kafka.admin import AdminClient

from harness import settings
from harness.clients import rdkafka
from harness.nodes import sasl


class Formatted(sasl.SaslBroker):
    """A broker whose user was created by formatting, for both SCRAM mechanisms."""

    def format_options(self) -> list[str]:
        return [
            part
            for name in sasl.SCRAM
            for part in ("--add-scram", f"{name}=[name={self.user},password={self.password}]")
        ]


def test_users_from_formatting_can_authenticate(tmp_path):
    broker = Formatted(tmp_path).start()
    try:
        for mechanism in sasl.SCRAM:
            auth = sasl.librdkafka(mechanism, broker.user, broker.password)
            client = AdminClient({"bootstrap.servers": broker.secure_bootstrap, **rdkafka.QUICK, **auth})
            assert client.list_topics(timeout=settings.PATIENCE).brokers
            described = client.describe_user_scram_credentials([broker.user])[broker.user].result(settings.PATIENCE)
            assert sorted(info.mechanism.name for info in described.scram_credential_infos) == [
                "SCRAM_SHA_256",
                "SCRAM_SHA_512",
            ]
    finally:
        broker.kill()
