"""`kafka-consumer-groups.sh` deletes groups, and deletes and resets offsets. Its output is the same as with Kafka.

`transcripts/*.txt` are recorded from Kafka:

    RECORD=1 TARGET=kafka compat-tests/run -n0 tests/tools/test_consumer_groups_tool.py
"""

import re
from pathlib import Path
from types import SimpleNamespace

import pytest

from harness.checks.transcript import DUMP, Transcript
from harness.clients.member import Member, until_balanced
from harness.clients.rdkafka import TopicPartition, commit, produce

pytestmark = pytest.mark.xdist_group("tools")

GROUPS = "org.apache.kafka.tools.consumer.group.ConsumerGroupCommand"
TRANSCRIPTS = Path(__file__).parent / "transcripts"


@pytest.fixture
def transcript(broker, tools):
    cluster = SimpleNamespace(cluster_id=broker.cluster_id, nodes={}, bootstrap=broker.bootstrap)
    return Transcript(cluster, tools)


def test_deletes_groups_as_kafka_does(transcript, broker, topic):
    group, read = "deleted-group", topic(name="deleted-groups-topic")
    delete = ["--delete", "--group"]
    transcript.step(GROUPS, *delete, "deleted-unknown")
    member = Member(broker.bootstrap, group, read)
    until_balanced([member], 1)
    transcript.step(GROUPS, *delete, group)
    member.leave()
    commit(broker.bootstrap, group, TopicPartition(read, 0, 3))
    transcript.step(GROUPS, *delete, group, "--group", "deleted-unknown")
    transcript.step(GROUPS, "--describe", "--group", group)
    transcript.step(GROUPS, *delete, group)
    transcript.lines += records(broker, transcript.tools, group)
    transcript.check("delete-groups", TRANSCRIPTS)


def test_deletes_offsets_as_kafka_does(transcript, broker, topic):
    group, read = "deleted-offsets", topic(name="deleted-offsets-read")
    other = topic(name="deleted-offsets-other", partitions=3)
    delete = ["--delete-offsets", "--group", group, "--topic"]
    transcript.step(GROUPS, *delete, other)
    for partition in range(3):
        commit(broker.bootstrap, group, TopicPartition(other, partition, 5))
    transcript.step(GROUPS, *delete, f"{other}:1")
    member = Member(broker.bootstrap, group, read)
    until_balanced([member], 1)
    transcript.step(GROUPS, *delete, read)
    transcript.step(GROUPS, *delete, f"{other}:0", "--topic", read)
    member.leave()
    transcript.step(GROUPS, *delete, f"{other}:7")
    transcript.step(GROUPS, *delete, "deleted-offsets-unknown")
    transcript.step(GROUPS, "--describe", "--group", group)
    transcript.lines += records(broker, transcript.tools, group)
    transcript.check("delete-offsets", TRANSCRIPTS)


def test_resets_offsets_as_kafka_does(transcript, broker, topic, tmp_path):
    group, read = "reset-offsets", topic(name="reset-offsets-read", partitions=2)
    # 2022-04-15T05:20:00Z and the next milliseconds.
    values = [{"value": str(i), "partition": i % 2, "timestamp": 1_650_000_000_000 + i} for i in range(14)]
    produce(broker.bootstrap, read, values)

    def reset(*how: str) -> str:
        return transcript.step(GROUPS, "--reset-offsets", "--group", group, *how)

    reset("--topic", read, "--to-earliest")
    reset("--topic", read, "--to-earliest", "--dry-run")
    reset("--topic", "reset-offsets-unknown", "--to-earliest", "--execute")
    reset("--topic", read, "--to-offset", "4", "--execute")
    reset("--topic", f"{read}:1", "--shift-by", "-2", "--execute")
    reset("--topic", f"{read}:0", "--shift-by", "100", "--execute")
    reset("--all-topics", "--to-datetime", "2022-04-15T05:20:00.006", "--execute")
    plan = tmp_path / "plan.csv"
    transcript.names[str(plan)] = "PLAN.csv"
    plan.write_text(reset("--all-topics", "--to-current", "--export", "--dry-run"))
    reset("--topic", f"{read}:1", "--by-duration", "P1D", "--execute")
    reset("--from-file", str(plan), "--execute")
    member = Member(broker.bootstrap, group, read)
    until_balanced([member], 2)
    reset("--all-topics", "--to-latest", "--execute")
    member.leave()
    reset("--all-topics", "--to-latest", "--execute")
    transcript.step(GROUPS, "--describe", "--group", group)
    transcript.check("reset-offsets", TRANSCRIPTS)


def records(broker, tools, group: str) -> list[str]:
    """Returns the offsets and tombstones of a group in `__consumer_offsets`, without times and topic ids."""
    files = [str(f) for p in range(50) for f in broker.segments("__consumer_offsets", p) if f.stat().st_size]
    dumped = tools.run(DUMP, "--files", ",".join(files), "--offsets-decoder").ok().out
    found = re.findall(rf'key: (\{{.*"group":"{group}".*\}}) payload: (.*)$', dumped, re.MULTILINE)
    # Members join with random ids.
    shown = [f"{key} {value}" for key, value in found if '"members":[{' not in value]
    hidden = r'"(commitTimestamp|currentStateTimestamp|topicId)":("[^"]*"|\d+)'
    return [*(re.sub(hidden, r'"\1":"..."', line) for line in shown), ""]
