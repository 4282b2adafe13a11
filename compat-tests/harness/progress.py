"""A plugin of pytest that lets `scripts/test` continue a run. `step` in `scripts/steps` describes the directory."""

import functools
import hashlib
import os
import re
from pathlib import Path

import pytest

#: The reason of the mark `only`. Such a test does not belong to the run, so it is not missing.
_OTHER_TARGET = re.compile(r"not applicable: \w+ only: ")


def pytest_configure(config):
    if directory := os.environ.get("STEP_PROGRESS"):
        config.pluginmanager.register(Progress(Path(directory), config))


class Progress:
    """Notes each test that passes or cannot run, and leaves out those that have passed with their present file."""

    def __init__(self, directory: Path, config):
        self.passed_file = directory / "passed-tests"
        self.not_run_file = directory / "not-run"
        self.root = config.rootpath
        self.is_worker = hasattr(config, "workerinput")
        self.awaits_teardown: set[str] = set()
        if self.is_worker:
            self.passed_before = config.workerinput["passed_before"]
        else:
            self.passed_file.touch()
            self.passed_before = set(self.passed_file.read_text().splitlines())

    def line_of(self, test: str) -> str:
        return f"{_digest(self.root / test.partition('::')[0])} {test}"

    def pytest_configure_node(self, node):
        """All workers must collect the same tests, also the late successor of a crashed worker."""
        node.workerinput["passed_before"] = self.passed_before

    # This hook comes last, because xdist adds the group to a test's id.
    @pytest.hookimpl(trylast=True)
    def pytest_collection_modifyitems(self, items):
        items[:] = [item for item in items if self.line_of(item.nodeid) not in self.passed_before]

    def pytest_runtest_logreport(self, report):
        if self.is_worker:
            return
        if report.skipped and not _OTHER_TARGET.search(str(report.longrepr)):
            reason = report.wasxfail if hasattr(report, "wasxfail") else report.longrepr[2]
            _append(self.not_run_file, " ".join(reason.removeprefix("Skipped: ").split()))
        elif report.passed and report.when == "call":
            self.awaits_teardown.add(report.nodeid)
        # Fixtures look for panics at their end.
        elif report.passed and report.when == "teardown" and report.nodeid in self.awaits_teardown:
            _append(self.passed_file, self.line_of(report.nodeid))

    def pytest_sessionfinish(self, session):
        if self.passed_before and session.exitstatus == pytest.ExitCode.NO_TESTS_COLLECTED:
            session.exitstatus = pytest.ExitCode.OK

    def pytest_terminal_summary(self, terminalreporter):
        if self.passed_before:
            terminalreporter.line("Tests that have passed in earlier runs of the same code were left out.")


@functools.cache
def _digest(file: Path) -> str:
    return hashlib.sha256(file.read_bytes()).hexdigest()[:16]


def _append(file: Path, line: str):
    with file.open("a") as opened:
        print(line, file=opened)
