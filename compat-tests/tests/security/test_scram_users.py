"""Credentials for SCRAM: kafka-configs, and the rules of the requests."""

import pytest
from confluent_kafka import KafkaException
from confluent_kafka.admin import (
    ScramCredentialInfo,
    ScramMechanism,
    UserScramCredentialDeletion,
    UserScramCredentialUpsertion,
)

from harness import settings
from harness.clients import rdkafka

CONFIGS = "kafka.admin.ConfigCommand"
SHA_256, SHA_512 = ScramMechanism.SCRAM_SHA_256, ScramMechanism.SCRAM_SHA_512


def test_kafka_configs(broker, tools, unique):
    user, client = unique("user"), rdkafka.admin(broker.bootstrap)

    def alter(*arguments: str) -> str:
        return (
            tools.run(
                CONFIGS,
                "--bootstrap-server",
                broker.bootstrap,
                "--entity-type",
                "users",
                "--entity-name",
                user,
                "--alter",
                *arguments,
            )
            .ok()
            .out
        )

    def credentials() -> list[tuple]:
        described = client.describe_user_scram_credentials([user])[user].result(settings.PATIENCE)
        return sorted((info.mechanism.name, info.iterations) for info in described.scram_credential_infos)

    for one in "SCRAM-SHA-256=[iterations=8192,password=a]", "SCRAM-SHA-512=[password=a]":
        assert alter("--add-config", one) == f"Completed updating config for user {user}.\n"
    assert credentials() == [("SCRAM_SHA_256", 8192), ("SCRAM_SHA_512", 4096)]
    alter("--delete-config", "SCRAM-SHA-256")
    assert credentials() == [("SCRAM_SHA_512", 4096)]


def test_refusals(broker, unique):
    client, user = rdkafka.admin(broker.bootstrap), unique("user")

    def new(mechanism=SHA_256, iterations: int = 4096) -> UserScramCredentialUpsertion:
        return UserScramCredentialUpsertion(user, ScramCredentialInfo(mechanism, iterations), b"secret")

    def error(*changes) -> tuple[int, str]:
        with pytest.raises(KafkaException) as raised:
            client.alter_user_scram_credentials(list(changes))[user].result(settings.PATIENCE)
        return raised.value.args[0].code(), raised.value.args[0].str()

    assert error(new(iterations=4095)) == (93, "Too few iterations")
    assert error(new(iterations=16385)) == (93, "Too many iterations")
    assert error(UserScramCredentialDeletion(user, SHA_256)) == (
        91,
        "Attempt to delete a user credential that does not exist",
    )
    twice = (92, "A user credential cannot be altered twice in the same request")
    assert error(new(), new()) == twice
    assert error(new(), new(SHA_512)) == twice
    with pytest.raises(KafkaException) as raised:
        client.describe_user_scram_credentials([user])[user].result(settings.PATIENCE)
    # librdkafka appends a byte to this text.
    assert raised.value.args[0].str().startswith(f"Attempt to describe a user credential that does not exist: {user}")
