"""The counters of the everyday trouble test detect each kind of client impact, and the comparison with Kafka can
fail."""

from harness.checks.harm import Report, count, worse_than

A, B, C = "writer 0 1", "writer 0 2", "writer 0 3"


def acked(phase: str, *values: str) -> list[Report]:
    return [Report(phase, "acked", "writer", value) for value in values]


def read(phase: str, *values: str) -> list[Report]:
    return [Report(phase, "read", "reader", value) for value in values]


def test_counts_nothing_when_a_consumer_only_lags():
    assert count(acked("pause", A, B, C) + read("pause", A), [[A, B, C]]) == {"pause": {}}


def test_counts_a_lost_record_in_the_phase_of_its_ack():
    reports = acked("start", A) + acked("pause", B) + acked("churn", C)
    assert count(reports, [[A, C]]) == {"start": {}, "pause": {"writer lost": 1}, "churn": {}}


def test_blames_only_the_producer_for_stored_duplicates():
    assert count(acked("pause", A, B) + read("pause", A, A, B, A), [[A, A, B, A]]) == {
        "pause": {"writer duplicates": 2}
    }


def test_counts_records_that_a_consumer_repeats_or_skips():
    counts = count(acked("start", A, B, C) + read("start", A) + read("pause", A, C), [[A, B, C]])
    assert counts == {"start": {"reader lost": 1}, "pause": {"reader duplicates": 1}}


def test_counts_errors_and_stalls():
    reports = [Report("pause", kind, "reader", "") for kind in ("error", "error", "stalled")]
    assert count(reports, [[]]) == {"pause": {"reader errors": 2, "reader stalled": 1}}


def test_accepts_counts_only_within_the_recorded_spread():
    recorded = [{"pause": {"writer lost": 4}, "churn": {}}, {"pause": {"writer lost": 6}, "churn": {}}]
    assert not worse_than(recorded, {"pause": {"writer lost": 8}})
    assert worse_than(recorded, {"pause": {"writer lost": 9}})
    assert worse_than(recorded, {"pause": {"writer duplicates": 1}})
    assert worse_than(recorded, {"churn": {"writer lost": 1}})


def test_ignores_the_recorded_counts_of_a_stalled_application():
    recorded = [{"pause": {}}, {"pause": {"writer stalled": 1, "writer errors": 90, "reader errors": 1}}]
    assert worse_than(recorded, {"pause": {"writer stalled": 1}})
    assert worse_than(recorded, {"pause": {"writer errors": 1}})
    assert not worse_than(recorded, {"pause": {"reader errors": 1}})
