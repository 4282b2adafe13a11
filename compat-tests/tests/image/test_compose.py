"""Compose files for Kafka's images: their variables give the broker the same configuration in Ottla's image.

The files in `compose/` have the environments of public compose files: those of Apache Kafka, Confluent and Kafbat UI.
"""

import os
import re
import shutil
import subprocess
from pathlib import Path

import pytest

from harness import settings

pytestmark = pytest.mark.only("ottla", reason="the expected values come from Kafka's own classes")

ENVIRONMENTS = sorted((Path(__file__).parent / "compose").glob("*.env"))

#: Directories in the image that the start scripts name.
PLACES = ("/etc/kafka", "/mnt/shared", "/var/lib/kafka", "/opt/kafka")

#: The start script of Kafka's image turns the names of files into these variables.
SECRETS = {
    "KAFKA_SSL_KEYSTORE_LOCATION": "/etc/kafka/secrets/kafka01.keystore.jks",
    "KAFKA_SSL_KEYSTORE_PASSWORD": "secret",
    "KAFKA_SSL_KEY_PASSWORD": "secret",
    "KAFKA_SSL_TRUSTSTORE_LOCATION": "/etc/kafka/secrets/kafka.truststore.jks",
    "KAFKA_SSL_TRUSTSTORE_PASSWORD": "secret",
}

#: Kafka's image drops its own defaults if any variable is set, which makes share groups fail in a single-node cluster.
#: Ottla's image keeps the defaults that are compatible with the variables.
KEPT = {"share.coordinator.state.topic.replication.factor": "1", "share.coordinator.state.topic.min.isr": "1"}


#: The JAAS file that `KAFKA_OPTS` names in the compose file with SASL.
LOGIN = """KafkaServer {
    org.apache.kafka.common.security.plain.PlainLoginModule required
    username="admin" password="admin-secret" user_admin="admin-secret";
};
"""


def variables(file: Path) -> dict[str, str]:
    return dict(line.split("=", 1) for line in file.read_text().splitlines())


def parsed(output: str) -> dict[str, str]:
    lines = [line for line in output.splitlines() if re.match(r"[a-z][a-z0-9._-]*=", line)]
    return dict(line.split("=", 1) for line in lines)


class Image:
    """The start scripts of the image below a temporary directory. They run without a container engine."""

    def __init__(self, root: Path):
        self.root = root
        docker, self.secrets = root / "etc/kafka/docker", root / "etc/kafka/secrets"
        for directory in (docker, self.secrets, root / "bin", root / "var/lib/kafka/data"):
            directory.mkdir(parents=True)
        for script in (settings.CHECKOUT / "scripts/image").iterdir():
            copy = docker / script.name
            shutil.copy(script, copy)
            copy.write_text(self.moved(script.read_text()))
        (root / "etc/kafka/kafka.properties").symlink_to("docker/kafka.properties")
        # The scripts end by starting the broker, which here only prints its configuration.
        ottla = root / "bin/ottla"
        ottla.write_text(f'#!/bin/sh\nexec {settings.OTTLA_BIN} --print-config "$@"\n')
        ottla.chmod(0o755)
        (root / "bin/kafka-storage").symlink_to("/bin/true")

    def moved(self, text: str) -> str:
        for place in PLACES:
            text = text.replace(place, f"{self.root}{place}")
        return text

    def config(self, environment: dict[str, str]) -> dict[str, str]:
        """Returns the effective configuration of a container with these variables."""
        done = subprocess.run(
            [str(self.root / "etc/kafka/docker/run")],
            capture_output=True,
            text=True,
            timeout=settings.PATIENCE,
            env=environment | {"PATH": f"{self.root}/bin:{os.environ['PATH']}"},
        )
        assert done.returncode == 0, done.stdout + done.stderr
        return parsed(done.stdout.partition("===> Launching ...")[2].replace(str(self.root), ""))


@pytest.mark.parametrize("file", ENVIRONMENTS, ids=lambda file: file.stem)
def test_configuration_is_that_of_kafkas_image(file, java, tmp_path):
    environment = variables(file)
    secrets = SECRETS if "KAFKA_SSL_KEYSTORE_FILENAME" in environment else {}
    kafka = java.run("EffectiveConfig", *(f"{name}={value}" for name, value in (environment | secrets).items())).ok()
    expected = parsed(kafka.out)
    assert len(expected) > 250
    image = Image(tmp_path)
    for name, value in environment.items():
        if name.endswith(("_FILENAME", "_CREDENTIALS")):
            (image.secrets / value).write_text("secret\n")
    (image.secrets / "broker_jaas.conf").write_text(LOGIN)
    found = image.config(
        {name: image.moved(value) if name == "KAFKA_OPTS" else value for name, value in environment.items()}
    )
    if "," not in environment.get("KAFKA_CONTROLLER_QUORUM_VOTERS", ","):
        expected |= KEPT
    keys = {key for key in expected | found if not key.startswith("ottla.")}
    assert {key: (found.get(key), expected.get(key)) for key in keys if found.get(key) != expected.get(key)} == {}
