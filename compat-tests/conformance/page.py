"""Writes docs/compatibility.md from the results of one complete run."""

import re
from collections import Counter

from conformance import suite
from conformance.results import KINDS, Outcome, Verdict
from harness import settings

PAGE = settings.CHECKOUT / "docs" / "compatibility.md"
README = settings.CHECKOUT / "README.md"

COLUMNS = [Verdict.PASSED, Verdict.EXCLUDED, Verdict.FAILED, Verdict.QUARANTINED]

#: The kinds of exclusions that show a limit of Ottla. The page lists their reasons, and only counts the others.
DETAILED_KINDS = ["plug-in", "difference"]

#: The counts of all columns, as the README quotes them.
COUNTS = "{:,} pass, {:,} are excluded with a reason, {:,} fail, and {:,} are quarantined"

#: The README's sentence about retries. It is true only of the counts that an earlier harness has published.
RETRY_REMARK = re.compile(r"\s+[^.]*\bon\s+a\s+retry\b[^.]*\.")

HEAD = """\
# Compatibility: Kafka's own tests

<!-- `compat-tests/conformance/run --publish` writes this page. Do not edit it. -->

To help you judge how compatible Ottla is, this page shows the results of Apache Kafka's own integration tests. They run
with Ottla in place of Kafka's servers, and no assertion is changed.
[The test harness](../compat-tests/conformance/README.md) describes how this works and what it cannot prove.

The tests come from Kafka 4.4.0, except that most tests of the Java client and of Streams come from 4.3.1. Kafka's
system tests and the tests of Kafka Connect and MirrorMaker are not included.

## Results

Each test method counts once, and passes only if it passes with every set of arguments and every kind of cluster."""


def publish(outcome: Outcome, commit: str, disabled: int) -> None:
    """Writes the page, and the counts in the README. `disabled` is the number of tests that Kafka itself leaves out."""
    README.write_text(update_readme(README.read_text(), [len(outcome.tests_with(verdict)) for verdict in COLUMNS]))
    PAGE.write_text(render(outcome, commit, disabled))


def update_readme(text: str, counts: list[int]) -> str:
    """Replaces the counts, and removes the remark about retries from the sentence after them."""
    words = COUNTS.replace("{:,}", r"\d[\d,]*").replace(" ", r"\s+")
    pattern = rf"{words}([^.]*\.)(?:{RETRY_REMARK.pattern})?"
    return re.sub(pattern, lambda found: COUNTS.format(*counts) + found[1], text)


def render(outcome: Outcome, commit: str, disabled: int) -> str:
    tests = {verdict: outcome.tests_with(verdict) for verdict in Verdict}
    cases = sum(outcome.results[test].cases for test in tests[Verdict.PASSED])
    sections = [
        HEAD,
        _areas(tests),
        f"The table leaves out {disabled} tests that Kafka marks as disabled or flaky, "
        f"and {len(tests[Verdict.EMPTY])} that start no node or skip themselves.",
        f"The counts come from one run at commit {commit}, in which each test ran once. "
        f"The passed tests have {cases:,} cases.",
        *_failed(tests[Verdict.FAILED]),
        *_quarantined(outcome),
        *_excluded(outcome),
        *_races(outcome),
    ]
    return "\n\n".join(sections) + "\n"


def _areas(tests: dict[Verdict, list[str]]) -> str:
    columns = [Counter(map(suite.area_of, tests[verdict])) for verdict in COLUMNS]
    rows = [[area, *(column[area] for column in columns)] for area in sorted(suite.AREAS)]
    total = ["**All**", *(column.total() for column in columns)]
    return _table(["Area", *(verdict.capitalize() for verdict in COLUMNS)], [*rows, total])


def _failed(tests: list[str]) -> list[str]:
    names = "\n".join(f"- `{test}`" for test in tests)
    text = "These tests failed in that run. Bugs that are still open are [known issues](known-issues.md)."
    return ["## Failed", text, names] if tests else []


def _quarantined(outcome: Outcome) -> list[str]:
    lines = [_with_result(test, outcome, outcome.quarantine[test]) for test in outcome.tests_with(Verdict.QUARANTINED)]
    text = "These tests fail intermittently for an unknown reason. Each has a [known issue](known-issues.md)."
    return ["## Quarantined", text, "\n".join(lines)] if lines else []


def _races(outcome: Outcome) -> list[str]:
    tests = [test for test in outcome.tests_with(Verdict.EXCLUDED) if outcome.exclusions[test].may_pass]
    lines = [_with_result(test, outcome, outcome.exclusions[test].reason) for test in tests]
    text = "These excluded tests have a race that Kafka shares. They never count as passed, even if they win it."
    return ["### Tests with a race", text, "\n".join(lines)] if lines else []


def _with_result(test: str, outcome: Outcome, note: str) -> str:
    return f"- `{test}` {'failed' if outcome.results[test].errors else 'passed'} in this run: {note}"


def _excluded(outcome: Outcome) -> list[str]:
    exclusions = [outcome.exclusions[test] for test in outcome.tests_with(Verdict.EXCLUDED)]
    kinds = Counter(exclusion.kind for exclusion in exclusions)
    sections = [
        "## Excluded tests",
        "Excluded tests still run, and may fail only in the expected way. The\n"
        "[list of exclusions](../compat-tests/conformance/excluded.toml) names each test with its reason, and\n"
        "[Differences from Kafka](differences.md) describes the intentional differences.",
        _table(["Reason", "Tests"], [(title, kinds[kind]) for kind, title in KINDS.items()]),
    ]
    for kind in DETAILED_KINDS:
        reasons = Counter(exclusion.reason for exclusion in exclusions if exclusion.kind == kind)
        if reasons:
            sections += [f"### {KINDS[kind]}", _table(["Reason", "Tests"], reasons.most_common())]
    return sections


def _table(head: list[str], rows) -> str:
    """Returns a table whose rows have a text, and then numbers."""
    lines = [f"| {' | '.join(head)} |", "|---|" + "--:|" * (len(head) - 1)]
    lines += [f"| {text} | {' | '.join(f'{number:,}' for number in numbers)} |" for text, *numbers in rows]
    return "\n".join(lines)
