"""The evaluation of Kafka's own test suite accepts only the listed failures."""

from pathlib import Path

import pytest

from conformance import suite
from conformance.results import Outcome, Result, Verdict, judge, read_exclusions

TEST = "kafka.FetchTest.testLimit"
LISTED = f"""
[[excluded]]
kind = "internals"
reason = "The test rolls a log."
error = "internals: roll"
tests = ["{TEST}"]
"""


def result(errors: list[str], cases: int = 2) -> Result:
    return Result(TEST, cases, errors, seconds=1)


@pytest.mark.parametrize(
    ("listed", "outcome", "verdict"),
    [
        ("", result([]), Verdict.PASSED),
        ("", result([], cases=0), Verdict.EMPTY),
        ("", result(["internals: roll"]), Verdict.FAILED),
        ("", result([""]), Verdict.FAILED),
        (LISTED, result(["internals: roll"]), Verdict.EXCLUDED),
        (LISTED, result(["internals: roll", "expected 1"]), Verdict.FAILED),
        (LISTED, result(["internals: roll; node 0 has ended with code 134"]), Verdict.FAILED),
        (LISTED, result([]), Verdict.FAILED),
        (LISTED, None, Verdict.NOT_RUN),
    ],
    ids=["pass", "no-node", "unlisted", "no-text", "listed", "other-error", "crash", "listed-pass", "listed-not-run"],
)
def test_excludes_only_when_the_error_is_listed(listed, outcome, verdict):
    assert judge(outcome, read_exclusions(listed, "ottla").get(TEST)) == verdict


def test_accepts_a_pass_only_when_the_entry_allows_it():
    exclusion = read_exclusions(LISTED.replace('"internals"', '"kafka"') + "may_pass = true", "ottla")[TEST]
    assert judge(result([]), exclusion) == Verdict.EXCLUDED
    assert judge(result(["expected 1"]), exclusion) == Verdict.FAILED


def test_control_excludes_only_when_kafka_fails():
    assert not read_exclusions(LISTED, "kafka")
    assert TEST in read_exclusions(LISTED.replace('"internals"', '"kafka"'), "kafka")


@pytest.mark.parametrize(
    "text",
    [LISTED * 2, LISTED.replace('"internals"', '"bug"'), LISTED + "may_pass = true"],
    ids=["twice", "kind", "race-that-kafka-lacks"],
)
def test_refuses_list_when_an_entry_is_invalid(text):
    with pytest.raises(ValueError, match=TEST):
        read_exclusions(text, "ottla")


def test_committed_exclusions_are_valid():
    assert read_exclusions((suite.HERE / "excluded.toml").read_text(), "ottla")


@pytest.mark.parametrize("reports", [[["expected 1"], []], [[], ["expected 1"]]], ids=["fails-first", "fails-last"])
def test_keeps_a_failure_when_a_test_is_reported_twice(reports):
    outcome = Outcome([TEST], {}, {})
    for errors in reports:
        outcome.add(result(errors))
    lines = outcome.summary(Path("logs"))
    assert not outcome.has_passed()
    assert f"FAILED {TEST}" in lines
    assert lines[-1] == "=== 0 passed, 0 excluded, 1 failed, 0 not run, 0 empty ==="


@pytest.mark.parametrize("errors", [[], ["expected 1"]], ids=["passes", "fails"])
def test_only_counts_a_test_when_it_is_quarantined(errors):
    outcome = Outcome([TEST], {}, {TEST: "OT-1"})
    outcome.add(result(errors))
    lines = outcome.summary(Path("logs"))
    assert outcome.has_passed()
    assert f"FAILED {TEST}" not in lines
    assert (f"QUARANTINED {TEST} (OT-1)" in lines) == bool(errors)
    assert lines[-1] == "=== 0 passed, 0 excluded, 0 failed, 0 not run, 0 empty, 1 quarantined ==="


@pytest.mark.parametrize("quarantine", [{}, {TEST: "OT-1"}], ids=["ordinary", "quarantined"])
def test_fails_the_run_when_a_test_has_not_run(quarantine):
    assert not Outcome([TEST], {}, quarantine).has_passed()


def test_fails_the_run_when_its_tests_start_no_node():
    outcome = Outcome([TEST], {}, {})
    outcome.add(result([], cases=0))
    assert not outcome.has_passed()
