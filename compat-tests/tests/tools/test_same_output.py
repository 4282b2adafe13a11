"""Ottla's command line tools print the same as Kafka's, on the same broker and the same files.

Each line of `CASES` is a command. `BROKER` is the broker's address.
The files are those of `harness/nodes/log_files.py`, and copies of the broker's own logs.
"""

import json
import re
import shutil

import pytest

from harness.checks.commands import Shell, Step, once
from harness.clients import rdkafka
from harness.clients.rdkafka import TopicPartition, commit, create_topic
from harness.nodes import log_files
from harness.wire import idle_members, requests

pytestmark = pytest.mark.xdist_group("tools")

LOG = "00000000000000000000.log"

CASES = f"""
kafka-get-offsets --bootstrap-server BROKER --topic same-.*
kafka-get-offsets --bootstrap-server BROKER --topic same-words --time earliest
kafka-get-offsets --bootstrap-server BROKER --topic same-words --partitions 1,10 --time -1
kafka-get-offsets --bootstrap-server BROKER --topic same-words --time 1700000000002
kafka-get-offsets --bootstrap-server BROKER --topic same-words --time max-timestamp
kafka-get-offsets --bootstrap-server BROKER --topic-partitions same-words:1-3,same-other,same-words:10
kafka-get-offsets --bootstrap-server BROKER --topic-partitions same-words:-2 --exclude-internal-topics
kafka-get-offsets --bootstrap-server BROKER --topic-partitions a:x
kafka-get-offsets --bootstrap-server BROKER --topic same-nothing
kafka-get-offsets --bootstrap-server BROKER --topic same-words --time soon
kafka-get-offsets --bootstrap-server BROKER --topic same-words --partitions x
kafka-get-offsets --bootstrap-server BROKER --topic a --topic-partitions b
kafka-get-offsets --bootstrap-server BROKER --topics
kafka-get-offsets --bootstrap-server localhost
kafka-get-offsets --topic a
kafka-cluster cluster-id --bootstrap-server BROKER
kafka-cluster cluster-id -b BROKER --config missing.properties
kafka-cluster list-endpoints --bootstrap-server BROKER
kafka-cluster list-endpoints --bootstrap-controller CONTROLLER
kafka-cluster list-endpoints --bootstrap-server BROKER --include-fenced-brokers
kafka-cluster list-endpoints -C CONTROLLER --include-fenced-brokers
kafka-cluster unregister --bootstrap-server BROKER --id 77
kafka-metadata-quorum --bootstrap-server BROKER describe --status
kafka-metadata-quorum --bootstrap-controller CONTROLLER describe --status
kafka-metadata-quorum --bootstrap-server BROKER describe --replication
kafka-metadata-quorum --bootstrap-server BROKER describe --replication --human-readable
kafka-metadata-quorum --bootstrap-server BROKER describe
kafka-metadata-quorum --bootstrap-server BROKER describe --status --replication
kafka-metadata-quorum --bootstrap-server BROKER describe --status --human-readable
kafka-metadata-quorum --bootstrap-server BROKER remove-controller -i 9 -d AAAAAAAAAAAAAAAAAAAAAQ --dry-run
kafka-metadata-quorum --bootstrap-server BROKER remove-controller -i -9 -d AAAAAAAAAAAAAAAAAAAAAQ
kafka-metadata-quorum --bootstrap-server BROKER add-controller --dry-run
kafka-metadata-quorum --bootstrap-server BROKER --command-config CONFIG add-controller --dry-run
kafka-log-dirs --bootstrap-server BROKER --describe --topic-list same-words,same-other
kafka-log-dirs --bootstrap-server BROKER --describe --topic-list same-other --broker-list 1
kafka-log-dirs --bootstrap-server BROKER --describe --broker-list 1,8,9
kafka-log-dirs --bootstrap-server BROKER --describe --broker-list x
kafka-log-dirs --bootstrap-server BROKER
kafka-delete-records --bootstrap-server BROKER --offset-json-file DIR/delete.json
kafka-delete-records --bootstrap-server BROKER --offset-json-file DIR/twice.json
kafka-delete-records --bootstrap-server BROKER --offset-json-file DIR/unknown
kafka-delete-records --bootstrap-server BROKER --offset-json-file DIR/missing
kafka-leader-election --bootstrap-server BROKER --election-type preferred --topic same-words --partition 1
kafka-leader-election --bootstrap-server BROKER --election-type PREFERRED --all-topic-partitions
kafka-leader-election --bootstrap-server BROKER --election-type unclean --path-to-json-file DIR/delete.json
kafka-leader-election --bootstrap-server BROKER --election-type preferred --topic same-nothing --partition 1
kafka-leader-election --bootstrap-server BROKER --election-type other --topic same-words --partition 1
kafka-leader-election --bootstrap-server BROKER --election-type preferred --topic same-words
kafka-leader-election --bootstrap-server BROKER --election-type preferred
kafka-leader-election --topic same-words
kafka-transactions --bootstrap-server BROKER list
kafka-transactions --bootstrap-server BROKER list --transactional-id-pattern same-.*
kafka-transactions --bootstrap-server BROKER list --duration-filter 1
kafka-transactions --bootstrap-server BROKER list --duration-filter 3600000
kafka-transactions --bootstrap-server BROKER describe --transactional-id same-open
kafka-transactions --bootstrap-server BROKER describe --transactional-id same-nothing
kafka-transactions --bootstrap-server BROKER describe-producers --topic same-words --partition 0
kafka-transactions --bootstrap-server BROKER describe-producers --topic same-words --partition 0 --broker-id 1
kafka-transactions --bootstrap-server BROKER find-hanging --broker-id 1
kafka-transactions --bootstrap-server BROKER find-hanging --topic same-words --max-transaction-timeout 0
kafka-transactions --bootstrap-server BROKER find-hanging --partition 1
kafka-transactions --bootstrap-server BROKER abort --topic same-words --partition 0 --start-offset 0
kafka-transactions --bootstrap-server BROKER abort --topic same-words --partition 0
kafka-features --bootstrap-server BROKER describe
kafka-features --bootstrap-controller CONTROLLER describe --node-id 1
kafka-groups --bootstrap-server BROKER --list
kafka-consumer-groups --bootstrap-server BROKER --list --type --state
kafka-consumer-groups --bootstrap-server BROKER --describe --group same-moving --verbose
kafka-consumer-groups --bootstrap-server BROKER --describe --group same-moving --members --verbose
kafka-consumer-groups --bootstrap-server BROKER --describe --group same-moving --state --verbose
kafka-consumer-groups --bootstrap-server BROKER --describe --group same-mixed --members --verbose
kafka-share-groups --bootstrap-server BROKER --describe --all-groups --verbose
kafka-share-groups --bootstrap-server BROKER --describe --all-groups --members --verbose
kafka-share-groups --bootstrap-server BROKER --describe --all-groups --state --verbose
kafka-streams-groups --bootstrap-server BROKER --describe --all-groups --verbose
kafka-streams-groups --bootstrap-server BROKER --describe --all-groups --members --verbose
kafka-streams-groups --bootstrap-server BROKER --describe --all-groups --state --verbose
kafka-dump-log --files DIR/valid/{LOG}
kafka-dump-log --files DIR/valid/{LOG} --deep-iteration
kafka-dump-log --files DIR/valid/{LOG},DIR/cut/{LOG} --print-data-log
kafka-dump-log --files DIR/valid/{LOG} --print-data-log --skip-record-metadata
kafka-dump-log --files DIR/valid/{LOG} --print-data-log --max-bytes 150
kafka-dump-log --files DIR/valid/{LOG} --value-decoder-class org.apache.kafka.tools.api.IntegerDecoder
kafka-dump-log --files DIR/valid/{LOG} --offsets-decoder
kafka-dump-log --files DIR/valid/{LOG} --cluster-metadata-decoder --max-bytes 100
kafka-dump-log --files DIR/old/{LOG} --print-data-log
kafka-dump-log --files DIR/flipped/{LOG}
kafka-dump-log --files DIR/zeros/{LOG}
kafka-dump-log --files DIR/valid/{LOG[:-4]}.index,DIR/valid/{LOG[:-4]}.timeindex
kafka-dump-log --files DIR/wrong/{LOG[:-4]}.index
kafka-dump-log --files DIR/wrong/{LOG[:-4]}.timeindex
kafka-dump-log --files DIR/wrong/{LOG[:-4]}.index --verify-index-only
kafka-dump-log --files DIR/valid/{LOG[:-4]}.index,DIR/valid/{LOG[:-4]}.timeindex --index-sanity-check
kafka-dump-log --files DIR/active/{LOG[:-4]}.index
kafka-dump-log --files DIR/empty/{LOG[:-4]}.index
kafka-dump-log --files DIR/{LOG[:-4]}.snapshot,DIR/corrupt/{LOG[:-4]}.snapshot,DIR/{LOG[:-4]}.txnindex
kafka-dump-log --files DIR/unknown,DIR/other.txt
kafka-dump-log --files DIR/offsets/{LOG} --offsets-decoder
kafka-dump-log --files DIR/transactions/{LOG} --transaction-log-decoder
kafka-dump-log --files DIR/shares/{LOG} --share-group-state-decoder
kafka-dump-log --files DIR/metadata/{LOG} --cluster-metadata-decoder
kafka-dump-log --files DIR/metadata/{LOG} --cluster-metadata-decoder --skip-record-metadata
kafka-dump-log --files DIR/bootstrap.checkpoint --cluster-metadata-decoder
kafka-dump-log --deep-iteration
""".strip().splitlines()


@pytest.fixture(scope="module")
def shells(tmp_path_factory, tools):
    """Runs commands with Kafka's tools and with Ottla's, against a broker with records, groups and transactions."""
    from harness.nodes.broker import Broker

    directory = tmp_path_factory.mktemp("same")
    broker = Broker(
        directory / "broker",
        {
            "offsets.topic.num.partitions": "1",
            "transaction.state.log.num.partitions": "1",
            "log.initial.task.delay.ms": "3600000",
        }
        | idle_members.SHARE_CONFIG,
    )
    broker.start()
    fill(broker)
    add_new_groups(broker)
    files = directory / "files"
    log_files.write(files)
    partitions = [
        {"topic": "same-words", "partition": partition, "offset": offset}
        for partition, offset in [(0, 1), (2, 0), (1, 9)]
    ]
    for name, wanted in [("delete", partitions), ("twice", partitions * 2)]:
        (files / f"{name}.json").write_text(json.dumps({"version": 1, "partitions": wanted}))
    for name, topic in [
        ("offsets", "__consumer_offsets"),
        ("transactions", "__transaction_state"),
        ("shares", "__share_group_state"),
        ("metadata", "__cluster_metadata"),
    ]:
        (files / name).mkdir()
        shutil.copy(broker.segments(topic)[0], files / name / LOG)
    snapshots = [broker.data / "bootstrap.checkpoint", *broker.data.glob("__cluster_metadata-0/*.checkpoint")]
    shutil.copy(next(snapshot for snapshot in snapshots if snapshot.exists()), files / "bootstrap.checkpoint")
    yield broker, Shell(broker, files, tools), Shell(broker, files, None)
    broker.kill()


def fill(broker) -> None:
    """Creates topics, a commit of a group without members, one of a consumer, and a transaction."""
    create_topic(broker.bootstrap, "same-words", 11)
    create_topic(broker.bootstrap, "same-other", 2)
    rows = [{"value": str(i), "partition": i % 3, "timestamp": 1_700_000_000_000 + i} for i in range(9)]
    rdkafka.produce(broker.bootstrap, "same-words", rows)
    commit(broker.bootstrap, "same-group", TopicPartition("same-words", 0, 2))
    consumer = rdkafka.consumer(broker.bootstrap, "same-consumer")
    consumer.subscribe(["same-words"])
    assert consumer.poll(30) is not None
    consumer.commit(asynchronous=False)
    consumer.close()
    for name in ("same-committed", "same-open"):
        producer = rdkafka.producer(broker.bootstrap, transactional_id=name, transaction_timeout_ms=600_000)
        rdkafka.repeated(lambda producer=producer: producer.init_transactions(30))
        producer.begin_transaction()
        producer.produce("same-words", "value", partition=0)
        assert producer.flush(30) == 0
        if name == "same-committed":
            producer.commit_transaction(30)


def add_new_groups(broker) -> None:
    """Creates consumer groups, a share group and a Streams group. They stay in the middle of a rebalance."""
    moving = idle_members.consumer(broker, "same-moving", "first", ["same-words", "same-other"], InstanceId="static")
    idle_members.settle([moving], 13)
    member = {"MemberId": "first", "GenerationIdOrMemberEpoch": moving.epoch}
    answer = moving.connection.ask(*requests.offset_commit(9, "same-moving", "same-words", 1, **member))
    assert requests.only_partition(answer, "same-words")["ErrorCode"] == 0
    idle_members.consumer(broker, "same-moving", "second", ["same-words"])

    matching = idle_members.consumer(broker, "same-regex", "first", [], SubscribedTopicRegex="same-o.*")
    idle_members.settle([matching], 2)
    matching.leave()

    mixed = idle_members.consumer(broker, "same-mixed", "first", ["same-other"])
    join = requests.join_group(3, "same-mixed", requests.subscription("same-other"), 1_800_000)
    assert mixed.connection.ask(*join)["ErrorCode"] == 0

    sharing = idle_members.share(broker, "same-work", "first", ["same-words", "same-other"])
    idle_members.settle([sharing], 13)
    idle_members.share(broker, "same-work", "second", ["same-other"])

    standby = requests.alter_configs(32, "same-stream", {"streams.num.standby.replicas": "1"})
    assert mixed.connection.ask(*standby)["Responses"][0]["ErrorCode"] == 0
    # With this name, no two partitions share a bucket of Java's hash map. Kafka's tool prints those in a random order.
    tasks = [idle_members.streams(broker, "same-stream", name, "same-other") for name in ("first", "second")]
    # Four active tasks, and a standby task for each of the two with a store.
    idle_members.settle(tasks, 6)
    idle_members.streams(broker, "same-stream", "third", "same-other")


#: Columns whose values change while the commands run.
MOVING = {"LogEndOffset", "Lag", "LastFetchTimestamp", "LastCaughtUpTimestamp", "TransactionDurationMs"}


def moving(lines: list[str]) -> list[str]:
    """Hides values that change while the commands run."""
    head = [cell.strip("> ") for cell in lines[0].split("\t")]
    if MOVING & set(head):
        rows = [[cell.strip() for cell in line.split("\t")] for line in lines]
        return ["\t".join("N" if name in MOVING else cell for name, cell in zip(head, row)) for row in rows]
    if any("low_watermark" in line for line in lines):
        # Kafka's tool prints the partitions in a random order.
        return sorted(lines)
    return [re.sub(r"(HighWatermark|MaxFollowerLag\w*|  Epoch): +-?\d+", r"\1: N", line) for line in lines]


@pytest.mark.parametrize("command", CASES)
def test_prints_the_same_as_kafkas_tool(shells, command):
    broker, java, ottla = shells
    line = command.replace("CONTROLLER", f"127.0.0.1:{broker.controller_port}").replace("CONFIG", str(broker.config))
    expected, printed = (moving(once(shell.run(Step(f"$ {line}")))) for shell in (java, ottla))
    # Kafka's tool is older than the broker, so it has no name for the newest metadata.version.
    assert printed == [line.replace("UNKNOWN 33", "4.4-IV2   ") for line in expected]


def test_dumps_every_record_type_of_the_new_groups(shells):
    _, _, ottla = shells
    lines = ottla.run(Step(f"$ kafka-dump-log --files DIR/offsets/{LOG} --offsets-decoder"))
    types = {int(found) for found in re.findall(r'key: \{"type":"(\d+)".* payload: \{"version"', "\n".join(lines))}
    assert types >= {3, 5, 6, 7, 8, 10, 11, 12, 13, 14, 15, 16, 17, 19, 20, 21, 22, 23}


def test_shows_the_same_api_versions(shells):
    _, java, ottla = shells
    expected, printed = (
        shell.run(Step("$ kafka-broker-api-versions --bootstrap-server BROKER")) for shell in (java, ottla)
    )
    assert printed[0] == expected[0] and printed[-2:] == expected[-2:] == ["> )", "[0]"]

    def apis(lines: list[str]) -> dict[str, str]:
        # Kafka's tool is older than the broker, so it does not know the newest APIs and versions.
        return dict(re.match(r"> \t(\w+\(\d+\)): ([^\[,]*)", line).groups() for line in lines[1:-2])

    known = {name: versions for name, versions in apis(expected).items() if not name.startswith("UNKNOWN")}
    assert len(known) > 60 and known.items() <= apis(printed).items()


def test_reports_an_unreachable_broker_at_once(shells):
    _, java, ottla = shells
    for shell in (java, ottla):
        lines = shell.run(Step("$ kafka-broker-api-versions --bootstrap-server 127.0.0.1:1"))
        assert lines[-1] == "[1]" and any(
            "failed on brokers [127.0.0.1:1 (id: -1 rack: null isFenced: false)]" in line for line in lines
        )
