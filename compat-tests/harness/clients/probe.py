"""Measures how long an operation is unavailable after a failure, by retrying it over new connections.

A separate process makes the attempts, because the test process stalls for a tenth of a second when it starts a node.
Times come from CLOCK_MONOTONIC, which all processes of a machine share.
"""

import itertools
import json
import subprocess
import sys
import threading
import time
from collections.abc import Callable

from harness import settings
from harness.nodes import view
from harness.nodes.cluster import Cluster
from harness.wire import raw
from harness.wire.connection import Connection, Place
from harness.wire.schema import messages

#: The time in seconds between two attempts. During a long outage, it grows to this fraction of the outage.
PACE, SHARE = 0.01, 0.01
#: The timeout in seconds for a metadata change. The broker may wait for a controller that no longer responds.
LIMIT = 0.5
PATIENCE = 60


class Probe:
    """The probe's process. Call `watch`, then `over` unless the failure was already over, then `figures`."""

    def __init__(self, cluster: Cluster, topic: str):
        self.cluster = cluster
        self.process = subprocess.Popen(
            [sys.executable, "-m", "harness.clients.probe", topic],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            text=True,
            cwd=settings.ROOT,
        )
        assert self.process.stdout.readline() == "ready\n", "the probe failed"

    def watch(self, began: float, victim: int, partitions: tuple[int, ...], metadata: bool, over: bool) -> None:
        """Starts to write to these partitions. With `metadata`, also changes metadata through every broker except the
        victim. Before the failure is `over`, the victim may still serve requests. The first successful attempt after
        that ends the measurement."""
        others = [[n.host, n.port, n.login] for n in view.askable(self.cluster, but=(victim,))]
        brokers = {n.number: [n.host, n.port, n.login] for n in self.cluster.brokers}
        self._say(
            {
                "began": began,
                "others": others,
                "brokers": brokers,
                "partitions": partitions,
                "metadata": metadata,
                "over": over,
            }
        )

    def over(self) -> None:
        """Reports that the victim no longer serves requests."""
        self._say({})

    def _say(self, what: dict) -> None:
        self.process.stdin.write(json.dumps(what) + "\n")
        self.process.stdin.flush()

    def figures(self) -> tuple[float | None, list[float]]:
        """Waits for the end of the measurement. Returns the seconds without metadata changes (None if not measured) and
        the seconds without writes per partition. A value is infinite if no attempt succeeded."""
        line = self.process.stdout.readline()
        assert line, "the probe ended"
        return tuple(json.loads(line))

    def close(self) -> None:
        self.process.kill()
        self.process.wait()


class Watch:
    """Makes attempts in the background, with one thread for each function in `tries`, which returns True for success.
    The first successful attempt that began after the failure was `over` ends the measurement."""

    def __init__(
        self, tries: list[Callable[[], bool]], began: float, over: Callable[[], bool], patience: float = PATIENCE
    ):
        self.began, self.over, self.limit = began, over, began + patience
        self.worked: list[float] = []
        self.last: list[float] = []
        self.ended = threading.Event()
        self.threads = [threading.Thread(target=self._run, args=(one,), daemon=True) for one in tries]
        for thread in self.threads:
            thread.start()

    def _run(self, one: Callable[[], bool]) -> None:
        while not self.ended.is_set() and time.monotonic() < self.limit:
            over = self.over()
            if one():
                now = time.monotonic()
                self.worked.append(now)
                if over:
                    self.last.append(now)
                    self.ended.set()
            idle = time.monotonic() - (self.worked[-1] if self.worked else self.began)
            self.ended.wait(max(PACE, SHARE * idle))

    def seconds(self) -> float:
        """Waits for the end. Returns the longest time without success, or infinity if no attempt succeeded."""
        for thread in self.threads:
            thread.join()
        return longest(self.began, self.worked, min(self.last)) if self.last else float("inf")


def longest(began: float, worked: list[float], end: float) -> float:
    """Returns the longest time between two successes, from `began` to the success at `end`."""
    moments = [began, *sorted(at for at in worked if began < at <= end)]
    return max((b - a for a, b in zip(moments, moments[1:])), default=0.0)


def _writing(topic: str, partition: int, others: list[Place], brokers: dict[int, Place]) -> Callable[[], bool]:
    """Returns a function that sends one record with acks=all. Each attempt asks another broker for the leader and keeps
    no state, so that a client's own backoff is not measured."""
    turns = itertools.cycle(others)

    def once() -> bool:
        seen = view.partitions_by(next(turns), topic, 1).get(partition)
        if seen is None or seen.leader not in brokers:
            return False
        try:
            with Connection(brokers[seen.leader], 2) as connection:
                return (
                    raw.produce_v8(
                        connection, topic, raw.build_batch([b"probe"]), partition=partition, timeout_ms=2000
                    )[0]
                    == 0
                )
        except OSError, AssertionError:
            return False

    return once


def _changing(topic: str, broker: Place, values, wait: float) -> Callable[[], bool]:
    """Returns a function that changes a config. The first of the threads waits longer."""

    def once() -> bool:
        nonlocal wait
        time.sleep(wait)
        wait = 0
        try:
            # Every value is new, because a change without an effect may not be written to the log.
            view.configure(broker, view.TOPIC_CONFIGS, topic, {"retention.ms": str(next(values))}, LIMIT)
        except OSError, AssertionError:
            return False
        return True

    return once


def _serve(topic: str) -> None:
    """The probe's process, which receives the calls of Probe."""
    values = itertools.count(7 * 24 * 3600 * 1000)
    # The schemas are loaded before the first measurement.
    for api in ("Metadata", "Produce", "IncrementalAlterConfigs"):
        messages(api)
    print("ready", flush=True)
    for line in sys.stdin:
        asked, over = json.loads(line), threading.Event()
        if asked["over"]:
            over.set()
        others = [Place(*place) for place in asked["others"]]
        brokers = {int(number): Place(*place) for number, place in asked["brokers"].items()}
        # Each broker has two threads, half a timeout apart. If one waits, the other still tries.
        changes = [_changing(topic, broker, values, wait) for broker in others for wait in (0, LIMIT / 2)]
        metadata = Watch(changes, asked["began"], over.is_set) if asked["metadata"] else None
        writes = [
            Watch([_writing(topic, p, others, brokers)], asked["began"], over.is_set) for p in asked["partitions"]
        ]
        if not asked["over"]:
            sys.stdin.readline()
            over.set()
        print(json.dumps([metadata and metadata.seconds(), [watch.seconds() for watch in writes]]), flush=True)


if __name__ == "__main__":
    _serve(sys.argv[1])
