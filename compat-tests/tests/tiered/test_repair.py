"""Leaders that are behind the bucket, and catalogs that differ from it."""

import shutil

import pytest

from harness import tiering
from harness.checks import metrics
from harness.disks import bit_rot
from harness.ports import free_port
from harness.tiering import EARLIEST, LAST_TIERED, LATEST, METADATA_TOPIC
from harness.waiting import until
from harness.wire.markers import UNVERIFIED
from harness.wire.raw import build_batch

pytestmark = pytest.mark.only("ottla", reason="Kafka repairs nothing from the bucket")

NOT_LEADER_OR_FOLLOWER, KAFKA_STORAGE_ERROR = 6, 56
SCRUBS = {"ottla.remote.scrub.interval.ms": "300"}


@pytest.fixture
def start(new_broker, store):
    """Starts a tiered broker with metrics, and with further settings."""
    usual = tiering.properties(store) | UNVERIFIED | {"ottla.http.address": f"127.0.0.1:{free_port()}"}
    return lambda more=None: new_broker(usual | (more or {})).start()


def lose(broker, *topics: str) -> None:
    """Kills the broker, and removes the logs of these topics."""
    broker.kill()
    for topic in topics:
        logs = list(broker.data.glob(f"{topic}-*"))
        assert logs
        for log in logs:
            shutil.rmtree(log)


def until_metric(broker, name: str, expected: int) -> None:
    until(f"{name} to be {expected}", lambda: metrics.of(broker)[metrics.sample(f"ottla_remote_{name}")] == expected)


def check_continues(leader, topic: str, start: int, end: int) -> None:
    """Checks the first log end offset that the leader reports. Then checks old and new records from remote storage."""
    tiering.until_served(leader, topic)
    assert tiering.offset(leader, topic, LATEST) == end
    tiering.fill(leader, topic, 15)
    tiering.until_remote(leader, topic, end + 10)
    tiering.fetch_batches(leader, topic, start, end)
    tiering.check(leader, topic, start, end + 15)


def object_of(store, topic: str, base: int, suffix: str):
    [found] = (file for file in tiering.objects(store, topic) if (int(file.name[:20]), file.suffix) == (base, suffix))
    return found


# ---- leaders that are behind


@pytest.mark.long
def test_continues_after_bucket_when_disk_is_new(new_cluster, store):
    cluster = new_cluster("1+1", overrides=tiering.properties(store)).start()
    [broker] = cluster.brokers
    topic = tiering.offloaded(broker, "orders", replicas=[[broker.number]])
    broker.kill()
    shutil.rmtree(broker.data)
    check_continues(broker.start(), topic, 0, 30)
    assert bit_rot.lines(broker, "WARN", "orders-0 was behind the bucket")


@pytest.mark.parametrize("stop", ["terminate", pytest.param("kill", marks=pytest.mark.long)])
def test_continues_after_bucket_when_whole_node_is_old(start, tmp_path, stop):
    """The old metadata hands out the leader epoch of the newest segments again."""
    broker = start()
    topic = tiering.offloaded(broker, "orders")
    getattr(broker, stop)()
    old = shutil.copytree(broker.data, tmp_path / "old")
    tiering.fill(broker.start(), topic, 30)
    tiering.until_remote(broker, topic, 60)
    used = tiering.list_offset(broker, topic, LATEST)["LeaderEpoch"]
    broker.kill()
    shutil.rmtree(broker.data)
    old.rename(broker.data)
    check_continues(broker.start(), topic, 0, 60)
    assert tiering.list_offset(broker, topic, LATEST)["LeaderEpoch"] > used
    broker.terminate()
    tiering.until_served(broker.start(), topic)
    tiering.check(broker, topic, 0, 75)


@pytest.mark.long
def test_continues_after_bucket_when_election_is_unclean(new_cluster, store):
    cluster = new_cluster("1+3", overrides=tiering.properties(store, 3) | {"min.insync.replicas": "1"}).start()
    first, second, _ = cluster.brokers
    unclean = {"unclean.leader.election.enable": "true"}
    topic = tiering.offloaded(first, "orders", unclean, replicas=[[first.number, second.number]])
    second.terminate()
    tiering.fill(first, topic, 30)
    tiering.until_remote(first, topic, 60)
    first.terminate()
    check_continues(second.start(), topic, 0, 60)
    first.start()
    until("the old leader to follow", lambda: tiering.fetch(first, topic, 70)["Records"])
    assert tiering.fetch_batches(first, topic, 0, 75) == tiering.fetch_batches(second, topic, 0, 75)


def test_keeps_outcomes_when_markers_were_not_copied(start):
    broker = start()
    history = tiering.History(broker, tiering.create(broker, "orders"))
    history.write(1)
    history.write(2)
    tiering.fill(broker, "orders", 5)
    history.end(1, commit=False)
    history.end(2, commit=True)
    tiering.until_remote(broker, "orders", 10)
    lose(broker, "orders")
    tiering.until_served(broker.start(), "orders")
    assert history.fill(5) == 16
    history.check()
    until_metric(broker, "resumed_partitions_total", 1)


def test_serves_lost_first_segment_when_log_is_ahead(start):
    """The aborted transaction begins in the lost segment, and has its marker in the local log."""
    broker = start()
    history = tiering.History(broker, tiering.create(broker, "orders", {"local.retention.bytes": "-2"}))
    history.fill(5)
    history.write(1)
    history.fill(5)
    history.end(1, commit=False)
    tiering.until_offset(broker, "orders", LAST_TIERED, 9)
    broker.terminate()
    (broker.data / "orders-0" / f"{0:020}.log").unlink()
    for _ in range(2):
        tiering.until_served(broker.start(), "orders")
        assert tiering.offset(broker, "orders", EARLIEST) == 0
        history.check()
        broker.kill()


@pytest.mark.long
@pytest.mark.parametrize("local_bytes", ["-2", "1"], ids=["local", "offloaded"])
def test_needs_consent_when_a_lost_segment_was_not_uploaded(start, local_bytes):
    """The marker of an aborted transaction is lost. Its producer commits another transaction in the remaining log."""
    broker = start()
    history = tiering.History(broker, tiering.create(broker, "orders", {"local.retention.bytes": local_bytes}))
    history.fill(5)
    history.write(1)
    history.fill(5)
    history.end(1, commit=False)
    tiering.until_offset(broker, "orders", LAST_TIERED, 9)
    tiering.until_remote(broker, "orders", 10 if local_bytes == "1" else 0)
    keep_local = {"local.retention.bytes": "-2", "local.retention.ms": "-2"}
    tiering.configure(broker, "orders", keep_local | {"remote.log.copy.disable": "true"})
    history.fill(15)
    history.write(1)
    history.end(1, commit=True)
    broker.terminate()
    files = {int(file.stem): file for file in (broker.data / "orders-0").glob("*.log")}
    for base in files.keys() & {0, 10}:
        files.pop(base).unlink()
    history.written = [at for at in history.written if not 10 <= at < min(files)]
    broker.start()
    until("the refusal", lambda: bit_rot.lines(broker, "WARN", "orders-0 serves no client", "were not uploaded"))
    assert tiering.offset(broker, "orders", LATEST) is None
    assert {int(file.stem) for file in broker.segments("orders")} == files.keys()
    tiering.configure(broker, "orders", {"unclean.leader.election.enable": "true"})
    tiering.until_served(broker, "orders")
    broker.kill()
    for _ in range(2):
        tiering.until_served(broker.start(), "orders")
        assert tiering.offset(broker, "orders", EARLIEST) == 0
        history.check()
        broker.kill()
    tiering.configure(broker.start(), "orders", {"remote.log.copy.disable": "false", "local.retention.bytes": "1"})
    tiering.until_remote(broker, "orders", max(files))
    history.check()


@pytest.mark.long
@pytest.mark.parametrize("lost", [["orders"], ["orders", METADATA_TOPIC]], ids=["log", "both"])
@pytest.mark.parametrize("below", [20, 30])
def test_keeps_records_deleted_when_log_is_lost(start, store, lost, below):
    broker = start({"ottla.remote.delete.grace.ms": "3600000"})
    topic = tiering.offloaded(broker, "orders")
    tiering.delete_records(broker, topic, below)
    until("the markers", lambda: len(list(store.glob("orders-*/0/*.deleted"))) == below // 10)
    lose(broker, *lost)
    check_continues(broker.start(), topic, below, 30)


@pytest.mark.long
def test_serves_nothing_when_log_is_lost_and_store_is_down(start, store):
    broker = start()
    topic = tiering.offloaded(broker, "orders")
    lose(broker, topic)
    with tiering.outage(store):
        broker.start()
        until("a warning", lambda: bit_rot.lines(broker, "WARN", "orders-0 serves no client"))
        until_metric(broker, "pending_leaders", 1)
        assert tiering.append(broker, topic, build_batch([b"early"]))["ErrorCode"] == NOT_LEADER_OR_FOLLOWER
        assert tiering.fetch(broker, topic, 20)["ErrorCode"] == NOT_LEADER_OR_FOLLOWER
    check_continues(broker, topic, 0, 30)
    until_metric(broker, "pending_leaders", 0)


@pytest.mark.long
@pytest.mark.parametrize("suffix", [".rsm-manifest", ".indexes"])
def test_serves_nothing_when_last_segment_is_corrupt(start, store, suffix):
    broker = start()
    topic = tiering.offloaded(broker, "orders")
    lose(broker, topic, METADATA_TOPIC)
    corrupted = object_of(store, topic, 20, suffix)
    intact = corrupted.read_bytes()
    corrupted.write_bytes(bytes(len(intact)))
    broker.start()
    until("a warning", lambda: bit_rot.lines(broker, "WARN", "orders-0 serves no client", corrupted.stem))
    assert tiering.offset(broker, topic, LATEST) is None
    corrupted.write_bytes(intact)
    check_continues(broker, topic, 0, 30)


@pytest.mark.long
def test_keeps_records_deleted_when_log_starts_within_a_lost_segment(start, store):
    broker = start()
    topic = tiering.offloaded(broker, "orders")
    tiering.delete_records(broker, topic, 15)
    until("the stored log start", lambda: tiering.matching(store, "orders-*/0/*.log-start"))
    tiering.until_segments(store, topic, [10, 20])
    lose(broker, topic)
    tiering.until_served(broker.start(), topic)
    assert tiering.offset(broker, topic, EARLIEST) == 15
    check_continues(broker, topic, 15, 30)
    tiering.delete_records(broker, topic, 20)
    until("its deletion", lambda: not tiering.matching(store, "orders-*/0/*.log-start"))


@pytest.mark.long
def test_recognizes_retry_of_an_uploaded_batch_when_log_is_lost(start):
    """The producer has five requests in flight. Only the first one has reached the bucket."""
    broker = start()
    topic = tiering.create(broker, "orders", {"remote.log.copy.disable": "true", "local.retention.bytes": "-2"})
    send = lambda at, values: tiering.append(broker, topic, build_batch(values, producer_id=7, epoch=0, sequence=at))
    batches = {at: [tiering.value(one) for one in range(at, at + 5)] for at in (0, 5)}
    batches |= {at: [tiering.value(at)] for at in range(10, 14)}
    assert [send(*batch)["BaseOffset"] for batch in batches.items()] == list(batches)
    tiering.configure(broker, topic, {"remote.log.copy.disable": "false", "local.retention.bytes": "1"})
    tiering.until_remote(broker, topic, 10)
    lose(broker, topic)
    tiering.until_served(broker.start(), topic)
    del batches[0]
    assert [send(*batch)["BaseOffset"] for batch in batches.items()] == list(batches)
    tiering.check(broker, topic, 0, 14)


@pytest.mark.long
def test_serves_a_lost_middle_segment_when_the_earlier_files_are_removed_too(start):
    """This is the manual's alternative to a salvage."""
    broker = start()
    topic = tiering.create(broker, "orders", {"local.retention.bytes": "-2"})
    tiering.fill(broker, topic, 35)
    tiering.until_offset(broker, topic, LAST_TIERED, 29)
    broker.terminate()
    first, second, *_ = broker.segments(topic)
    second.unlink()
    broker.start()
    until("the closed log", lambda: "orders-0 has lost records" in broker.log)
    broker.terminate()
    first.unlink()
    tiering.until_served(broker.start(), topic)
    tiering.check(broker, topic, 0, 35)


# ---- the scrub


def test_rebuilds_catalog_when_it_is_lost(start, store):
    broker = start()
    topic = tiering.offloaded(broker, "orders")
    tiering.delete_records(broker, topic, 5)
    lose(broker, METADATA_TOPIC)
    until_metric(broker.start(), "repaired_segments_total", 3)
    tiering.check(broker, topic, 5, 35)
    tiering.delete_records(broker, topic, 20)
    tiering.until_segments(store, topic, [20])


@pytest.mark.long
def test_reports_gap_when_catalog_and_manifest_are_lost(start, store, tmp_path):
    broker = start()
    topic = tiering.offloaded(broker, "orders")
    lose(broker, METADATA_TOPIC)
    manifest = object_of(store, topic, 10, ".rsm-manifest")
    saved = manifest.rename(tmp_path / "saved")
    until_metric(broker.start(), "missing_segments", 1)
    tiering.let_tasks_run(broker, topic)
    assert len(bit_rot.lines(broker, "ERROR", "orders-0", "delete the records before offset 20")) == 1
    assert tiering.offset(broker, topic, EARLIEST) == 0
    saved.rename(manifest)
    until_metric(broker, "missing_segments", 0)
    tiering.check(broker, topic, 0, 35)


@pytest.mark.long
def test_copies_again_or_alerts_when_objects_vanish(start, store):
    broker = start(SCRUBS)
    topic = tiering.offloaded(broker, "orders")
    tiering.configure(broker, topic, {"local.retention.bytes": "-1"})
    tiering.fill(broker, topic, 20)
    tiering.until_offset(broker, topic, LAST_TIERED, 49)
    for base in (10, 30):
        object_of(store, topic, base, ".log").unlink()
    until_metric(broker, "missing_segments", 1)
    assert bit_rot.lines(broker, "ERROR", "lacks the offsets 10 to 19 of orders-0")
    tiering.until_segments(store, topic, [0, 20, 30, 40])
    tiering.configure(broker, topic, {"local.retention.bytes": "1"})
    tiering.until_remote(broker, topic, 50)
    assert tiering.offset(broker, topic, EARLIEST) == 0
    tiering.delete_records(broker, topic, 20)
    until_metric(broker, "missing_segments", 0)
    tiering.check(broker, topic, 20, 55)


@pytest.mark.long
def test_deletes_objects_when_no_log_uses_them(start, store):
    broker = start(SCRUBS | {"ottla.remote.request.timeout.ms": "2000"})
    topic = tiering.create(broker, "orders", {"local.retention.bytes": "-1"})
    tiering.fill(broker, topic, 25)
    tiering.until_offset(broker, topic, LAST_TIERED, 19)
    lose(broker, METADATA_TOPIC)
    object_of(store, topic, 10, ".rsm-manifest").unlink()
    forgotten = set(tiering.objects(store, topic))
    broker.start()
    # A restore test may read the complete remote segment at offset 0, so it is kept as long as its records.
    whole = {file for file in forgotten if int(file.name[:20]) == 0}
    until("the partial copy to go", lambda: forgotten & set(tiering.objects(store, topic)) == whole)
    until("the check of the whole copy", lambda: "interrupted upload of offsets 0 to 9" in broker.log)
    assert tiering.segments(store, topic) == [0, 0, 10]
    tiering.configure(broker, topic, {"local.retention.bytes": "1"})
    tiering.until_remote(broker, topic, 20)
    tiering.check(broker, topic, 0, 25)
    tiering.delete_records(broker, topic, 10)
    tiering.until_segments(store, topic, [10])


@pytest.mark.long
def test_copies_again_when_the_copy_takes_several_timeouts(start, store):
    """The quota makes the second upload wait for about ten seconds."""
    quota = {"remote.log.manager.copy.max.bytes.per.second": "1"}
    broker = start(SCRUBS | quota | {"ottla.remote.request.timeout.ms": "1500"})
    topic = tiering.create(broker, "orders", {"local.retention.bytes": "-1"})
    tiering.fill(broker, topic, 15)
    tiering.until_offset(broker, topic, LAST_TIERED, 9)
    object_of(store, topic, 0, ".log").unlink()
    until_metric(broker, "repaired_segments_total", 1)
    assert "deleted during its upload" not in broker.log


def test_repairs_corrupt_local_batches_from_the_bucket(start, store):
    """The only replica has all segments on its disk. The bucket has the closed ones, but not the active one."""
    broker = start(bit_rot.NO_SCRUB)
    topic = tiering.create(broker, "rotten", {"local.retention.bytes": None})
    tiering.fill(broker, topic, 35)
    tiering.until_offset(broker, topic, LAST_TIERED, 29)
    assert broker.terminate() == 0
    segments = broker.segments(topic)
    originals = [path.read_bytes() for path in segments]
    bit_rot.spots(segments[0])[1].flip("value")
    bit_rot.spots(segments[2])[0].flip("length")
    tiering.until_served(broker.start(), topic)
    with tiering.outage(store):
        until("the failed read", lambda: tiering.fetch(broker, topic, 5)["ErrorCode"] == KAFKA_STORAGE_ERROR)
        until("a failed repair", lambda: "has no healthy copy of offsets 5 to 9" in broker.log)
    until("the first repair", lambda: "repaired offsets 5 to 9" in broker.log)
    until("the second repair", lambda: tiering.fetch(broker, topic, 20)["ErrorCode"] == 0)
    tiering.check(broker, topic, 0, 35)
    assert [path.read_bytes() for path in segments] == originals
