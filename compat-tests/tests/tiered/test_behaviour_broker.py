"""A broker with tiered storage: restarts, quotas, metrics, and the records of its metadata topic."""

import shutil
import subprocess
from contextlib import suppress

import pytest

from harness import settings, tiering
from harness.checks.commands import MAIN
from harness.checks.metrics import Monitored, sample
from harness.nodes.restarts import SESSIONS
from harness.nodes.view import BROKER_CONFIGS, configure
from harness.tiering import BATCH_BYTES, EARLIEST, EARLIEST_LOCAL, LAST_TIERED, SEGMENT_BYTES
from harness.waiting import until
from harness.wire import requests
from harness.wire.connection import Connection
from harness.wire.markers import UNVERIFIED
from harness.wire.raw import build_batch


def restart(broker, stop: str, *topics: str) -> None:
    """Stops the broker with its method `terminate` or `kill`. Waits until it serves the topics again."""
    getattr(broker, stop)()
    broker.start()
    for topic in topics:
        tiering.until_served(broker, topic)


def epoch_end(broker, topic: str, epoch: int) -> tuple[int, int]:
    """Returns the leader epoch and the end offset from OffsetForLeaderEpoch."""
    topics = [{"Topic": topic, "Partitions": [{"Partition": 0, "LeaderEpoch": epoch}]}]
    with Connection(broker) as connection:
        [found] = connection.ask("OffsetForLeaderEpoch", 4, {"Topics": topics})["Topics"][0]["Partitions"]
    assert found["ErrorCode"] == 0, found
    return found["LeaderEpoch"], found["EndOffset"]


# ---- restarts


@pytest.mark.parametrize("stop", ["kill", pytest.param("terminate", marks=pytest.mark.long)])
def test_keeps_remote_state_when_broker_restarts(new_broker, store, stop):
    checkpoints = {"log.flush.start.offset.checkpoint.interval.ms": "100"} if settings.TARGET == "kafka" else {}
    broker = new_broker(tiering.properties(store) | UNVERIFIED | SESSIONS | checkpoints).start()
    history = tiering.History(broker, tiering.create(broker, "transactions")).mix()
    idempotent, once = tiering.create(broker, "idempotent"), build_batch([b"once"], producer_id=7, epoch=0, sequence=0)
    tiering.append(broker, idempotent, once)
    tiering.fill(broker, idempotent, 15)
    tiering.until_remote(broker, idempotent, 1)
    cut = tiering.offloaded(broker, "cut")
    tiering.delete_records(broker, cut, 13)
    if checkpoints:
        # Kafka stores a new log start offset some time after its response.
        until("the checkpoint", lambda: "cut 0 13" in (broker.data / "log-start-offset-checkpoint").read_text())

    restart(broker, stop, history.topic, cut, idempotent)
    history.check()
    tiering.fetch_records(broker, cut, 13)
    tiering.check(broker, cut, 13, 35)
    again = tiering.append(broker, idempotent, once)
    assert (again["ErrorCode"], again["BaseOffset"]) == (0, 0)
    history.mix().check()
    copied = tiering.segments(store, history.topic)
    assert len(copied) == len(set(copied)), "a segment was copied twice"


@pytest.mark.long
def test_knows_leader_epochs_of_remote_records(new_broker, store):
    broker = new_broker(tiering.properties(store)).start()
    topic, first_time = tiering.create(broker, "epochs"), tiering.minutes_ago(1)
    tiering.fill(broker, topic, 15, timestamp=first_time)
    restart(broker, "terminate", topic)
    tiering.fill(broker, topic, 30, timestamp=first_time + 1)
    tiering.until_remote(broker, topic, 30)
    restart(broker, "terminate", topic)

    epochs = {batch.base_offset: batch.leader_epoch for batch in tiering.fetch_batches(broker, topic, 0, 45)}
    second = epochs[15]
    assert epochs[10] == 0 < second
    assert [epoch_end(broker, topic, epoch) for epoch in (0, second)] == [(0, 15), (second, 45)]
    until("the last copied offset", lambda: tiering.offset(broker, topic, LAST_TIERED) >= 29)
    asked = (EARLIEST, first_time, first_time + 1, EARLIEST_LOCAL, LAST_TIERED)
    found = [tiering.list_offset(broker, topic, timestamp) for timestamp in asked]
    assert [one["LeaderEpoch"] for one in found] == [0, 0, second, second, second]
    # A consumer that has read beyond the end of a remote epoch learns where that epoch ends.
    request = requests.fetch(12, topic, 20)
    request.body["Topics"][0]["Partitions"][0]["LastFetchedEpoch"] = 0
    with Connection(broker) as connection:
        diverging = requests.only_partition(connection.ask(*request), topic)["DivergingEpoch"]
    assert diverging == {"Epoch": 0, "EndOffset": 15}


# ---- quotas

#: A few hundred bytes use up a quota of one byte per second for minutes.
LONG_WINDOWS = {
    f"remote.log.manager.{kind}.quota.window.{key}": value
    for kind in ("copy", "fetch")
    for key, value in {"num": "3", "size.seconds": "100"}.items()
}


def set_quota(broker, kind: str, bytes_per_second: int) -> None:
    """Sets the quota for `copy` or `fetch`, and waits until the broker uses it."""
    configure(broker, BROKER_CONFIGS, "1", {f"remote.log.manager.{kind}.max.bytes.per.second": str(bytes_per_second)})
    # The broker applies changes in their order.
    tiering.create(broker, f"after-{kind}-{bytes_per_second}")


@pytest.mark.long
def test_pauses_copies_when_quota_is_used_up(new_broker, store):
    broker = new_broker(tiering.properties(store) | LONG_WINDOWS).start()
    witness = tiering.offloaded(broker, "witness")
    set_quota(broker, "copy", 1)
    topic = tiering.create(broker, "slow")
    tiering.fill(broker, topic, 55)
    for start in (10, 20, 30):
        tiering.delete_records(broker, witness, start)
        tiering.until_segments(store, witness, list(range(start, 30, 10)))
    assert tiering.segments(store, topic) in ([], [0])
    assert tiering.offset(broker, topic, EARLIEST_LOCAL) <= 10
    set_quota(broker, "copy", 1 << 30)
    tiering.until_remote(broker, topic, 50)
    tiering.check(broker, topic, 0, 55)


@pytest.mark.long
def test_serves_only_local_records_when_quota_is_used_up(new_broker, store):
    broker = new_broker(tiering.properties(store) | LONG_WINDOWS).start()
    topic = tiering.offloaded(broker, "slow")
    set_quota(broker, "fetch", 1)
    found = [tiering.fetch(broker, topic, start, limit=BATCH_BYTES, MaxWaitMs=100) for start in [0, 10, 20] * 4]
    assert {one["ErrorCode"] for one in found} == {0}
    assert sum(len(one["Records"] or b"") for one in found) <= 2 * BATCH_BYTES
    assert len(tiering.fetch(broker, topic, 30)["Records"]) == BATCH_BYTES
    set_quota(broker, "fetch", 1 << 30)
    tiering.check(broker, topic, 0, 35)


# ---- metrics and tools


@pytest.mark.long
def test_counts_remote_work_under_kafkas_names(new_broker, store, java):
    monitored = Monitored(new_broker(tiering.properties(store)), java)
    broker = monitored.broker
    topic = tiering.offloaded(broker, "counted")
    tiering.check(broker, topic, 0, 35)
    tiering.delete_records(broker, topic, 10)
    key = lambda name: sample(f"kafka_server_brokertopicmetrics_remote{name}", topic=topic)
    expected = {
        "copyrequests_total": 3,
        "copybytes_total": 3 * SEGMENT_BYTES,
        "copylagbytes": 0,
        "copylagsegments": 0,
        "deleterequests_total": 1,
        "deletelagbytes": 0,
        "deletelagsegments": 0,
        "logsizebytes": 2 * SEGMENT_BYTES,
        "logmetadatacount": 2,
    }
    seen = {}

    def wrong() -> dict[str, float | None]:
        return {name: seen.get(key(name)) for name, number in expected.items() if seen.get(key(name)) != number}

    with suppress(AssertionError):
        until("the counts", lambda: seen.update(monitored.samples()) or not wrong())
    assert wrong() == {}
    assert not any(seen.get(key(f"{kind}errors_total")) for kind in ("copy", "fetch", "delete"))
    assert seen[key("fetchrequests_total")] >= 1 and seen[key("fetchbytes_total")] >= 3 * SEGMENT_BYTES


@pytest.mark.long
def test_dump_log_decodes_metadata_topic(new_broker, store, tools, tmp_path):
    one_partition = {"rlmm.config.remote.log.metadata.topic.num.partitions": "1"}
    broker = new_broker(tiering.properties(store) | one_partition).start()
    topic = tiering.offloaded(broker, "dumped")
    tiering.delete_records(broker, topic, 10)
    tiering.until_offset(broker, tiering.METADATA_TOPIC, tiering.LATEST, 8)
    file = shutil.copy(broker.segments(tiering.METADATA_TOPIC)[0], tmp_path)
    arguments = ["--files", file, "--remote-log-metadata-decoder"]
    printed = tools.run(MAIN["kafka-dump-log"], *arguments).ok().out
    states = [f"{verb}_SEGMENT_{stage}" for verb in ("COPY", "DELETE") for stage in ("STARTED", "FINISHED")]
    assert [printed.count(f"state={state}") for state in states] == [3, 3, 1, 1], printed
    assert "startOffset=10, endOffset=19" in printed and f"segmentSizeInBytes={SEGMENT_BYTES}" in printed
    if settings.TARGET == "ottla":
        own = subprocess.run([settings.OTTLA_BIN, "kafka-dump-log", *arguments], capture_output=True, text=True)
        assert (own.returncode, own.stdout) == (0, printed), own.stderr
