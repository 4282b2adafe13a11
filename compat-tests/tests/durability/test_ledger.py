"""The judges of the campaigns find each planted anomaly, and accept what retention and compaction do."""

import pytest

from harness.disks.client import Reading
from harness.disks.ledger import RETAINED, Ledger, Sent
from harness.disks.logs import Log, Record, disagreement, surviving
from harness.wire.raw import build_batch

PLACE, COUNT = ("topic", 0), RETAINED + 5
#: Neighbours share a key.
ALL = [Record(offset, b"key %d" % (offset // 2), b"%d" % offset) for offset in range(COUNT)]


def without(offset: int) -> list[Record]:
    return ALL[:offset] + ALL[offset + 1 :]


def new_ledger(committed: bool | None = None, **kinds) -> Ledger:
    return Ledger({PLACE: {record.value: Sent(record.key, record.offset, committed) for record in ALL}}, **kinds)


def kinds(ledger: Ledger, records: list[Record], start: int = 0, aborted: set[int] | None = None) -> list[str]:
    return [anomaly.kind for anomaly in ledger.anomalies(PLACE, Reading(start, COUNT, records, aborted))]


@pytest.mark.parametrize(
    "records, expected",
    [
        (ALL, []),
        (without(4), ["lost"]),
        ([*ALL, ALL[0]._replace(offset=COUNT)], ["duplicated"]),
        ([*ALL[:-1], ALL[-1]._replace(offset=COUNT)], ["misplaced"]),
        ([*ALL, Record(COUNT, None, b"other")], ["phantom"]),
    ],
)
def test_finds_anomaly_when_records_differ(records, expected):
    assert kinds(new_ledger(), records) == expected


def test_finds_anomaly_when_a_transaction_is_not_atomic():
    assert kinds(new_ledger(committed=True), ALL, aborted={3}) == ["hidden"]
    assert kinds(new_ledger(committed=False), ALL, aborted=set(range(1, COUNT))) == ["aborted"]


def test_finds_loss_when_cleaning_removes_too_much():
    assert kinds(new_ledger(compacted={PLACE}), without(4)) == []
    assert kinds(new_ledger(compacted={PLACE}), without(5)) == ["lost"]
    assert kinds(new_ledger(retained={PLACE}), ALL[5:], start=5) == []
    assert kinds(new_ledger(retained={PLACE}), ALL[6:], start=6) == ["lost"]
    assert kinds(new_ledger(), ALL[1:], start=1) == ["lost"]


def test_finds_loss_only_when_a_disk_had_the_record():
    ledger = new_ledger()
    ledger.promise_only({PLACE: {record.value for record in ALL[:5]}})
    assert (kinds(ledger, ALL[:5]), kinds(ledger, ALL[:4])) == ([], ["lost"])


def test_finds_anomaly_when_a_committed_offset_differs():
    assert [anomaly.kind for anomaly in Ledger(offsets={"a": 7, "b": 8}).offset_anomalies({"a": 7, "b": 2})] == [
        "offset"
    ]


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
