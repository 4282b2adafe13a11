"""GSSAPI: clients authenticate with Kerberos tickets. test_sasl_clients.py tries every client."""

import os
import subprocess

import pytest

from harness import settings
from harness.nodes import sasl
from harness.nodes.acls import acl
from harness.nodes.kerberos import Kdc
from harness.waiting import until
from harness.wire.connection import Connection

TOPICS = "org.apache.kafka.tools.TopicCommand"


@pytest.fixture(scope="module")
def kdc(tmp_path_factory):
    server = Kdc(tmp_path_factory.mktemp("kdc"))
    yield server
    server.close()


@pytest.fixture(scope="module")
def secured(kdc, tmp_path_factory):
    """A broker that gives the user `robot-ann` to the principal `ann/robot`, and `ben` to the principal `ben`."""
    broker = sasl.SaslBroker(
        tmp_path_factory.mktemp("kerberos"),
        kdc.listener("SASL")
        | {
            "sasl.kerberos.principal.to.local.rules": "RULE:[2:$2-$1](robot-.*),DEFAULT",
            "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
            "super.users": "User:ANONYMOUS",
        },
    )
    broker.options = kdc.options
    yield broker.start()
    log = broker.log
    broker.kill()
    assert "panicked at" not in log


def test_java(secured, kdc, tools, tmp_path, monkeypatch):
    """Rules map principals to user names, and those users have permissions."""
    monkeypatch.setenv("KAFKA_OPTS", kdc.options)
    file = tmp_path / "client.properties"

    def create(principal: str, topic: str) -> str:
        file.write_text(kdc.java(principal, keytabs[principal]))
        done = tools.alone(
            TOPICS,
            "--bootstrap-server",
            secured.secure_bootstrap,
            "--command-config",
            str(file),
            "--create",
            "--topic",
            topic,
        )
        return done.out + done.err

    keytabs = {principal: kdc.keytab(principal) for principal in ("ann/robot", "ben")}
    for user, topic in ("robot-ann", "robots"), ("ben", "bens"):
        rule = acl("create", "topic", topic) | {"Principal": f"User:{user}", "Host": "*"}
        assert not Connection(secured).ask("CreateAcls", 3, {"Creations": [rule]})["Results"][0]["ErrorCode"]
    until("a topic of robot-ann", lambda: "Created topic robots" in create("ann/robot", "robots"))
    assert "Created topic bens" in create("ben", "bens")
    assert "Authorization failed" in create("ben", "robots-2")


@pytest.mark.only("ottla", reason="the tool belongs to Ottla's binary")
def test_own_tools(secured, kdc, tmp_path):
    file = tmp_path / "client.properties"
    file.write_text(kdc.java("dan", kdc.keytab("dan")))
    done = subprocess.run(
        [
            settings.OTTLA_BIN,
            "kafka-topics",
            "--bootstrap-server",
            secured.secure_bootstrap,
            "--command-config",
            file,
            "--list",
        ],
        env=os.environ | kdc.environment,
        capture_output=True,
        text=True,
        timeout=settings.PATIENCE,
    )
    assert done.returncode == 0, done.stdout + done.stderr
