"""Tests that the weights of the running tests never add up to more than the capacity."""

import itertools
import os
import subprocess
import sys
import time
from concurrent.futures import ThreadPoolExecutor

from harness import settings
from harness.weights import occupied


def test_limits_the_sum_when_weights_differ(tmp_path):
    changes = []

    def work(weight: int):
        with occupied(tmp_path, weight, capacity=4):
            changes.append(weight)
            time.sleep(0.01)
            changes.append(-weight)

    with ThreadPoolExecutor(6) as threads:
        list(threads.map(work, [1, 3, 1, 2, 4, 1] * 4))
    assert max(itertools.accumulate(changes)) == 4


def test_shares_the_machine_when_the_weights_fit(tmp_path):
    with occupied(tmp_path, 3, capacity=4), occupied(tmp_path, 1, capacity=4):
        pass


def test_frees_the_capacity_when_a_process_dies(tmp_path):
    program = f"""
import os, pathlib, harness.weights
with harness.weights.occupied(pathlib.Path({str(tmp_path)!r}), 4, 4):
    os._exit(7)
"""
    assert subprocess.run([sys.executable, "-c", program], cwd=settings.ROOT).returncode == 7
    # A test that weighs more than a small machine's capacity runs alone.
    with occupied(tmp_path, 9, capacity=4):
        pass


def test_frees_the_slots_of_heavy_tests_only_after_the_last(tmp_path):
    (tmp_path / "test_some.py").write_text("""
import pytest
from harness import weights

held = []

@pytest.mark.parametrize("number", [pytest.param(n, marks=[pytest.mark.heavy] * (n < 2)) for n in range(4)])
def test_some(request, number):
    held.append(request.config.stash[weights._SLOTS])
    assert len(set(held)) == [1, 1, 2, 3][number]
""")
    command = [sys.executable, "-m", "pytest", "-p", "harness.weights", "-n", "1", "--basetemp", "temporary"]
    done = subprocess.run(
        command, cwd=tmp_path, env=os.environ | {"PYTHONPATH": str(settings.ROOT)}, capture_output=True, text=True
    )
    assert "4 passed" in done.stdout, done.stdout
