"""The source cluster is untrusted input. Its deletions never stop the copy.
A partition that cannot be mirrored any further keeps its records, and reports the cause."""

import os
import shutil
import signal
import time

import pytest

from harness import mirroring, tiering
from harness.checks import metrics
from harness.mirroring import (
    ERROR,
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
from harness.nodes import compaction, view
from harness.nodes.broker import cluster_id
from harness.waiting import until
from harness.wire import markers
from harness.wire.connection import Connection
from harness.wire.groups import Client
from harness.wire.raw import batches, build_batch

pytestmark = pytest.mark.only("ottla", reason="no release of Kafka has mirrors")
#: The healthy partition must share its responses with the failed one.
ONE_FETCHER = {"num.fetchers": "1"}
#: The mirror topics keep the records that the source deletes.
ARCHIVE = {"topic.properties.exclude": "retention.*"}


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
    assert log_of(destination, "orders") == copy

    mirror.run("--recover")
    until_copied(source, destination, "orders")


def skipped(destination) -> float:
    return metrics.of(destination)[metrics.sample("ottla_mirror_skipped_records_total", mirror="old")]


def test_goes_on_when_the_source_deletes_records_ahead(pair, source_kind):
    source, destination = pair(kind=source_kind)
    filled(source, "orders")
    mirror = Mirror(source, destination).create()
    # The source's start is inside a batch, and then at its end.
    for end, start, total in ((30, 22, 10), (50, 50, 30)):
        until_copied(source, destination, "orders")
        pause(mirror)
        tiering.fill(source, "orders", 20)
        tiering.delete_records(source, "orders", start)
        mirror.run("--resume")
        until_copied(source, destination, "orders")
        tiering.check(destination, "orders", start, end)
        assert skipped(destination) == total
    assert "skips the offsets 10 to 19 of orders-0" in destination.log
    mirror.run("--stop", "--drain")
    assert write(destination, "orders") == (0, 50)


@pytest.mark.long
def test_keeps_older_records_on_all_replicas_when_a_marker_is_in_the_gap(new_broker, new_cluster):
    source = new_broker(mirroring.properties()).start()
    cluster = new_cluster("1+2", overrides=mirroring.SMALL).start()
    history = tiering.History(source, filled(source, "orders", 0))
    history.fill(5)
    history.write(1)
    mirror = Mirror(source, cluster).create(ARCHIVE | {"replication.factor": "2"})
    mirror.until_partition("orders", offset=10)
    for end in (16, 27):
        pause(mirror)
        history.end(1, commit=False)
        tiering.delete_records(source, "orders", history.fill(5))
        mirror.run("--resume")
        mirror.until_partition("orders", state="MIRRORING", offset=end)
        mirror.until_partition("orders", state="MIRRORING", offset=history.write(1) + 5)
    history.end(1, commit=True)
    mirror.until_partition("orders", offset=33)

    expected = [(at, tiering.value(at)) for at in (*range(5), *range(27, 32))]
    for _ in cluster.brokers:
        view.until_whole(cluster, "orders", 1)
        assert tiering.consume(cluster, "orders") == expected
        leader = cluster.nodes[view.partitions(cluster, "orders")[0].leader]
        assert leader.terminate() == 0
        leader.start()
    mirror.until_partition("orders", state="MIRRORING", lag=0)


@pytest.mark.long
@pytest.mark.parametrize("is_archive", [False, True], ids=["follows", "archive"])
def test_leaves_no_gap_that_an_absent_replica_could_miss(new_broker, new_cluster, is_archive):
    source = new_broker(mirroring.properties()).start()
    cluster = new_cluster("1+2", overrides=mirroring.SMALL).start()
    filled(source, "orders")
    # With this interval, the log start does not follow the source's by itself.
    config = {"replication.factor": "2", "refresh.offsets.interval.ms": "600000"} | (ARCHIVE if is_archive else {})
    mirror = Mirror(source, cluster).create(config)
    mirror.until_partition("orders", offset=10)
    pause(mirror)
    absent = cluster.nodes[view.partitions(cluster, "orders")[0].leader]
    [leader] = [node for node in cluster.brokers if node is not absent]
    absent.kill()
    until("the failover", lambda: mirroring.bounds(leader, "orders"))
    tiering.delete_records(source, "orders", tiering.fill(source, "orders", 10))
    tiering.fill(source, "orders", 10)
    mirror.run("--resume")
    if is_archive:
        until("the wait", lambda: "when all replicas run" in (mirror.until_partition("orders")["reason"] or ""))
        absent.start()
    until("the copy", lambda: mirroring.bounds(leader, "orders") == (0 if is_archive else 20, 30))


@pytest.mark.long
def test_goes_on_when_the_source_deletes_everything_after_a_failback(pair):
    main, standby = pair()
    filled(main, "orders")
    forth = Mirror(main, standby).create()
    forth.run("--stop", "--drain")
    back = Mirror(standby, main, "back").create()
    back.run("--start", "--topics", "orders")
    # The main cluster still has only its own records, and its next leader has never compared them.
    assert main.terminate() == 0
    tiering.delete_records(standby, "orders", tiering.fill(standby, "orders", 10))
    tiering.fill(standby, "orders", 5)
    until_copied(standby, main.start(), "orders")


@pytest.mark.parametrize(
    "has_new_epoch", [pytest.param(True, marks=pytest.mark.long), False], ids=["new-epoch", "same-epoch"]
)
def test_keeps_the_copy_when_the_source_loses_a_tail(pair, tmp_path, has_new_epoch):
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
    # A second startup gives the new records a new leader epoch, as an unclean election does. Otherwise the epochs
    # agree, and the last common batch differs, so that the logs look unrelated.
    assert not has_new_epoch or source.start().terminate() == 0
    tiering.fill(source.start(), "orders", 10)
    # The mirror may have compared the logs before the source had new records. It then shows the earlier reason until
    # the fetch that follows the new source offset has returned.
    reason = lambda: mirror.until_partition("orders", state="FAILED", source_offset=20)["reason"]
    until("the final reason", lambda: f"records from offset {10 if has_new_epoch else 0} on" in reason())
    assert "--recover" in reason()
    assert log_of(destination, "orders") == copy

    mirror.run("--recover")
    until_copied(source, destination, "orders")
    until_committed(destination, "readers", "orders", 8)
    [kept] = destination.data.glob("orders-0.*-stray/*.log")
    assert copy[-1] in batches(kept.read_bytes())


def test_keeps_the_offsets_when_an_empty_cluster_replaces_the_source(pair):
    source, destination = pair()
    commit(source, "readers", filled(source, "orders"), 8)
    mirror = Mirror(source, destination).create({"refresh.topics.interval.ms": "600000"})
    until_committed(destination, "readers", "orders", 8)
    # A failed request would make the mirror refresh its metadata, which names the cluster.
    mirror.run("--pause")
    os.kill(destination.pid, signal.SIGSTOP)
    source.kill()
    shutil.rmtree(source.data)
    source.cluster_id = cluster_id()
    commit(source.start(), "unrelated", filled(source, "other"), 1)
    assert Client(source).ask("DeleteGroups", 1, {"GroupsNames": ["unrelated"]})["Results"][0]["ErrorCode"] == 0
    os.kill(destination.pid, signal.SIGCONT)
    time.sleep(3)
    assert committed(destination, "readers", "orders") == (8, "")


def test_changes_nothing_when_a_started_topic_is_unrelated(pair):
    source, destination = pair()
    own = {}
    for topic, count in {"shorter": 5, "equal": 10, "longer": 15, "purged": 5}.items():
        filled(source, topic, config={"retention.ms": "86400000"})
        tiering.fill(destination, filled(destination, topic, 0, {"retention.ms": "-1"}), count, size=50)
        own[topic] = log_of(destination, topic)
    tiering.delete_records(source, "purged", 5)
    mirror = Mirror(source, destination).create()
    mirror.run("--start", "--topics", ".*", code=NEEDS_ATTENTION)
    for topic in own:
        assert "records from offset 0 on" in mirror.until_failed(topic)
        assert view.config_by(destination, view.TOPIC_CONFIGS, topic, "retention.ms") == "-1"
    source.kill()
    assert mirror.run("--stop").count("the source's records may differ") == len(own)
    assert {topic: log_of(destination, topic) for topic in own} == own
    assert write(destination, "longer") == (0, 15)


def is_in_doubt(mirror: Mirror) -> bool:
    return any("compacted differently" in note for note in mirror.describe()["notes"])


def until_caught_up(mirror: Mirror) -> None:
    mirror.until_partition("orders", state="MIRRORING", offset=bounds(mirror.source, "orders")[1])


def compact(source) -> None:
    compaction.produce(source.bootstrap, "orders", map(compaction.record, range(400)))
    compaction.compacted(source, "orders")


@pytest.mark.long
@pytest.mark.parametrize("remedy", ["recover", "accept"])
def test_has_a_doubt_when_a_tombstone_and_a_marker_are_compacted_during_a_pause(pair, remedy):
    source, destination = pair(compaction.BUSY, {"log.cleaner.enable": "false"})
    filled(source, "orders", 0, compaction.COMPACTED | {"delete.retention.ms": "100"})
    assert write(source, "orders", b"deleted later", key=b"gone") == (0, 0)
    batch = build_batch([b"aborted"], key=b"open", producer_id=7, epoch=0, sequence=0, attributes=tiering.TRANSACTIONAL)
    assert tiering.append(source, "orders", batch, TransactionalId="seven")["ErrorCode"] == 0
    mirror = Mirror(source, destination).create()
    until_copied(source, destination, "orders")
    assert not is_in_doubt(mirror)
    pause(mirror)
    with Connection(source) as connection:
        # With a higher epoch, compaction does not keep the batch as the last one of its producer.
        connection.ask(*markers.marker("orders", 7, False, epoch=1))
    assert write(source, "orders", None, key=b"gone") == (0, 3)

    def are_gone() -> bool:
        compact(source)
        return not any(batch.count for batch in log_of(source, "orders") if batch.base_offset <= 3)

    until("the removal of the tombstone and the marker", are_gone)
    commit(source, "readers", "orders", 20)
    mirror.run("--resume")
    until_caught_up(mirror)
    until_committed(destination, "readers", "orders", 20)
    destination.kill()
    destination.start()
    until("the stored doubt", lambda: is_in_doubt(mirror))
    assert "--accept compaction" in mirror.run("--stop", "--drain", code=ERROR)

    if remedy == "recover":
        # With 100 ms, even the new copy could take too long.
        tiering.configure(source, "orders", {"delete.retention.ms": "3600000"})
        mirror.run("--recover")
    mirror.run("--stop", "--drain", *(["--accept", "compaction"] if remedy == "accept" else []))
    left = [(0, b"deleted later")] if remedy == "accept" else []
    assert tiering.consume(destination, "orders") == left + tiering.consume(source, "orders")


@pytest.mark.long
def test_finishes_the_first_copy_when_tombstones_expire_at_once(pair):
    source, destination = pair(compaction.BUSY)
    filled(source, "orders", 0, compaction.COMPACTED | {"delete.retention.ms": "100"})
    records = [compaction.record(number) | {"key": f"k{number % 2 and number}"} for number in range(1000)]
    compaction.produce(source.bootstrap, "orders", records)
    compaction.compacted(source, "orders")
    until_caught_up(Mirror(source, destination).create({"mirror.replication.throttled.rate": "30000"}))


@pytest.mark.long
def test_has_no_doubt_when_the_standby_compacts_before_a_failback(pair):
    main, standby = pair(destination=compaction.BUSY)
    filled(main, "orders", 0, compaction.COMPACTED)
    # The standby removes this batch, which is the last one that both clusters share.
    assert write(main, "orders", key=b"k0") == (0, 0)
    forth = Mirror(main, standby).create()
    forth.run("--stop", "--drain")
    compact(standby)
    back = Mirror(standby, main, "back").create()
    back.run("--start", "--topics", "orders")
    back.run("--stop", "--drain")
    forth.run("--start", "--topics", "orders")
    assert not is_in_doubt(back) and not is_in_doubt(forth)


@pytest.mark.long
def test_has_a_doubt_when_the_source_stops_compacting(pair):
    source, destination = pair()
    filled(source, "orders", 0, {"cleanup.policy": "compact"})
    mirror = Mirror(source, destination).create()
    assert not is_in_doubt(mirror)
    tiering.configure(source, "orders", {"cleanup.policy": "delete"})
    assert "--accept compaction" in mirror.run("--stop", "--drain", code=ERROR)


@pytest.mark.long
def test_skips_a_response_when_it_is_too_long_for_the_memory(relayed, new_broker):
    source, relay = relayed
    destination = new_broker({"ottla.memory.bytes": 128 << 20}).start()
    filled(source, "orders")
    assert write(source, "orders", b"valid value") == (0, 10)
    relay.change = lambda response: response + bytes(16 << 20) if b"valid value" in response else response
    mirror = Mirror(source, destination).create()
    reasons = lambda: [row["reason"] or "" for row in mirror.describe()["partitions"]]
    until("the reason", lambda: "too long. Raise ottla.memory.bytes" in str(reasons()))

    relay.change = lambda response: response
    until_copied(source, destination, "orders")
    # More than the mirror's whole budget passes through the tail cache, which must not keep all of it.
    for _ in range(200):
        assert write(source, "orders", bytes(200_000))[0] == 0
    until_caught_up(mirror)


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
    compact(source)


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
    until_caught_up(mirror)
    assert is_in_doubt(mirror)


@pytest.mark.long
def test_has_no_doubt_when_an_old_compacted_copy_restarts(pair):
    source, destination = pair(compaction.BUSY)
    filled(source, "orders", 0, compaction.COMPACTED | {"delete.retention.ms": "60000"})
    assert write(source, "orders", key=b"early") == (0, 0)
    mirror = Mirror(source, destination).create()
    # After this, only the timestamp in the metadata shows that the mirror was caught up.
    time.sleep(61)
    compact_behind(source, destination)
    destination.start()
    until_caught_up(mirror)
    assert not is_in_doubt(mirror)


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
