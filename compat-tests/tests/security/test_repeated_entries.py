"""The cost of a request does not grow with the product of its entries and other entries, a long name, or the broker's
state."""

import re
from pathlib import Path

import pytest

from harness.nodes.acls import PROPERTIES, acl, granted, protect, stranger
from harness.waiting import until
from harness.wire import requests
from harness.wire.connection import Connection

pytestmark = pytest.mark.only("ottla", reason="Kafka has none of these limits")

UNKNOWN_SERVER_ERROR, UNKNOWN_TOPIC, TOPIC_DENIED = -1, 3, 29
INVALID_CONFIG, INVALID_REQUEST, POLICY_VIOLATION, CONCURRENT_TRANSACTIONS = 40, 42, 44, 51
BROKER, LOGGERS, SUBSCRIPTION, GROUP = 4, 8, 16, 32
ONE_SHARD = {"offsets.topic.num.partitions": "1", "transaction.state.log.num.partitions": "1"}


def validate(client: Connection, api: str, kind: int, resources: list[tuple[str, dict]]) -> list[int]:
    """Validates the values of named resources, and returns the error codes."""
    changes = [
        {"ResourceType": kind, "ResourceName": name, "Configs": [{"Name": k, "Value": v} for k, v in values.items()]}
        for name, values in resources
    ]
    return [one["ErrorCode"] for one in client.ask(api, 1, {"Resources": changes, "ValidateOnly": True})["Responses"]]


def commit(client: Connection, group: str, times: int = 1) -> set[int]:
    """Commits partition 0 of topic `t` several times in one request, and returns the error codes."""
    topics = [{"Name": "t", "Partitions": [{"PartitionIndex": 0, "CommittedOffset": 1}] * times}]
    [topic] = client.ask("OffsetCommit", 8, {"GroupId": group, "Topics": topics})["Topics"]
    return {partition["ErrorCode"] for partition in topic["Partitions"]}


def first_commit(client: Connection, group: str) -> None:
    """Creates topic `t` and the group coordinator, and commits an offset."""
    client.ask(*requests.create_topic(4, "t", [[1], [1]]))
    client.ask("FindCoordinator", 3, {"Key": group})
    until("the first commit", lambda: commit(client, group) == {0})


def test_refuses_a_broker_when_its_id_has_two_spellings(broker):
    with Connection(broker) as client:
        for api in ("AlterConfigs", "IncrementalAlterConfigs"):
            assert validate(client, api, BROKER, [("01", {})]) == [0]
            assert validate(client, api, BROKER, [("1", {}), ("01", {})]) == [INVALID_REQUEST] * 2
        assert validate(client, "IncrementalAlterConfigs", LOGGERS, [("1", {})] * 2) == [INVALID_REQUEST] * 2


def test_refuses_subscriptions_when_patterns_are_many(broker):
    subscriptions = [(f"s{number}", {"match": "client_id=a,client_software_name=b"}) for number in range(14)]
    with Connection(broker) as client:
        assert validate(client, "AlterConfigs", SUBSCRIPTION, subscriptions) == [0] * 12 + [POLICY_VIOLATION] * 2


def test_needs_little_memory_when_a_resource_name_is_long(new_broker):
    broker, values = new_broker().start(), {f"k{number}": "" for number in range(5000)}
    peak_kb = lambda: int(re.search(r"VmHWM:\s*(\d+)", Path(f"/proc/{broker.pid}/status").read_text())[1])
    before = peak_kb()
    with Connection(broker) as client:
        assert validate(client, "AlterConfigs", GROUP, [("g" * 30_000, values)]) == [INVALID_CONFIG]
        assert peak_kb() - before < 64_000
        assert validate(client, "AlterConfigs", BROKER, [("0" * 30_000 + "1", values)]) == [INVALID_REQUEST]
        assert peak_kb() - before < 64_000


def test_repeats_huge_names_when_only_their_ends_differ(broker):
    names, one = ["n" * 20_000 + end for end in "ab"], [{"PartitionIndex": 0}]
    with Connection(broker) as client:
        for api, version, body in (
            ("Fetch", 12, {"Topics": [{"Topic": name, "Partitions": [{"Partition": 0}]} for name in names]}),
            ("ListOffsets", 7, {"Topics": [{"Name": name, "Partitions": one} for name in names]}),
            ("DeleteRecords", 2, {"Topics": [{"Name": name, "Partitions": one} for name in names]}),
        ):
            response = client.ask(api, version, body)
            topics = response.get("Responses", response.get("Topics"))
            assert sorted(topic.get("Name", topic.get("Topic")) for topic in topics) == names, api
            assert [one["ErrorCode"] for topic in topics for one in topic["Partitions"]] == [UNKNOWN_TOPIC] * 2, api


def test_writes_few_records_when_a_group_id_is_long(new_broker):
    group = "g" * 30_000
    with Connection(new_broker(ONE_SHARD).start()) as client:
        first_commit(client, group)
        last = requests.list_offsets(7, "__consumer_offsets", -1)
        records = lambda: requests.only_partition(client.ask(*last), "__consumer_offsets")["Offset"]
        before = records()
        repeated = [{"Name": "t", "Partitions": [{"PartitionIndex": 0}] * 50}] * 2
        assert client.ask("OffsetDelete", 0, {"GroupId": group, "Topics": repeated})["ErrorCode"] == 0
        assert records() == before + 1
        assert commit(client, group, 100) == {UNKNOWN_SERVER_ERROR}
        assert records() == before + 1


def test_changes_a_transaction_once_when_it_is_repeated(new_broker):
    new = {"TransactionalId": "x", "TransactionTimeoutMs": 60_000, "ProducerId": -1, "ProducerEpoch": -1}
    with Connection(new_broker(ONE_SHARD).start()) as client:
        client.ask(*requests.create_topic(4, "t", [[1], [1]]))
        client.ask("FindCoordinator", 3, {"Key": "x", "KeyType": 1})
        until("a producer id", lambda: client.ask("InitProducerId", 4, new)["ErrorCode"] == 0)
        given = client.ask("InitProducerId", 4, new)
        producer = {"TransactionalId": "x", "ProducerId": given["ProducerId"], "ProducerEpoch": given["ProducerEpoch"]}
        twice = [producer | {"Topics": [{"Name": "t", "Partitions": [index]}]} for index in (0, 1)]
        results = client.ask("AddPartitionsToTxn", 4, {"Transactions": twice})["ResultsByTransaction"]
    codes = [result["TopicResults"][0]["ResultsByPartition"][0]["PartitionErrorCode"] for result in results]
    assert codes == [0, CONCURRENT_TRANSACTIONS]


def test_checks_topics_once_when_a_group_is_repeated(new_broker):
    broker = new_broker(PROPERTIES | ONE_SHARD).start()
    with protect(broker) as administrator, stranger(broker) as client:
        first_commit(administrator, "g")
        with granted(administrator, [acl("describe", "group", "g")]) as grant:
            grant()
            named = {"GroupId": "g", "Topics": [{"Name": "t", "PartitionIndexes": [0]}]}
            [group] = client.ask("OffsetFetch", 8, {"Groups": [named] * 3})["Groups"]
            assert [one["ErrorCode"] for topic in group["Topics"] for one in topic["Partitions"]] == [TOPIC_DENIED]
            [group] = client.ask("OffsetFetch", 8, {"Groups": [{"GroupId": "g", "Topics": None}] * 3})["Groups"]
            assert (group["ErrorCode"], group["Topics"]) == (0, [])


def test_leaves_lines_out_when_many_groups_are_deleted(new_broker):
    broker, groups = new_broker(ONE_SHARD).start(), [f"{number:01400}" for number in range(50)]
    with Connection(broker) as client:
        first_commit(client, groups[0])
        assert all(commit(client, group) == {0} for group in groups)
        client.ask("DeleteGroups", 2, {"GroupsNames": groups})
    assert 0 < broker.log.count("The following groups were deleted") < len(groups)
