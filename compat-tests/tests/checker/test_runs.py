"""Tests the three runs of `scripts/test`. Small scripts replace the compiler and the test runners."""

import os
import re
import shutil
import subprocess
from pathlib import Path

import pytest

from harness import settings

#: Records its name, arguments and seed, and fails if they match the pattern in $FAIL. Then runs the command in $THEN.
PROGRAM = """#!/bin/bash
line="$(basename "$0") $*${COMPAT_SEED:+ seed=$COMPAT_SEED}"
echo "$line" >> "$HOME/ran"
[[ $* != *--collect-only* ]] || echo tests/test_soak.py::test_one
eval "${THEN:-}"
[[ ! $line =~ ${FAIL:-^$} ]]
"""
BUILD = '#!/bin/bash\necho build >> "$HOME/ran"; touch "$HOME"/ottla{,.debug}; echo "$HOME/ottla"; exit ${BUILD:-0}\n'
#: Replaces the installation of tools.
BUILD_ENV = "build_needs() { :; }\nready_tool() { [[ $1 != ${LACKS:-} ]]; }\n"
PROGRAMS = "compat-tests/setup compat-tests/lint compat-tests/run compat-tests/conformance/run bin/cargo bin/actionlint"
PROGRAMS += " scripts/manual"


class Checkout:
    """A repository with the real `scripts/test`."""

    def __init__(self, home: Path):
        self.home, self.root = home, home / "checkout"
        shutil.copytree(settings.CHECKOUT / "scripts", self.root / "scripts")
        for name, text in (dict.fromkeys(PROGRAMS.split(), PROGRAM) | {"scripts/build": BUILD}).items():
            (self.root / name).parent.mkdir(parents=True, exist_ok=True)
            (self.root / name).write_text(text)
            (self.root / name).chmod(0o755)
        with (self.root / "scripts/build-env").open("a") as file:
            file.write(BUILD_ENV)
        self.shell("git init && git add . && git -c user.name=a -c user.email=a@b commit -m one").check_returncode()

    def shell(self, command: str, **variables: str) -> subprocess.CompletedProcess:
        environment = {"PATH": f"{self.root}/bin:{os.environ['PATH']}", "HOME": str(self.home), **variables}
        environment["CARGO_TARGET_DIR"] = str(self.home / "target")
        return subprocess.run(command, shell=True, cwd=self.root, env=environment, capture_output=True, text=True)

    def test(self, arguments: str, **variables: str) -> subprocess.CompletedProcess:
        (self.home / "ran").write_text("")
        return self.shell(f"scripts/test {arguments}", **variables)

    @property
    def ran(self) -> list[str]:
        """Returns the commands of the last run."""
        return (self.home / "ran").read_text().splitlines()


@pytest.fixture
def checkout(tmp_path):
    return Checkout(tmp_path)


def test_runs_each_step_once_when_one_fails(checkout):
    for _ in range(2):
        done = checkout.test("release clients conformance", FAIL="^lint")
        assert done.returncode == 1 and "failed: format and lints of Python" in done.stdout
        assert checkout.ran == ["lint ", "build", "run --release", "run --release"]
        assert "only a part of the release run" in done.stdout
    assert checkout.test("release clients conformance").returncode == 0


def test_runs_no_client_when_the_release_build_fails(checkout):
    assert checkout.test("release clients conformance", BUILD="1").returncode == 1
    assert checkout.ran == ["lint ", "build"]


def test_refuses_release_run_when_changes_are_uncommitted(checkout):
    done = checkout.test("release docs", THEN="touch edited")
    assert done.returncode == 1 and "the checkout has changed during the run" in done.stdout
    done = checkout.test("release docs")
    assert (done.returncode, checkout.ran) == (2, []) and "?? edited" in done.stderr


def test_fails_release_run_when_a_tool_is_missing(checkout):
    done = checkout.test("release docs", LACKS="actionlint")
    assert done.returncode == 1 and "not run: lints of workflows" in done.stdout


def test_builds_the_manual_only_when_mdbook_is_ready(checkout):
    assert (checkout.test("manual").returncode, checkout.ran) == (0, ["manual "])
    done = checkout.test("manual", LACKS="mdbook")
    assert (done.returncode, checkout.ran) == (0, []) and "not run: manual" in done.stdout


def test_shows_quarantined_tests_in_the_final_counts(checkout):
    summary = "echo '=== 5 passed, 1 skipped, 1 xfailed, 1 xpassed in 1.00s ==='"
    done = checkout.test("compat", THEN=summary)
    assert (done.returncode, done.stdout.splitlines()[-1]) == (0, "10 passed, 0 failed, 2 skipped, 4 quarantined")


def test_lists_each_failed_job_with_its_fresh_seed(checkout):
    done = checkout.test("explore --for 2s clients", FAIL="test_soak", THEN="sleep 0.3")
    seeds = re.findall(r"seed=(\d+)", "\n".join(checkout.ran))
    findings = re.findall(r"finding: COMPAT_SEED=(\d+) .*test_soak.py\n +output: (.*)", done.stdout)
    assert done.returncode == 1 and seeds and [seed for seed, _ in findings] == seeds
    assert all(Path(output).exists() for _, output in findings)
    checkout.test("explore --for 2s clients", THEN="sleep 0.3")
    assert re.findall(r"seed=(\d+)", "\n".join(checkout.ran))[0] != seeds[0]


@pytest.mark.parametrize("arguments", ["long", "explore", "explore --for soon", "--for 1h", "release fuzz"])
def test_refuses_arguments_when_they_are_wrong(checkout, arguments):
    done = checkout.test(arguments)
    assert (done.returncode, checkout.ran) == (2, []) and "--help" in done.stderr
