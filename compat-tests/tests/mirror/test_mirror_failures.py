"""The source cluster is untrusted input.
A partition that cannot be mirrored any further keeps its records, and reports the cause."""

import shutil
import time

import pytest
from confluent_kafka.admin import NewPartitions

from harness import tiering
from harness.clients import rdkafka
from harness.mirroring import (
    NEEDS_ATTENTION,
    Mirror,
    bounds,
    commit,
    committed,
    filled,
    log_of,
    until_committed,
    until_copied,
    write,
)
from harness.nodes import compaction
from harness.waiting import until
from harness.wire.groups import Client
from harness.wire.raw import batches

pytestmark = pytest.mark.only("ottla", reason="no release of Kafka has mirrors")
#: The healthy partition must share its responses with the failed one.
ONE_FETCHER = {"num.fetchers": "1"}


def pause(mirror: Mirror) -> None:
    mirror.run("--pause")
    mirror.until_partition("orders", state="PAUSED")


def test_keeps_the_copy_when_the_source_recreates_the_topic(pair):
    source, destination = pair()
    filled(source, "orders")
    mirror = Mirror(source, destination).create()
    copy = until_copied(source, destination, "orders")
    Client(source).drop("orders")
    assert "no such partition" in mirror.until_failed("orders")
    filled(source, "orders", 20)
    until("the new cause", lambda: "created another one" in mirror.until_failed("orders"))
    assert "delete the topic here" in mirror.until_failed("orders")
    assert "Nothing was changed" in mirror.run("--recover", "--truncate", "--skip", code=NEEDS_ATTENTION)
    assert log_of(destination, "orders") == copy

    Client(destination).drop("orders")
    until_copied(source, destination, "orders")


def test_skips_only_with_consent_when_records_expire_ahead(pair):
    source, destination = pair()
    filled(source, "orders", partitions=2)
    mirror = Mirror(source, destination).create(ONE_FETCHER)
    copy = until_copied(source, destination, "orders")
    pause(mirror)
    tiering.fill(source, "orders", 20)
    tiering.delete_records(source, "orders", 22)
    mirror.run("--resume")
    reason = mirror.until_failed("orders")
    assert "deleted the offsets 10 to 21" in reason and "--recover --skip" in reason
    tiering.fill(source, "orders", 5, partition=1)
    until_copied(source, destination, "orders", 1)
    admin = rdkafka.admin(source.bootstrap)
    admin.create_partitions([NewPartitions("orders", 3)])["orders"].result()
    mirror.until_partition("orders", 2, state="MIRRORING")
    assert "Nothing was changed" in mirror.run("--recover", "--truncate", code=NEEDS_ATTENTION)
    assert log_of(destination, "orders") == copy

    mirror.run("--recover", "--skip")
    until_copied(source, destination, "orders")
    tiering.check(destination, "orders", 22, 30)


def test_truncates_only_with_consent_when_the_source_loses_a_tail(pair, tmp_path):
    source, destination = pair()
    commit(source, "readers", filled(source, "orders"), 8)
    assert source.terminate() == 0
    shutil.copytree(source.data, tmp_path / "earlier")
    commit(source, "readers", "orders", tiering.fill(source.start(), "orders", 5, size=50))
    mirror = Mirror(source, destination).create()
    copy = until_copied(source, destination, "orders")
    until_committed(destination, "readers", "orders", 15)
    source.kill()
    shutil.rmtree(source.data)
    (tmp_path / "earlier").rename(source.data)
    # The second startup gives the new records a new leader epoch, as an unclean election does.
    assert source.start().terminate() == 0
    tiering.fill(source.start(), "orders", 10)
    reason = mirror.until_partition("orders", state="FAILED", source_offset=20)["reason"]
    assert "lacks the 5 records from offset 10 on" in reason and "--recover --truncate" in reason
    assert log_of(destination, "orders") == copy

    mirror.run("--recover", "--truncate")
    until_copied(source, destination, "orders")
    until_committed(destination, "readers", "orders", 8)
    [kept] = destination.data.glob("orders-0.*-stray/*.log")
    assert copy[-1] in batches(kept.read_bytes())


@pytest.mark.parametrize("start", [17, pytest.param(20, marks=pytest.mark.long), 25])
@pytest.mark.parametrize("consent", ["--truncate", pytest.param("--skip", marks=pytest.mark.long)])
def test_asks_first_when_the_standby_has_deleted_the_fork(pair, consent, start):
    main, standby = pair()
    filled(main, "orders")
    mirror = Mirror(main, standby).create()
    until_copied(main, standby, "orders")
    mirror.run("--stop")
    tiering.fill(main, "orders", 10, size=50)
    own = log_of(main, "orders")
    tiering.fill(standby, "orders", 20)
    tiering.delete_records(standby, "orders", start)
    back = Mirror(standby, main, "back").create(code=NEEDS_ATTENTION)
    assert "it ever had the 20 records" in back.run("--start", "--topics", "orders", code=NEEDS_ATTENTION)
    assert log_of(main, "orders") == own

    if consent == "--skip" and start < 20:
        assert "Nothing was changed" in back.run("--recover", "--skip", code=NEEDS_ATTENTION)
        consent = "--truncate"
    back.run("--recover", consent)
    until("the standby's offsets", lambda: bounds(main, "orders") == (start, 30))
    assert log_of(main, "orders") == log_of(standby, "orders")
    kept = [batch for file in main.data.glob("orders-0.*-stray/*.log") for batch in batches(file.read_bytes())]
    assert kept == (own if consent == "--truncate" else [])


def test_truncates_nothing_when_a_started_topic_is_unrelated(pair):
    source, destination = pair()
    own = {}
    for topic, count in {"shorter": 5, "equal": 10, "longer": 15}.items():
        filled(source, topic)
        tiering.fill(destination, filled(destination, topic, 0), count, size=50)
        own[topic] = log_of(destination, topic)
    mirror = Mirror(source, destination).create(code=NEEDS_ATTENTION)
    mirror.run("--start", "--topics", ".*", code=NEEDS_ATTENTION)
    for topic in own:
        assert "is not the one that was copied" in mirror.until_failed(topic)
    assert "Nothing was changed" in mirror.run("--recover", "--truncate", "--skip", code=NEEDS_ATTENTION)
    source.kill()
    assert mirror.run("--stop").count("the source's records may differ") == len(own)
    assert {topic: log_of(destination, topic) for topic in own} == own
    assert write(destination, "longer") == (0, 15)


@pytest.mark.long
def test_fails_when_a_tombstone_is_compacted_during_a_pause(pair):
    source, destination = pair(compaction.BUSY, {"log.cleaner.enable": "false"})
    filled(source, "orders", 0, compaction.COMPACTED | {"delete.retention.ms": "100"})
    assert write(source, "orders", b"deleted later", key=b"gone") == (0, 0)
    mirror = Mirror(source, destination).create()
    copy = until_copied(source, destination, "orders")
    pause(mirror)
    assert write(source, "orders", None, key=b"gone") == (0, 1)

    def is_gone() -> bool:
        compaction.produce(source.bootstrap, "orders", map(compaction.record, range(200)))
        return b"gone" not in compaction.last_per_key(compaction.compacted(source, "orders"))

    until("the removal of the tombstone", is_gone)
    mirror.run("--resume")
    reason = mirror.until_failed("orders")
    assert "has compacted offset 1 " in reason and "--recover --skip" in reason
    assert log_of(destination, "orders") == copy

    mirror.run("--recover", "--skip")
    tiering.until_offset(destination, "orders", tiering.LATEST, bounds(source, "orders")[1])
    assert tiering.consume(destination, "orders") == [(0, b"deleted later"), *tiering.consume(source, "orders")]


@pytest.mark.long
def test_stops_before_a_batch_when_it_arrives_corrupt(relayed, new_broker):
    source, relay = relayed
    destination = new_broker().start()
    filled(source, "orders", partitions=2)
    assert write(source, "orders", b"valid value") == (0, 10)
    tiering.fill(source, "orders", 5)
    relay.change = lambda response: response.replace(b"valid value", b"wrong value")
    mirror = Mirror(source, destination).create(ONE_FETCHER)
    reason = mirror.until_failed("orders")
    assert "batch at offset 10 is corrupt" in reason and "Let another replica lead" in reason
    tiering.fill(source, "orders", 5, partition=1)
    until_copied(source, destination, "orders", 1)
    tiering.check(destination, "orders", 0, 10)

    relay.change = lambda response: response
    until_copied(source, destination, "orders")
    mirror.until_partition("orders", state="MIRRORING", lag=0)


def compact_behind(source, destination) -> None:
    """Stops the destination, and lets the source compact records that the destination has not mirrored yet."""
    assert destination.terminate() == 0
    compaction.produce(source.bootstrap, "orders", map(compaction.record, range(400)))
    compaction.compacted(source, "orders")


@pytest.mark.long
def test_suspects_lost_tombstones_when_timestamps_run_ahead(pair):
    source, destination = pair(compaction.BUSY)
    filled(source, "orders", 0, compaction.COMPACTED | {"delete.retention.ms": "10000"})
    mirror = Mirror(source, destination).create()
    assert write(source, "orders", key=b"early", timestamp=int(1000 * (time.time() + 10))) == (0, 0)
    until_copied(source, destination, "orders")
    compact_behind(source, destination)
    # The mirror has now lagged for longer than tombstones are retained, but its last timestamp is recent.
    time.sleep(10.5)
    destination.start()
    assert "has compacted offset 1 " in mirror.until_failed("orders")


@pytest.mark.long
def test_goes_on_when_an_old_compacted_copy_restarts(pair):
    source, destination = pair(compaction.BUSY)
    filled(source, "orders", 0, compaction.COMPACTED | {"delete.retention.ms": "60000"})
    assert write(source, "orders", key=b"early") == (0, 0)
    mirror = Mirror(source, destination).create()
    # After this, only the timestamp in the metadata shows that the mirror was caught up.
    time.sleep(61)
    compact_behind(source, destination)
    destination.start()
    mirror.until_partition("orders", state="MIRRORING", offset=bounds(source, "orders")[1])


@pytest.mark.long
def test_keeps_offsets_when_an_outage_outlasts_retention(pair):
    retention = {"offsets.retention.minutes": "1", "offsets.retention.check.interval.ms": "500"}
    source, destination = pair(destination=retention)
    commit(source, "readers", filled(source, "orders"), 7)
    mirror = Mirror(source, destination).create()
    until_committed(destination, "readers", "orders", 7)
    source.kill()
    commit(destination, "local", "orders", 3)
    time.sleep(62)
    until_committed(destination, "local", "orders", -1)
    mirror.run("--stop")
    assert committed(destination, "readers", "orders") == (7, "")
