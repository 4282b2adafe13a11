"""Rows of share groups (KIP-932)."""

import itertools
import subprocess
import time

from confluent_kafka import ShareConsumer

from bench.run import Run, Single
from harness import settings
from harness.checks.queue import configure_group
from harness.clients.jvm import launch
from harness.clients.rdkafka import create_topic
from harness.waiting import until

_TOPIC, _PARTITIONS = "jobs", 4
_ONE_RECORD = "share.acquire.mode=record_limit max.poll.records=1"
#: The client gets the JVM's best compiler, unlike the clients of tests.
_JVM = "-Xmx1G -XX:TieredStopAtLevel=4"


def share_consumers(run: Run) -> None:
    """Measures Java's share consumers on a backlog, and the first record of a new consumer with librdkafka."""
    with run.single() as node:
        create_topic(node.broker.bootstrap, _TOPIC, _PARTITIONS)
        arguments = map(str, (node.broker.bootstrap, _TOPIC, _PARTITIONS, run.scaled(4_000_000)))
        streams = {"stdout": subprocess.PIPE, "text": True}
        with launch(settings.KAFKA_BROKER_VERSION, "ShareLoad", *arguments, options=_JVM, **streams) as java:
            try:
                _backlog(run, _Consumers(run, node, java))
            finally:
                java.kill()
        for number in range(run.scaled(2)):
            run.record("new share consumer, start to first record, ms", _first_record(node, f"new-{number}") * 1000)


class _Consumers:
    """Runs of java/client/ShareLoad.java. Each has a new group, which begins at the first record."""

    def __init__(self, run: Run, node: Single, java: subprocess.Popen):
        self.run, self.node, self.java, self._numbers = run, node, java, itertools.count()

    def measure(self, consumers: int, seconds: float, config: str = "") -> dict[str, float]:
        """Returns the records per second, and the broker's CPU seconds per million records."""
        group = f"group-{next(self._numbers)}"
        configure_group([self.node.broker], group)
        command = f"{consumers} {self.run.scaled(seconds * 1000)} group.id={group} {config}"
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
