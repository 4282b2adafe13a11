"""Users that are created by formatting (KIP-900) can authenticate to a broker that has just started."""

import pytest
from confluent_kafka.admin import AdminClient

from harness import settings
from harness.clients import rdkafka
from harness.nodes import sasl


class Formatted(sasl.SaslBroker):
    """A broker whose user was created by formatting, for both SCRAM mechanisms."""

    def format_options(self) -> list[str]:
        return ["--release-version=4.3"] + [
            part
            for name in sasl.SCRAM
            for part in ("--add-scram", f"{name}=[name={self.user},password={self.password}]")
        ]


def mixed(formats: str, starts: str, version: str):
    marks = [pytest.mark.long, pytest.mark.only("ottla", reason="one of the two programs is Ottla")]
    return pytest.param(formats, starts, version, marks=marks, id=f"{formats}-{starts}-{version}")


@pytest.mark.parametrize(
    "formats, starts, version",
    [
        pytest.param(settings.TARGET, settings.TARGET, settings.KAFKA_BROKER_VERSION, id="same"),
        # Kafka 4.4 has moved these users from bootstrap.checkpoint to the first snapshot.
        mixed("ottla", "kafka", "4.3.1"),
        mixed("ottla", "kafka", "4.4.0"),
        mixed("kafka", "ottla", "4.3.1"),
    ],
)
def test_users_from_formatting_can_authenticate(tmp_path, formats, starts, version):
    broker = Formatted(tmp_path)
    broker.target, broker.version = formats, version
    broker.format()
    broker.target = starts
    broker.start()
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
