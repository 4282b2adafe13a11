"""Writes docs/compatibility.md from the results of a run."""

import re
import sys
from collections import Counter

from conformance import suite
from conformance.results import KINDS, Exclusion, Journal, Verdict, judge
from harness import settings

PAGE = settings.CHECKOUT / "docs" / "compatibility.md"
README = settings.CHECKOUT / "README.md"

COLUMNS = [Verdict.PASSED, Verdict.EXCLUDED, Verdict.FAILED, Verdict.NOT_RUN]

#: The counts of all columns, as the README quotes them.
COUNTS = "{:,} pass, {:,} are excluded with a reason, {:,} fail, and {:,} were not run"

HEAD = """\
# Kafka's own tests

<!-- `compat-tests/conformance/run --publish` writes this page. Do not edit it. -->

Kafka publishes its tests as jars. Those that use a cluster run here with Ottla in place of Kafka's servers.
No assertion is changed. [The harness](../compat-tests/conformance/README.md) tells how, and names its limits.
The tests are those of Kafka 4.4.0. Most tests of the Java client and of Streams are from 4.3.1.
The tests of Kafka Connect and MirrorMaker, and Kafka's system tests, are not included.

A test is a method. It passes if all its cases pass: each set of arguments, and each kind of cluster."""


def publish(catalog: dict[str, bool], journal: Journal, exclusions: dict[str, Exclusion]) -> None:
    if not journal.all or not all(result.commit for result in journal.latest.values()):
        sys.exit("the page needs results of Ottla with their commit: run without OTTLA_BIN, or with --commit")
    verdicts = {test: judge(journal.latest.get(test), exclusions.get(test)) for test in catalog if catalog[test]}
    tests = {verdict: [test for test in verdicts if verdicts[test] == verdict] for verdict in Verdict}
    sections = [
        HEAD,
        _areas(tests),
        f"The table leaves out {len(catalog) - len(verdicts)} tests that Kafka marks as disabled or flaky, "
        f"and {len(tests[Verdict.EMPTY])} that start no node or skip themselves.",
        *_run(tests[Verdict.PASSED], journal),
        *_failed(tests[Verdict.FAILED]),
        *_not_run(tests[Verdict.NOT_RUN]),
        *_excluded([exclusions[test] for test in tests[Verdict.EXCLUDED]]),
    ]
    PAGE.write_text("\n\n".join(sections) + "\n")
    counts = COUNTS.format(*(len(tests[verdict]) for verdict in COLUMNS))
    README.write_text(re.sub(COUNTS.replace("{:,}", r"\d[\d,]*"), counts, README.read_text()))


def _areas(tests: dict[Verdict, list[str]]) -> str:
    columns = [Counter(map(suite.area_of, tests[verdict])) for verdict in COLUMNS]
    rows = [[area, *(column[area] for column in columns)] for area in sorted(suite.AREAS)]
    total = ["**All**", *(column.total() for column in columns)]
    return _table(["Area", *(verdict.capitalize() for verdict in COLUMNS)], [*rows, total])


def _run(passed: list[str], journal: Journal) -> list[str]:
    cases = sum(journal.latest[test].cases for test in passed)
    repeated = {result.test for result in journal.all if result.errors}.intersection(passed)
    unchanged = journal.unsteady()
    return [
        "## The run",
        f"The passed tests have {cases:,} cases. The last result of each test counts.\n"
        f"{len(repeated)} passed tests had failed earlier in the run, {len(unchanged)} of them at the same commit.",
        _table(["Commit of Ottla", "Last results"], Counter(last.commit for last in journal.latest.values()).items()),
    ]


def _failed(tests: list[str]) -> list[str]:
    names = "\n".join(f"- `{test}`" for test in tests)
    return ["## Failed", "These tests fail the run. See the [known issues](known-issues.md).", names] if tests else []


def _not_run(tests: list[str]) -> list[str]:
    classes = Counter(f"`{suite.class_of(test)}`" for test in tests)
    return ["## Not run", _table(["Class", "Tests"], classes.items())] if tests else []


def _excluded(exclusions: list[Exclusion]) -> list[str]:
    sections = [
        "## Excluded",
        "These tests have run, and have failed in the expected way. "
        "[One file](../compat-tests/conformance/excluded.toml) names each of them.\n"
        "[Differences](differences.md) has the behaviour that differs on purpose.",
    ]
    for kind, title in KINDS.items():
        reasons = Counter(exclusion.reason for exclusion in exclusions if exclusion.kind == kind)
        if reasons:
            sections += [f"### {title}: {reasons.total()}", _table(["Reason", "Tests"], reasons.most_common())]
    return sections


def _table(head: list[str], rows) -> str:
    """Returns a table whose rows have a text, and then numbers."""
    lines = [f"| {' | '.join(head)} |", "|---|" + "--:|" * (len(head) - 1)]
    lines += [f"| {text} | {' | '.join(f'{number:,}' for number in numbers)} |" for text, *numbers in rows]
    return "\n".join(lines)
