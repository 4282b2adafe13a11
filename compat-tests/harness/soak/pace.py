"""Runs the loads concurrently, and spreads their work over the time of the soak."""

import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import FIRST_EXCEPTION, ThreadPoolExecutor, wait

from harness import settings
from harness.nodes.broker import Broker

#: The longest wait for a response in seconds. The broker may throttle clients.
SLOWED = 5 * settings.PATIENCE


class Stopped(Exception):
    """Another load has failed."""


class Soak:
    """The time that all loads share. A load that is throttled takes longer, and does all its work."""

    def __init__(self, broker: Broker, seconds: float):
        self.broker = broker
        self.seconds = seconds
        self._began = time.monotonic()
        self._failures: list[BaseException] = []
        self._failed = threading.Event()

    def run(self, *loads) -> None:
        """Runs the loads, and raises the first failure."""
        self._began = time.monotonic()
        self.together(*(load.run for load in loads))

    def together(self, *tasks: Callable[[], None]) -> None:
        """Runs each task on a thread. The first failure stops all loads, and is raised."""
        with ThreadPoolExecutor(len(tasks)) as pool:
            done, _ = wait([pool.submit(task) for task in tasks], return_when=FIRST_EXCEPTION)
            self._failures += [task.exception() for task in done if task.exception()]
            if self._failures:
                self._failed.set()
        if self._failures:
            raise self._failures[0]

    @property
    def is_overdue(self) -> bool:
        """True if even a throttled load should have ended."""
        return time.monotonic() > self._began + self.seconds + 2 * SLOWED

    def sleep(self, seconds: float = 0) -> None:
        """Sleeps, unless a load has failed."""
        if self._failed.wait(seconds):
            raise Stopped

    def steps(self, count: int, phase: float = 0) -> Iterator[int]:
        """Yields numbers at even times over the whole soak. `phase` delays each by this share of a step."""
        for step in range(count):
            self.sleep(max(0, self._began + (step + phase) / count * self.seconds - time.monotonic()))
            yield step
