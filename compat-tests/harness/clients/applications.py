"""Applications with state: a word count with Kafka Streams, and a worker of Kafka Connect that reads a file."""

import json
import subprocess
import urllib.error
import urllib.request
from collections import Counter
from collections.abc import Callable
from contextlib import closing, contextmanager

from confluent_kafka import TopicPartition

from harness import settings
from harness.clients.jvm import launch
from harness.clients.rdkafka import consumer, create_topic, produce, values
from harness.ports import free_port
from harness.waiting import until


@contextmanager
def program(version: str, log, main: str, *arguments: str, stdout=subprocess.DEVNULL):
    """A main class in its own process, which is killed at the end."""
    process = launch(version, main, *arguments, errors=log, stdout=stdout)
    try:
        yield process
        assert process.poll() is None, log.read_text()[-3000:]
    finally:
        process.kill()
        process.wait()


def until_committed(what: str, broker, topic: str, partitions: int, enough: Callable[[list[str]], bool]) -> None:
    """Reads the committed values of a topic until `enough` accepts them. A single consumer follows the topic, because
    reading it again for each probe would take the CPU from the application that the test waits for."""
    seen: list[str] = []

    def probe() -> bool:
        for message in client.consume(100_000, timeout=0.02):
            assert not message.error(), message.error()
            seen.append(message.value().decode())
        return enough(seen)

    with closing(consumer(broker.bootstrap, isolation_level="read_committed")) as client:
        client.assign([TopicPartition(topic, index, 0) for index in range(partitions)])
        until(what, probe)


class WordCount:
    """The topics of java/client/WordCount.java. The input topic's name is also the application's id."""

    #: The words of each line, with their numbers.
    WORDS = Counter("to be or not to be".split())

    def __init__(self, broker, name: str, directory, replicas: int = 1):
        self.broker, self.directory, self.lines = broker, directory, 0
        topics = (create_topic(broker.bootstrap, f"{name}-{kind}", 2, replicas=replicas) for kind in ("text", "counts"))
        self.text, self.counts = topics

    def feed(self, lines: int) -> None:
        line = " ".join(self.WORDS.elements())
        produce(self.broker.bootstrap, self.text, [{"value": line, "partition": i % 2} for i in range(lines)])
        self.lines += lines

    def instance(self, *config: str, name: str = "streams"):
        """Returns a running instance, for `with`."""
        arguments = self.broker.bootstrap, self.text, self.counts, str(self.directory / name), *config
        log = self.directory / f"{name}.log"
        return program(settings.KAFKA_BROKER_VERSION, log, "WordCount", *arguments, stdout=subprocess.PIPE)

    def written(self) -> list[str]:
        return [count for partition in values(self.broker.bootstrap, self.counts, 2).values() for count in partition]

    def until_counted(self, lines: int) -> None:
        total = lines * self.WORDS.total()
        until_committed(f"the counts of {lines} lines", self.broker, self.counts, 2, lambda seen: len(seen) >= total)

    def until_each_is_counted(self, lines: int) -> None:
        """Waits until the last count of each word covers this many lines. After a restore, the application repeats
        some input, so the number of its outputs does not tell how far it is."""

        def has_all(seen: list[str]) -> bool:
            last = dict(count.split() for count in seen)
            return all(int(last.get(word, 0)) >= each * lines for word, each in self.WORDS.items())

        until_committed(f"each word of {lines} lines", self.broker, self.counts, 2, has_all)

    def check(self) -> None:
        """Fails unless the output has each count once, and in order."""
        found = self.written()
        for word, each in self.WORDS.items():
            expected = [f"{word} {n}" for n in range(1, each * self.lines + 1)]
            assert [count for count in found if count.split()[0] == word] == expected
        assert len(found) == self.lines * self.WORDS.total()


class FileSource:
    """A connector that writes each line of a file exactly once to a topic with one partition."""

    def __init__(self, broker, topic: str, directory):
        self.broker, self.topic, self.directory = broker, topic, directory
        self.file = directory / "lines.txt"
        self.address = f"http://127.0.0.1:{free_port()}"
        self.lines: list[str] = []

    def feed(self, count: int) -> None:
        """Appends lines. FileStreamSource keeps the last lines until there are more, so feed more than you need."""
        more = [f"line {len(self.lines) + i}" for i in range(count)]
        with self.file.open("a") as file:
            file.writelines(line + "\n" for line in more)
        self.lines += more

    def worker(self):
        """Returns a running worker, for `with`."""
        text = "org.apache.kafka.connect.storage.StringConverter"
        properties = {
            "bootstrap.servers": self.broker.bootstrap,
            "group.id": f"{self.topic}-connect",
            "listeners": self.address,
            "plugin.discovery": "service_load",
            "exactly.once.source.support": "enabled",
            "key.converter": text,
            "value.converter": text,
            **{f"{kind}.storage.topic": f"{self.topic}-{kind}" for kind in ("config", "offset", "status")},
            **{f"{kind}.storage.replication.factor": -1 for kind in ("config", "offset", "status")},
            # A killed worker must leave the group before the next one can work.
            "session.timeout.ms": 2000,
            "heartbeat.interval.ms": 500,
            "scheduled.rebalance.max.delay.ms": 0,
        }
        file = self.directory / "worker.properties"
        file.write_text("".join(f"{key}={value}\n" for key, value in properties.items()))
        main = "org.apache.kafka.connect.cli.ConnectDistributed"
        return program(settings.KAFKA_TOOLS_VERSION, self.directory / "connect.log", main, str(file))

    def create(self) -> None:
        """Creates the connector, once the worker answers."""
        connector = {
            "name": "lines",
            "connector.class": "FileStreamSource",
            "file": str(self.file),
            "topic": self.topic,
            "batch.size": "10",
            "exactly.once.support": "required",
            "transaction.boundary": "poll",
            "offsets.storage.topic": f"{self.topic}-own-offsets",
        }
        url, headers = f"{self.address}/connectors/lines/config", {"Content-Type": "application/json"}
        request = urllib.request.Request(url, json.dumps(connector).encode(), headers, method="PUT")

        def created() -> bool:
            try:
                return urllib.request.urlopen(request).status in (200, 201)
            except urllib.error.URLError:
                return False

        until("the connector", created)

    def written(self) -> list[str]:
        return values(self.broker.bootstrap, self.topic, 1)[0]

    def until_written(self, count: int) -> None:
        until_committed(f"{count} lines", self.broker, self.topic, 1, lambda seen: self.lines[count - 1] in seen)
