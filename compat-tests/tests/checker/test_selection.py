"""Tests which tests a run selects, and that it hides neither a skipped nor a quarantined one."""

import os
import re
import subprocess
import sys
from pathlib import Path

import pytest

from harness import quarantine, settings

TESTS = """
import os, pytest

def test_short(): pass

@pytest.mark.long
@pytest.mark.parametrize("size", ["small", pytest.param("large", marks=pytest.mark.explore)])
def test_long(size): pass

@pytest.mark.only("another", reason="a difference")
def test_for_another_broker(): pass

def test_trouble(): exec(os.environ["TROUBLE"])
"""
ENTRY = '[[test]]\nname = "{}"\nissue = "OT-1"\nreason = "unknown"\n'


def run(directory: Path, *options: str, trouble: str = "", quarantined: str = "") -> subprocess.CompletedProcess:
    (directory / "test_some.py").write_text(TESTS)
    (directory / "list.toml").write_text(quarantined)
    redirect = "import pathlib, harness.quarantine\nharness.quarantine.FILE = pathlib.Path('list.toml')\n"
    (directory / "conftest.py").write_text(redirect)
    command = [sys.executable, "-m", "pytest", "-p", "harness.selection", "-v", *options]
    environment = {"PYTHONPATH": str(settings.ROOT), "TROUBLE": trouble, "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"}
    return subprocess.run(command, cwd=directory, env=os.environ | environment, capture_output=True, text=True)


def test_search_has_all_that_the_release_run_leaves_out(tmp_path):
    def passed(*options: str) -> list[str]:
        return re.findall(r"::test_(\S+) PASSED", run(tmp_path, *options).stdout)

    assert passed() == ["short", "trouble"]
    assert passed("--release") == ["short", "long[small]", "trouble"]
    assert passed("--explore") == ["long[large]"]


@pytest.mark.parametrize(
    ("reason", "options", "status"),
    [("not applicable: needs root", [], 0), ("not applicable: needs root", ["--release"], 1), ("later", [], 1)],
)
def test_fails_when_a_needed_test_is_skipped(tmp_path, reason, options, status):
    done = run(tmp_path, *options, trouble=f"pytest.skip({reason!r})")
    assert done.returncode == status, done.stdout
    assert len(re.findall("(?m)^ERROR .*must not skip", done.stdout)) == status


def test_reports_a_failure_when_its_test_is_quarantined(tmp_path):
    done = run(tmp_path, "--release", trouble="assert False", quarantined=ENTRY.format("test_some.py::test_trouble"))
    assert done.returncode == 0 and "QUARANTINED test_some.py::test_trouble (OT-1): failed" in done.stdout
    assert run(tmp_path, trouble="assert False", quarantined=ENTRY.format("another")).returncode == 1


@pytest.mark.parametrize(("text", "error"), [(ENTRY * 6, "at most 5"), ('[[test]]\nname = "one"\n', "needs a name")])
def test_refuses_quarantine_when_too_long_or_incomplete(tmp_path, monkeypatch, text, error):
    monkeypatch.setattr(quarantine, "FILE", tmp_path / "list.toml")
    quarantine.FILE.write_text(text)
    with pytest.raises(ValueError, match=error):
        quarantine.load()


def test_each_quarantined_test_is_a_known_issue():
    listed = set(re.findall(r"OT-\d+", (settings.CHECKOUT / "docs/known-issues.md").read_text()))
    assert set(quarantine.load().values()) <= listed
