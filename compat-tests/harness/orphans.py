"""A plugin of pytest that kills the brokers and clients of a test process that has died.

A timeout ends the whole test process, so its fixtures stop nothing. Its brokers would then slow all later tests down.
"""

import contextlib
import os
import signal
from pathlib import Path


def pytest_testnodedown(node, error):
    if not error:
        return
    # Each child inherits these variables from its test process.
    run, worker = node.workerinput["testrunuid"], node.workerinput["workerid"]
    marks = {f"PYTEST_XDIST_TESTRUNUID={run}".encode(), f"PYTEST_XDIST_WORKER={worker}".encode()}
    for file in Path("/proc").glob("[0-9]*/environ"):
        with contextlib.suppress(OSError):
            if marks <= set(file.read_bytes().split(b"\0")):
                os.kill(int(file.parent.name), signal.SIGKILL)
