"""`ottla debug bundle`."""

import json
import stat
import tarfile
from pathlib import Path

import pytest

from harness import mirroring, settings
from harness.cli import Ottla
from harness.nodes import sasl
from harness.nodes.certificates import trust_store
from harness.nodes.secure_cluster import USERS
from harness.ports import free_port

NODE_FILES = ["audit.json", "config.json", "metrics.txt", "usage.json"]


def bundle(ottla: Ottla, file: Path, *options) -> dict[str, str]:
    """Collects a bundle, and returns its files by name."""
    printed = ottla.json("debug", "bundle", "--output", file, *options)
    with tarfile.open(file) as archive:
        files = {it.name.removeprefix("ottla-bundle/"): archive.extractfile(it).read().decode() for it in archive}
    assert printed["missing"] == json.loads(files["bundle.json"])["missing"]
    return files


def missing(files: dict[str, str]) -> str:
    return "\n".join(json.loads(files["bundle.json"])["missing"])


def test_writes_a_private_archive_when_the_file_is_new(ottla, topic, tmp_path):
    name, file = topic(config={"retention.ms": "123456"}), tmp_path / "bundle.tar.gz"
    files = bundle(ottla, file)
    assert stat.S_IMODE(file.stat().st_mode) == 0o600
    [described] = [one for one in json.loads(files["topics.json"]) if one["topic"] == name]
    assert described["configs"]["retention.ms"] == "123456"
    assert json.loads(files["nodes/1/config.json"])["node.id"] == "1"
    assert json.loads(files["status.json"])["brokers"][0]["state"] == "running"
    if settings.TARGET == "kafka":
        assert "metrics.txt" in missing(files) and "does not support" in missing(files)
    else:
        assert "ottla_build_info" in files["nodes/1/metrics.txt"] and not missing(files)

    before = file.read_bytes()
    assert "Choose another file" in ottla.error("debug", "bundle", "--output", file)
    assert file.read_bytes() == before
    assert "Check the address" in Ottla(f"127.0.0.1:{free_port()}").error("debug", "bundle", "-o", tmp_path / "none")
    assert not (tmp_path / "none").exists()


@pytest.mark.only("ottla", reason="Kafka has neither mirrors nor these settings")
def test_contains_no_secret_when_the_cluster_has_many(new_cluster, tmp_path):
    planted = {
        "ottla.remote.storage.options": "aws_secret_access_key=planted-bucket-key",
        "sasl.oauthbearer.jwks.endpoint.url": "https://ann:planted-in-url@idp.example/keys",
        "sasl.oauthbearer.token.endpoint.url": "https://idp.example/token?signature=planted-in-query",
        "listener.name.other.ssl.keystore.password": "planted-key-store",
        "delegation.token.secret.key": "planted-token-key",
        "plugin.credential": "planted-in-unknown-key",
    }
    source, cluster = (
        new_cluster("1", secure=True, overrides=mirroring.SMALL | more).start() for more in ({}, planted)
    )

    def login(to, user: str) -> str:
        values = trust_store(to.ca) | {"bootstrap.servers": to.bootstrap, "security.protocol": "SASL_SSL"}
        values |= {"sasl.mechanism": "PLAIN", "sasl.jaas.config": sasl.module("PLAIN", user, USERS[user])}
        return mirroring.write_properties(to.directory / f"{user}.properties", values)

    ottla, admin = Ottla(cluster.bootstrap), ["--command-config", login(cluster, "node")]
    ottla.run("mirror", "create", "old", "--config-file", login(source, "node"), *admin)
    ottla.run("topic", "create", "orders", *admin)
    ottla.run("topic", "produce", "orders", *admin, input="planted-record\n")
    configs = ["kafka-configs", "--bootstrap-server", cluster.bootstrap, *admin, "--alter", "--add-config"]
    ottla.run(*configs, "SCRAM-SHA-256=[password=planted-scram]", "--user", "bob")
    ottla.run(*configs, "listener.name.other.ssl.key.password=planted-dynamic", "--broker", "1")

    files = bundle(ottla, tmp_path / "admin.tar.gz", *admin)
    assert not missing(files) and "bob" in files["nodes/1/audit.json"]
    config = json.loads(files["nodes/1/config.json"])
    assert {key: config[key] for key in planted} == dict.fromkeys(planted, "[hidden]")
    for name, text in files.items():
        for secret in "planted", "PRIVATE KEY", *USERS.values():
            assert secret not in text, name

    denied = bundle(ottla, tmp_path / "eve.tar.gz", "--command-config", login(cluster, "eve"))
    assert sorted(denied) == ["bundle.json", "topics.json"] and "orders" not in denied["topics.json"]
    assert "nodes/1/config.json" in missing(denied) and "metrics.txt" in missing(denied)

    grant = ["--add", "--allow-principal", "User:eve", "--operation", "Describe", "--cluster"]
    ottla.run("kafka-acls", "--bootstrap-server", cluster.bootstrap, *admin, *grant)
    viewer = bundle(ottla, tmp_path / "viewer.tar.gz", "--command-config", login(cluster, "eve"))
    assert "nodes/1/usage.json" in viewer and "metrics.txt: this needs the permission Alter" in missing(viewer)


@pytest.mark.only("ottla", reason="Kafka has no reports")
def test_covers_the_other_nodes_when_one_is_down(new_cluster, tmp_path):
    cluster = new_cluster("1+2").start()
    cluster.nodes[3].kill()
    ottla = Ottla(cluster.nodes[2].bootstrap)
    files = bundle(ottla, tmp_path / "bundle.tar.gz")
    assert sorted(name for name in files if "/" in name) == [f"nodes/{n}/{file}" for n in (1, 2) for file in NODE_FILES]
    assert json.loads(files["nodes/1/config.json"])["process.roles"] == "controller"
    assert missing(files).startswith("nodes/3/: no answer") and not json.loads(files["status.json"])["healthy"]
