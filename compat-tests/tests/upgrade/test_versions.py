"""A node shows its version, and refuses log dirs of a format that it cannot read."""

import re
import subprocess
from pathlib import Path

import crc32c
import pytest

from harness import balancing, settings
from harness.checks import diagnosis, metrics
from harness.clients.browser import ADDRESS
from harness.clients.rdkafka import create_topic, produce, read_all
from harness.ports import free_port
from harness.wire.connection import Connection

pytestmark = pytest.mark.only("ottla", reason="the versions and formats are Ottla's own")

NUMBER = "__cluster_metadata-2147483647/FORMAT"


def own_build() -> tuple[str, str, str | None]:
    """Returns the binary's human-readable version string, its version and its commit.
    Only a release binary has a commit."""
    printed = subprocess.run([settings.OTTLA_BIN, "--version"], check=True, capture_output=True, text=True).stdout
    return re.fullmatch(r"ottla ((\d+\.\d+\.\d+\S*)(?: \((\S+)\))?)\n", printed).groups()


def state(directory: Path) -> dict[Path, tuple[int, int, int]]:
    """Returns the inode, the size and the time of the last change of everything below a directory."""
    found = {path: path.stat() for path in [directory, *directory.rglob("*")]}
    return {path: (status.st_ino, status.st_size, status.st_ctime_ns) for path, status in found.items()}


def test_version_shows_in_log_metric_console_and_status(new_cluster):
    text, version, commit = own_build()
    cluster = new_cluster("1+1")
    node = cluster.nodes[2]
    node.overrides |= {key: f"127.0.0.1:{free_port()}" for key in ("ottla.http.address", ADDRESS)}
    node.overrides["no.such.key"] = "causes a warning"
    node.configure()
    cluster.start()
    assert f"Starting Ottla {text}" in node.log.splitlines()[0]
    assert metrics.of(node)[metrics.sample("ottla_build_info", version=version, commit=commit or "unknown")] == 1
    assert f"Ottla {text}<" in diagnosis.page(node, "/")
    assert f"Versions:   {text} on 1, 2\n" in balancing.run(cluster, "status").text
    shown = balancing.run(cluster, "status", "--json").json["versions"]
    assert shown == [{"id": number, "ottla_version": version, "commit": commit} for number in (1, 2)]


@pytest.mark.long
def test_status_shows_no_version_when_a_broker_is_kafka(new_cluster):
    cluster = new_cluster("1+2", kinds={3: ("kafka", settings.KAFKA_BROKER_VERSION)}).start()
    assert f"Versions:   {own_build()[0]} on 1, 2; unknown on 3\n" in balancing.run(cluster, "status").text


def test_no_log_dir_changes_when_one_has_another_format(new_broker, tmp_path):
    first, other, added = (tmp_path / "dirs" / name for name in ("first", "other", "added"))
    broker = new_broker({"log.dirs": f"{first},{other}"})
    broker.data = first
    broker.start()
    create_topic(broker.bootstrap, "kept")
    produce(broker.bootstrap, "kept", [{"value": "record"}])
    assert broker.terminate() == 0
    broker.properties["log.dirs"] = f"{first},{added},{other}"
    broker.write_config()
    for number in ("3", "0"):
        (other / NUMBER).write_text(f"{number} {crc32c.crc32c(number.encode()):08x}\n")
        before = state(first.parent)
        assert broker.spawn().wait(settings.PATIENCE) == 1
        assert f"{other} has format {number}, but this version of Ottla reads only format 1: start" in broker.log
        assert state(first.parent) == before

    # A flipped bit has turned the 1 into a 3, so the checksum does not match.
    (other / NUMBER).write_text((first / NUMBER).read_text().replace("1", "3", 1))
    broker.start()
    assert [message.value() for message in read_all(broker.bootstrap, "kept")] == [b"record"]
    assert (other / NUMBER).read_text() == (first / NUMBER).read_text() and "is corrupt" not in broker.log


def test_lists_private_apis_only_when_the_client_is_ottla(broker):
    def listed(port: int, software: str) -> dict[int, tuple[int, int]]:
        with Connection(broker, port=port) as connection:
            body = {"ClientSoftwareName": software, "ClientSoftwareVersion": "1"}
            apis = connection.ask("ApiVersions", 3, body)["ApiKeys"]
        return {api["ApiKey"]: (api["MinVersion"], api["MaxVersion"]) for api in apis if api["ApiKey"] >= 30000}

    for port, keys in ((broker.port, range(30001, 30007)), (broker.controller_port, (30000, 30002, 30003, 30006))):
        assert listed(port, "ottla") == dict.fromkeys(keys, (0, 0))
        assert listed(port, "other") == {}
