"""`kafka-transactions.sh` (KIP-664) and `kafka-dump-log.sh` print the same about transactions as with Kafka.

`transcripts/transactions.txt` is recorded from Kafka:

    RECORD=1 TARGET=kafka compat-tests/run -n0 tests/tools/test_transactions_tool.py
"""

import json
import re
from pathlib import Path
from types import SimpleNamespace

import pytest
from confluent_kafka import TopicPartition

from harness import settings
from harness.checks.transcript import DUMP, Transcript
from harness.clients.rdkafka import commit, consumer, create_topic, producer, repeated, values
from harness.waiting import until
from harness.wire.connection import Connection
from harness.wire.raw import build_batch, produce_v8

pytestmark = pytest.mark.xdist_group("tools")

TRANSACTIONS = "org.apache.kafka.tools.TransactionsCommand"
#: Without the verification of partitions, an old client can begin a transaction that its coordinator does not know.
CONFIG = {"transaction.partition.verification.enable": "false", "transaction.state.log.num.partitions": "1"}


def table(text: str) -> str:
    """Hides times, durations and the width of columns, and sorts the rows and the partitions in them."""
    head, *rows = ([cell.strip() for cell in line.split("\t")] for line in text.splitlines() or [""])
    hidden = [bool(re.search("Time(?!out)|Duration", name)) for name in head]
    rows = [["..." if hide else ",".join(sorted(cell.split(","))) for cell, hide in zip(row, hidden)] for row in rows]
    return "\n".join([" ".join(head).strip(), *sorted(" ".join(row).strip() for row in rows)])


def counted_from_zero(broker, text: str) -> str:
    """Rewrites the producer ids of the first block as Kafka would have issued them."""
    with Connection(broker) as connection:
        first = min(state["ProducerId"] for state in connection.ask("ListTransactions", 0, {})["TransactionStates"])
    return re.sub(r"\d{13,}", lambda it: str(number) if 0 <= (number := int(it[0]) - first) < 1000 else it[0], text)


def records(broker, tools) -> list[str]:
    """Returns the records of each transactional id in `__transaction_state`, without times."""
    files = ",".join(map(str, broker.segments("__transaction_state")))
    dumped = tools.run(DUMP, "--files", files, "--transaction-log-decoder").ok().out
    found = []
    for key, payload in re.findall(
        r"key: (\{.*\}) payload: (\{.*\})$", counted_from_zero(broker, dumped), re.MULTILINE
    ):
        value = json.loads(payload)
        for topic in value["data"]["transactionPartitions"] or []:
            topic["partitionIds"].sort()
        (value["data"]["transactionPartitions"] or []).sort(key=lambda topic: topic["topic"])
        found.append(f"{key} {re.sub(r'[0-9]{13}', 'TIME', json.dumps(value))}")
    return sorted(found, key=lambda line: line.split(" ")[0])


def test_prints_transactions_as_kafka_does(new_broker, tools):
    broker = new_broker(CONFIG).start()
    name = create_topic(broker.bootstrap, "t", 2)
    transcript = Transcript(SimpleNamespace(cluster_id=broker.cluster_id, nodes={}, bootstrap=broker.bootstrap), tools)

    def tool(*arguments: str) -> str:
        return transcript.step(TRANSACTIONS, *arguments, hide=lambda text: table(counted_from_zero(broker, text)))

    def until_complete(count: int) -> None:
        """Waits for the markers, which the coordinator writes after its response."""
        until(
            "the ends",
            lambda: (
                tools.run(TRANSACTIONS, "--bootstrap-server", broker.bootstrap, "list").ok().out.count("Complete")
                == count
            ),
        )

    clients = {}
    for transactional_id in ("open", "committed", "aborted"):
        client = clients[transactional_id] = producer(
            broker.bootstrap, transactional_id=transactional_id, transaction_timeout_ms=600_000
        )
        repeated(lambda: client.init_transactions(settings.PATIENCE))
    tool("list")
    for client in clients.values():
        client.begin_transaction()
        for partition in range(2):
            client.produce(name, "value", partition=partition)
        assert client.flush(settings.PATIENCE) == 0
    # Creates the offsets log first. Otherwise librdkafka gives up, and its next call hangs.
    commit(broker.bootstrap, "group", TopicPartition(name, 0, 0))
    members = consumer(broker.bootstrap, "group")
    repeated(
        lambda: clients["open"].send_offsets_to_transaction(
            [TopicPartition(name, 0, 1)], members.consumer_group_metadata(), settings.PATIENCE
        )
    )
    members.close()
    tool("describe", "--transactional-id", "open")
    clients["committed"].commit_transaction(settings.PATIENCE)
    clients["aborted"].abort_transaction(settings.PATIENCE)
    until_complete(2)
    tool("list")
    tool("list", "--duration-filter", "3600000")
    tool("list", "--transactional-id-pattern", "(open|aborted)")
    tool("list", "--transactional-id-pattern", "(")
    for transactional_id in (*clients, "unknown"):
        tool("describe", "--transactional-id", transactional_id)
    tool("describe-producers", "--topic", name, "--partition", "0")

    with Connection(broker) as connection:
        hanging = build_batch(
            [b"hanging"], producer_id=4000, epoch=0, sequence=0, attributes=0x10, timestamp=1_700_000_000_000
        )
        hung, start = produce_v8(connection, name, hanging, transactional_id="unknown")
        assert hung == 0
    clients["open"].commit_transaction(settings.PATIENCE)
    until_complete(3)
    tool("find-hanging", "--broker-id", "1")
    tool("abort", "--topic", name, "--partition", "0", "--start-offset", str(start))
    tool("abort", "--topic", name, "--partition", "0", "--start-offset", str(start))
    tool("find-hanging", "--topic", name)
    assert values(broker.bootstrap, name, 2) == {partition: ["value"] * 2 for partition in range(2)}

    transcript.lines += records(broker, tools)
    transcript.check("transactions", Path(__file__).parent / "transcripts")
