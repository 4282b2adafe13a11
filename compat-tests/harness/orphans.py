"""A plugin of pytest that kills the brokers and clients of a test process that has died.

A timeout ends the whole test process, so its fixtures stop nothing. Its brokers would then slow all later tests down.
"""

import contextlib
import os
import signal
import time
from pathlib import Path


def pytest_testnodedown(node, error):
    if not error:
        return
    # Each child inherits these variables from its test process.
    run, worker = node.workerinput["testrunuid"], node.workerinput["workerid"]
    marks = {f"PYTEST_XDIST_TESTRUNUID={run}".encode(), f"PYTEST_XDIST_WORKER={worker}".encode()}
    for file in Path("/proc").glob("[0-9]*/environ"):
        with contextlib.suppress(OSError):
            if marks <= set(_environment(file).split(b"\0")):
                os.kill(int(file.parent.name), signal.SIGKILL)


def _environment(file: Path) -> bytes:
    """Reads a process's `environ`. It is empty for a moment while the kernel loads a new program."""
    for _ in range(100):
        is_running = file.with_name("stat").read_text().rpartition(") ")[2][0] in "RD"
        if (found := file.read_bytes()) or not is_running:
            break
        time.sleep(0.01)
    return found
