"""Compacted topics with small segments, and a cleaner that runs continuously."""

from collections.abc import Iterable

from confluent_kafka import Message

from harness.clients import rdkafka
from harness.clients.rdkafka import admin, read_all, serves
from harness.waiting import until

#: The cleaner looks for work all the time, and cleans every dirty log.
BUSY = {"log.cleaner.backoff.ms": "50", "log.cleaner.min.cleanable.ratio": "0.01"}
#: The smallest segments. Only sealed segments are cleaned.
COMPACTED = {"cleanup.policy": "compact", "internal.segment.bytes": "16384"}


def start(broker, topic: str):
    """Starts a broker that has the topic, and waits until the topic is available."""
    client = admin(broker.start().bootstrap)
    until(f"the partition of {topic}", lambda: serves(client, topic, 1))
    return broker


def produce(bootstrap: str, name: str, records: Iterable[dict], **config) -> list[Message]:
    """Produces records in batches that fit into a segment."""
    return rdkafka.produce(bootstrap, name, records, batch_size=4000, **config)


def record(number: int, keys: int = 40) -> dict:
    """Returns a record whose key repeats, with headers whose keys repeat, too."""
    headers = [("h", str(number).encode()), ("h", None), ("other", b"")]
    value = f"{number} ".encode() * 20
    return {"key": f"k{number * 7 % keys}", "value": value, "headers": headers, "timestamp": 1_700_000_000_000 + number}


def record_fields(message: Message) -> tuple:
    """Returns all parts of a record that compaction must not change."""
    return message.offset(), message.timestamp(), message.key(), message.value(), message.headers()


def last_per_key(records: list[tuple]) -> dict[bytes, tuple]:
    """Returns the last record of each key."""
    return {record[2]: record for record in records}


def cleaned_to(broker, name: str) -> int:
    """Returns the offset of a topic in `cleaner-offset-checkpoint`, or 0.
    Ottla writes this file after its first cleaning."""
    file = broker.data / "cleaner-offset-checkpoint"
    lines = file.read_text().splitlines()[2:] if file.exists() else []
    return {line.split()[0]: int(line.split()[2]) for line in lines}.get(name, 0)


def is_clean(broker, name: str, records: list[tuple]) -> bool:
    """True if the sealed segments have at most one record per key."""
    active = int(broker.segments(name)[-1].stem)
    keys = [record[2] for record in records if record[0] < active]
    return len(keys) == len(set(keys))


def compacted(broker, name: str) -> list[tuple]:
    """Waits until the sealed segments are clean. Returns all records."""

    def attempt() -> list[tuple] | None:
        records = [record_fields(message) for message in read_all(broker.bootstrap, name)]
        return records if is_clean(broker, name, records) else None

    return until(f"{name} to be compacted", attempt)
