"""Runs the threads of the workload, and lets the runner speed them up, slow them down and suspend them."""

import random
import threading
import time
from collections import Counter
from collections.abc import Callable

from harness.campaign.operations import Steps
from harness.disks.machines import Machines

#: The longest pause in seconds between two operations of a thread, at the fast pace and at the slow pace.
HURRIED, RELAXED = 0.01, 1.0


class Crew:
    """Threads that each run one operation at a time. They are initially suspended."""

    def __init__(self, cluster: Machines):
        self._cluster = cluster
        self.counts: Counter[str] = Counter()
        #: The errors that have ended threads, by the name of the thread.
        self.errors: dict[str, Exception] = {}
        #: The time at which each running thread last made progress.
        self._progress: dict[str, float] = {}
        self._changed = threading.Condition()
        self._hurry = threading.Event()
        self._open = self._closed = False
        self._busy = self._done = 0

    def spawn(self, name: str, steps: Steps) -> None:
        self._progress[name] = 0
        threading.Thread(target=self._run, args=(name, steps), daemon=True).start()

    def flow(self, operations: int, unless: Callable[[], bool] = lambda: False) -> None:
        """Speeds up the threads, and returns after that many operations. The threads keep running, so that a failure
        hits requests in flight."""
        enough = self._done + operations
        self._release(hurry=True)
        is_over = lambda: self._done >= enough or self.errors or not self._progress or unless()
        self._wait("progress of the workload", is_over)

    def relax(self) -> None:
        """Lets the threads work at a pace that they can keep up through a long failure."""
        self._release(hurry=False)

    def hold(self) -> None:
        """Suspends the threads: none starts another operation."""
        with self._changed:
            self._open = False
        self._hurry.set()

    def finish(self) -> None:
        """Waits until all begun operations have ended."""
        self.hold()
        self._wait("the end of the clients' operations", lambda: self._busy == 0)

    def close(self) -> None:
        with self._changed:
            self._closed = True
            self._changed.notify_all()
        self._hurry.set()

    def pause(self) -> None:
        """Waits between two operations of a thread."""
        self._hurry.wait(random.uniform(0, RELAXED))
        time.sleep(random.uniform(0, HURRIED))

    def idle_since(self, moment: float) -> list[str]:
        """Returns the running threads that have made no progress since this time."""
        return [name for name, at in self._progress.items() if at < moment and name not in self.errors]

    def _release(self, hurry: bool) -> None:
        self._hurry.set() if hurry else self._hurry.clear()
        with self._changed:
            self._open = True
            self._changed.notify_all()

    def _wait(self, what: str, reached: Callable[[], object]) -> None:
        def soon() -> object:
            with self._changed:
                return self._changed.wait_for(reached, 0.2)

        self._cluster.until(what, soon)

    def _run(self, name: str, steps: Steps) -> None:
        while name not in self.errors:
            with self._changed:
                self._changed.wait_for(lambda: self._open or self._closed)
                if self._closed:
                    return
                self._busy += 1
            try:
                counted = next(steps)
            except Exception as error:  # the runner reports it
                counted = {}
                self.errors[name] = error
            with self._changed:
                self.counts.update(counted)
                if all(counted.values()):
                    self._progress[name] = time.monotonic()
                self._busy -= 1
                self._done += 1
                self._changed.notify_all()
            self.pause()
