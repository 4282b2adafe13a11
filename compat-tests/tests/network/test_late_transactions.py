"""Transaction requests that a network failure has delayed or lost. Some end with a fatal error, as in Kafka."""

import pytest

from harness import settings
from harness.clients import writes
from harness.nodes import view
from harness.nodes.placement import until_led
from harness.waiting import until
from harness.wire import requests
from harness.wire.connection import Connection, Request
from harness.wire.transactional import INVALID_TXN_STATE, Client

NOT_LEADER_OR_FOLLOWER = 6
NOT_COORDINATOR = 16
PRODUCER_FENCED = 90
TOPIC = "late"
OFFSETS = "__consumer_offsets"


def until_state(broker, client: Client, state: str) -> None:
    until(f"the state {state}", lambda: view.transactions(broker).get(client.name) == state)


def test_abort_is_fatal_when_no_partition_was_added(broker, topic, unique):
    """librdkafka sends this abort if its AddPartitionsToTxn was lost."""
    client = Client(broker, unique("txn"))
    with client.connection:
        assert client.end(False) == INVALID_TXN_STATE
        assert (client.add(topic()), client.end(True)) == (0, 0)
        until_state(broker, client, "CompleteCommit")
        assert client.end(False) == INVALID_TXN_STATE


def test_commit_is_fatal_when_transaction_has_timed_out(broker, topic, unique):
    """The Java client sends version 5."""
    client = Client(broker, unique("txn"), timeout_ms=100)
    with client.connection:
        assert client.add(topic()) == 0
        until_state(broker, client, "CompleteAbort")
        assert client.end(True, version=3) == PRODUCER_FENCED
        # Kafka Streams survives only the first of these errors.
        assert client.end(True, version=5) == (PRODUCER_FENCED if settings.TARGET == "ottla" else INVALID_TXN_STATE)


@pytest.fixture
def cluster(new_cluster):
    """Has the brokers 2, 3 and 4. Broker 4 coordinates all transactions, and may pause without being fenced."""
    overrides = {
        "broker.session.timeout.ms": "120000",
        "min.insync.replicas": "1",
        "offsets.topic.num.partitions": "1",
        "transaction.state.log.num.partitions": "1",
    }
    made = new_cluster("1+3", overrides=overrides).start()
    writes.create(made, "__transaction_state", [[4]], {"cleanup.policy": "compact"})
    writes.create(made, TOPIC, [[2, 3], [3, 2]])
    return made


def answer_after_election(cluster, request: Request, topic: str, partition: int, replicas: list[int]) -> dict:
    """Sends a request to broker 2.
    While that broker waits for the transaction's coordinator, a partition gets another leader."""
    move = {"Name": topic, "Partitions": [{"PartitionIndex": partition, "Replicas": replicas}]}
    cluster.nodes[4].pause()
    with Connection(cluster.nodes[2]) as waiting, Connection(cluster.nodes[2]) as admin:
        waiting.send(request)
        assert admin.ask("AlterPartitionReassignments", 0, {"Topics": [move], "TimeoutMs": 30_000})["ErrorCode"] == 0
        until_led(cluster, topic, partition, replicas[0])
        cluster.nodes[4].resume()
        return waiting.response()


def test_batch_succeeds_when_its_broker_is_elected_late(cluster):
    client = Client(cluster.nodes[4], "late")
    with client.connection:
        assert (client.add(TOPIC, 0), client.add(TOPIC, 1)) == (0, 0)
    batch = client.batch(b"v")
    both = {"Name": TOPIC, "PartitionData": [{"Index": index, "Records": batch} for index in (0, 1)]}
    request = requests.produce(8, TOPIC, batch, TopicData=[both], TransactionalId=client.name)

    def errors(answer: dict) -> set[int]:
        return {partition["ErrorCode"] for partition in answer["Responses"][0]["PartitionResponses"]}

    assert errors(answer_after_election(cluster, request, TOPIC, 1, [2])) <= {0, NOT_LEADER_OR_FOLLOWER}
    with Connection(cluster.nodes[2]) as connection:
        until("the success of a retry", lambda: errors(connection.ask(*request)) == {0})


def test_offsets_are_sent_elsewhere_when_group_moves(cluster):
    writes.create(cluster, OFFSETS, [[2, 3]], {"cleanup.policy": "compact"})
    with Connection(cluster.nodes[2]) as connection:
        fetch = Request("OffsetFetch", 2, {"GroupId": "late", "Topics": None})
        until("the group's coordinator", lambda: connection.ask(*fetch)["ErrorCode"] == 0)
    client = Client(cluster.nodes[4], "late")
    sender = client.producer() | {"GroupId": "late"}
    with client.connection:
        assert client.connection.ask("AddOffsetsToTxn", 0, sender)["ErrorCode"] == 0
    offsets = {"Name": TOPIC, "Partitions": [{"PartitionIndex": 0, "CommittedOffset": 1}]}
    request = Request("TxnOffsetCommit", 2, sender | {"Topics": [offsets]})
    answer = answer_after_election(cluster, request, OFFSETS, 0, [3])
    assert requests.only_partition(answer, TOPIC)["ErrorCode"] == NOT_COORDINATOR
