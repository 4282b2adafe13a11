"""A plugin of pytest that chooses the tests of a run, and makes sure that none is left out silently.

Each test is in exactly one tier. The release run takes the tiers `short` and `long`, and the exploratory run takes
`explore`, so a test that one of them leaves out is always a part of the other.
"""

import functools
import os
import re
import subprocess

import pytest

from harness import quarantine, settings

NOT_APPLICABLE = "not applicable: "
#: Matches the skip reason of a test for another broker or CPU architecture, which no installation or permission would
#: let run here.
_FOR_OTHERS = re.compile(NOT_APPLICABLE + r"\w+ only: ")
#: The tiers that each option selects.
_TIERS = {"long": {"long"}, "release": {"short", "long"}, "explore": {"explore"}, "all": {"short", "long", "explore"}}


def pytest_addoption(parser):
    for name, text in {
        "long": "run only the tests that are marked `long`",
        "release": "run all tests but those marked `explore`, and fail if this machine cannot run one",
        "explore": "run only the tests that are marked `explore`",
        "all": "run all tests",
    }.items():
        parser.addoption(f"--{name}", dest="tiers", action="store_const", const=name, help=text)


def tier_of(item) -> str:
    """Returns `short`, `long` or `explore`. A parameter of a long test can be marked `explore`."""
    return next((name for name in ("explore", "long") if item.get_closest_marker(name)), "short")


def is_wanted(item, config) -> bool:
    """True if the test belongs to this run. Without an option, a long test runs if its file or `-k` names it."""
    tier = tier_of(item)
    if config.option.tiers:
        return tier in _TIERS[config.option.tiers]
    if tier != "long":
        return tier == "short"
    files = {(config.invocation_params.dir / argument.partition("::")[0]).resolve() for argument in config.args}
    return bool(config.option.keyword) or item.path in files


@functools.cache
def has_root() -> bool:
    """True if this process may mount and change networks. Root in most containers may not."""
    probe = ["unshare", "--mount", "--net", "true"]
    return os.geteuid() == 0 and subprocess.run(probe, capture_output=True).returncode == 0


def _skip_if_not_applicable(item):
    for mark in item.iter_markers("only"):
        target, reason = mark.args[0], mark.kwargs["reason"]
        if target != settings.TARGET:
            item.add_marker(pytest.mark.skip(reason=f"{NOT_APPLICABLE}{target} only: {reason}"))
    for mark in item.iter_markers("root"):
        if not has_root():
            (reason,) = [*mark.args, *mark.kwargs.values()]
            item.add_marker(pytest.mark.skip(reason=f"{NOT_APPLICABLE}needs root: {reason}"))


# This hook comes first, because xdist adds the group to a test's id.
@pytest.hookimpl(tryfirst=True)
def pytest_collection_modifyitems(config, items):
    config.hook.pytest_deselected(items=[item for item in items if not is_wanted(item, config)])
    items[:] = [item for item in items if is_wanted(item, config)]
    quarantined = quarantine.load()
    for item in items:
        _skip_if_not_applicable(item)
        if issue := quarantined.get(item.nodeid):
            item.add_marker(pytest.mark.xfail(reason=issue, strict=False))


def _missing(reporter) -> list:
    """Returns the reports of the skipped tests that this run needed."""
    excuse = _FOR_OTHERS if reporter.config.option.tiers == "release" else re.compile(NOT_APPLICABLE)
    return [report for report in reporter.stats.get("skipped", []) if not excuse.search(str(report.longrepr))]


def pytest_sessionfinish(session):
    reporter = session.config.pluginmanager.get_plugin("terminalreporter")
    if reporter and _missing(reporter) and session.exitstatus == pytest.ExitCode.OK:
        session.exitstatus = pytest.ExitCode.TESTS_FAILED


def pytest_terminal_summary(terminalreporter):
    for report in _missing(terminalreporter):
        terminalreporter.line(f"ERROR {report.nodeid} - this run must not skip it. {report.longrepr[2]}")
    for key, result in (("xpassed", "passed"), ("xfailed", "failed")):
        for report in terminalreporter.stats.get(key, []):
            terminalreporter.line(f"QUARANTINED {report.nodeid} ({report.wasxfail}): {result} this time")
