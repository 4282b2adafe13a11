"""A restore brings back compacted topics, and stateful applications continue."""

import shutil
import time
from pathlib import Path

import pytest
from confluent_kafka import TopicPartition

from harness import restores, tiering
from harness.clients import rdkafka
from harness.clients.applications import FileSource, WordCount
from harness.disks import bit_rot, consent
from harness.disks.client import error_in
from harness.nodes import compaction, view
from harness.nodes.broker import Broker
from harness.nodes.mixed import rearrange
from harness.restores import BACKUPS, metric, refusal, restore, until_compacted_backed_up, with_metrics
from harness.stores import s3
from harness.stores.proxy import Fault
from harness.tiering import EARLIEST, LAST_TIERED, LATEST
from harness.waiting import until
from harness.wire import requests
from harness.wire.connection import Connection
from harness.wire.markers import UNVERIFIED

pytestmark = pytest.mark.only("ottla", reason="Kafka has no restore")

COMPACT = {"cleanup.policy": "compact"}


@pytest.fixture
def node(new_broker, store) -> Broker:
    """A running broker with backups, which uploads tiered records at once."""
    prompt = {"ottla.remote.copy.max.delay.ms": "1000"}
    return new_broker(
        tiering.properties(store) | BACKUPS | UNVERIFIED | compaction.BUSY | prompt | with_metrics()
    ).start()


def lose(*brokers: Broker) -> None:
    until_compacted_backed_up(*brokers)
    restores.lose(*brokers)


def add(leader, topic: str, count: int, **more) -> None:
    """Appends records, and waits for their backup."""
    tiering.fill(leader, topic, count, key=b"key", **more)
    until_compacted_backed_up(leader)


def series(store: Path) -> dict[int, list[Path]]:
    """Returns the chunks of the only compacted partition in order, by the number of their series."""
    found = {}
    chunks = [path for path in store.glob("ottla-logs/*/0/*") if path.suffix in (".whole", ".part")]
    for path in sorted(chunks, key=lambda path: int(path.name.split(".")[3])):
        found.setdefault(int(path.name.split(".")[1]), []).append(path)
    return found


def table(broker, topic: str) -> dict[bytes, tuple]:
    """Returns the last record of each key that is not deleted."""
    records = [compaction.record_fields(message) for message in rdkafka.read_all(broker.bootstrap, topic)]
    return {key: record for key, record in compaction.last_per_key(records).items() if record[3] is not None}


@pytest.mark.long
def test_backs_up_within_the_upload_quota(node, store):
    quota = "remote.log.manager.copy.max.bytes.per.second"
    view.configure(node, view.BROKER_CONFIGS, "", {quota: "1"})
    rdkafka.create_topic(node.bootstrap, "state", config=COMPACT | {"min.compaction.lag.ms": str(2**60)})
    # These records need five chunks. The first uses up the quota, and the second is counted after its upload.
    tiering.fill(node, "state", 200, size=100_000, key=b"key")
    chunks = lambda: sum(path.stat().st_size > 100_000 for paths in series(store).values() for path in paths)
    until("the first chunks", lambda: chunks() >= 2)
    time.sleep(3)
    assert chunks() == 2
    view.configure(node, view.BROKER_CONFIGS, "", {quota: str(2**40)})
    until_compacted_backed_up(node)
    assert chunks() >= 5


def test_restores_compacted_topics_without_a_tiered_one(node):
    rdkafka.create_topic(node.bootstrap, "_schemas", config=compaction.COMPACTED)
    compaction.produce(node.bootstrap, "_schemas", map(compaction.record, range(400)), compression_type="gzip")
    until_compacted_backed_up(node)
    compaction.produce(node.bootstrap, "_schemas", [{"key": "k7", "value": None}, compaction.record(400)])
    schemas = table(node, "_schemas")
    assert len(schemas) == 39

    for topic, start in [("windows", 7), ("purged", 10)]:
        add(node, rdkafka.create_topic(node.bootstrap, topic, config={"cleanup.policy": "compact,delete"}), 10)
        tiering.delete_records(node, topic, start)
    rdkafka.commit(node.bootstrap, "group", TopicPartition("_schemas", 0, 17))
    lose(node)

    assert "_schemas-0: offsets 0 to 401" in restore(node, "--offsets", "newest")
    assert table(compaction.start(node, "_schemas"), "_schemas") == schemas
    tiering.check(node, "windows", 7, 10)
    assert [tiering.offset(node, "purged", at) for at in (EARLIEST, LATEST)] == [10, 10]
    with Connection(node) as connection:
        offsets = lambda: connection.ask(*requests.offset_fetch(5, "group", "_schemas"))
        until("the coordinator", lambda: not error_in(offsets()))
        assert requests.only_partition(offsets(), "_schemas")["CommittedOffset"] == 17
    assert "has lost records" not in node.log


def test_restores_only_committed_records(node):
    history = tiering.History(node, rdkafka.create_topic(node.bootstrap, "state"))
    for producer in (1, 2, 3):
        history.write(producer)
    history.end(2, commit=False)
    history.write(4)
    # These markers are after the last stable offset, because the last transaction stays open.
    history.end(1, commit=True)
    history.end(3, commit=False)
    tiering.configure(node, "state", COMPACT)
    lose(node)

    restore(node)
    tiering.until_served(node.start(), "state")
    tiering.check(node, "state", 0, 5)
    assert tiering.fill(node, "state", 5, key=b"key") == 21
    node.kill()
    tiering.until_served(node.start(), "state")
    assert [at for at, _ in tiering.consume(node, "state")] == [*range(5), *range(16, 21)]


@pytest.mark.long
def test_copies_again_and_falls_back_after_corruption(node, store):
    topic = rdkafka.create_topic(node.bootstrap, "state", config=COMPACT)
    add(node, topic, 10)
    originals = {path: path.read_bytes() for path in series(store)[0]}
    for path in originals:
        bit_rot.flip(path, 0)
    until("a second copy", lambda: 1 in series(store))
    assert metric(node, "ottla_backup_compacted_errors_total") == 1 and "its checksum is wrong" in node.log
    add(node, topic, 5)
    lose(node)

    first, added = series(store)[1]
    bit_rot.flip(first, 0)
    assert "no intact backup of offsets 0 to 14" in refusal(node)
    for path, data in originals.items():
        path.write_bytes(data)
    assert "no intact backup of offsets 10 to 14" in refusal(node)
    added.unlink()
    assert "a spare copy of state-0" in restore(node)
    tiering.check(node.start(), topic, 0, 10)


@pytest.mark.long
def test_deletes_replaced_copies_and_those_of_deleted_topics(node, store):
    topic = rdkafka.create_topic(node.bootstrap, "state", config=COMPACT)
    until("a third copy", lambda: add(node, topic, 1) or 2 in series(store), 300)
    until("the deletion of the first copy", lambda: sorted(series(store)) == [1, 2])
    with Connection(node) as connection:
        assert error_in(connection.ask("DeleteTopics", 3, {"TopicNames": [topic], "TimeoutMs": 30_000})) == 0
    until("the deletion of the backup", lambda: not (store / "ottla-logs").exists() or not series(store))


@pytest.mark.long
def test_keeps_key_deleted_when_backup_missed_the_tombstone(node, store):
    topic = rdkafka.create_topic(node.bootstrap, "state", config=compaction.COMPACTED | {"delete.retention.ms": "0"})
    compaction.produce(node.bootstrap, topic, [{"key": "gone", "value": "old"}])
    until_compacted_backed_up(node)
    with tiering.outage(store):
        compaction.produce(node.bootstrap, topic, [{"key": "gone", "value": None}])

        def is_forgotten() -> bool:
            compaction.produce(node.bootstrap, topic, map(compaction.record, range(200)))
            return b"gone" not in [record[2] for record in compaction.compacted(node, topic)]

        until("the removal of the tombstone", is_forgotten)
        expected = table(node, topic)
    # The second restore reads the backup that the restored cluster has written.
    for _ in range(2):
        lose(node)
        restore(node)
        assert table(compaction.start(node, topic), topic) == expected


@pytest.mark.long
def test_keeps_the_backup_when_the_only_replica_is_lost(node):
    add(node, rdkafka.create_topic(node.bootstrap, "state", config=COMPACT), 10)
    node.terminate()
    shutil.rmtree(node.data / "state-0")
    add(node.start(), "state", 5)
    tiering.check(node, "state", 0, 5)
    assert bit_rot.lines(node, "WARN", "state-0 has lost records that may be in its backup")
    lose(node)
    restore(node, "--test", "--with-deleted")
    tiering.check(node.start(), "state", 0, 10)


@pytest.mark.long
def test_keeps_the_copy_when_a_leader_has_lost_old_files(node, store):
    config = COMPACT | {"internal.segment.bytes": "1400", "min.compaction.lag.ms": str(2**60)}
    topic = rdkafka.create_topic(node.bootstrap, "state", config=config)
    for _ in range(3):
        add(node, topic, 1, size=1000)
    with tiering.outage(store):
        tiering.fill(node, topic, 1, key=b"key", size=1000)
        node.terminate()
    node.segments(topic)[1].unlink()
    consent.elect_uncleanly(node.start(), topic)
    tiering.until_served(node, topic)
    until("a fourth copy", lambda: add(node, topic, 1, size=100) or 3 in series(store), 300)
    until("the deletion of the second copy", lambda: 1 not in series(store))
    assert 0 in series(store)


@pytest.mark.long
@pytest.mark.xdist_group("s3")
def test_keeps_key_deleted_when_the_first_backup_is_slow(new_broker, proxy, unique):
    store = s3.properties(proxy.endpoint, unique("cluster")) | {"ottla.remote.request.timeout.ms": "600000"}
    node = new_broker(tiering.QUICK | store | BACKUPS | compaction.BUSY | with_metrics()).start()
    config = {"segment.bytes": "1048576", "delete.retention.ms": "0", "min.cleanable.dirty.ratio": "0"}
    topic = rdkafka.create_topic(node.bootstrap, "state", config=config)
    large = lambda keys: [{"key": f"large {key}", "value": bytes(600_000)} for key in keys]
    rdkafka.produce(node.bootstrap, topic, [{"key": "gone", "value": "old"}, *large(range(10))])
    with proxy.faulty(Fault.HANG, lambda request: request.method == "PUT" and "/ottla-logs/" in request.name) as hung:
        tiering.configure(node, topic, COMPACT)
        until("the first chunk, which has the value", lambda: hung)
        rdkafka.produce(node.bootstrap, topic, [{"key": "gone", "value": None}])
        # One cleaning removes the value, and the next one would remove the tombstone.
        for _ in range(3):
            cleanings = node.log.count("compacted a log")
            rdkafka.produce(node.bootstrap, topic, large([0, 0]))
            until("a cleaning", lambda before=cleanings: node.log.count("compacted a log") > before)
    until_compacted_backed_up(node)
    restores.lose(node)
    restore(node)
    assert b"gone" not in table(compaction.start(node, topic), topic)


@pytest.mark.long
def test_continues_the_copy_when_the_leader_changes(new_cluster, store):
    cluster = new_cluster("3", quorum="dynamic", overrides=tiering.properties(store, 3) | BACKUPS)
    first, second, _ = cluster.brokers
    for one in cluster.brokers:
        one.overrides |= with_metrics()
        one.configure()
    cluster.start()
    assert tiering.try_create(first, "state", {}, [[1, 2, 3]])["ErrorCode"] == 0
    tiering.fill(first, "state", 100, size=100_000, key=b"key")
    tiering.configure(first, "state", COMPACT)
    until_compacted_backed_up(first)
    rearrange(cluster, "state", {0: [2, 1, 3]})
    add(second, "state", 5, size=100_000)
    [chunks] = series(store).values()
    assert [chunk.suffix for chunk in chunks] == [".part", ".part", ".whole", ".whole"]
    lose(*cluster.brokers)

    restore(first, "--brokers", "1,2,3")
    first.start()
    cluster.initial = []
    cluster.start()
    view.until_whole(cluster, "state", 1)
    rearrange(cluster, "state", {0: [2, 1, 3]})
    tiering.check(second, "state", 0, 105, size=100_000)


def until_all_is_stored(broker, partitions: dict[str, int]) -> None:
    """Waits until the bucket has all records of these tiered topics, and the consumer offsets that those records
    cover."""
    at = lambda time: [tiering.offset(broker, topic, time, p) for topic, n in partitions.items() for p in range(n)]
    until("copies of all records", lambda: [last + 1 for last in at(LAST_TIERED)] == at(LATEST))
    until_compacted_backed_up(broker)
    for _ in range(3):
        restores.until_backed_up(broker)


@pytest.mark.explore
@pytest.mark.heavy
@pytest.mark.timeout(600)
def test_streams_counts_on_when_all_disks_were_lost(node, tmp_path):
    words = WordCount(node, "words", tmp_path)
    for topic in (words.text, words.counts):
        tiering.configure(node, topic, {"remote.storage.enable": "true"})
    words.feed(100)
    with words.instance():
        words.until_counted(100)
        until_all_is_stored(node, {words.text: 2, words.counts: 2})
    lose(node)

    assert "words-text-counts-changelog-0: offsets" in restore(node)
    node.start()
    words.feed(100)
    with words.instance(name="new"):
        words.until_counted(200)
    words.check()


@pytest.mark.long
@pytest.mark.heavy
@pytest.mark.timeout(600)
def test_streams_skips_nothing_when_disks_are_lost_midway(node, tmp_path):
    words = WordCount(node, "words", tmp_path)
    for topic in (words.text, words.counts):
        tiering.configure(node, topic, {"remote.storage.enable": "true"})
    with words.instance():
        until("copied output", lambda: words.feed(4) or (tiering.offset(node, words.counts, LAST_TIERED) or 0) > 500)
        node.kill()
    shutil.rmtree(node.data)

    restore(node)
    node.start()
    words.feed(10)
    lines = sum(tiering.offset(node, words.text, LATEST, partition) for partition in range(2))
    with words.instance(name="new"):
        words.until_each_is_counted(lines)


@pytest.mark.long
@pytest.mark.heavy
@pytest.mark.timeout(600)
def test_connect_writes_lost_lines_when_all_disks_were_lost(node, tmp_path):
    topic = rdkafka.create_topic(node.bootstrap, "lines", config={"remote.storage.enable": "true"})
    source = FileSource(node, topic, tmp_path)
    source.feed(400)
    with source.worker():
        source.create()
        source.until_written(200)
        until_all_is_stored(node, {topic: 1})
        # The source offsets of the next lines reach the bucket, but the lines do not.
        tiering.configure(node, topic, {"remote.log.copy.disable": "true"})
        source.feed(400)
        source.until_written(600)
    lose(node)

    assert "source offsets in lines-own-offsets" in restore(node)
    tiering.until_served(node.start(), topic)
    assert 200 <= len(source.written()) <= 400
    source.feed(400)
    with source.worker():
        source.until_written(1000)
    found = source.written()
    assert list(dict.fromkeys(found))[:1000] == source.lines[:1000]
    assert found.count(source.lines[0]) == 1


def test_restores_topic_when_it_is_newer_than_the_backup(node, store, tmp_path):
    add(node, rdkafka.create_topic(node.bootstrap, "old", config=COMPACT), 5)
    restores.until_backed_up(node)
    node.terminate()
    shutil.copytree(store / "ottla-backup", tmp_path / "earlier")
    add(node.start(), rdkafka.create_topic(node.bootstrap, "new", config=COMPACT), 5)
    lose(node)
    shutil.rmtree(store / "ottla-backup")
    shutil.move(tmp_path / "earlier", store / "ottla-backup")
    assert "backup lacks: new" in restore(node)
    tiering.until_served(node.start(), "new")
    tiering.check(node, "new", 0, 5)


@pytest.mark.long
def test_deletes_backup_when_the_log_start_has_passed_it(node, store):
    for topic, count in [("kept", 15), ("passed", 10)]:
        add(node, rdkafka.create_topic(node.bootstrap, topic, config=COMPACT), count)
        tiering.configure(node, topic, {"cleanup.policy": "delete"})
        tiering.delete_records(node, topic, 10)
    until("the deletion", lambda: "no longer compacted" in node.log)
    until_compacted_backed_up(node)
    chunks = list(store.glob("ottla-logs/*/0/*"))
    assert len({path.parent for path in chunks}) == 1 and any(path.name.endswith(".15.0.whole") for path in chunks)
