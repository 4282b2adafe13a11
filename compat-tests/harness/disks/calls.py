"""Injects errors into the system calls of a broker. This needs root."""

import subprocess
from contextlib import contextmanager
from pathlib import Path

from harness.waiting import until


@contextmanager
def failing_calls(broker, files: list[Path], names: str, error: str):
    """Makes the system calls with these names fail for these files. Yields a file with the failed calls."""
    trace = broker.directory / "calls.txt"
    calls = ["-e", f"trace={names}", "-e", f"inject={names}:error={error}"]
    paths = [f"--trace-path={file}" for file in files]
    with trace.open("w") as out:
        tracer = subprocess.Popen(["strace", "-f", "-p", str(broker.pid), *paths, *calls], stderr=out)
    try:
        until("strace to attach", lambda: "attached" in trace.read_text())
        yield trace
    finally:
        tracer.terminate()
        tracer.wait()


def killing_prefix(broker, file: Path, names: str) -> tuple[str, ...]:
    """Returns a prefix for the broker's command that kills it before the first of these system calls on the file."""
    calls = ("-e", f"trace={names}", "-e", f"inject={names}:signal=KILL")
    # With -D, the broker remains the child of this process.
    return ("strace", "-D", "-f", "-o", str(broker.directory / "calls.txt"), f"--trace-path={file}", *calls)
