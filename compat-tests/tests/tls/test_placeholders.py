"""Placeholders of config providers in dynamic values of a broker (KIP-421)."""

import os
import ssl
import subprocess

import pytest

from harness.nodes.certificates import CA
from harness.ports import free_port
from harness.waiting import until
from harness.wire.connection import Connection

STORE = "listener.name.ssl.ssl.keystore."
BROKER = {"ResourceType": 4, "ResourceName": "1"}
INVALID_REQUEST = 42
SECRETS = {"old": "first-hush", "new": "second-hush", "wrong": "third-hush"}


class Site:
    """A broker whose key store has its password in a file, and a second key store."""

    def __init__(self, directory, broker):
        self.broker, self.port, self.secrets = broker, free_port(), directory / "secrets"
        self.secrets.write_text("".join(f"{key}={value}\n" for key, value in SECRETS.items()))
        ca, self.stores = (CA(directory / "ca"), {name: directory / f"{name}.p12" for name in ("old", "new")})
        for name, store in self.stores.items():
            export = ["openssl", "pkcs12", "-export", "-in", ca.issue("server").store, "-out", store]
            subprocess.run([*export, "-passout", f"pass:{SECRETS[name]}"], check=True)
        for key in ("listeners", "advertised.listeners"):
            broker.properties[key] += f",SSL://127.0.0.1:{self.port}"
        broker.properties["listener.security.protocol.map"] += ",SSL:SSL"
        broker.properties |= {
            "config.providers": "file",
            "config.providers.file.class": "org.apache.kafka.common.config.provider.FileConfigProvider",
            STORE + "type": "PKCS12",
            STORE + "location": str(self.stores["old"]),
            STORE + "password": self.placeholder("old"),
        }
        broker.write_config()
        broker.start()

    def placeholder(self, key: str, file=None) -> str:
        return f"${{file:{file or self.secrets}:{key}}}"

    def certificate(self) -> str:
        return ssl.get_server_certificate(("127.0.0.1", self.port))

    def use_new_store(self, password: str) -> dict:
        values = {STORE + "location": str(self.stores["new"]), STORE + "password": password}
        configs = [{"Name": name, "ConfigOperation": 0, "Value": value} for name, value in values.items()]
        return Connection(self.broker).ask(
            "IncrementalAlterConfigs", 1, {"Resources": [BROKER | {"Configs": configs}]}
        )["Responses"][0]


@pytest.fixture
def site(new_broker, tmp_path):
    return Site(tmp_path, new_broker())


def test_opens_key_store_when_password_is_a_placeholder(site):
    before = site.certificate()
    refused = site.use_new_store(site.placeholder("wrong"))
    assert refused["ErrorCode"] == INVALID_REQUEST and site.certificate() == before
    assert site.use_new_store(site.placeholder("new"))["ErrorCode"] == 0
    until("the new certificate", lambda: site.certificate() != before)

    asked = {"Resources": [BROKER | {"ConfigurationKeys": None}], "IncludeSynonyms": True}
    described = Connection(site.broker).ask("DescribeConfigs", 4, asked)
    assert str(site.stores["new"]) in str(described)
    assert "-hush" not in f"{refused} {described} {site.broker.log}"
    metadata = b"".join(file.read_bytes() for file in site.broker.data.glob("__cluster_metadata-0/*.log"))
    assert site.placeholder("new").encode() in metadata and b"-hush" not in metadata


@pytest.mark.only("ottla", reason="Kafka reads dynamic values at startup only if a metadata snapshot has them")
def test_reads_placeholder_again_when_broker_restarts(site):
    before = site.certificate()
    assert site.use_new_store(site.placeholder("new"))["ErrorCode"] == 0
    site.broker.kill()
    site.stores["old"].unlink()
    site.broker.start()
    assert site.certificate() != before


@pytest.mark.only("ottla", reason="Kafka waits for a pipe, and reads files of any size")
def test_refuses_placeholder_when_file_is_odd(site, tmp_path):
    os.mkfifo(tmp_path / "pipe")
    (tmp_path / "large").write_bytes(b"\n" * (2 << 20))
    for file, reason in [
        (tmp_path / "pipe", "not a regular file"),
        ("/dev/zero", "not a regular file"),
        (tmp_path / "large", "more than"),
    ]:
        refused = site.use_new_store(site.placeholder("new", file))
        assert refused["ErrorCode"] == INVALID_REQUEST and reason in refused["ErrorMessage"]
