"""Runs Kafka's own tests against Ottla, or with TARGET=kafka against Kafka. Each selected test runs exactly once."""

import argparse
import asyncio
import os
import re
import shutil
import subprocess
import sys
import tempfile
import time
from pathlib import Path

from conformance import page, selection, suite
from conformance.results import Outcome, Result, read_exclusions
from conformance.workers import Pool
from harness import quarantine, settings

#: The JVMs of `--short`. Its tests are so few that a further JVM would spend most of its time loading classes.
SHORT_WORKERS = 2


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="compat-tests/conformance/run", description=__doc__)
    choose = parser.add_mutually_exclusive_group().add_argument
    choose("patterns", nargs="*", default=[], type=pattern, metavar="PATTERN", help="run the tests that match")
    choose("--short", action="store_true", help="run the tests of short.txt")
    choose("--release", action="store_true", help="run the tests of release.txt")
    choose("--slice", type=part, metavar="I/N", help="split all tests into N slices, and run slice I (from 1)")
    choose("--publish", action="store_true", help="run all tests, then write docs/compatibility.md and README's counts")
    add = parser.add_argument
    add("--list", action="store_true", help="print the selected tests instead of running them")
    add("--out", type=Path, help="an empty directory for the logs (default: a new one in the cache)")
    add("--commit", help="the commit of OTTLA_BIN, for --publish")
    add("--workers", type=int, help="number of JVMs, each with 0.4 to 2 GB (default: the processors plus one)")
    arguments = parser.parse_args()
    if arguments.publish and (settings.TARGET == "kafka" or (os.environ.get("OTTLA_BIN") and not arguments.commit)):
        parser.error("--publish needs Ottla and its commit: run without TARGET and OTTLA_BIN, or add --commit")
    if arguments.out and arguments.out.exists() and any(arguments.out.iterdir()):
        parser.error(f"{arguments.out} is not empty, and a run never continues another one")
    if arguments.workers is not None and arguments.workers < 1:
        parser.error("--workers must be at least 1")
    return arguments


def pattern(text: str) -> str:
    try:
        return re.compile(text).pattern
    except re.error as error:
        raise argparse.ArgumentTypeError(f"{text} is not a regular expression: {error}") from error


def part(text: str) -> tuple[int, int]:
    found = re.fullmatch(r"(\d+)/(\d+)", text)
    if not found or not 1 <= int(found[1]) <= int(found[2]):
        raise argparse.ArgumentTypeError(f"expected I/N with I from 1 to N, such as 3/12, but got {text}")
    return int(found[1]), int(found[2])


def select(tests: list[str], arguments: argparse.Namespace) -> list[str]:
    if arguments.slice:
        return selection.slice_of(tests, *arguments.slice)
    if arguments.short or arguments.release:
        file = suite.HERE / ("short.txt" if arguments.short else "release.txt")
        return selection.matching(tests, selection.read_patterns(file.read_text()))
    return selection.matching(tests, arguments.patterns or [""])


def prepare(tests: list[str], arguments: argparse.Namespace) -> Outcome:
    """Returns the selected tests with the exclusions and the quarantine that apply to them, and no results yet."""
    exclusions = read_exclusions((suite.HERE / "excluded.toml").read_text(), settings.TARGET)
    if unknown := sorted(set(exclusions) - set(tests)):
        raise ValueError(f"excluded.toml lists tests that never run: {', '.join(unknown)}")
    return Outcome(select(tests, arguments), exclusions, quarantine.load())


def find_binary(arguments: argparse.Namespace) -> tuple[Path | None, str]:
    """Returns the binary and its commit, which is empty if it is unknown. A control run against Kafka has no binary."""
    if settings.TARGET == "kafka":
        return None, ""
    if os.environ.get("OTTLA_BIN"):
        return settings.OTTLA_BIN.resolve(), arguments.commit or ""
    build = [settings.CHECKOUT / "scripts" / "build", *(["--dev"] if arguments.short else [])]
    binary = Path(subprocess.check_output(build, text=True).strip())
    return binary, subprocess.check_output([build[0], "--print-commit"], text=True).strip()


def count_workers(arguments: argparse.Namespace) -> int:
    """Returns the number of JVMs. One more than the processors fills the time in which a test only waits."""
    return arguments.workers or (SHORT_WORKERS if arguments.short else len(os.sched_getaffinity(0)) + 1)


def make_directory(wanted: Path | None) -> Path:
    if wanted:
        wanted.mkdir(parents=True, exist_ok=True)
        return wanted.resolve()
    return Path(tempfile.mkdtemp(prefix=time.strftime("run-%Y%m%d-%H%M%S-"), dir=suite.CACHE))


def execute(outcome: Outcome, alone: set[str], binary: Path | None, logs: Path, workers: int) -> None:
    def store(result: Result) -> None:
        outcome.add(result)
        print(f"{outcome.verdict(result.test):11} {result.seconds:4} s  {result.test}", flush=True)

    shared = [test for test in outcome.tests if test not in alone]
    timed = [test for test in outcome.tests if test in alone]
    print(f"running {len(shared)} tests in {workers} JVMs, then {len(timed)} alone; logs in {logs}", flush=True)
    try:
        asyncio.run(Pool(binary, logs, workers, store).run(shared))
        asyncio.run(Pool(binary, logs, 1, store).run(timed))
    except KeyboardInterrupt, asyncio.CancelledError:
        print("interrupted: the remaining tests count as not run")


def main() -> None:
    arguments = parse_arguments()
    catalog = suite.catalog()
    tests = [test for test, is_on in catalog.items() if is_on]
    try:
        outcome = prepare(tests, arguments)
        alone = selection.timing_tests(tests, (suite.HERE / "alone.toml").read_text())
    except ValueError as error:
        sys.exit(str(error))
    if arguments.list:
        print("\n".join(f"{test} (alone)" if test in alone else test for test in outcome.tests))
        return
    binary, commit = find_binary(arguments)
    logs = make_directory(arguments.out)
    execute(outcome, alone, binary, logs, count_workers(arguments))
    if arguments.publish and outcome.is_complete():
        page.publish(outcome, commit, disabled=len(catalog) - len(tests))
    if outcome.has_passed() and not outcome.quarantined_failures() and not arguments.out:
        shutil.rmtree(logs)
    print("\n".join(outcome.summary(logs)))
    sys.exit(0 if outcome.has_passed() else 1)


if __name__ == "__main__":
    main()
