"""Tests of the history checker: a valid history passes, and each injected anomaly is reported. They need no broker."""

from dataclasses import replace

import pytest

from harness.checks.history import Acked, Gap, History, Origin, Stored, anomalies, outages, quantile
from harness.clients.load import read_gaps

pytestmark = pytest.mark.only("ottla", reason="the test needs no broker, so one run is enough")


def batch(base: int, *records: tuple[int, int], digest: str | None = None, valid: bool = True) -> Stored:
    """Returns a batch at `base` with records given as (producer, number)."""
    placed = tuple((base + i, producer, number) for i, (producer, number) in enumerate(records))
    return Stored(base, base + len(records) - 1, digest or f"{base}:{records}", placed, valid)


def valid() -> History:
    """A valid history of two producers, two partitions, three replicas, two readers and a group."""
    log = {
        0: [batch(0, (1, 0), (1, 1)), batch(2, (2, 0)), batch(3, (1, 2), (1, 3))],
        1: [batch(0, (2, 0), (2, 1)), batch(2, (1, 0))],
    }
    history = History()
    for partition, batches in log.items():
        history.replicas[partition] = {node: list(batches) for node in (1, 2, 3)}
        for one in batches:
            for offset, producer, number in one.records:
                history.acked.append(Acked(producer, partition, number, offset))
                for reader in ("first", "second"):
                    history.read.setdefault(reader, []).append((partition, offset, producer, number))
    history.commits = [
        ("g", 0, 2, "committed"),
        ("g", 0, 2, "resumed"),
        ("g", 0, 5, "committed"),
        ("h", 0, 1, "committed"),
    ]
    history.ends = [(0, 0), (0, 3), (1, 3), (0, 3), (0, 5)]
    return history


def kinds(history: History) -> set[tuple[str, int | None]]:
    return {(anomaly.kind, anomaly.partition) for anomaly in anomalies(history)}


def on_all_nodes(history: History, partition: int, batches: list[Stored]) -> None:
    history.replicas[partition] = {node: list(batches) for node in (1, 2, 3)}
    for reader in history.read:
        kept = [record for record in history.read[reader] if record[0] != partition]
        history.read[reader] = kept + [(partition, *record) for one in batches for record in one.records]


def test_finds_nothing_in_a_valid_history():
    assert anomalies(valid()) == []


def test_accepts_unacknowledged_records_in_the_log():
    history = valid()
    on_all_nodes(history, 1, history.replicas[1][1] + [batch(3, (1, 1))])
    assert anomalies(history) == []


def test_accepts_acknowledgements_without_an_offset():
    history = valid()
    history.acked[0] = Acked(1, 0, 0, -1)
    assert anomalies(history) == []


def test_finds_a_record_that_all_replicas_lost():
    history = valid()
    history.acked.append(Acked(2, 1, 9, 3))
    assert kinds(history) == {("lost", 1)}
    assert "node 1: record 9 of producer 2, acknowledged at offset 3" in str(anomalies(history)[0])


def test_finds_a_record_that_one_replica_lost():
    history = valid()
    history.replicas[0][3].pop()
    assert kinds(history) == {("lost", 0), ("diverging", 0)}
    assert all("node 3" in str(a) for a in anomalies(history))


def test_finds_a_partition_without_replicas():
    history = valid()
    del history.replicas[1]
    assert ("lost", 1) in kinds(history)


def test_finds_misplaced_records():
    history = valid()
    history.acked[0] = Acked(1, 0, 0, 1)
    assert kinds(history) == {("misplaced", 0)}


def test_finds_duplicated_records():
    history = valid()
    on_all_nodes(history, 0, history.replicas[0][1] + [batch(5, (2, 0))])
    assert kinds(history) == {("duplicated", 0)}


#: The producer epoch that ended with a reported sequence gap, and the first batch of the new epoch, which is in the log
#: twice.
GAP = Gap(1000, 0, sequence=9, before="NOT_LEADER_FOR_PARTITION", before_last=8, node=3, at=10.0)
FIRST, AGAIN = Origin(1000, 0, 7, leader_epoch=3, timestamp=500), Origin(1000, 1, 0, leader_epoch=4, timestamp=500)


def written_twice(first: Origin | None, again: Origin | None, *more: tuple[int, int]) -> History:
    """Returns a history whose partition 0 ends with the same batch twice, from these origins. The second copy also has
    the records `more`."""
    history = valid()
    before = history.replicas[0][1]
    twice = [replace(batch(5, (2, 1), (2, 2)), origin=first), replace(batch(7, (2, 1), (2, 2), *more), origin=again)]
    on_all_nodes(history, 0, before + twice)
    return history


def test_accepts_a_duplicate_that_an_explained_gap_caused():
    history = written_twice(FIRST, AGAIN)
    assert kinds(history) == {("duplicated", 0)}
    described = "batch 7 to 8 (producer id 1000 epoch 1 sequence 0, leader epoch 4, from 0.500)"
    assert described in str(anomalies(history)[0])
    history.forgiven = [GAP]
    assert anomalies(history) == []


@pytest.mark.parametrize(
    "first, again, gap, more",
    [
        (FIRST, AGAIN, replace(GAP, producer_id=1001), ()),
        (FIRST, AGAIN, replace(GAP, producer_epoch=1), ()),
        (FIRST, replace(AGAIN, producer_id=1001), GAP, ()),
        # Here the broker did not recognize its own batch.
        (FIRST, replace(AGAIN, producer_epoch=0), GAP, ()),
        (FIRST, replace(AGAIN, leader_epoch=3), GAP, ()),
        (FIRST, replace(AGAIN, timestamp=501), GAP, ()),
        (FIRST, AGAIN, GAP, ((2, 3),)),
        (None, AGAIN, GAP, ()),
        (replace(FIRST, producer_id=-1), replace(AGAIN, producer_id=-1), replace(GAP, producer_id=-1), ()),
    ],
)
def test_finds_all_other_duplicates(first, again, gap, more):
    history = written_twice(first, again, *more)
    history.forgiven = [gap]
    assert ("duplicated", 0) in kinds(history)


def test_parses_gaps_from_librdkafkas_log():
    line = (
        "%7|1795918469.805|ERRSEQ|rdkafka#producer-1| [thrd:127.0.0.1:29599/3]: 127.0.0.1:29599/3: "
        "ProduceRequest for numbers [1] "
        "with 37 message(s) failed due to skipped sequence numbers (PID{{Id:1000,Epoch:0}}, "
        "base seq {} > next seq 10028) caused by "
        "previous failed request ({}, actions Refresh,MsgNotPersisted, "
        "base seq 10030..10031, base msgid 10032, 502ms ago): "
        "recovering and retrying\n"
    )
    cases = [
        (10032, "NOT_LEADER_FOR_PARTITION", True),
        (10031, "NOT_LEADER_FOR_PARTITION", False),
        (10029, "_RETRY", True),
        (10032, "_RETRY", False),
        (10032, "OUT_OF_ORDER_SEQUENCE_NUMBER", False),
        (10032, "_TRANSPORT", False),
    ]
    gaps = read_gaps(
        "%7|1|DRAIN|rdkafka#producer-1| numbers [1]\n".join(line.format(at, before) for at, before, _ in cases)
    )
    assert gaps[0] == Gap(1000, 0, 10032, "NOT_LEADER_FOR_PARTITION", 10031, 3, 1795918469.805)
    assert [gap.explained for gap in gaps] == [explained for _, _, explained in cases]


def test_finds_reordered_records():
    history = valid()
    history.acked = [a for a in history.acked if a.partition == 1]
    on_all_nodes(history, 0, [batch(0, (1, 0)), batch(1, (1, 2)), batch(2, (1, 1)), batch(3, (1, 3))])
    assert kinds(history) == {("reordered", 0)}


def test_finds_replicas_with_different_bytes():
    history = valid()
    history.replicas[0][2][1] = batch(2, (2, 0), digest="other")
    assert [str(a) for a in anomalies(history)] == ["diverging in partition 0: nodes 1 and 2 differ at 2"]


def test_finds_replicas_with_different_batches_of_equal_records():
    history = valid()
    history.replicas[0][2] = [batch(0, (1, 0)), batch(1, (1, 1)), *history.replicas[0][2][1:]]
    assert kinds(history) == {("diverging", 0)}


def test_finds_a_wrong_checksum():
    history = valid()
    history.replicas[1][1][0] = batch(0, (2, 0), (2, 1), valid=False)
    assert ("corrupt", 1) in kinds(history)


def test_finds_offsets_out_of_order():
    history = valid()
    on_all_nodes(history, 1, [*history.replicas[1][1], batch(7, (1, 1))])
    assert kinds(history) == {("corrupt", 1)}


def test_finds_a_reader_that_goes_back():
    history = valid()
    history.read["first"].insert(3, history.read["first"][1])
    assert kinds(history) == {("back", 0)}


def test_finds_a_reader_that_skips_records():
    history = valid()
    history.read["second"].remove((0, 2, 2, 0))
    assert [str(a) for a in anomalies(history)] == [
        "skipped in partition 0: second was not given record 0 of producer 2 at 2"
    ]


def test_finds_a_reader_that_stops_early():
    history = valid()
    history.read["second"] = [r for r in history.read["second"] if r[:2] != (1, 2)]
    assert kinds(history) == {("unread", 1)}


def test_accepts_a_partial_read_after_a_deadlock_in_the_client():
    history = valid()
    history.locked_up.add("second")
    history.read["second"] = [r for r in history.read["second"] if r[:2] != (1, 2)]
    assert kinds(history) == set()
    # The records that it read are still checked.
    history.read["second"].append((1, 3, 2, 7))
    assert kinds(history) == {("phantom", 1), ("skipped", 1)}


def test_finds_a_reader_without_records():
    history = valid()
    history.read["second"] = []
    assert kinds(history) == {("unread", 0), ("unread", 1)}


def test_finds_a_record_that_is_not_in_the_log():
    history = valid()
    history.read["first"].append((1, 3, 2, 7))
    assert kinds(history) == {("phantom", 1)}


def test_finds_another_record_at_a_read_offset():
    history = valid()
    at = history.read["first"].index((0, 2, 2, 0))
    history.read["first"][at] = (0, 2, 1, 8)
    assert kinds(history) == {("phantom", 0), ("skipped", 0)}


@pytest.mark.parametrize("how", ["committed", "resumed"])
def test_finds_a_committed_offset_that_goes_back(how):
    history = valid()
    history.commits.append(("g", 0, 3, how))
    assert kinds(history) == {("back", 0)}


def test_finds_a_log_end_that_goes_back():
    history = valid()
    history.ends.append((0, 4))
    assert kinds(history) == {("back", 0)}


def test_reports_failed_sends_and_stuck_partitions():
    history = valid()
    history.failed.append((1, 0, 4, "message timed out"))
    history.stuck.append((1, "no leader"))
    assert kinds(history) == {("failed", 0), ("stuck", 1)}


def test_counts_repeated_anomalies():
    history = valid()
    history.acked += [Acked(2, 1, 100 + i, 50 + i) for i in range(20)]
    lost = [str(a) for a in anomalies(history)]
    assert len(lost) == 11 and lost[-1] == "lost in partition 1: and 50 more"


def acked_at(*moments: float, partition: int = 0) -> list[Acked]:
    return [Acked(1, partition, i, i, at - 0.01, at) for i, at in enumerate(moments)]


def test_measures_outages():
    acked = acked_at(0, 1, 2, 7, 8, 9, 30) + acked_at(0, 1, 2, 3, 4, 5, 6, 7, 8, 9, partition=1)
    assert outages(acked, 2.5, 8.5) == {0: 5, 1: 1}
    assert outages(acked, 7.5, 8.5) == {0: 1, 1: 1}
    # The window ends before the outage, so the outage counts up to its end.
    assert outages(acked, 8.5, 20)[1] == 11
    assert outages(acked, 10, 12)[0] == 3


def test_returns_quantiles():
    assert quantile([3, 1, 2], 0.5) == 2 and quantile([1, 2], 0.99) == 2 and quantile([5], 0.5) == 5
