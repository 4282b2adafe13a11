"""`ottla --check-data` lists everything that would prevent startup. Each call also verifies that no file changes."""

import os
import random
import shutil
import struct

import pytest

from harness import settings
from harness.clients import rdkafka
from harness.nodes import kafka3, view
from harness.nodes.kafka3 import check_data
from harness.waiting import until

pytestmark = pytest.mark.only("ottla", reason="the check is Ottla's own")


def has_each(lines: list[str], *texts: str) -> bool:
    """True if there is one line for each text, and no other."""
    return len(lines) == len(texts) and all(any(text in line for line in lines) for text in texts)


def test_lists_errors_of_settings_and_directories_together(new_cluster):
    node = new_cluster("1", release="3.7").nodes[1]
    errors, _ = check_data(node)
    assert has_each(errors, "is not formatted"), errors
    rdkafka.create_topic(node.start().bootstrap, "orders")
    rdkafka.produce(node.bootstrap, "orders", [{"value": "x" * 200}])
    assert check_data(node) == ([], [])
    other = node.directory / "other"
    other.mkdir()
    (other / "meta.properties").write_text("version=0\nbroker.id=1\n")
    wrong = {
        "log.dirs": f"{node.data},{other}",
        "log.segment.bytes": "20000",
        "create.topic.policy.class.name": "a.B",
        "zookeeper.metadata.migration.enable": "true",
        "listener.security.protocol.map": "CONTROLLER:PLAINTEXT,PLAINTEXT:SSL",
    }
    errors, warnings = check_data(node, *(f"--override={key}={value}" for key, value in wrong.items()))
    expected = ("log.segment.bytes", "Java class a.B", "is unfinished", "needs a certificate", "version 0 belongs")
    assert has_each(errors, *expected), errors
    assert has_each(warnings, "zookeeper.metadata.migration.enable has no effect"), warnings
    _, warnings = check_data(node, "--override=controller.quorum.voters=1@localhost:1,2@localhost:2")
    assert has_each(warnings, "The quorum has 2 voters"), warnings

    node.kill()
    segment = node.segments("__cluster_metadata")[-1]
    os.truncate(segment, segment.stat().st_size - 1)
    errors, warnings = check_data(node, "--override=node.id=2", "--override=controller.quorum.voters=2@localhost:1")
    assert has_each(errors, "Invalid node.id") and has_each(warnings, "no intact batch follows"), errors + warnings

    def finds(*texts: str) -> None:
        errors, warnings = check_data(node)
        assert has_each(errors, *texts) and not warnings, errors + warnings

    junk = random.Random(1).randbytes(1000)
    segment.write_bytes(junk)
    finds(f"{segment} is corrupt at byte 0")
    for directory in node.data.glob("__cluster_metadata-*"):
        shutil.rmtree(directory)
    finds("as strays")
    # Only the last segment may end in a torn write.
    first = node.segments("orders")[0]
    first.write_bytes(first.read_bytes()[:100])
    finds("as strays")
    last = first.with_name(f"{1:020}.log")
    last.write_bytes(junk)
    first.with_name("partition.metadata").write_bytes(junk)
    finds("as strays", f"{first} is corrupt", f"{last} is corrupt", "partition.metadata has no topic id")
    fifos = (last, node.data / "meta.properties")
    for path in fifos:
        path.unlink()
        os.mkfifo(path)
    finds(*(f"{path} is not a regular file" for path in fifos))
    for path in fifos:
        path.unlink()


def test_warns_when_segments_are_missing_or_truncated(new_cluster):
    node = new_cluster("1").start().nodes[1]
    for topic, policy in (("plain", "delete"), ("compacted", "compact")):
        config = {"cleanup.policy": policy, "segment.bytes": "1048576", "min.compaction.lag.ms": "3600000"}
        rdkafka.create_topic(node.bootstrap, topic, 1, config)
        for _ in range(4):
            rdkafka.produce(node.bootstrap, topic, [{"key": "k", "value": "x" * 600_000}])
    node.terminate()
    assert check_data(node) == ([], [])

    def finds(*texts: str) -> None:
        errors, warnings = check_data(node)
        assert has_each(warnings, *texts) and not errors, errors + warnings

    for topic in ("plain", "compacted"):
        node.segments(topic)[1].unlink()
    gap = "plain-0 lacks the offsets from 1 to 1"
    finds(gap)
    os.truncate(node.segments("compacted")[-1], 100)
    finds(gap, "compacted-0 lacks the offsets from 3 to 3")
    for segment in node.segments("compacted"):
        segment.unlink()
    finds(gap, "compacted-0 lacks the offsets from 0 to 3")


def test_refuses_a_controller_when_its_snapshot_ends_within_a_batch(new_cluster):
    node = new_cluster("1").start().nodes[1]
    node.terminate()
    [segment] = node.segments("__cluster_metadata")
    rest = segment.read_bytes()
    while True:
        base, length, epoch, last_offset_delta = struct.unpack_from(">qii7xi", rest)
        if last_offset_delta > 0:
            break
        rest = rest[12 + length :]
    # Only the name of a snapshot says where it ends, so any snapshot will do.
    snapshot = min(node.data.rglob("*.checkpoint"))
    shutil.copy(snapshot, segment.with_name(f"{base + 1:020}-{epoch:010}.checkpoint"))
    errors, _ = check_data(node)
    assert has_each(errors, f"ends within a batch, at offset {base + 1},"), errors


@pytest.mark.parametrize("release, is_named", [("3.9", True), ("4.0", False)])
def test_names_old_clients_when_data_is_from_kafka_3(new_cluster, release, is_named):
    node = new_cluster("1", release=release).start().nodes[1]
    node.terminate()
    assert ("KIP-896" in kafka3.ottla("--check-data", str(node.config)).stdout) == is_named


def test_refuses_dynamic_quorum_before_metadata_of_3_9(new_cluster):
    node = new_cluster("1", release="3.8").start().nodes[1]
    upgrade = ("kafka-features", "--bootstrap-server", node.bootstrap, "upgrade")
    refused = kafka3.ottla(*upgrade, "--feature", "kraft.version=1")
    assert refused.returncode == 1 and "rules out a downgrade" in refused.stdout + refused.stderr
    assert "kraft.version" not in kafka3.features(node)
    assert kafka3.ottla(*upgrade, "--release-version", "3.9").returncode == 0
    until("the new level", lambda: kafka3.features(node).get("kraft.version") == 1)


@pytest.mark.long
@pytest.mark.heavy
@pytest.mark.timeout(900)
def test_ottla_starts_after_the_remedies_for_kafka_3(new_cluster):
    old = {"log.segment.bytes": "20000", "log.message.format.version": "3.0", **kafka3.PATIENT}
    version = kafka3.installed(kafka3.NEWEST)
    node = new_cluster("1", kind="kafka", version=version, release="3.3-IV2", overrides=old).start().nodes[1]
    for topic in ("first", "second"):
        rdkafka.create_topic(node.bootstrap, topic, 1, {"segment.bytes": "30000"})
    rdkafka.produce(node.bootstrap, "first", [{"value": "kept"}])
    # Kafka loads this class only for a listener of that name.
    key = "listener.name.later.principal.builder.class"
    view.configure(node, view.BROKER_CONFIGS, "1", {key: "org.apache.kafka.common.security.auth.KafkaPrincipalBuilder"})

    errors, warnings = check_data(node)
    assert has_each(errors, 'log.segment.bytes="20000"', "upgrade --metadata 3.3-IV3", f"{key} is refused"), errors
    assert any("log.message.format.version has no effect" in line for line in warnings), warnings
    assert any("segment.bytes for topic first, topic second is outdated" in line for line in warnings), warnings

    view.configure(node, view.BROKER_CONFIGS, "1", {key: None})
    done = kafka3.ottla("kafka-features", "--bootstrap-server", node.bootstrap, "upgrade", "--metadata", "3.3-IV3")
    assert done.returncode == 0, done.stdout + done.stderr
    node.overrides["log.segment.bytes"] = None
    node.configure()
    node.terminate()
    assert check_data(node)[0] == []
    node.become("ottla").start()
    assert rdkafka.values(node.bootstrap, "first", 1) == {0: ["kept"]}


@pytest.mark.long
@pytest.mark.heavy
@pytest.mark.timeout(900)
def test_finds_zookeeper_its_authorizer_and_old_messages(new_cluster, tmp_path):
    node = new_cluster("1", kind="kafka", version=kafka3.installed(kafka3.NEWEST)).nodes[1]
    with kafka3.zookeeper(tmp_path) as address:
        node.properties = {
            "broker.id": "1",
            "zookeeper.connect": address,
            "zookeeper.connection.timeout.ms": "600000",
            "listeners": f"PLAINTEXT://{node.bootstrap}",
            "log.dirs": str(node.data),
            "authorizer.class.name": "kafka.security.authorizer.AclAuthorizer",
            "allow.everyone.if.no.acl.found": "true",
            # With a later protocol, Kafka ignores the format of topics.
            "inter.broker.protocol.version": "2.8",
        }
        node.write_config()
        node.spawn()
        until("Kafka's start", lambda: "[KafkaServer id=1] started" in node.log, 3 * settings.PATIENCE)
        # The broker learns of its controller later. librdkafka would wait minutes before it retries.
        until("the controller", lambda: "Recorded new ZK controller" in node.log)
        # Each batch gets a segment of its own.
        for topic, old in (("format-0", "0.9.0"), ("format-1", "0.10.2"), ("format-2", "2.8")):
            rdkafka.create_topic(node.bootstrap, topic, 1, {"message.format.version": old, "segment.bytes": "300"})
            rdkafka.produce(node.bootstrap, topic, [{"value": "x" * 150}], enable_idempotence=False)
        view.configure(node, view.TOPIC_CONFIGS, "format-1", {"message.format.version": "2.8"})

        def has_new_format() -> bool:
            rdkafka.produce(node.bootstrap, "format-1", [{"value": "x" * 150}], enable_idempotence=False)
            return node.segments("format-1")[-1].read_bytes()[16] == 2

        until("a batch of format 2", has_new_format)
        errors, _ = check_data(node)
    of_format = ("format-0-0 has messages in a format older", "format-1-0 has messages in a format older")
    assert has_each(errors, "keeps its metadata in ZooKeeper", "AclAuthorizer", "version 0 belongs", *of_format), errors
    assert errors[-2].endswith("all records of this partition")
    assert errors[-1].endswith(f"before offset {int(node.segments('format-1')[-1].stem)}")
