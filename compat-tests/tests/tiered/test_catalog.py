"""The catalog of remote segments: its snapshots, and the trimming of its topic."""

import pytest

from harness import tiering
from harness.disks import bit_rot
from harness.nodes.mixed import KAFKA_OLD, RELEASE, version
from harness.tiering import EARLIEST, LATEST, METADATA_TOPIC
from harness.waiting import until

pytestmark = pytest.mark.only("ottla", reason="Kafka has no snapshots of this topic, and never trims it")

ONE_PARTITION = {"rlmm.config.remote.log.metadata.topic.num.partitions": "1"}
SNAPSHOT = "remote-catalog-0.cache"
#: The offsets of the records that `with_snapshot` leaves.
START, END = 550, 605


def with_snapshot(leader, topic: str = "orders") -> str:
    """Uploads 60 segments and deletes 55, which writes enough metadata records to trigger a snapshot."""
    tiering.fill(leader, tiering.create(leader, topic), END)
    tiering.until_remote(leader, topic, END - 5)
    tiering.delete_records(leader, topic, START)
    until("a snapshot", (leader.data / SNAPSHOT).exists)
    return topic


def test_starts_from_snapshot_or_else_from_trimmed_topic(new_broker, store):
    broker = new_broker(tiering.properties(store) | ONE_PARTITION).start()
    topic = with_snapshot(broker)
    assert tiering.offset(broker, METADATA_TOPIC, EARLIEST) > 0
    end = tiering.fill(broker, topic, 20)
    tiering.until_remote(broker, topic, end - 5)

    broker.terminate()
    tiering.check(broker.start(), topic, START, end)
    assert bit_rot.lines(broker, "INFO", "remote segments from snapshots")
    assert not bit_rot.lines(broker, "INFO", "from its start")

    broker.terminate()
    snapshot = broker.data / SNAPSHOT
    snapshot.write_bytes(snapshot.read_bytes()[:-1])
    tiering.check(broker.start(), topic, START, end)
    assert bit_rot.lines(broker, "WARN", SNAPSHOT, "the checksum is wrong")


@pytest.mark.long
def test_drops_snapshot_when_topic_has_another_history(new_broker, store):
    broker = new_broker(tiering.properties(store) | ONE_PARTITION).start()
    old = with_snapshot(broker)
    old_end = tiering.offset(broker, METADATA_TOPIC, LATEST)
    broker.terminate()
    outdated = (broker.data / SNAPSHOT).read_bytes()
    (broker.data / f"{METADATA_TOPIC}-0").rename(store.parent / "lost")

    new = tiering.create(broker.start(), "invoices")
    end = tiering.fill(broker, new, 1205)
    tiering.until_remote(broker, new, end - 5)
    assert tiering.offset(broker, METADATA_TOPIC, LATEST) > old_end
    broker.terminate()
    (broker.data / SNAPSHOT).write_bytes(outdated)

    tiering.check(broker.start(), new, 0, end)
    tiering.check(broker, old, START, END)
    assert bit_rot.lines(broker, "INFO", "differs from its snapshot")


@pytest.mark.long
def test_reads_trimmed_topic_when_another_broker_leads_it(new_cluster, store):
    cluster = new_cluster("2", overrides=tiering.properties(store) | ONE_PARTITION)
    cluster.start()
    reader, leader = cluster.nodes.values()
    assert tiering.try_create(leader, METADATA_TOPIC, {"retention.ms": "-1"}, [[2]])["ErrorCode"] == 0
    topic = with_snapshot(reader)
    until("a trimmed topic", lambda: tiering.offset(leader, METADATA_TOPIC, EARLIEST))
    for has_snapshot in (True, False):
        reader.terminate()
        if not has_snapshot:
            (reader.data / SNAPSHOT).unlink()
        cluster.start()
        tiering.check(reader, topic, START, END)
        assert "from its start" not in reader.log


def test_offloads_segments_when_timestamp_is_in_future(tiered):
    topic = tiering.create(tiered, "from-the-future", {"local.retention.bytes": None, "local.retention.ms": "1"})
    tiering.fill(tiered, topic, 35, timestamp=tiering.minutes_ago(-50))
    tiering.until_remote(tiered, topic, 30)
    tiering.check(tiered, topic, 0, 35)


def trim_behind_old_segments(leader) -> None:
    """The topic `ledger` keeps the offsets 10 to 34. The catalog is trimmed beyond their first records."""
    tiering.delete_records(leader, tiering.offloaded(leader, "ledger"), 10)
    tiering.create(leader, "busy", {"retention.bytes": "1"})

    def is_trimmed() -> bool:
        tiering.until_remote(leader, "busy", tiering.fill(leader, "busy", 50) - 10)
        return tiering.offset(leader, METADATA_TOPIC, EARLIEST) > 100

    until("a trimmed topic", is_trimmed)


def test_trims_topic_when_an_old_segment_stays(new_broker, store):
    broker = new_broker(tiering.properties(store) | ONE_PARTITION).start()
    trim_behind_old_segments(broker)
    broker.terminate()
    (broker.data / SNAPSHOT).unlink()
    tiering.check(broker.start(), "ledger", 10, 35)
    assert "restored from their manifests" not in broker.log


@pytest.mark.long
@pytest.mark.heavy
def test_kafka_reads_segments_when_they_were_written_again(new_cluster, store):
    overrides = tiering.aiven_properties(store) | ONE_PARTITION
    node = new_cluster("1", release=RELEASE, overrides=overrides).start().nodes[1]
    trim_behind_old_segments(node)
    node.terminate()
    node.become("kafka", version(KAFKA_OLD)).start()
    tiering.fetch_records(node, "ledger", 10)
    tiering.until_remote(node, "ledger", tiering.fill(node, "ledger", 20) - 5)
    tiering.check(node, "ledger", 10, 55)
