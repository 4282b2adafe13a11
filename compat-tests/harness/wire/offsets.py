"""Asks for the offsets of a partition with ListOffsets.
A consumer would make the broker create `__consumer_offsets`."""

from harness.wire import requests
from harness.wire.connection import Connection

EARLIEST, LATEST = -2, -1


def offset(connection: Connection, topic: str, which: int) -> int:
    """Returns the log start (EARLIEST) or the high watermark (LATEST) of partition 0."""
    partition = requests.only_partition(connection.ask(*requests.list_offsets(5, topic, which)), topic)
    assert partition["ErrorCode"] == 0, partition
    return partition["Offset"]
