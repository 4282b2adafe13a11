"""Requests that name a topic or a partition twice."""

import pytest

from harness import settings
from harness.wire import requests
from harness.wire.groups import INVALID_REQUEST
from harness.wire.raw import build_batch
from harness.wire.transactional import Client

UNKNOWN_PARTITION, TOPIC_DENIED, NOT_ATTEMPTED, INVALID_RECORD = 3, 29, 55, 87


def entries(topic: str, *lists: list[int], **fields) -> list[dict]:
    """Returns one entry of the topic for each list of partitions."""
    return [{"Name": topic, "Partitions": [{"PartitionIndex": index} | fields for index in one]} for one in lists]


def codes(response: dict) -> list[list[tuple[int, int]]]:
    """Returns the partitions of each entry, with their error codes."""
    lists = [topic["Partitions"] for topic in response["Topics"]]
    return [sorted((one["PartitionIndex"], one["ErrorCode"]) for one in partitions) for partitions in lists]


def test_merges_listed_offsets_when_topic_is_named_twice(group, source):
    for timestamp in (-1, 0):
        body = {"ReplicaId": -1, "Topics": entries(source, [0], [1, 0], Timestamp=timestamp)}
        assert codes(group.client.ask("ListOffsets", 7, body)) == [[(0, INVALID_REQUEST), (1, 0)]]


@pytest.mark.parametrize("api, version", [("OffsetCommit", 8), ("TxnOffsetCommit", 3)])
def test_merges_commits_only_when_a_part_is_unknown(broker, group, source, api, version):
    own = {"GroupId": group.name}
    if api == "TxnOffsetCommit":
        producer = Client(broker, group.name)
        own |= {"TransactionalId": producer.name, "ProducerId": producer.id, "ProducerEpoch": producer.epoch}
        assert group.client.ask("AddOffsetsToTxn", 3, own)["ErrorCode"] == 0
    commit = lambda *lists: codes(group.client.ask(api, version, own | {"Topics": entries(source, *lists)}))
    assert commit([0], [1]) == [[(0, 0)], [(1, 0)]]
    assert commit([0], [1, 7]) == [[(0, 0), (1, 0), (7, UNKNOWN_PARTITION)]]
    assert commit([7], [7]) == [[(7, UNKNOWN_PARTITION)] * 2]
    if api == "TxnOffsetCommit":
        assert producer.end(commit=True) == 0


def test_merges_added_partitions_when_refused_or_verified(broker, group, source):
    producer = Client(broker, group.name)
    own = {"TransactionalId": producer.name, "ProducerId": producer.id, "ProducerEpoch": producer.epoch}

    def results(topics: list[dict]) -> list[list[tuple[int, int]]]:
        lists = [topic["ResultsByPartition"] for topic in topics]
        return [sorted((one["PartitionIndex"], one["PartitionErrorCode"]) for one in some) for some in lists]

    def add(*topics: tuple[str, list[int]]) -> list[list[tuple[int, int]]]:
        fields = own | {"Topics": [{"Name": name, "Partitions": some} for name, some in topics]}
        body = {f"V3AndBelow{field}": value for field, value in fields.items()}
        return results(group.client.ask("AddPartitionsToTxn", 3, body)["ResultsByTopicV3AndBelow"])

    assert add((source, [0, 7]), ("none", []), (source, [0])) == [[(0, NOT_ATTEMPTED), (7, UNKNOWN_PARTITION)]]
    assert add(*[("__consumer_offsets", [0])] * 2) == [[(0, TOPIC_DENIED)]]
    assert add((source, [0, 1]), (source, [0])) == [[(0, 0), (1, 0)], [(0, 0)]]
    assert add((source, [0]), ("__consumer_offsets", [])) == [[(0, 0)], []]
    verify = own | {"VerifyOnly": True, "Topics": [{"Name": source, "Partitions": [0]}] * 2}
    [verified] = group.client.ask("AddPartitionsToTxn", 4, {"Transactions": [verify]})["ResultsByTransaction"]
    assert results(verified["TopicResults"]) == [[(0, 0)]]
    assert producer.end(commit=True) == 0


def produce(client, topic: str, *lists: list[bytes]) -> tuple[list[int], int]:
    """Sends one entry for each list of batches to partition 0. Returns the error codes and the log's end."""
    topics = [{"Name": topic, "PartitionData": [{"Index": 0, "Records": batch} for batch in one]} for one in lists]
    responses = client.ask("Produce", 9, {"Acks": -1, "TimeoutMs": 30_000, "TopicData": topics})["Responses"]
    end = requests.only_partition(client.ask(*requests.list_offsets(7, topic, -1)), topic)["Offset"]
    return [one["ErrorCode"] for entry in responses for one in entry["PartitionResponses"]], end


def test_reports_stored_batch_when_an_earlier_is_invalid(group, source):
    """Kafka stores the batch, too, but reports an error (docs/differences.md)."""
    code = INVALID_RECORD if settings.TARGET == "kafka" else 0
    assert produce(group.client, source, [b"", build_batch([b"a"])]) == ([code], 1)


def test_stores_both_batches_when_topic_is_named_twice(group, source):
    """Kafka drops the first batch without an error (docs/differences.md)."""
    expected = ([0], 1) if settings.TARGET == "kafka" else ([0, 0], 2)
    assert produce(group.client, source, [build_batch([b"a"])], [build_batch([b"b"])]) == expected
