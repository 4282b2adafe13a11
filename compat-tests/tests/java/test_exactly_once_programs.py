"""Kafka Streams and Kafka Connect are killed during their work, and continue. Each result is written exactly once."""

import json
import subprocess
import urllib.error
import urllib.request
from collections import Counter
from contextlib import contextmanager

import pytest

from harness import settings
from harness.clients.jvm import launch
from harness.clients.rdkafka import create_topic, produce, values
from harness.nodes.broker import short_sessions
from harness.ports import free_port
from harness.waiting import until
from harness.wire.connection import Connection

pytestmark = pytest.mark.heavy

KILLS = 1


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


class WordCount:
    """The topics of java/client/WordCount.java. The input topic's name is also the application's id."""

    #: The words of each line, with their numbers.
    WORDS = Counter("to be or not to be".split())

    def __init__(self, broker, name: str, directory):
        self.broker, self.directory, self.lines = broker, directory, 0
        self.text, self.counts = (create_topic(broker.bootstrap, f"{name}-{kind}", 2) for kind in ("text", "counts"))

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
        until(f"the counts of {lines} lines", lambda: len(self.written()) >= lines * self.WORDS.total())

    def check(self) -> None:
        """Fails unless the output has each count once, and in order."""
        found = self.written()
        for word, each in self.WORDS.items():
            expected = [f"{word} {n}" for n in range(1, each * self.lines + 1)]
            assert [count for count in found if count.split()[0] == word] == expected
        assert len(found) == self.lines * self.WORDS.total()


def test_streams_word_count_survives_kills(broker, unique, tmp_path):
    words = WordCount(broker, unique("words"), tmp_path)
    words.feed(600)
    for run in range(KILLS + 1):
        with words.instance():
            # All records of the last run are due at its end.
            words.until_counted(words.lines * (run + 1) // (KILLS + 1))
    words.check()


def streams_members(broker, group: str) -> list[dict]:
    """Returns the members of a Streams group. Fails for a group of another type."""
    with Connection(broker) as connection:
        [described] = connection.ask("StreamsGroupDescribe", 0, {"GroupIds": [group]})["Groups"]
    assert described["ErrorCode"] == 0, described
    return described["Members"]


@pytest.mark.long
@pytest.mark.timeout(600)
def test_streams_group_counts_once_when_all_are_killed(new_broker, tmp_path):
    broker = new_broker(short_sessions("streams")).start()
    words = WordCount(broker, "words", tmp_path)
    words.feed(2000)
    with words.instance("group.protocol=streams"):
        words.until_counted(200)
    # A starting Kafka drops the abort markers of a transaction that times out before its partitions have leaders. The
    # next commit then includes the aborted records. So this timeout is longer than a start.
    with words.instance("group.protocol=streams", "transaction.timeout.ms=120000"):
        words.until_counted(2000)
        words.feed(2000)
        words.until_counted(2200)
        broker.kill()
        broker.start()
        words.feed(200)
        words.until_counted(words.lines)
        [member] = streams_members(broker, words.text)
        assert [sorted(tasks["Partitions"]) for tasks in member["Assignment"]["ActiveTasks"]] == [[0, 1], [0, 1]]
    words.check()


def query(instance: subprocess.Popen, word: str) -> dict | None:
    """Returns the ports of the instances with this word, and the count in this instance's store."""
    instance.stdin.write(f"{word}\n".encode())
    instance.stdin.flush()
    return json.loads(instance.stdout.readline())


@pytest.mark.long
@pytest.mark.timeout(600)
def test_streams_standby_takes_over_when_active_is_killed(new_broker, tmp_path):
    broker = new_broker(short_sessions("streams") | {"group.streams.num.standby.replicas": "1"}).start()
    words = WordCount(broker, "words", tmp_path)
    words.feed(100)

    def instance(port: int):
        return words.instance("group.protocol=streams", f"application.server=localhost:{port}", name=f"app-{port}")

    def agree(*instances: subprocess.Popen) -> bool:
        """True if each instance has each count, and all name the same active instance and standby."""
        for word, each in words.WORDS.items():
            first, *others = [query(one, word) for one in instances]
            if not first or any(other != first for other in others) or first["count"] != each * words.lines:
                return False
            if sorted([first["active"], *first["standbys"]]) != [7001, 7002][: len(instances)]:
                return False
        return True

    with instance(7001) as first:
        with instance(7002) as second:
            until("an active task and a standby for each word", lambda: agree(first, second))
            assert {member["UserEndpoint"]["Port"] for member in streams_members(broker, words.text)} == {7001, 7002}
            until(
                "active tasks in both",
                lambda: len({(query(first, w) or {}).get("active") for w in words.WORDS} & {7001, 7002}) == 2,
            )
        words.feed(100)
        until("the first instance to have all words", lambda: agree(first))
        words.until_counted(words.lines)
    words.check()


def test_connect_source_survives_kills(broker, topic, unique, tmp_path):
    name, file = topic(), tmp_path / "lines.txt"
    # FileStreamSource keeps the last lines until there are more, so the file has more than the test needs.
    count, lines = 1500, [f"line {i}" for i in range(2000)]
    file.write_text("".join(line + "\n" for line in lines))
    address, worker = f"http://127.0.0.1:{free_port()}", tmp_path / "worker.properties"
    text = "org.apache.kafka.connect.storage.StringConverter"
    worker.write_text(
        "".join(
            f"{key}={value}\n"
            for key, value in {
                "bootstrap.servers": broker.bootstrap,
                "group.id": unique("connect"),
                "listeners": address,
                "plugin.discovery": "service_load",
                "exactly.once.source.support": "enabled",
                "key.converter": text,
                "value.converter": text,
                **{f"{kind}.storage.topic": unique(kind) for kind in ("config", "offset", "status")},
                **{f"{kind}.storage.replication.factor": 1 for kind in ("config", "offset", "status")},
                # A killed worker must leave the group before the next one can work.
                "session.timeout.ms": 2000,
                "heartbeat.interval.ms": 500,
                "scheduled.rebalance.max.delay.ms": 0,
            }.items()
        )
    )
    connector = {
        "name": "lines",
        "connector.class": "FileStreamSource",
        "file": str(file),
        "topic": name,
        "batch.size": "10",
        "exactly.once.support": "required",
        "transaction.boundary": "poll",
        "offsets.storage.topic": unique("offsets"),
    }
    create = urllib.request.Request(
        f"{address}/connectors/lines/config",
        json.dumps(connector).encode(),
        {"Content-Type": "application/json"},
        method="PUT",
    )

    def created() -> bool:
        try:
            return urllib.request.urlopen(create).status in (200, 201)
        except urllib.error.URLError:
            return False

    for run in range(KILLS + 1):
        wanted = count * (run + 1) // (KILLS + 1)
        with program(
            settings.KAFKA_TOOLS_VERSION,
            tmp_path / "connect.log",
            "org.apache.kafka.connect.cli.ConnectDistributed",
            str(worker),
        ):
            if run == 0:
                until("the connector", created)
            until(f"{wanted} lines", lambda: len(values(broker.bootstrap, name, 1)[0]) >= wanted)
    [found] = values(broker.bootstrap, name, 1).values()
    assert found == lines[: len(found)]
