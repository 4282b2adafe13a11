"""Evaluates the results of one run against `excluded.toml` and the quarantine list."""

import re
import tomllib
from dataclasses import dataclass, field, replace
from enum import StrEnum
from pathlib import Path

#: The accepted kinds of reasons for a test to fail. A bug in Ottla is never one of them.
KINDS = {
    "internals": "The test needs the internals of Kafka's JVM",
    "plug-in": "The test needs a plug-in in Java",
    "kafka": "The test fails on Kafka, too",
    "difference": "Ottla differs on purpose",
}

#: The errors of `java/Node.java` for a crash. No exclusion covers them.
CRASH = re.compile(r"node \d+ (has ended|did not stop)|panicked")

#: The largest fraction of tests that may start no node. Above it the run fails, because the agent may be broken.
EMPTY_SHARE = 0.02


class Verdict(StrEnum):
    PASSED = "passed"
    EXCLUDED = "excluded"
    FAILED = "failed"
    #: The run was interrupted before the test had finished.
    NOT_RUN = "not run"
    #: The test has started no node, or has skipped itself.
    EMPTY = "empty"
    #: The test has run, but its result does not decide the run.
    QUARANTINED = "quarantined"


@dataclass(frozen=True)
class Result:
    """One run of a test. `errors` has a text for each failed case."""

    test: str
    cases: int
    errors: list[str]
    seconds: int


@dataclass(frozen=True)
class Exclusion:
    """Tests that fail for one reason. The pattern `error` must be found in each of their errors. With
    `may_pass`, a known race in the test or the client decides whether they fail, also on Kafka."""

    kind: str
    reason: str
    error: str
    tests: list[str]
    may_pass: bool = False

    def covers(self, error: str) -> bool:
        return bool(re.search(self.error, error)) and not CRASH.search(error)


def read_exclusions(text: str, target: str) -> dict[str, Exclusion]:
    """Returns the exclusion of each test that must fail on the target."""
    listed = {}
    for fields in tomllib.loads(text).get("excluded", []):
        exclusion = Exclusion(**fields)
        for test in exclusion.tests:
            if test in listed or exclusion.kind not in KINDS:
                raise ValueError(f"excluded.toml must list {test} once, with one of the kinds {', '.join(KINDS)}")
            if exclusion.may_pass and exclusion.kind != "kafka":
                raise ValueError(f"{test} may have may_pass only for a race that Kafka shares, with the kind kafka")
            listed[test] = exclusion
    return {test: exclusion for test, exclusion in listed.items() if target == "ottla" or exclusion.kind == "kafka"}


def complaint(result: Result, exclusion: Exclusion | None) -> str | None:
    """Returns why the result fails the run, or None."""
    if exclusion and not result.errors and not exclusion.may_pass:
        return "the test passes, so remove it from excluded.toml"
    return next((error for error in result.errors if not (exclusion and exclusion.covers(error))), None)


def judge(result: Result | None, exclusion: Exclusion | None) -> Verdict:
    if result is None:
        return Verdict.NOT_RUN
    if complaint(result, exclusion) is not None:
        return Verdict.FAILED
    if exclusion:
        return Verdict.EXCLUDED
    return Verdict.PASSED if result.cases else Verdict.EMPTY


@dataclass
class Outcome:
    """The selected tests of one run, with their results so far. `quarantine` maps tests to their known issues."""

    tests: list[str]
    exclusions: dict[str, Exclusion]
    quarantine: dict[str, str]
    results: dict[str, Result] = field(default_factory=dict)

    def add(self, result: Result) -> None:
        """Stores a result. If a class fails in its cleanup, its tests are reported again, and both reports count."""
        if first := self.results.get(result.test):
            result = replace(first, errors=first.errors + result.errors)
        self.results[result.test] = result

    def verdict(self, test: str) -> Verdict:
        if test in self.quarantine and test in self.results:
            return Verdict.QUARANTINED
        return judge(self.results.get(test), self.exclusions.get(test))

    def tests_with(self, verdict: Verdict) -> list[str]:
        return [test for test in self.tests if self.verdict(test) == verdict]

    def quarantined_failures(self) -> list[str]:
        return [test for test in self.tests_with(Verdict.QUARANTINED) if self.results[test].errors]

    def is_complete(self) -> bool:
        return not self.tests_with(Verdict.NOT_RUN)

    def has_passed(self) -> bool:
        return self.is_complete() and not self.tests_with(Verdict.FAILED) and not self._is_too_empty()

    def summary(self, logs: Path) -> list[str]:
        """Returns the failures and then the counts. `scripts/test` reads the `FAILED` lines and the last line."""
        lines = []
        for test in self.quarantined_failures():
            lines += [f"QUARANTINED {test} ({self.quarantine[test]})", f"    {logs / test}.txt"]
        for test in self.tests_with(Verdict.FAILED):
            reason = complaint(self.results[test], self.exclusions.get(test))
            lines += [f"FAILED {test}", f"    {reason[:500]}", f"    {logs / test}.txt"]
        if self._is_too_empty():
            lines.append("The run fails because too many tests started no node.")
        counts = {verdict: len(self.tests_with(verdict)) for verdict in Verdict}
        if not counts[Verdict.QUARANTINED]:
            del counts[Verdict.QUARANTINED]
        return [*lines, f"=== {', '.join(f'{count} {verdict}' for verdict, count in counts.items())} ==="]

    def _is_too_empty(self) -> bool:
        return len(self.tests_with(Verdict.EMPTY)) > round(EMPTY_SHARE * len(self.tests))
