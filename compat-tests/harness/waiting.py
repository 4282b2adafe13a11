"""Waits for conditions, with a timeout that only a broken broker reaches."""

import time
from collections.abc import Callable

from harness import settings


def until[T](what: str, probe: Callable[[], T], patience: float = settings.PATIENCE, pause: float = 0.02) -> T:
    """Calls `probe` every `pause` seconds until it returns a true value, and returns that value. `what` describes the
    condition in the error message."""
    deadline = time.monotonic() + patience
    while True:
        seen = probe()
        if seen:
            return seen
        if time.monotonic() > deadline:
            raise AssertionError(f"waited {patience:.0f} s for {what}; last seen: {seen!r}")
        time.sleep(pause)
