"""Tests that a test process that dies leaves no process behind."""

import os
import subprocess
import sys

from harness import settings

#: The child writes to a pipe, which ends only when the child does.
TEST = """
import os, subprocess

def test_dies():
    subprocess.Popen(["sleep", "1000"], stdout=open("pipe", "w"))
    os._exit(1)
"""


def test_kills_the_children_when_a_test_process_dies(tmp_path):
    (tmp_path / "test_some.py").write_text(TEST)
    os.mkfifo(tmp_path / "pipe")
    command = [sys.executable, "-m", "pytest", "-p", "harness.orphans", "-n", "1", "--max-worker-restart", "0"]
    command += ["--basetemp", str(tmp_path / "temporary")]
    environment = os.environ | {"PYTHONPATH": str(settings.ROOT)}
    with subprocess.Popen(["cat", "pipe"], cwd=tmp_path) as reader:
        try:
            done = subprocess.run(command, cwd=tmp_path, env=environment, capture_output=True, text=True)
            assert "crashed while running" in done.stdout, done.stdout
            reader.wait(settings.PATIENCE)
        finally:
            reader.kill()
