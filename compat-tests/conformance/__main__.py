"""Runs Kafka's own tests against Ottla, or with TARGET=kafka against Kafka. The same command continues a run."""

import argparse
import asyncio
import os
import re
import shutil
import subprocess
import sys
from collections import Counter
from pathlib import Path

from conformance import page, suite
from conformance.results import Journal, Result, Verdict, complaint, judge, read_exclusions
from conformance.workers import Pool
from harness import settings

#: The largest share of tests that may start no node. With more, the run fails, because the agent may be broken.
EMPTY_SHARE = 0.02


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="compat-tests/conformance/run", description=__doc__)
    add = parser.add_argument
    add("patterns", nargs="*", metavar="PATTERN", help="only tests whose full name has this regular expression")
    add("--short", action="store_true", help="run the tests of short.txt anew")
    due = parser.add_mutually_exclusive_group().add_argument
    due("--again", action="store_true", help="also run tests that have passed or are excluded")
    due("--failed", action="store_true", help="run only the tests that have failed")
    due("--report", action="store_true", help="run nothing, and judge the stored results")
    add("--publish", action="store_true", help="after the run, write docs/compatibility.md and the counts in README")
    add("--out", type=Path, help="directory of results and logs (default: in the cache, one for each binary)")
    add("--commit", help="the commit of OTTLA_BIN, for the page")
    add("--workers", type=int, help="number of JVMs, each with 0.4 to 2 GB (default: 8, with --short 2)")
    arguments = parser.parse_args()
    if arguments.publish and (arguments.short or arguments.patterns):
        parser.error("--publish describes all tests, so it takes neither --short nor a pattern")
    for pattern in arguments.patterns:
        try:
            re.compile(pattern)
        except re.error as error:
            parser.error(f"{pattern} is no regular expression: {error}")
    return arguments


def find_binary(arguments: argparse.Namespace) -> tuple[Path | None, str]:
    """Returns the binary and its commit, which is empty if it is unknown. The control has no binary."""
    if settings.TARGET == "kafka":
        return None, ""
    if os.environ.get("OTTLA_BIN"):
        return settings.OTTLA_BIN.resolve(), arguments.commit or ""
    build = [settings.CHECKOUT / "scripts" / "build", *(["--dev"] if arguments.short else [])]
    binary = Path(subprocess.check_output(build, text=True).strip())
    return binary, subprocess.check_output([build[0], "--print-commit"], text=True).strip()


def select(catalog: dict[str, bool], patterns: list[str]) -> list[str]:
    """Returns the tests in the order of the patterns."""
    selected = []
    for pattern in patterns or [""]:
        found = [test for test, is_on in catalog.items() if is_on and re.search(pattern, test)]
        if not found:
            sys.exit(f"no test has {pattern} in its name")
        selected += found
    return list(dict.fromkeys(selected))


class Run:
    """The selected tests with their results so far."""

    def __init__(self, arguments: argparse.Namespace):
        self.binary, self.commit = find_binary(arguments)
        self.catalog = suite.catalog()
        short = re.findall(r"^[^#\s]\S*", (suite.HERE / "short.txt").read_text(), re.MULTILINE)
        self.tests = select(self.catalog, short if arguments.short else arguments.patterns)
        self.exclusions = read_exclusions((suite.HERE / "excluded.toml").read_text(), settings.TARGET)
        if unknown := [test for test in self.exclusions if not self.catalog.get(test)]:
            sys.exit(f"excluded.toml lists tests that never run: {', '.join(unknown)}")
        self.out = (arguments.out or self.default_directory(arguments.short)).resolve()
        self.journal = Journal(self.out / f"{settings.TARGET}.jsonl")
        self.logs = self.out / f"{settings.TARGET}-logs"

    def default_directory(self, is_short: bool) -> Path:
        """Returns a directory that has no results of another binary or agent."""
        if is_short:
            shutil.rmtree(suite.CACHE / "short", ignore_errors=True)
            return suite.CACHE / "short"
        return suite.CACHE / f"{suite.digest([suite.agent(), *filter(None, [self.binary])])}-run"

    def verdict(self, test: str) -> Verdict:
        return judge(self.journal.latest.get(test), self.exclusions.get(test))

    def tests_with(self, verdict: Verdict) -> list[str]:
        return [test for test in self.tests if self.verdict(test) == verdict]

    def execute(self, tests: list[str], workers: int) -> None:
        print(f"running {len(tests)} of {len(self.tests)} tests, results in {self.out}", flush=True)
        try:
            asyncio.run(Pool(self.binary, self.logs, workers, self.store).run(tests))
        except (KeyboardInterrupt, asyncio.CancelledError):
            sys.exit("interrupted: the same command continues the run")

    def store(self, **fields) -> None:
        result = Result(commit=self.commit, **fields)
        self.journal.add(result)
        print(f"{self.verdict(result.test):8} {result.seconds:4} s  {result.test}", flush=True)

    def summarize(self) -> bool:
        """Prints the failures, and the counts in the form that scripts/test reads. True if the run has passed."""
        for test in self.tests_with(Verdict.FAILED):
            reason = complaint(self.journal.latest[test], self.exclusions.get(test))
            print(f"FAILED {test}\n    {reason[:500]}\n    {self.logs / test}.txt")
        for test in self.journal.unsteady():
            print(f"PASSED ONLY WHEN REPEATED {test}")
        counts = Counter(map(self.verdict, self.tests))
        print(f"=== {', '.join(f'{counts[verdict]} {verdict}' for verdict in Verdict)} ===")
        has_judged = counts[Verdict.EMPTY] <= EMPTY_SHARE * len(self.tests)
        return has_judged and not counts[Verdict.FAILED] and not counts[Verdict.NOT_RUN]


def main() -> None:
    arguments = parse_arguments()
    run = Run(arguments)
    if not arguments.report:
        due = ([] if arguments.failed else run.tests_with(Verdict.NOT_RUN)) + run.tests_with(Verdict.FAILED)
        run.execute(run.tests if arguments.again else due, arguments.workers or (2 if arguments.short else 8))
    if arguments.publish:
        page.publish(run.catalog, run.journal, run.exclusions)
    sys.exit(0 if run.summarize() else 1)


if __name__ == "__main__":
    main()
