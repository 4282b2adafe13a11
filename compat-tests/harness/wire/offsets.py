"""Asks for the offsets of a partition with ListOffsets.
A consumer would make the broker create `__consumer_offsets`."""

from harness.nodes.acls import Client

EARLIEST, LATEST = -2, -1


def offset(client: Client, topic: str, which: int) -> int:
    """Returns the log start (EARLIEST) or the high watermark (LATEST) of partition 0."""
    body = {
        "ReplicaId": -1,
        "Topics": [{"Name": topic, "Partitions": [{"CurrentLeaderEpoch": -1, "Timestamp": which}]}],
    }
    [partition] = client.ask("ListOffsets", 5, body)["Topics"][0]["Partitions"]
    assert partition["ErrorCode"] == 0, partition
    return partition["Offset"]
