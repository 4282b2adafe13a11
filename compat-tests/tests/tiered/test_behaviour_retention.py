"""Topic configs decide when a segment is uploaded, deleted from the disk, and deleted from remote storage."""

import pytest

from harness import tiering
from harness.nodes.view import TOPIC_CONFIGS
from harness.tiering import EARLIEST, EARLIEST_LOCAL, FIRST_PENDING, INVALID_CONFIG, LAST_TIERED, minutes_ago
from harness.waiting import until
from harness.wire import requests
from harness.wire.connection import Connection
from harness.wire.groups import Client

pytestmark = pytest.mark.xdist_group("tiered")

HOUR = "3600000"
#: Two of the three sealed segments of `aged` can be deleted, and this many bytes are still left.
TWO_GO = "1800"
KEEP_LOCAL = {"local.retention.bytes": None}


def aged(broker, topic: str, config: dict[str, str | None]) -> str:
    """Creates a topic whose segments 0 and 10 are two hours old. The segments 20 and 30 are new."""
    tiering.create(broker, topic, config)
    tiering.fill(broker, topic, 20, timestamp=minutes_ago(120))
    tiering.fill(broker, topic, 15)
    return topic


def places(broker, topic: str) -> list[tuple[int, int]]:
    """Returns offset and leader epoch of the log start, the local log start, the last uploaded offset, and the next
    one."""
    found = [tiering.list_offset(broker, topic, at) for at in (EARLIEST, EARLIEST_LOCAL, LAST_TIERED, FIRST_PENDING)]
    return [(one["Offset"], one["LeaderEpoch"]) for one in found]


# ---- validation

#: Configs of a tiered topic, and a substring of the error message.
REFUSED = [
    ("cleanup.policy=compact", "cleanup.policy=delete"),
    ("cleanup.policy=compact,delete", "cleanup.policy=delete"),
    ("local.retention.ms=-3", "Invalid value -3 for configuration local.retention.ms"),
    ("remote.copy.lag.ms=-2", "Invalid value -2 for configuration remote.copy.lag.ms"),
] + [
    (config.replace("UNIT", unit), words.replace("UNIT", unit))
    for unit in ("ms", "bytes")
    for config, words in [
        ("retention.UNIT=100 local.retention.UNIT=200", "Invalid value 200 for configuration local.retention.UNIT"),
        ("retention.UNIT=100 local.retention.UNIT=-1", "Invalid value -1 for configuration local.retention.UNIT"),
        ("local.retention.UNIT=9 remote.copy.lag.UNIT=10", "Invalid value 10 for configuration remote.copy.lag.UNIT"),
        ("remote.log.copy.disable=true local.retention.UNIT=5", "local.retention.UNIT"),
    ]
]


@pytest.mark.parametrize("text, words", REFUSED, ids=[text for text, _ in REFUSED])
def test_refuses_topic_when_configs_conflict(tiered, text, words):
    config = dict(pair.split("=") for pair in text.split())
    made = tiering.try_create(tiered, "refused", {"remote.storage.enable": "true"} | config)
    assert made["ErrorCode"] == INVALID_CONFIG and words in made["ErrorMessage"], made


def test_accepts_empty_policy_and_unused_local_limits(tiered, unique):
    unused = {"retention.ms": "100", "local.retention.ms": "200"}
    for config in (unused, {"remote.storage.enable": "true", "cleanup.policy": ""}):
        assert tiering.try_create(tiered, unique("accepted"), config)["ErrorCode"] == 0


def test_refuses_change_that_would_hide_remote_records(tiered, unique):
    topic = tiering.create(tiered, unique("changed"))
    for config, words in [
        ({"remote.storage.enable": "false"}, "remote.log.delete.on.disable=true"),
        ({"remote.storage.enable": None}, "remote.log.delete.on.disable=true"),
        ({"cleanup.policy": "compact"}, "cleanup.policy=delete"),
    ]:
        with Connection(tiered) as connection:
            [result] = connection.ask(*requests.alter_configs(TOPIC_CONFIGS, topic, config))["Responses"]
        assert result["ErrorCode"] == INVALID_CONFIG and words in result["ErrorMessage"], result


def test_refuses_tiered_topic_when_broker_has_no_store(broker, unique):
    made = tiering.try_create(broker, unique("refused"), {"remote.storage.enable": "true"})
    assert made["ErrorCode"] == INVALID_CONFIG, made


# ---- uploads and local retention


@pytest.mark.long
@pytest.mark.parametrize("limit", [{"local.retention.ms": HOUR}, {"local.retention.bytes": TWO_GO}], ids=str)
def test_deletes_local_segments_beyond_local_limit(tiered, shared_store, unique, limit):
    topic = aged(tiered, unique("local"), KEEP_LOCAL)
    # If it were set earlier, the limit could roll an old segment before it is full.
    tiering.configure(tiered, topic, limit)
    tiering.until_remote(tiered, topic, 20)
    tiering.let_tasks_run(tiered, topic)
    assert places(tiered, topic) == [(0, 0), (20, 0), (29, 0), (30, 0)]
    assert tiering.segments(shared_store, topic) == [0, 10, 20]
    tiering.check(tiered, topic, 0, 35)


def test_rolls_and_copies_old_active_segment(tiered, unique):
    topic = tiering.create(tiered, unique("idle"), KEEP_LOCAL | {"local.retention.ms": HOUR})
    tiering.fill(tiered, topic, 5, timestamp=minutes_ago(120))
    tiering.until_remote(tiered, topic, 5)
    assert places(tiered, topic) == [(0, 0), (5, 0), (4, 0), (-1, -1)]
    tiering.check(tiered, topic, 0, 5)


@pytest.mark.long
@pytest.mark.parametrize("lag", [{"remote.copy.lag.ms": HOUR}, {"remote.copy.lag.bytes": TWO_GO}], ids=str)
def test_copies_only_segments_beyond_copy_lag(tiered, shared_store, unique, lag):
    topic = aged(tiered, unique("lag"), KEEP_LOCAL | {"remote.copy.lag.ms": "-1"} | lag)
    tiering.until_offset(tiered, topic, LAST_TIERED, 19)
    tiering.let_tasks_run(tiered, topic)
    assert tiering.segments(shared_store, topic) == [0, 10]
    tiering.configure(tiered, topic, {"remote.copy.lag.ms": "0"})
    tiering.until_offset(tiered, topic, LAST_TIERED, 29)


@pytest.mark.long
def test_copies_old_segments_when_topic_becomes_tiered(tiered, unique):
    topic = aged(tiered, unique("late"), {"remote.storage.enable": None})
    tiering.configure(tiered, topic, {"remote.storage.enable": "true"})
    tiering.until_remote(tiered, topic, 30)
    tiering.check(tiered, topic, 0, 35)


@pytest.mark.long
def test_keeps_reading_when_copying_is_disabled(tiered, shared_store, unique):
    topic = tiering.offloaded(tiered, unique("paused"))
    tiering.configure(tiered, topic, KEEP_LOCAL | {"remote.log.copy.disable": "true"})
    tiering.let_tasks_run(tiered, topic)
    tiering.fill(tiered, topic, 20)
    tiering.let_tasks_run(tiered, topic)
    assert tiering.segments(shared_store, topic) == [0, 10, 20]
    tiering.check(tiered, topic, 0, 55)
    tiering.configure(tiered, topic, {"remote.log.copy.disable": "false", "local.retention.bytes": "1"})
    tiering.until_remote(tiered, topic, 50)
    tiering.check(tiered, topic, 0, 55)


# ---- deletion from remote storage


@pytest.mark.only("ottla", reason="Kafka moves the log start past the remote records")
def test_keeps_remote_records_when_only_local_ones_are_old(tiered, unique):
    topic = tiering.create(tiered, unique("paused"), {"retention.ms": HOUR})
    tiering.fill(tiered, topic, 30)
    tiering.fill(tiered, topic, 5, timestamp=minutes_ago(45))
    tiering.until_remote(tiered, topic, 30)
    tiering.configure(tiered, topic, KEEP_LOCAL | {"remote.log.copy.disable": "true"})
    tiering.configure(tiered, topic, {"retention.ms": str(30 * 60_000)})
    tiering.let_tasks_run(tiered, topic)
    tiering.check(tiered, topic, 0, 35)
    # Once the remote records have expired, the local ones follow.
    tiering.configure(tiered, topic, {"retention.ms": "1"})
    tiering.until_offset(tiered, topic, EARLIEST, 35)


@pytest.mark.parametrize(
    "limit", [{"retention.ms": HOUR}, pytest.param({"retention.bytes": TWO_GO}, marks=pytest.mark.long)], ids=str
)
def test_deletes_remote_segments_beyond_total_limit(tiered, shared_store, unique, limit):
    topic = aged(tiered, unique("total"), {})
    tiering.until_remote(tiered, topic, 30)
    tiering.configure(tiered, topic, limit)
    tiering.until_segments(shared_store, topic, [20])
    assert places(tiered, topic) == [(20, 0), (30, 0), (29, 0), (30, 0)]
    tiering.check(tiered, topic, 20, 35)


@pytest.mark.long
def test_empties_both_tiers_when_all_records_expire(tiered, shared_store, unique):
    topic = tiering.offloaded(tiered, unique("expired"))
    tiering.configure(tiered, topic, {"retention.ms": "1"})
    tiering.until_offset(tiered, topic, EARLIEST, 35)
    until("an empty store", lambda: not tiering.objects(shared_store, topic))
    assert tiering.offset(tiered, topic, EARLIEST_LOCAL) == 35


def test_deletes_records_inside_remote_segment(tiered, shared_store, unique):
    topic = tiering.offloaded(tiered, unique("cut"))
    tiering.delete_records(tiered, topic, 13)
    assert places(tiered, topic) == [(13, 0), (30, 0), (29, 0), (30, 0)]
    assert tiering.offset(tiered, topic, 0) == 13
    assert tiering.fetch(tiered, topic, 12)["ErrorCode"] == tiering.OFFSET_OUT_OF_RANGE
    assert tiering.fetch_records(tiered, topic, 13)["LogStartOffset"] == 13
    tiering.until_segments(shared_store, topic, [10, 20])
    tiering.check(tiered, topic, 13, 35)


@pytest.mark.long
def test_deletes_records_beyond_local_start(tiered, shared_store, unique):
    topic = tiering.offloaded(tiered, unique("cut"))
    tiering.delete_records(tiered, topic, 33)
    tiering.until_segments(shared_store, topic, [])
    start, local_start, _, pending = places(tiered, topic)
    assert start == local_start == pending == (33, 0)
    tiering.check(tiered, topic, 33, 35)


def test_deletes_objects_when_topic_is_deleted(tiered, shared_store, unique):
    topic = tiering.offloaded(tiered, unique("deleted"))
    Client(tiered).drop(topic)
    until("an empty store", lambda: not tiering.objects(shared_store, topic))
    tiering.create(tiered, topic)
    tiering.fill(tiered, topic, 15, size=101)
    tiering.until_remote(tiered, topic, 10)
    tiering.check(tiered, topic, 0, 15, size=101)


@pytest.mark.long
def test_deletes_objects_when_tiering_is_switched_off(tiered, shared_store, unique):
    topic = tiering.offloaded(tiered, unique("off"))
    tiering.configure(tiered, topic, {"remote.storage.enable": "false", "remote.log.delete.on.disable": "true"})
    until("an empty store", lambda: not tiering.objects(shared_store, topic))
    tiering.until_offset(tiered, topic, EARLIEST, 30)
    assert places(tiered, topic) == [(30, 0), (30, 0), (-1, -1), (-1, -1)]
    tiering.check(tiered, topic, 30, 35)

    tiering.configure(tiered, topic, {"remote.storage.enable": "true"})
    tiering.fill(tiered, topic, 20)
    tiering.until_remote(tiered, topic, 50)
    assert tiering.segments(shared_store, topic) == [30, 40]
    tiering.check(tiered, topic, 30, 55)
