"""The history checker detects each anomaly that is injected into the consumed records, the bucket, or the replicas'
files, and accepts the effects of retention and compaction. These tests need no broker."""

from dataclasses import replace

import pytest

from harness.campaign.observations import served
from harness.campaign.operations import value_of
from harness.checks.history import Acked, History, Served, Stored, anomalies
from harness.checks.replicas import stored
from harness.disks.client import Reading
from harness.disks.logs import Log, Record, disagreement, surviving
from harness.wire.raw import batches, build_batch

pytestmark = pytest.mark.only("ottla", reason="the test needs no broker, so one run is enough")

PLACE = ("topic", 0)
COUNT = 15
#: The records of producer 1, whose numbers are their offsets. Neighbors share a key.
ALL = [Record(offset, b"key %d" % (offset // 2), value_of((1, offset))) for offset in range(COUNT)]


def without(offset: int) -> list[Record]:
    return ALL[:offset] + ALL[offset + 1 :]


def encoded(records: list[Record]) -> bytes:
    return b"".join(one.offset.to_bytes(8) + build_batch([one.value], key=one.key, timestamp=1)[8:] for one in records)


def consumed(records: list[Record], start: int = 0, aborted: set[int] | None = None) -> Served:
    return served(Reading(start, COUNT, records, batches(encoded(records)), aborted))


def new_history(committed: bool | None = None, **more) -> History:
    acked = [Acked(1, PLACE, record.offset, record.offset, committed=committed) for record in ALL]
    return History(acked, sent={PLACE: {(1, record.offset): record.key for record in ALL}}, **more)


def kinds(history: History, records: list[Record], start: int = 0, aborted: set[int] | None = None) -> list[str]:
    history.served[PLACE] = consumed(records, start, aborted)
    return [anomaly.kind for anomaly in anomalies(history)]


@pytest.mark.parametrize(
    "records, expected",
    [
        (ALL, []),
        (without(4), ["lost"]),
        ([*ALL, ALL[0]._replace(offset=COUNT)], ["duplicated"]),
        ([*ALL[:-1], ALL[-1]._replace(offset=COUNT)], ["misplaced"]),
        ([*without(4), ALL[4]._replace(offset=COUNT)], ["reordered", "misplaced"]),
        ([*ALL, Record(COUNT, None, b"other")], ["phantom"]),
        ([*ALL, Record(COUNT, None, value_of((1, COUNT)))], ["phantom"]),
        ([*ALL[:-1], ALL[-1]._replace(key=b"other")], ["phantom"]),
        ([*ALL[:-1], ALL[-1]._replace(value=ALL[-1].value[:-1])], ["phantom", "lost"]),
    ],
)
def test_finds_anomaly_when_records_differ(records, expected):
    assert kinds(new_history(), records) == expected


def test_finds_anomaly_when_a_transaction_is_not_atomic():
    assert kinds(new_history(committed=True), ALL, aborted={3}) == ["hidden"]
    assert kinds(new_history(committed=False), ALL, aborted=set(range(1, COUNT))) == ["aborted"]
    assert kinds(new_history(), ALL, aborted={3}) == []


def test_finds_loss_when_cleaning_removes_too_much():
    assert kinds(new_history(compacted={PLACE}), without(4)) == []
    assert kinds(new_history(compacted={PLACE}), without(5)) == ["lost"]
    assert kinds(new_history(released={PLACE: 5}), ALL[5:], start=5) == []
    assert kinds(new_history(released={PLACE: 5}), ALL[6:], start=6) == ["lost"]
    assert kinds(new_history(released={PLACE: 5}), without(2)) == ["lost"]
    assert kinds(new_history(), ALL[1:], start=1) == ["lost"]


def test_finds_loss_only_when_a_disk_had_the_record():
    history = new_history()
    history.promise_only({(1, number) for number in range(5)})
    assert (kinds(history, ALL[:5]), kinds(history, ALL[:4])) == ([], ["lost"])


def test_finds_anomaly_when_a_committed_offset_differs():
    offsets = {("a", PLACE): 7, ("b", PLACE): 8}
    history = History(offsets=offsets, fetched_offsets=offsets | {("b", PLACE): 2})
    assert [str(one) for one in anomalies(history)] == ["offset in partition topic-0: group b committed 8, but has 2"]


def test_finds_anomaly_when_the_bucket_has_other_batches():
    first, second = stored(encoded(ALL[:2]))
    archive = lambda *archived, **more: History(archived={PLACE: set(archived)}, **more)
    assert kinds(archive(first, second), ALL) == []
    assert kinds(archive(first, second), ALL[1:], start=1) == ["lost"]
    assert kinds(archive(first, second, released={PLACE: 1}), ALL[1:], start=1) == []
    assert kinds(archive(first), [ALL[0]._replace(key=b"other")]) == ["lost"]
    assert "replaced" in kinds(archive(first, replace(first, digest="other")), ALL)
    assert kinds(archive(replace(first, valid=False)), ALL) == ["corrupt"]


def test_judges_librdkafkas_history_when_it_is_included():
    log = [Stored(0, 1, "digest", ((0, 0, 0), (1, 0, 1)))]
    acked = [Acked(0, 2, number, number) for number in range(3)]
    theirs = History(acked, read={"reader": [(2, 1, 0, 1)]}, ends=[(2, 2), (2, 1)], replicas={2: {1: log}})
    history = History()
    history.include(theirs, "numbers")
    found = {(anomaly.kind, anomaly.partition) for anomaly in anomalies(history)}
    assert found == {(kind, ("numbers", 2)) for kind in ("lost", "skipped", "back")}


@pytest.mark.parametrize(
    "other, compacted, agree",
    [
        (Log(0, COUNT, ALL), False, True),
        (Log(3, COUNT, ALL[3:]), False, True),
        (Log(0, COUNT, without(4)), True, True),
        (Log(0, COUNT, without(4)), False, False),
        (Log(0, COUNT, without(5)), True, False),
        (Log(0, COUNT + 1, ALL), False, False),
        (Log(0, COUNT, [*ALL[:-1], ALL[-1]._replace(leader_epoch=1)]), False, False),
    ],
)
def test_finds_disagreement_when_replicas_differ(other, compacted, agree):
    assert (disagreement({1: Log(0, COUNT, ALL), 2: other}, compacted) is None) == agree


def test_counts_no_record_when_it_is_behind_a_gap(tmp_path):
    segments = [tmp_path / f"{base:020}.log" for base in range(3)]
    for base, segment in enumerate(segments):
        segment.write_bytes(base.to_bytes(8) + build_batch([b"value"])[8:])
    assert len(surviving(segments)) == 3
    segments[1].write_bytes(b"")
    assert len(surviving(segments)) == 1
