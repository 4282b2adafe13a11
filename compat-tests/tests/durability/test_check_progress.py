"""`ottla storage check` shows its progress to a person, and not to a script."""

import os
import re
import subprocess
import termios
from contextlib import suppress

import pytest

from harness import settings
from harness.disks import bit_rot
from harness.disks.originals import PLAIN, Originals

pytestmark = pytest.mark.only("ottla", reason="Kafka's storage tool has no such command")


def test_shows_progress_bar_only_when_stderr_is_a_terminal(tmp_path):
    with bit_rot.CorruptibleMachines(tmp_path, "1", bit_rot.NO_SCRUB) as machines:
        originals = Originals(machines)
        originals.write(originals.create(PLAIN, [[1]]), 40)
        machines.terminate(node := machines.nodes[1])

    def check(stderr: int) -> subprocess.CompletedProcess:
        command, environment = [*node.binary, "storage", "check", node.data], os.environ | {"TERM": "xterm"}
        return subprocess.run(
            command, stdout=subprocess.PIPE, stderr=stderr, env=environment, timeout=settings.PATIENCE, check=True
        )

    (screen, terminal), shown = os.openpty(), b""
    with open(screen, "rb", buffering=0) as reader:
        with open(terminal, "wb"):
            termios.tcsetwinsize(terminal, (24, 80))
            on_terminal = check(terminal)
        # A closed terminal ends with EIO.
        with suppress(OSError):
            while more := reader.read(4096):
                shown += more
    assert re.search(r"[█░]+ [\d.]+ KiB/[\d.]+ KiB, \w+ left", shown.decode()), shown
    piped = check(subprocess.PIPE)
    assert piped.stderr == b""
    assert piped.stdout == on_terminal.stdout and piped.stdout.startswith(b"Logs checked")
