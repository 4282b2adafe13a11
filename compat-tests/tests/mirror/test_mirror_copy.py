"""A mirror copies batches, topics, configs and offsets, and clients cannot change the mirror topic."""

import re
import time

import pytest

from harness import mirroring, restores, tiering
from harness.checks import metrics
from harness.clients import rdkafka, registry
from harness.mirroring import (
    POLICY_VIOLATION,
    Mirror,
    bounds,
    commit,
    committed,
    filled,
    until_committed,
    until_copied,
    write,
)
from harness.nodes import compaction, view
from harness.waiting import until
from harness.wire import requests
from harness.wire.connection import Connection
from harness.wire.groups import Client
from harness.wire.raw import build_batch
from harness.wire.share import ACCEPT, ShareGroup, ack, delivered

pytestmark = pytest.mark.only("ottla", reason="no release of Kafka has mirrors")


def config(broker, key: str) -> str | None:
    return view.config_by(broker, view.TOPIC_CONFIGS, "orders", key)


def test_keeps_all_bytes_when_batches_are_compressed(pair, source_kind):
    source, destination = pair(
        destination={"compression.type": "gzip", "log.message.timestamp.type": "LogAppendTime"}, kind=source_kind
    )
    filled(source, "orders")
    for codec in ("gzip", "snappy", "lz4", "zstd"):
        rdkafka.produce(source.bootstrap, "orders", [{"value": codec * 200}] * 20, compression_type=codec)
    Mirror(source, destination).create()
    copy = until_copied(source, destination, "orders")
    assert {batch.codec for batch in copy} == {0, 1, 2, 3, 4}
    counter = metrics.sample("ottla_mirror_copied_bytes_total", mirror="old")
    until("the counter", lambda: metrics.of(destination)[counter] == sum(len(batch.data) for batch in copy))


def test_hides_records_when_transactions_abort_or_stay_open(pair, source_kind):
    source, destination = pair(kind=source_kind)
    history = tiering.History(source, filled(source, "orders", 0))
    for producer in (1, 2, 1):
        history.write(producer)
    history.end(1, commit=False)
    history.end(2, commit=True)
    history.write(3)
    history.fill(5)
    Mirror(source, destination).create()
    until_copied(source, destination, "orders")
    assert [at for at, _ in tiering.consume(destination, "orders")] == [5, 6, 7, 8, 9]

    history.end(3, commit=True)
    until_copied(source, destination, "orders")
    history.leader = destination
    history.check()


def test_has_the_same_start_when_the_source_deletes_records(pair):
    source, destination = pair()
    starts = {"inside-a-batch": 7, "emptied": 10, "whole": 0}
    for topic, start in starts.items():
        tiering.delete_records(source, filled(source, topic), start)
    Mirror(source, destination).create()
    for topic, start in starts.items():
        until_copied(source, destination, topic)
        tiering.fill(source, topic, 10)
        until_copied(source, destination, topic)
        tiering.check(destination, topic, start, 20)

    for start in (12, 20):
        tiering.delete_records(source, "whole", start)
        until_copied(source, destination, "whole")


@pytest.mark.parametrize("is_tiered", [False, pytest.param(True, marks=pytest.mark.long)], ids=["local", "tiered"])
def test_runs_no_retention_unless_it_is_set_here(pair, tmp_path, is_tiered):
    busy = tiering.properties(tmp_path / "store") if is_tiered else tiering.BUSY
    # The source never deletes anything, as if it had already raised its limits again.
    source, destination = pair({"log.initial.task.delay.ms": "3600000"}, busy)
    small = {"internal.segment.bytes": "1300"}
    limits = {"by-time": {"retention.ms": "1"}, "by-size": {"retention.bytes": "1"}}
    for topic, limit in (limits | {"witness": {}}).items():
        filled(source, topic, 35, small | limit)
    tiered = {"remote.storage.enable": str(is_tiered).lower()}
    mirror = Mirror(source, destination).create(tiered | {"topics.include": "by-.*"})
    own = {"topics.include": "witness", "topic.properties.exclude": "retention.ms"}
    Mirror(source, destination, "archive").create(tiered | own)
    for topic in (*limits, "witness"):
        until_copied(source, destination, topic)
    for topic in limits if is_tiered else ():
        tiering.until_remote(destination, topic, 30)

    tiering.configure(destination, "witness", {"retention.ms": "1"})
    # After the second expiry, a whole round of retention has run.
    for _ in range(2):
        end = tiering.fill(source, "witness", 5)
        tiering.until_offset(destination, "witness", tiering.EARLIEST, end)
    assert [bounds(destination, topic) for topic in limits] == [(0, 35)] * 2

    mirror.run("--stop")
    for topic in limits:
        until("retention after the cutover", lambda: bounds(destination, topic)[0] >= 30)


@pytest.mark.long
def test_replicates_a_new_topic_like_the_source(new_cluster):
    source = new_cluster("3", overrides=mirroring.SMALL).start()
    weak = {"default.replication.factor": "1", "min.insync.replicas": "1"}
    destination = new_cluster("3", overrides=mirroring.SMALL | weak).start()
    replicas = [[node.number for node in source.brokers]]
    assert tiering.try_create(source.brokers[0], "orders", {"min.insync.replicas": "2"}, replicas)["ErrorCode"] == 0
    view.until_whole(source, "orders", 1)
    Mirror(source, destination).create()
    view.until_whole(destination, "orders", 1)
    assert len(view.partitions(destination, "orders")[0].replicas) == 3
    until("the minimum", lambda: config(destination.brokers[0], "min.insync.replicas") == "2")


@pytest.mark.long
def test_only_warns_when_a_failback_returns_to_fewer_brokers(new_broker, new_cluster):
    main = new_broker(mirroring.properties()).start()
    standby = new_cluster("1+2", overrides=mirroring.SMALL).start()
    filled(main, "orders")
    Mirror(main, standby).create({"replication.factor": "2"}).run("--stop", "--drain")
    back = Mirror(standby, main, "back").create()
    back.run("--start", "--topics", "orders")
    assert "the replication factor is 1 here and 2 at the source" in back.run("--stop", "--drain")


def test_keeps_the_gaps_when_the_source_is_compacted(pair, source_kind):
    source, destination = pair(compaction.BUSY, {"log.cleaner.enable": "false"}, kind=source_kind)
    filled(source, "orders", 0, compaction.COMPACTED)
    compaction.produce(source.bootstrap, "orders", map(compaction.record, range(500)))
    records = compaction.compacted(source, "orders")
    assert len(records) < 500
    Mirror(source, destination).create()
    until_copied(source, destination, "orders")
    assert [compaction.record_fields(one) for one in rdkafka.read_all(destination.bootstrap, "orders")] == records


def test_follows_when_topics_partitions_and_configs_change(pair, source_kind):
    source, destination = pair({"log.retention.ms": "-1"}, {"log.retention.ms": "1000"}, kind=source_kind)
    Mirror(source, destination).create({"topics.exclude": "__.*,private.*"})
    filled(source, "private-notes")
    filled(source, "orders", config={"segment.ms": "7200000", "unclean.leader.election.enable": "true"})
    until_copied(source, destination, "orders")
    assert (config(destination, "retention.ms"), config(destination, "segment.ms")) == ("-1", "7200000")
    assert config(destination, "unclean.leader.election.enable") == "false"

    Client(source).grow("orders", 2)
    tiering.fill(source, "orders", 5, partition=1)
    until_copied(source, destination, "orders", 1)

    tiering.configure(source, "orders", {"segment.ms": None, "retention.ms": "86400000"})
    for key in ("retention.ms", "segment.ms"):
        until(key, lambda: config(destination, key) == config(source, key))
    assert Client(destination).partition_count("private-notes") == 0


def test_refuses_changes_when_the_topic_is_a_copy(pair):
    source, destination = pair()
    filled(source, "orders")
    mirror = Mirror(source, destination).create()
    until_copied(source, destination, "orders")
    with Connection(destination) as connection:
        growth = {"Topics": [{"Name": "orders", "Count": 2, "Assignments": None}], "TimeoutMs": 30_000}
        [grown] = connection.ask("CreatePartitions", 3, growth)["Results"]
        deletion = {"Topics": [{"Name": "orders", "Partitions": [{"Offset": 5}]}], "TimeoutMs": 30_000}
        deleted = requests.only_partition(connection.ask("DeleteRecords", 2, deletion), "orders")
    written = tiering.append(destination, "orders", build_batch([b"local"]))
    assert [one["ErrorCode"] for one in (written, grown, deleted)] == [POLICY_VIOLATION] * 3
    # The response to DeleteRecords has no error message.
    assert "mirror old" in written["ErrorMessage"] and "mirror old" in grown["ErrorMessage"]
    mirror.run("--delete", code=mirroring.ERROR)
    assert bounds(destination, "orders") == (0, 10)


def test_refuses_a_config_when_it_follows_the_source(pair):
    source, destination = pair()
    filled(source, "orders")
    mirror = Mirror(source, destination).create({"topic.properties.exclude": "segment.ms"})
    until_copied(source, destination, "orders")
    changes = [requests.alter_configs(view.TOPIC_CONFIGS, "orders", {"retention.ms": value}) for value in ("1", None)]
    changes.append(("AlterConfigs", 2, {"Resources": [{"ResourceType": view.TOPIC_CONFIGS, "ResourceName": "orders"}]}))
    with Connection(destination) as connection:
        assert [connection.ask(*one)["Responses"][0]["ErrorCode"] for one in changes] == [tiering.INVALID_CONFIG] * 3
    tiering.configure(destination, "orders", {"segment.ms": "7200000"})
    mirror.run("--stop")
    tiering.configure(destination, "orders", {"retention.ms": "-1"})


def test_copies_only_other_topics_when_one_is_paused(pair):
    source, destination = pair()
    filled(source, "orders")
    mirror = Mirror(source, destination).create()
    until_copied(source, destination, "orders")
    mirror.run("--pause", "--topics", "orders")
    mirror.until_partition("orders", state="PAUSED")
    tiering.fill(source, "orders", 5)
    until_copied(source, destination, filled(source, "witness"))
    assert write(destination, "orders")[0] == POLICY_VIOLATION
    assert bounds(destination, "orders") == (0, 10)
    mirror.run("--resume")
    until_copied(source, destination, "orders")


def test_goes_on_when_either_cluster_restarts(pair):
    source, destination = pair()
    filled(source, "orders")
    Mirror(source, destination).create()
    until_copied(source, destination, "orders")
    for broker, stop in (
        (destination, destination.kill),
        (source, source.terminate),
        (destination, destination.terminate),
    ):
        stop()
        broker.start()
        end = tiering.fill(source, "orders", 5)
        commit(source, "readers", "orders", end)
        copy = until_copied(source, destination, "orders")
        until_committed(destination, "readers", "orders", end)
        assert write(destination, "orders")[0] == POLICY_VIOLATION
    assert copy[0].leader_epoch < copy[-1].leader_epoch
    tiering.check(destination, "orders", 0, 25)


def test_copies_offsets_unless_a_client_has_committed_here(pair):
    source, destination = pair()
    filled(source, "orders")
    for group in ("excluded", "local", "readers"):
        commit(source, group, "orders", 4, "first")
    mirror = Mirror(source, destination).create({"groups.exclude": "ex.*"})
    for group in ("local", "readers"):
        until_committed(destination, group, "orders", 4, "first")
    commit(destination, "local", "orders", 5, "mine")
    # The stored offsets must record which of them were mirrored.
    assert destination.terminate() == 0
    destination.start()

    commit(source, "local", "orders", 9)
    for offset in (8, 2):
        commit(source, "readers", "orders", offset, "später")
        until_committed(destination, "readers", "orders", offset, "später")
    mirror.until_group("readers", "READY")
    mirror.until_group("local", "LOCAL")
    assert committed(destination, "local", "orders") == (5, "mine")
    assert committed(destination, "excluded", "orders") == (-1, "")


def test_registers_schemas_only_when_the_mirror_has_stopped(pair):
    source, destination = pair(registry.address(), registry.address())
    old, new = registry.Api(source), registry.Api(destination)
    first = old.register("first", registry.record("First"))
    # A running registry has created its own topic.
    assert new.get("/subjects") == []
    mirror = Mirror(source, destination).create()
    second = old.register("second", registry.record("Second"))
    until("the copied subjects", lambda: new.get("/subjects") == ["first", "second"])
    assert (new.name_of(first), new.name_of(second)) == ("First", "Second")
    assert new.register("first", registry.record("First")) == first
    assert new.answered("POST", "/subjects/third/versions", registry.record("Third")).error == (422, 42205)

    mirror.run("--stop", "--drain")
    assert new.register("third", registry.record("Third")) > second


def test_reads_from_the_store_when_the_copy_is_tiered(pair, tmp_path):
    source, destination = pair(tiering.properties(tmp_path / "old"), tiering.properties(tmp_path / "new"))
    history = tiering.History(source, tiering.create(source, "orders")).mix()
    small = {"remote.storage.enable": "true", "topic.properties.exclude": "internal.segment.bytes"}
    mirror = Mirror(source, destination).create(small)
    until_copied(source, destination, "orders")
    tiering.configure(
        destination, "orders", {key: tiering.TIERED[key] for key in ("internal.segment.bytes", "local.retention.bytes")}
    )
    tiering.until_remote(destination, "orders", history.fill(5) - 5)
    until_copied(source, destination, "orders")

    mirror.run("--stop", "--drain")
    history.leader = destination
    history.mix().check()


@pytest.mark.long
def test_copies_one_batch_when_the_throttle_allows_no_more(pair):
    source, destination = pair()
    for topic in ("slow", "quick"):
        filled(source, topic, 500)
    # At one byte per second, a single batch uses up the throttle for longer than any test runs.
    slow = Mirror(source, destination, "slow").create(
        {"topics.include": "slow", "mirror.replication.throttled.rate": "1"}
    )
    tiering.until_offset(destination, "slow", tiering.LATEST, tiering.BATCH_RECORDS)
    Mirror(source, destination, "quick").create({"topics.include": "quick"})
    until_copied(source, destination, "quick")
    assert sum(file.stat().st_size for file in destination.segments("slow")) == tiering.BATCH_BYTES

    slow.configure("--alter", {"topics.include": "slow"})
    until_copied(source, destination, "slow")


@pytest.mark.long
def test_stays_below_the_rate_when_it_is_throttled(pair):
    source, destination = pair()
    filled(source, "orders", 50, partitions=4)
    rate, began = 10 * tiering.BATCH_BYTES, time.monotonic()
    Mirror(source, destination).create({"mirror.replication.throttled.rate": str(rate)})

    def is_copied() -> bool:
        size = sum(file.stat().st_size for index in range(4) for file in destination.segments("orders", index))
        # One second's worth of bytes arrives at once. A slow machine can only stay further below the limit.
        assert size <= rate * (time.monotonic() - began + 1)
        return size == 4 * rate

    until("all batches", is_copied)


def test_repeats_nothing_when_a_share_group_reads_the_copy(pair):
    source, destination = pair()
    filled(source, "orders", 5)
    Mirror(source, destination).create()

    def join(member: str):
        until_copied(source, destination, "orders")
        client = Client(destination)
        client.topic_names[client.ask(*requests.metadata(12, "orders"))["Topics"][0]["TopicId"]] = "orders"
        return ShareGroup(client, "workers", {"share.auto.offset.reset": "earliest"}).consumer("orders", member)

    session = join("a")
    for first in (0, 5):
        assert session.take(5) == delivered(first, first + 4)
        assert session.acknowledge(ack(first, first + 4, ACCEPT)) == 0
        # The next batch has another epoch, although the leader of the mirrored partition has not changed.
        assert source.terminate() == 0
        tiering.fill(source.start(), "orders", 5)
    assert destination.terminate() == 0
    destination.start()
    assert join("b").take(5) == delivered(10, 14)


@pytest.mark.long
def test_waits_for_a_resume_when_the_copy_is_restored_from_its_bucket(pair, tmp_path):
    source, destination = pair(destination=tiering.properties(tmp_path / "store") | restores.BACKUPS)
    history = tiering.History(source, filled(source, "orders", 0))
    mirror = Mirror(source, destination).create(
        {"remote.storage.enable": "true", "topic.properties.exclude": "internal.segment.bytes"}
    )
    until_copied(source, destination, "orders")
    tiering.configure(
        destination, "orders", {key: tiering.TIERED[key] for key in ("internal.segment.bytes", "local.retention.bytes")}
    )
    # The records in the bucket end within this transaction, which the restore must not abort.
    history.write(7)
    for _ in range(6):
        history.fill(5)
        until_copied(source, destination, "orders")
    history.end(7, commit=True)
    commit(source, "readers", "orders", 5)
    tiering.until_remote(destination, "orders", 30)
    until_committed(destination, "readers", "orders", 5)
    restores.lose(destination)

    commit(source, "readers", "orders", end := history.fill(5))
    restores.restore(destination, "--offsets", "newest")
    filled(source, "late")
    destination.start()
    assert mirror.until_partition("orders", state="PAUSED", source_offset=end)["offset"] < end
    assert [row["topic"] for row in mirror.describe()["partitions"]] == ["orders"]
    mirror.run("--resume")
    for topic in ("orders", "late"):
        until_copied(source, destination, topic)
    until_committed(destination, "readers", "orders", end)
    mirror.run("--stop", "--drain")
    history.leader = destination
    history.check()


@pytest.mark.long
def test_shows_the_time_left_when_the_drain_takes_long(pair):
    source, destination = pair()
    filled(source, "orders", 2000)
    mirror = Mirror(source, destination).create({"mirror.replication.throttled.rate": str(tiering.BATCH_BYTES)})
    output = mirror.run("--stop", "--drain", "--timeout", "12", code=mirroring.ERROR)
    assert re.search(r"\d+ records to copy, about \d+ minutes left", output), output
