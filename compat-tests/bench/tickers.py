"""A librdkafka and a Java producer with default settings, and the gaps between their acknowledgements."""

import itertools
import subprocess
import threading
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager

from confluent_kafka import Producer

from harness import settings
from harness.clients.jvm import launch
from harness.nodes.cluster import Cluster

#: The pause in seconds between two records of a partition. Shorter outages are not visible.
PAUSE = 0.1


class Acks:
    """The times of one producer's acknowledgements, from `time.monotonic`."""

    def __init__(self, partitions: int):
        self._times: list[list[float]] = [[] for _ in range(partitions)]

    def note(self, partition: int) -> None:
        self._times[partition].append(time.monotonic())

    def longest_gap(self, begin: float, end: float) -> float:
        """Returns the most seconds within this span for which a partition got no acknowledgement."""
        spans = ([begin, *(at for at in times if begin < at < end), end] for times in self._times)
        return max(later - earlier for span in spans for earlier, later in itertools.pairwise(span))

    def has_all_since(self, begin: float) -> bool:
        """True if each partition got an acknowledgement after this time."""
        return all(times and times[-1] > begin for times in self._times)


class Tickers:
    """Writes to topics that have a partition for each broker. One JVM serves all of them, because it starts slowly."""

    def __init__(self, cluster: Cluster):
        self._bootstrap = cluster.bootstrap
        self._partitions = len(cluster.brokers)
        self._errors = cluster.directory / "ticker.stderr"
        self._of_java: dict[str, Acks] = {}
        arguments = [self._bootstrap, str(self._partitions), str(round(PAUSE * 1000))]
        self._java = launch(
            settings.KAFKA_BROKER_VERSION, "Ticker", *arguments, errors=self._errors, stdout=subprocess.PIPE, text=True
        )
        threading.Thread(target=self._read_java, daemon=True).start()

    def close(self) -> None:
        self._java.kill()
        self._java.wait()

    @contextmanager
    def writing(self, topic: str) -> Iterator[dict[str, Acks]]:
        """Yields the acknowledgements by client. The producers are new, so they have no backoff from earlier
        failures."""
        acks = {"librdkafka": Acks(self._partitions), "Java": Acks(self._partitions)}
        self._of_java[topic] = acks["Java"]
        self._tell_java(topic)
        done = threading.Event()
        with ThreadPoolExecutor(1) as thread:
            writer = thread.submit(self._write, topic, acks["librdkafka"], done)
            try:
                yield acks
            finally:
                done.set()
                writer.result()
                self._tell_java("")

    def _tell_java(self, line: str) -> None:
        assert self._java.poll() is None, f"the Java producer has ended:\n{self._errors.read_text()[-2000:]}"
        print(line, file=self._java.stdin, flush=True)

    def _read_java(self) -> None:
        for line in self._java.stdout:
            topic, partition = line.split()
            self._of_java[topic].note(int(partition))

    def _write(self, topic: str, acks: Acks, done: threading.Event) -> None:
        def delivered(error, message) -> None:
            if not error:
                acks.note(message.partition())

        producer = Producer({"bootstrap.servers": self._bootstrap, "log_level": 0})
        while not done.is_set():
            for partition in range(self._partitions):
                producer.produce(topic, "tick", partition=partition, on_delivery=delivered)
            due = time.monotonic() + PAUSE
            while (left := due - time.monotonic()) > 0.001:
                producer.poll(left)
        producer.purge(blocking=False)
