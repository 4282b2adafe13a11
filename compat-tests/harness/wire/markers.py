"""Transactions without a coordinator: the test writes the markers itself, and can send thousands without a wait."""

from harness.wire import requests
from harness.wire.connection import Request
from harness.wire.raw import build_batch
from harness.wire.transactional import TRANSACTIONAL

#: Brokers need this setting to accept such transactions.
UNVERIFIED = {"transaction.partition.verification.enable": "false"}


def record(topic: str, producer: int, sequence: int, key: bytes, value: bytes = b"v") -> Request:
    """Writes a record of a transaction to partition 0."""
    batch = build_batch([value], producer_id=producer, epoch=0, sequence=sequence, attributes=TRANSACTIONAL, key=key)
    return requests.produce(8, topic, batch, TransactionalId=f"producer {producer}")


def marker(topic: str, producer: int, commit: bool, epoch: int = 0) -> Request:
    """Ends the producer's transaction in partition 0. A higher epoch fences the producer, as after a timeout."""
    topics = [{"Name": topic, "PartitionIndexes": [0]}]
    ending = {"ProducerId": producer, "ProducerEpoch": epoch, "TransactionResult": commit, "Topics": topics}
    return Request("WriteTxnMarkers", 1, {"Markers": [ending]})
