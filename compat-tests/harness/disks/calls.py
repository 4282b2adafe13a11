"""Injects errors and delays into the system calls of a broker. This needs root."""

import subprocess
from contextlib import contextmanager
from pathlib import Path

from harness.waiting import until


def failing_calls(broker, files: list[Path], names: str, error: str):
    """Makes the system calls with these names fail for these files. Yields a file with the failed calls."""
    return _injected(broker, files, names, f"error={error}")


def slow_log(broker):
    """Makes each write to the broker's log return 20 ms after its line has become visible, and so pauses a thread that
    logs a warning or an error. With much longer delays, the broker would stop waiting for its output."""
    return _injected(broker, [broker.log_file], "write", "delay_exit=20000")


@contextmanager
def _injected(broker, files: list[Path], names: str, fault: str):
    trace = broker.directory / "calls.txt"
    calls = ["-e", f"trace={names}", "-e", f"inject={names}:{fault}"]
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
