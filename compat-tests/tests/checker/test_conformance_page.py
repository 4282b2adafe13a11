"""The conformance page and the README report the same counts for Kafka's test suite, and mention retries if there were
any."""

import re

import pytest

from conformance import page
from conformance.results import Exclusion, Outcome, Result


def published_counts(text: str) -> list[int]:
    (row,) = [line for line in text.splitlines() if line.startswith("| **All** |")]
    return [int(number) for number in re.findall(r"\d+", row.replace(",", ""))]


def test_readme_quotes_the_counts_of_the_page():
    counts = page.COUNTS.format(*published_counts(page.PAGE.read_text()))
    assert counts in " ".join(page.README.read_text().split())


def test_readme_admits_retries_when_the_page_does():
    assert bool(page.RETRY_REMARK.search(page.README.read_text())) == ("on a retry" in page.PAGE.read_text())


def test_publishing_updates_the_committed_readme():
    text = page.update_readme(page.README.read_text(), [1001, 2, 3, 4])
    assert page.COUNTS.format(1001, 2, 3, 4) in text
    assert not page.RETRY_REMARK.search(text)


@pytest.mark.parametrize("remark", ["", " Several passed only on a\nretry."], ids=["clean", "retried"])
def test_publishing_removes_only_the_remark_on_retries(remark):
    text = f"Tests: {page.COUNTS.format(2017, 278, 0, 0)}.{remark} Read on."
    assert page.update_readme(text, [1, 2, 3, 4]) == f"Tests: {page.COUNTS.format(1, 2, 3, 4)}. Read on."


def test_page_names_each_test_that_has_no_firm_pass():
    errors = {"a.T.passes": [], "a.T.races": [], "a.T.fails": ["no"], "a.T.isFlaky": ["no"]}
    race = Exclusion("kafka", "A race.", "late", ["a.T.races"], may_pass=True)
    outcome = Outcome(list(errors), {"a.T.races": race}, {"a.T.isFlaky": "OT-1"})
    for test in errors:
        outcome.add(Result(test, 1, errors[test], seconds=1))
    text = page.render(outcome, "abc123", disabled=7)
    assert published_counts(text) == [1, 1, 1, 1]
    assert [test for test in errors if f"`{test}`" not in text] == ["a.T.passes"]
    assert "abc123" in text
    assert "retry" not in text
