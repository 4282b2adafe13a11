"""`kafka-delete-records.sh`, `kafka-log-dirs.sh`, `kafka-configs.sh` and `kafka-dump-log.sh` print the same as with
Kafka.

`transcripts/*.txt` are recorded from Kafka:

    RECORD=1 TARGET=kafka compat-tests/run -n0 tests/tools/test_retention_tools.py
"""

import json
from pathlib import Path
from types import SimpleNamespace

import pytest

from harness.checks.transcript import Transcript
from harness.clients.rdkafka import create_topic
from harness.nodes import compaction
from harness.nodes.retention import BUSY, SMALL, append, range_of
from harness.waiting import until
from harness.wire.connection import Connection
from harness.wire.raw import build_batch, produce_v8

pytestmark = pytest.mark.xdist_group("tools")

DELETE_RECORDS = "org.apache.kafka.tools.DeleteRecordsCommand"
LOG_DIRS = "org.apache.kafka.tools.LogDirsCommand"
CONFIGS = "kafka.admin.ConfigCommand"
DUMP_LOG = "org.apache.kafka.tools.DumpLogSegments"
OFFSETS = "org.apache.kafka.tools.GetOffsetShell"
TRANSCRIPTS = Path(__file__).parent / "transcripts"


def by_partition(text: str) -> str:
    """Sorts the partitions of kafka-log-dirs, and hides the log dir."""
    head, _, described = text.partition('{"')
    if not described:
        return "\n".join(sorted(text.splitlines()))
    found = json.loads('{"' + described)
    for dir in (dir for broker in found["brokers"] for dir in broker["logDirs"]):
        dir["logDir"] = "LOG-DIR"
        dir["partitions"].sort(key=lambda partition: partition["partition"])
    return head + json.dumps(found, indent=1)


def test_deletes_records_as_kafka_does(new_broker, tools, tmp_path):
    broker = new_broker(BUSY).start()
    for name, config in [
        ("kept", {}),
        ("compacted", {"cleanup.policy": "compact"}),
        ("both", {"cleanup.policy": "compact,delete"}),
        ("neither", {"cleanup.policy": ""}),
    ]:
        create_topic(broker.bootstrap, name, 2, SMALL | config)
    append(broker, "kept", 5)
    append(broker, "kept", 2, partition=1)
    transcript = Transcript(SimpleNamespace(cluster_id=broker.cluster_id, nodes={}, bootstrap=broker.bootstrap), tools)

    def delete(*wanted: tuple[str, int, int]) -> None:
        partitions = [{"topic": topic, "partition": partition, "offset": offset} for topic, partition, offset in wanted]
        file = tmp_path / "delete.json"
        file.write_text(json.dumps({"partitions": partitions, "version": 1}))
        transcript.lines.append(f"delete {wanted}")
        transcript.step(DELETE_RECORDS, "--offset-json-file", str(file), hide=by_partition)

    def sizes() -> None:
        transcript.step(LOG_DIRS, "--describe", "--topic-list", "kept", hide=by_partition)
        transcript.step(OFFSETS, "--topic", "kept", "--time", "earliest", hide=by_partition)

    sizes()
    delete(("kept", 0, 3), ("kept", 1, -1))
    delete(("kept", 0, 2))
    until("the segments to go", lambda: len(broker.segments("kept")) == 2)
    # Only Ottla removes a purged active segment (docs/differences.md). After another record, Kafka does so, too.
    append(broker, "kept", 1, partition=1)
    until("the segments to go", lambda: [int(file.stem) for file in broker.segments("kept", 1)] == [2])
    sizes()
    delete(("kept", 0, 6))
    delete(("compacted", 0, 0))
    delete(("both", 0, 0), ("neither", 0, 0))
    transcript.step(
        CONFIGS, "--alter", "--entity-type", "topics", "--entity-name", "kept", "--add-config", "retention.ms=1"
    )
    until("all records to go", lambda: range_of(broker, "kept") == (5, 5))
    # The log start offset advances before the segments are deleted, and partitions are handled one at a time.
    until(
        "the segments to go",
        lambda: [[int(file.stem) for file in broker.segments("kept", p)] for p in (0, 1)] == [[5], [3]],
    )
    sizes()
    transcript.check("retention", TRANSCRIPTS)


def test_dumps_compacted_segments_as_kafka_does(new_broker, tools):
    broker = new_broker(compaction.BUSY | {"log.cleaner.enable": "false"}).start()
    name = create_topic(broker.bootstrap, "dumped", 1, compaction.COMPACTED)
    with Connection(broker) as connection:
        for number in range(120):
            # Batches of one key lose all records, all but the last one, or none.
            values = [f"{number}-{turn} ".encode() * 20 for turn in range(number % 4 + 1)]
            batch = build_batch(values, key=f"k{number * 7 % 40}".encode(), timestamp=1_700_000_000_000 + number)
            assert produce_v8(connection, name, batch) == (0, sum(turn % 4 + 1 for turn in range(number)))
    assert broker.terminate() in (0, 143)
    broker.properties["log.cleaner.enable"] = "true"
    broker.write_config()
    compaction.compacted(compaction.start(broker, name), name)
    assert broker.terminate() in (0, 143)
    files = ",".join(str(path) for path in broker.segments(name))
    printed = tools.run(DUMP_LOG, "--files", files, "--deep-iteration", "--print-data-log").ok().out
    transcript = Transcript(SimpleNamespace(cluster_id=broker.cluster_id, nodes={}), tools)
    transcript.lines = printed.replace(str(broker.data), "DATA").splitlines()
    transcript.check("dump-compacted", TRANSCRIPTS)
