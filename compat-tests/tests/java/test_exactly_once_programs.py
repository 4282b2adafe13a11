"""Kafka Streams and Kafka Connect are killed during their work, and continue. Each result is written exactly once."""

import json
import subprocess
import urllib.error
import urllib.request
from contextlib import contextmanager

import pytest

from harness import settings
from harness.clients.jvm import launch
from harness.clients.rdkafka import produce, values
from harness.ports import free_port
from harness.waiting import until

pytestmark = pytest.mark.heavy

KILLS = 1


@contextmanager
def program(version: str, log, main: str, *arguments: str):
    """A main class in its own process, which is killed at the end."""
    process = launch(version, main, *arguments, errors=log, stdout=subprocess.DEVNULL)
    try:
        yield process
        assert process.poll() is None, log.read_text()[-3000:]
    finally:
        process.kill()
        process.wait()


def test_streams_word_count_survives_kills(broker, topic, tmp_path):
    text, counts = topic(partitions=2), topic(partitions=2)
    lines = 600
    produce(broker.bootstrap, text, [{"value": "to be or not to be", "partition": i % 2} for i in range(lines)])

    def written() -> list[str]:
        return [count for partition in values(broker.bootstrap, counts, 2).values() for count in partition]

    for run in range(KILLS + 1):
        # All records of the last run are due at its end.
        wanted = 6 * lines * (run + 1) // (KILLS + 1)
        with program(
            settings.KAFKA_BROKER_VERSION,
            tmp_path / "streams.log",
            "WordCount",
            broker.bootstrap,
            text,
            counts,
            str(tmp_path),
        ):
            until(f"{wanted} counts", lambda: len(written()) >= wanted)
    found = written()
    for word, each in {"to": 2, "be": 2, "or": 1, "not": 1}.items():
        assert [count for count in found if count.split()[0] == word] == [
            f"{word} {n}" for n in range(1, each * lines + 1)
        ]
    assert len(found) == 6 * lines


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
