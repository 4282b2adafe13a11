"""Small requests cannot cause much work, large responses, many log lines or much stored state."""

import re

import pytest

from harness.nodes import sasl
from harness.nodes.acls import PROPERTIES, protect, stranger
from harness.waiting import until
from harness.wire import requests
from harness.wire.connection import Connection
from harness.wire.raw import build_batch

pytestmark = pytest.mark.only("ottla", reason="Kafka has none of these limits")

POLICY_VIOLATION, INVALID_REGULAR_EXPRESSION = 44, 128


@pytest.mark.parametrize("pattern", ["(?i)" + r"\p{Any}" * 20, "a" * 4097], ids=["wide classes", "long"])
def test_refuses_a_pattern_when_it_is_costly(broker, pattern):
    with Connection(broker) as client:
        answer = client.ask("ListTransactions", 2, {"TransactionalIdPattern": pattern})
    assert answer["ErrorCode"] == INVALID_REGULAR_EXPRESSION


def test_answers_once_when_a_name_is_repeated(new_broker):
    with Connection(new_broker().start()) as client:
        client.ask(*requests.create_topic(4, "t", [[1]]))
        client.ask(*requests.produce(8, "t", build_batch([b"v"], producer_id=7, epoch=0, sequence=0)))
        topics = client.ask("DescribeProducers", 0, {"Topics": [{"Name": "t", "PartitionIndexes": [0] * 100}] * 2})
        partitions = [partition for topic in topics["Topics"] for partition in topic["Partitions"]]
        assert [len(partition["ActiveProducers"]) for partition in partitions] == [1]
        states = client.ask("DescribeTransactions", 0, {"TransactionalIds": ["x", "y"] * 100})["TransactionStates"]
        assert [state["TransactionalId"] for state in states] == ["x", "y"]


def test_quotes_a_part_when_a_topic_name_is_huge(broker):
    name, many = "n" * 20_000, list(range(100))
    reassigned = [{"PartitionIndex": index, "Replicas": [1]} for index in many]
    with Connection(broker) as client:
        for request in (
            ("DescribeProducers", 0, {"Topics": [{"Name": name, "PartitionIndexes": many}]}),
            ("ElectLeaders", 2, {"TopicPartitions": [{"Topic": name, "Partitions": many}], "TimeoutMs": 30_000}),
            ("AlterPartitionReassignments", 0, {"Topics": [{"Name": name, "Partitions": reassigned}]}),
        ):
            assert 100 * 500 < len(str(client.ask(*request))) < 200_000, request[0]


def test_truncates_a_log_line_when_it_quotes_a_huge_name(new_broker):
    broker = new_broker({"k" * 20_000: "1"}).start()
    new = {"TransactionalId": "x" * 20_000, "TransactionTimeoutMs": 9000, "ProducerId": -1, "ProducerEpoch": -1}
    with Connection(broker) as client:
        client.ask("FindCoordinator", 3, {"Key": "x", "KeyType": 1})
        until("a producer id", lambda: client.ask("InitProducerId", 4, new)["ErrorCode"] == 0)
    assert 8000 < max(map(len, broker.log.splitlines())) < 8100
    assert 1500 < max(len(line) for line in broker.log.splitlines() if "Initialized transactionalId" in line) < 1600


def test_counts_denials_when_it_leaves_their_lines_out(new_broker):
    broker, count = new_broker(PROPERTIES).start(), 5000
    with protect(broker), stranger(broker) as client:
        before = len(broker.log)
        client.ask("DescribeGroups", 5, {"Groups": ["g" * 30_000] + [""] * (count - 1)})

    def left_out() -> int:
        return sum(map(int, re.findall(r"Suppressed (\d+) lines of kafka.authorizer.logger", broker.log[before:])))

    until("a line or a count for each denial", lambda: broker.log[before:].count(" is Denied ") + left_out() == count)
    assert left_out() > count * 0.8 and max(map(len, broker.log.splitlines())) < 1600


def test_refuses_a_token_when_its_owner_has_too_many(tmp_path):
    broker = sasl.SaslBroker(tmp_path, {"delegation.token.secret.key": "secret"}).start()
    try:
        with Connection(broker.secure) as client:
            client.ask("SaslHandshake", 1, {"Mechanism": "PLAIN"})
            client.ask("SaslAuthenticate", 0, {"AuthBytes": f"\0{broker.user}\0{broker.password}".encode()})
            body = {"Renewers": [{"PrincipalType": "User", "PrincipalName": "r" * 32_000}] * 2, "MaxLifetimeMs": -1}
            codes = [client.ask("CreateDelegationToken", 2, body)["ErrorCode"] for _ in range(70)]
    finally:
        broker.kill()
    assert codes == [0] * 66 + [POLICY_VIOLATION] * 4


def test_writes_each_line_whole_when_its_level_is_debug(new_broker):
    broker, groups = new_broker(PROPERTIES), ["g" * 30_000, *(f"g{number}" for number in range(2000))]
    broker.prefix = ("env", "OTTLA_LOG=info,kafka.authorizer.logger=debug")
    with Connection(broker.start()) as client:
        client.ask("DescribeGroups", 5, {"Groups": groups})
    until("a line for each group", lambda: set(re.findall(r"Group:LITERAL:(\w+) for", broker.log)) == set(groups))
