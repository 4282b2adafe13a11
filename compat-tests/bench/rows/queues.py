"""Benchmarks of share groups (KIP-932)."""

import itertools
import subprocess
import time
from collections.abc import Iterator
from contextlib import contextmanager

from confluent_kafka import ShareConsumer

from bench.run import Run, Single
from harness import settings
from harness.checks.queue import configure_group
from harness.clients.jvm import launch
from harness.clients.rdkafka import create_topic
from harness.waiting import until

_TOPIC, _PARTITIONS = "jobs", 4
_ONE_RECORD = "share.acquire.mode=record_limit max.poll.records=1"
_EXPLICIT = "share.acknowledgement.mode=explicit"
_BACKOFF = {"share.release.backoff.mode": "exponential"}
_ORDER = _BACKOFF | {"ottla.share.key.order.enable": "true"}
#: With the default backoff, a job's last attempt comes after 30 s. This one fits all attempts into a short run.
_SHORT_BACKOFF = _BACKOFF | {"share.release.backoff.ms": "10"}
#: Each feature, with its topic of good jobs and its group configs, and a topic and configs for each of its failure
#: cases.
_FAULTS = [
    (
        "back-off",
        "good",
        _BACKOFF,
        {"1 in 1,000 fails": ("failing", _BACKOFF), "1 in 1,000 fails, all attempts": ("failing", _SHORT_BACKOFF)},
    ),
    (
        "order per key",
        "keys",
        _ORDER,
        {"blocked key has 1 in 100": ("rare-key", _ORDER), "blocked key has 1 in 5": ("hot-key", _ORDER)},
    ),
]
#: The microseconds for which a worker computes on each job.
_JOBS = {"jobs of 20 µs": 20, "empty jobs": 0}
_WORKERS = 4
#: The client gets the JVM's best compiler, unlike the clients of tests.
_JVM = "-Xmx1G -XX:TieredStopAtLevel=4"


def share_consumers(run: Run) -> None:
    """Measures Java's share consumers on a backlog, and the first record of a new consumer with librdkafka."""
    with run.single() as node:
        with _consumers(run, node) as consumers:
            consumers.fill(_TOPIC, 4_000_000)
            _backlog(run, consumers)
        for number in range(run.scaled(2)):
            run.record("new share consumer, start to first record, ms", _first_record(node, f"new-{number}") * 1000)


def failing_jobs(run: Run) -> None:
    """Measures the rate of good jobs beside bad ones. A run without bad jobs comes just before, for comparison."""
    if run.target.kind == "kafka":
        # Kafka has neither back-off nor order per key.
        return
    with run.single() as node, _consumers(run, node) as consumers:
        consumers.fill("good", 4_000_000)
        consumers.fill("failing", 4_000_000, bad_every=1000)
        consumers.fill("keys", 1_000_000, has_keys=True)
        consumers.fill("rare-key", 1_000_000, has_keys=True, bad_every=100)
        consumers.fill("hot-key", 1_000_000, has_keys=True, bad_every=5)

        def rate(topic: str, group: dict[str, str], micros: int) -> float:
            config = f"{_EXPLICIT} work.micros={micros}"
            return consumers.measure(_WORKERS, 2 if micros else 5, config, topic, group)["rate"]

        # These runs warm up the client's JVM.
        rate("failing", _SHORT_BACKOFF, 0)
        rate("hot-key", _ORDER, 0)
        for _, (jobs, micros) in itertools.product(range(run.scaled(3)), _JOBS.items()):
            for feature, good_topic, group, faults in _FAULTS:
                alone = rate(good_topic, group, micros)
                run.record(f"{jobs}, {feature}: jobs/s", alone)
                for fault, (topic, config) in faults.items():
                    run.record(f"{jobs}, {fault}: good jobs, %", 100 * rate(topic, config, micros) / alone)


@contextmanager
def _consumers(run: Run, node: Single) -> Iterator[_Consumers]:
    streams = {"stdout": subprocess.PIPE, "text": True}
    with launch(settings.KAFKA_BROKER_VERSION, "ShareLoad", node.broker.bootstrap, options=_JVM, **streams) as java:
        try:
            yield _Consumers(run, node, java)
        finally:
            java.kill()


class _Consumers:
    """Runs of java/client/ShareLoad.java. Each has a new group, which begins at the first record."""

    def __init__(self, run: Run, node: Single, java: subprocess.Popen):
        self.run, self.node, self.java, self._numbers = run, node, java, itertools.count()
        self._good_jobs: dict[str, int] = {}

    def fill(self, topic: str, records: int, has_keys: bool = False, bad_every: int = 0) -> None:
        """Creates a topic. Its backlog is written before the next run begins."""
        create_topic(self.node.broker.bootstrap, topic, _PARTITIONS)
        records = self.run.scaled(records)
        self._good_jobs[topic] = records - (bad_every and records // bad_every)
        print("fill", topic, _PARTITIONS, records, has_keys, bad_every, file=self.java.stdin, flush=True)

    def measure(
        self, consumers: int, seconds: float, config: str = "", topic: str = _TOPIC, group_config: dict | None = None
    ) -> dict[str, float]:
        """Returns the good jobs per second, and the broker's CPU seconds per million of them."""
        group, limit = f"group-{next(self._numbers)}", self._good_jobs[topic] * 3 // 4
        configure_group([self.node.broker], group, group_config)
        command = f"run {topic} {consumers} {self.run.scaled(seconds * 1000)} {limit} group.id={group} {config}"
        print(command, file=self.java.stdin, flush=True)
        self._count()
        began, cpu = time.monotonic(), self.node.cpu()
        records = self._count()
        assert records, f"{consumers} consumers got no record in the measured time"
        return {"rate": records / (time.monotonic() - began), "cpu": (self.node.cpu() - cpu) / records * 1e6}

    def _count(self) -> int:
        line = self.java.stdout.readline()
        assert line, "the Java client has ended"
        return int(line)


def _backlog(run: Run, consumers: _Consumers) -> None:
    # This run warms up the client's JVM, and Kafka's.
    consumers.measure(2, seconds=10)
    for count in (1, 4):
        result = consumers.measure(count, seconds=5)
        run.record(f"share consumers: {count}, 100 B: records/s", result["rate"])
        run.record(f"share consumers: {count}, 100 B: CPU-s per million records", result["cpu"])
    for count in (1, 8):
        result = consumers.measure(count, seconds=4, config=_ONE_RECORD)
        run.record(f"share consumers: {count}, one record per fetch: records/s", result["rate"])


def _first_record(node: Single, group: str) -> float:
    """Returns the seconds from the creation of a consumer in a new group to its first record."""
    configure_group([node.broker], group)
    began = time.monotonic()
    with ShareConsumer({"bootstrap.servers": node.broker.bootstrap, "group.id": group, "log_level": 3}) as consumer:
        consumer.subscribe([_TOPIC])
        until("the first record", lambda: consumer.poll(10))
        return time.monotonic() - began
