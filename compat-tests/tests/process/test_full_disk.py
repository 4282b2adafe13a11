"""A full disk: Ottla rejects writes, serves reads, frees space, and accepts writes again without a restart."""

import os
import subprocess
import time
from pathlib import Path

import pytest
from confluent_kafka import KafkaError, TopicPartition
from confluent_kafka.admin import NewTopic

from harness.clients.rdkafka import Deliveries, admin, create_topic, producer, read_all, with_leaders
from harness.nodes.retention import BUSY, configure, range_of, start
from harness.waiting import until
from harness.wire.connection import Connection
from harness.wire.offsets import EARLIEST, LATEST, offset

pytestmark = [
    pytest.mark.only("ottla", reason="Kafka takes a log dir with a full disk offline until a restart"),
    pytest.mark.root("it mounts a small file system"),
]


@pytest.fixture
def broker(new_broker):
    """A broker whose log dir is a file system of 64 MB in memory."""
    broker = new_broker({"log.segment.bytes": str(1 << 20)})
    broker.data.mkdir()
    subprocess.run(["mount", "-t", "tmpfs", "-o", "size=64m", "tmpfs", broker.data], check=True)
    yield broker.start()
    broker.kill()
    subprocess.run(["umount", broker.data], check=True)


def fill(broker, topic: str) -> list[int]:
    """Produces until the broker refuses a record. Returns the offsets of the acknowledged ones."""
    reports = Deliveries()
    client = producer(broker.bootstrap, enable_idempotence=False, message_send_max_retries=0, linger_ms=0)
    while not reports.errors:
        client.produce(topic, b"x" * 100_000, on_delivery=reports)
        client.flush()
    assert reports.errors[0].code() == KafkaError.KAFKA_STORAGE_ERROR
    return [message.offset() for message in reports.messages]


def accepts(broker, topic: str) -> bool:
    """True if the broker acknowledges a record."""
    reports = Deliveries()
    client = producer(broker.bootstrap, enable_idempotence=False, message_send_max_retries=0)
    client.produce(topic, b"x", on_delivery=reports)
    client.flush()
    return not reports.errors


def fill_with_zeros(file: Path) -> None:
    """Writes a file until the disk is full."""
    subprocess.run(["dd", "if=/dev/zero", f"of={file}", "bs=4k"], capture_output=True)


def test_deleted_records_make_room(broker):
    small, big = (create_topic(broker.bootstrap, name) for name in ("small", "big"))
    assert accepts(broker, small)
    acknowledged = fill(broker, big)
    assert len(acknowledged) > 100
    assert [message.offset() for message in read_all(broker.bootstrap, big)][: len(acknowledged)] == acknowledged
    until("a line about the full disk", lambda: "is full, so writes are refused" in broker.log)
    assert "Largest topics: big" in broker.log and "goes offline" not in broker.log

    patient, late = producer(broker.bootstrap), Deliveries()
    patient.produce(small, b"late", on_delivery=late)
    client = with_leaders(admin(broker.bootstrap))
    wanted = TopicPartition(big, 0, acknowledged[-10])
    assert client.delete_records([wanted])[wanted].result(60).low_watermark == acknowledged[-10]
    until("writes to be accepted", lambda: accepts(broker, small))
    assert range_of(broker, big)[0] == acknowledged[-10]
    late.wait(patient)

    fill(broker, big)
    configure(broker, big, retention_bytes="5000000")
    until("writes to be accepted", lambda: accepts(broker, small))
    fill(broker, big)
    client.delete_topics([big])[big].result(60)
    until("writes to be accepted", lambda: accepts(broker, small))


def test_other_files_can_fill_the_disk(broker):
    name = create_topic(broker.bootstrap, "kept")
    assert accepts(broker, name)
    other = broker.data / "other.bin"
    fill_with_zeros(other)
    until("writes to be refused", lambda: not accepts(broker, name))
    kept = range_of(broker, name)[1]
    # Even Ottla's reserve file is used up, so metadata changes wait for free space.
    more = broker.data / "more.bin"
    fill_with_zeros(more)
    client = admin(broker.bootstrap)
    created = client.create_topics([NewTopic(f"late{number}", 20, 1) for number in range(20)], request_timeout=60)
    assert len(read_all(broker.bootstrap, name)) == kept
    other.unlink()
    more.unlink()
    assert all(topic.result(60) is None for topic in created.values())
    until("writes to be accepted", lambda: accepts(broker, name))
    assert "goes offline" not in broker.log

    fill_with_zeros(other)
    until("writes to be refused", lambda: not accepts(broker, name))
    broker.kill()
    start(broker, name)
    assert range_of(broker, name)[1] > kept
    other.unlink()
    until("writes to be accepted", lambda: accepts(broker, name))


def test_names_largest_topic_when_started_on_a_full_disk(broker):
    name = create_topic(broker.bootstrap, "big")
    fill(broker, name)
    until("a line about the full disk", lambda: "Largest topics" in broker.log)
    broker.kill()
    broker.log_file.write_text("")
    start(broker, name)
    until("a line about the full disk", lambda: "Largest topics" in broker.log)
    assert "Largest topics: big" in broker.log


def use_up_inodes(broker) -> tuple[str, list[int]]:
    """Writes small segments until no file can be created. Returns the topic and the acknowledged offsets."""
    name = create_topic(broker.bootstrap, "many")
    configure(broker, name, internal_segment_bytes="150000")
    space = os.statvfs(broker.data)
    subprocess.run(["mount", "-o", f"remount,nr_inodes={space.f_files - space.f_ffree + 40}", broker.data], check=True)
    acknowledged = fill(broker, name)
    until("a line about inodes", lambda: "is out of inodes" in broker.log)
    return name, acknowledged


def test_starts_and_deletes_when_inodes_are_used_up(broker):
    name, acknowledged = use_up_inodes(broker)
    broker.kill()
    for number in range(os.statvfs(broker.data).f_ffree):
        (broker.data / f"other-{number}.bin").touch()
    with broker.config.open("a") as config:
        config.writelines(f"\n{key}={value}" for key, value in BUSY.items())
    start(broker, name)
    assert len(broker.segments(name)) >= len(acknowledged) > 20
    asker = Connection(broker)
    log_range = lambda: (offset(asker, name, EARLIEST), offset(asker, name, LATEST))
    assert log_range() == (0, acknowledged[-1] + 1)
    client, wanted = with_leaders(admin(broker.bootstrap)), TopicPartition(name, 0, acknowledged[-1])
    assert client.delete_records([wanted])[wanted].result(60).low_watermark == acknowledged[-1]
    until("the segments to go", lambda: int(broker.segments(name)[0].stem) == acknowledged[-1])
    assert log_range() == (acknowledged[-1], acknowledged[-1] + 1)
    until("writes to be accepted", lambda: accepts(broker, name))


def test_refuses_writes_while_inodes_are_used_up(broker):
    name, _ = use_up_inodes(broker)
    # The broker checks its disks several times meanwhile. It has freed one inode, that of its reserve file.
    time.sleep(3)
    assert "accepts writes again" not in broker.log and not accepts(broker, name)
    subprocess.run(["mount", "-o", "remount,nr_inodes=10000", broker.data], check=True)
    until("writes to be accepted", lambda: accepts(broker, name))


def test_names_inodes_when_a_full_disk_also_loses_them(broker):
    fill(broker, create_topic(broker.bootstrap, "big"))
    until("a line about the full disk", lambda: "is full, so writes are refused" in broker.log)
    space = os.statvfs(broker.data)
    inodes = space.f_files - space.f_ffree + 8
    subprocess.run(["mount", "-o", f"remount,size=256m,nr_inodes={inodes}", broker.data], check=True)
    until("a line about inodes", lambda: "is out of inodes" in broker.log)


def test_sigterm_stops_the_broker_on_a_full_disk(broker):
    name = create_topic(broker.bootstrap, "kept")
    assert accepts(broker, name)
    # The first file cannot take the space of Ottla's reserve file. Once the broker has freed that, the second file
    # takes it.
    files = [broker.data / "other.bin", broker.data / "more.bin"]
    for file in files:
        fill_with_zeros(file)
        until("writes to be refused", lambda: not accepts(broker, name))
        until("the reserve to be free", lambda: "is full, so writes are refused" in broker.log)
    client = admin(broker.bootstrap)
    client.create_topics([NewTopic(f"late{number}", 20, 1) for number in range(20)])
    until("the quorum to wait", lambda: "waits for disk space" in broker.log)
    broker.terminate()
    for file in files:
        file.unlink()
    start(broker, name)
    assert accepts(broker, name)
