"""Tiered storage: settings of brokers, tiered topics with known records, and the objects of a store in a directory.

    broker = new_broker(tiering.properties(store)).start()
    topic = tiering.create(broker, "orders")
    tiering.fill(broker, topic, 35)           # the segments 0, 10 and 20, and the active segment 30
    tiering.until_remote(broker, topic, 30)
    tiering.check(broker, topic, 0, 35)

The argument `leader` is a broker or a node that leads the partition.
"""

import itertools
import os
import re
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from harness import settings
from harness.clients import rdkafka
from harness.nodes import view
from harness.nodes.retention import BUSY
from harness.paths import exchange
from harness.waiting import until
from harness.wire import markers, requests
from harness.wire.connection import Connection
from harness.wire.raw import Batch, batches, build_batch
from harness.wire.transactional import TRANSACTIONAL

METADATA_TOPIC = "__remote_log_metadata"
#: The special timestamps of ListOffsets.
LATEST, EARLIEST, MAX_TIMESTAMP, EARLIEST_LOCAL, LAST_TIERED, FIRST_PENDING = -1, -2, -3, -4, -5, -6
OFFSET_OUT_OF_RANGE, REQUEST_TIMED_OUT, INVALID_CONFIG, OFFSET_MOVED_TO_TIERED_STORAGE = 1, 7, 40, 109

#: The records of `fill` in one batch and in one segment, and the bytes of each.
BATCH_RECORDS, SEGMENT_RECORDS = 5, 10
VALUE_BYTES, BATCH_BYTES, SEGMENT_BYTES = 100, 606, 1212
#: A tiered topic with small segments. Only the active segment stays on the disk, and nothing expires.
TIERED = {
    "remote.storage.enable": "true",
    "internal.segment.bytes": "1300",
    "local.retention.bytes": "1",
    "retention.ms": "-1",
}
#: Brokers upload and delete continuously.
QUICK = BUSY | {
    "ottla.remote.delete.grace.ms": "0",
    "remote.log.manager.task.interval.ms": "100",
    "rlmm.config.remote.log.metadata.topic.num.partitions": "3",
}
_witnesses = itertools.count()


# ---- settings of brokers


def properties(store: Path, brokers: int = 1, target: str = settings.TARGET) -> dict[str, str]:
    """Returns the settings for a store in a directory. Kafka 4.4.0 gets the plug-in of its own tests."""
    store.mkdir(parents=True, exist_ok=True)
    if target == "ottla":
        return QUICK | {"ottla.remote.storage.url": f"file://{store}"}
    name = "org.apache.kafka.server.log.remote.storage.LocalTieredStorage"
    return _plug_in(name, brokers) | {"rsm.config.dir": str(store)}


def aiven_properties(store: Path, brokers: int = 1, compression: bool = False) -> dict[str, str]:
    """Returns the settings of Aiven's plug-in, for Ottla and for Kafka 4.3.1. Kafka 4.4.0 cannot load it."""
    store.mkdir(parents=True, exist_ok=True)
    return _plug_in("io.aiven.kafka.tieredstorage.RemoteStorageManager", brokers) | {
        "rsm.config.storage.backend.class": "io.aiven.kafka.tieredstorage.storage.filesystem.FileSystemStorage",
        "rsm.config.storage.root": str(store),
        "rsm.config.key.prefix": "tiered/",
        # Batches span the borders of chunks.
        "rsm.config.chunk.size": "500",
        "rsm.config.compression.enabled": str(compression).lower(),
    }


def _plug_in(name: str, brokers: int) -> dict[str, str]:
    return QUICK | {
        "remote.log.storage.system.enable": "true",
        "remote.log.storage.manager.class.name": name,
        "remote.log.storage.manager.class.path": f"{settings.CACHE}/kafka/tiering/*",
        "remote.log.metadata.manager.listener.name": "PLAINTEXT",
        "rlmm.config.remote.log.metadata.topic.replication.factor": str(min(3, brokers)),
        "rlmm.config.remote.log.metadata.topic.min.isr": "1",
    }


# ---- topics


def create(leader, topic: str, config: dict[str, str | None] | None = None, replicas: list[list[int]] = ([1],)) -> str:
    """Creates a tiered topic, and returns its name when `leader` serves partition 0. `config` changes TIERED, and None
    removes a key. `replicas` has the nodes of each partition."""
    made = try_create(leader, topic, TIERED | (config or {}), replicas)
    assert made["ErrorCode"] == 0, made
    until_served(leader, topic)
    return topic


def try_create(broker, topic: str, config: dict[str, str | None], replicas: list[list[int]] = ([1],)) -> dict:
    """Asks for a topic with exactly this config, and returns its part of the response."""
    request = requests.create_topic(7, topic, replicas)
    request.body["Topics"][0]["Configs"] = [{"Name": k, "Value": v} for k, v in config.items() if v is not None]
    with Connection(broker) as connection:
        return connection.ask(*request)["Topics"][0]


def configure(broker, topic: str, config: dict[str, str | None]) -> None:
    """Changes a topic's config, and waits until this broker has the new values. None removes a key."""
    view.configure(broker, view.TOPIC_CONFIGS, topic, config)
    seen = lambda key: view.config_by(broker, view.TOPIC_CONFIGS, topic, key)
    until(f"the config of {topic}", lambda: all(value in (None, seen(key)) for key, value in config.items()))


def delete_records(leader, topic: str, below: int) -> None:
    """Moves the log start of partition 0."""
    topics = [{"Name": topic, "Partitions": [{"PartitionIndex": 0, "Offset": below}]}]
    with Connection(leader) as connection:
        response = connection.ask("DeleteRecords", 2, {"Topics": topics, "TimeoutMs": 30_000})
    found = requests.only_partition(response, topic)
    assert (found["ErrorCode"], found["LowWatermark"]) == (0, below), found


# ---- offsets


def list_offset(leader, topic: str, timestamp: int, partition: int = 0) -> dict:
    """Returns the partition of a response to ListOffsets 11, or version 10 if that knows the timestamp.

    Only Kafka is asked again after REQUEST_TIMED_OUT. Its `DelayedRemoteListOffsets` checks twice whether a search in
    the store is done, and returns that error at once if the search finishes between the two checks."""
    request = requests.list_offsets(11 if timestamp == FIRST_PENDING else 10, topic, timestamp, partition)

    def attempt() -> dict | None:
        with Connection(leader) as connection:
            response = connection.ask(request.api, request.version, request.body | {"TimeoutMs": 30_000})
        found = requests.only_partition(response, topic, partition)
        return None if found["ErrorCode"] == REQUEST_TIMED_OUT and leader.target == "kafka" else found

    return until(f"Kafka's search for {timestamp} in {topic}-{partition}", attempt)


def offset(leader, topic: str, timestamp: int, partition: int = 0) -> int | None:
    """Returns the offset for a time or a special timestamp, or None after an error."""
    found = list_offset(leader, topic, timestamp, partition)
    return None if found["ErrorCode"] else found["Offset"]


def until_offset(leader, topic: str, timestamp: int, expected: int, partition: int = 0) -> None:
    """Waits until ListOffsets gives exactly this offset."""
    seen = lambda: offset(leader, topic, timestamp, partition)
    try:
        until(f"offset {expected} for {timestamp} in {topic}-{partition}", lambda: seen() == expected)
    except AssertionError as error:
        raise AssertionError(f"{error}; the response: {list_offset(leader, topic, timestamp, partition)}") from None


def until_served(leader, topic: str, partition: int = 0) -> None:
    """Waits until the broker leads the partition."""
    until(f"the leader of {topic}-{partition}", lambda: offset(leader, topic, LATEST, partition) is not None)


def until_remote(leader, topic: str, below: int, partition: int = 0) -> None:
    """Waits until all offsets below this one are only in the store."""
    is_remote = lambda: (offset(leader, topic, EARLIEST_LOCAL, partition) or 0) >= below
    until(f"the local start of {topic}-{partition} to reach {below}", is_remote)


# ---- records


def value(at: int, size: int = VALUE_BYTES) -> bytes:
    """Returns the value that `fill` writes at an offset."""
    return f"{at} ".encode().ljust(size, b"x")


def append(leader, topic: str, batch: bytes, partition: int = 0, **more) -> dict:
    """Writes a batch, and returns the partition of the response. `more` is for `requests.produce`."""
    with Connection(leader) as connection:
        response = connection.ask(*requests.produce(8, topic, batch, partition, **more))
    return requests.only_partition(response, topic, partition)


def fill(leader, topic: str, count: int, partition: int = 0, size: int = VALUE_BYTES, **header) -> int:
    """Appends `count` records in batches of five, and returns the log end. `header` is for `build_batch`."""
    until_served(leader, topic, partition)
    start = offset(leader, topic, LATEST, partition)
    end = start + count
    for base in range(start, end, BATCH_RECORDS):
        values = [value(at, size) for at in range(base, min(base + BATCH_RECORDS, end))]
        written = append(leader, topic, build_batch(values, **header), partition)
        assert (written["ErrorCode"], written["BaseOffset"]) == (0, base), written
    return end


def offloaded(leader, topic: str, config: dict[str, str | None] | None = None, **more) -> str:
    """Creates a topic whose offsets 0 to 29 are only in the store. 30 to 34 are local. `more` is for `create`."""
    create(leader, topic, config, **more)
    fill(leader, topic, 35)
    until_remote(leader, topic, 30)
    return topic


def minutes_ago(minutes: int) -> int:
    """Returns a timestamp for records, in milliseconds."""
    return int(time.time() * 1000) - minutes * 60_000


def fetch(broker, topic: str, start: int, partition: int = 0, **more) -> dict:
    """Sends one Fetch version 12, and returns the partition of the response. `more` is for `requests.fetch`."""
    with Connection(broker) as connection:
        response = connection.ask(*requests.fetch(12, topic, start, partition, **more))
    return requests.only_partition(response, topic, partition)


def fetch_records(broker, topic: str, start: int, partition: int = 0, **more) -> dict:
    """Repeats a Fetch until it has records. A download may take longer than one Fetch. Only Kafka may call the offset
    out of range, while it loads the list of remote segments."""

    def attempt() -> dict | None:
        found = fetch(broker, topic, start, partition, **{"MaxWaitMs": 100} | more)
        assert found["ErrorCode"] != OFFSET_OUT_OF_RANGE or broker.target == "kafka", found
        return found if found["Records"] else None

    return until(f"records of {topic}-{partition} at {start}", attempt)


def fetch_batches(broker, topic: str, start: int, end: int, partition: int = 0, **more) -> list[Batch]:
    """Returns the batches with the offsets from `start` up to `end`, read with Fetch."""
    found = []
    while start < end:
        found += batches(fetch_records(broker, topic, start, partition, **more)["Records"])
        start = found[-1].base_offset + found[-1].last_offset_delta + 1
    return found


def consume(broker, topic: str, partition: int = 0, isolation: str = "read_committed") -> list[tuple[int, bytes]]:
    """Returns offset and value of all records that librdkafka reads, from the log start to the end."""
    client = rdkafka.consumer(broker.bootstrap, isolation_level=isolation, enable_partition_eof=True, check_crcs=True)
    try:
        client.assign([rdkafka.TopicPartition(topic, partition, EARLIEST)])
        found = []
        while True:
            message = client.poll(settings.PATIENCE)
            assert message is not None, f"read {len(found)} records of {topic}-{partition}, then nothing more"
            if message.error():
                assert message.error().code() == rdkafka.KafkaError._PARTITION_EOF, message.error()
                return found
            found.append((message.offset(), message.value()))
    finally:
        client.close()


def check(broker, topic: str, start: int, end: int, partition: int = 0, size: int = VALUE_BYTES) -> None:
    """Checks that librdkafka reads exactly the records of `fill` from `start` up to `end`."""
    assert consume(broker, topic, partition) == [(at, value(at, size)) for at in range(start, end)]


# ---- transactions


class History:
    """Writes transactions and other records to partition 0, and knows what consumers must read. The brokers need the
    setting `markers.UNVERIFIED`. Set `leader` when the partition gets another one."""

    def __init__(self, leader, topic: str):
        self.leader, self.topic = leader, topic
        self.written: list[int] = []
        self.aborted: set[int] = set()
        self.open: dict[int, list[int]] = {}
        self.sequences: dict[int, int] = {}

    def fill(self, count: int, **header) -> int:
        """Appends records without a producer, and returns the log end."""
        end = fill(self.leader, self.topic, count, **header)
        self.written += range(end - count, end)
        return end

    def write(self, producer: int) -> int:
        """Appends one batch to the producer's transaction, and returns its first offset."""
        base, sequence = offset(self.leader, self.topic, LATEST), self.sequences.get(producer, 0)
        offsets = range(base, base + BATCH_RECORDS)
        header = {"producer_id": producer, "epoch": 0, "sequence": sequence, "attributes": TRANSACTIONAL}
        batch = build_batch([value(at) for at in offsets], **header)
        written = append(self.leader, self.topic, batch, TransactionalId=f"producer {producer}")
        assert (written["ErrorCode"], written["BaseOffset"]) == (0, base), written
        self.sequences[producer] = sequence + BATCH_RECORDS
        self.written += offsets
        self.open.setdefault(producer, []).extend(offsets)
        return base

    def end(self, producer: int, commit: bool) -> None:
        """Writes the marker of the producer's transaction."""
        with Connection(self.leader) as connection:
            [result] = connection.ask(*markers.marker(self.topic, producer, commit))["Markers"]
        assert requests.only_partition(result, self.topic)["ErrorCode"] == 0, result
        offsets = self.open.pop(producer)
        self.aborted.update([] if commit else offsets)

    def mix(self) -> History:
        """Writes overlapping transactions that span segments, and waits until only the active segment is local. The
        last transaction begins in the store, and is aborted in the local log."""
        first, second, third = (1000 + len(self.sequences) + n for n in range(3))
        self.write(first)
        self.write(second)
        self.fill(20)
        self.write(first)
        self.end(first, commit=False)
        self.write(third)
        self.end(second, commit=True)
        self.write(first)
        self.end(first, commit=True)
        self.fill(20)
        last = self.write(third)
        self.end(third, commit=False)
        until_remote(self.leader, self.topic, last - BATCH_RECORDS)
        return self

    def check(self) -> None:
        """Checks the records that librdkafka reads at both isolation levels."""
        fetch_records(self.leader, self.topic, self.written[0])
        everything = [(at, value(at)) for at in self.written]
        assert consume(self.leader, self.topic, isolation="read_uncommitted") == everything
        assert consume(self.leader, self.topic) == [record for record in everything if record[0] not in self.aborted]


# ---- the store


@contextmanager
def outage(store: Path) -> Iterator[None]:
    """Lets the root of a directory store be missing until the block ends.

    A dangling link takes its place. After a plain rename, a write that has already checked the root would create the
    directory again and end the outage."""
    away = store.with_name("away")
    away.symlink_to("missing")
    exchange(store, away)
    yield
    exchange(store, away)
    away.unlink()


def objects(store: Path, topic: str) -> list[Path]:
    """Returns the files of a topic in a directory store, sorted. Both layouts begin a directory with `<topic>-`."""
    of_topic = re.compile(rf"{re.escape(topic)}-(\d+-)?[\w-]{{22}}")
    found = []
    for directory, _, names in os.walk(store):
        if any(of_topic.fullmatch(part) for part in Path(directory).relative_to(store).parts):
            found += [Path(directory, name) for name in names]
    return sorted(found)


def matching(store: Path, pattern: str) -> list[Path]:
    """Returns the complete objects in a directory store whose paths match the glob `pattern`.

    The store writes each object under a temporary name such as `NAME#1` first, and a kill can leave that file behind.
    """
    return [path for path in store.glob(pattern) if "#" not in path.name]


def segments(store: Path, topic: str) -> list[int]:
    """Returns the first offset of each segment of a topic in a directory store, in order."""
    return sorted(int(file.name[:20]) for file in objects(store, topic) if file.suffix == ".log")


def until_segments(store: Path, topic: str, expected: list[int]) -> None:
    """Waits until the store has exactly the segments with these first offsets."""
    try:
        until(f"the segments {expected} of {topic}", lambda: segments(store, topic) == expected)
    except AssertionError as error:
        raise AssertionError(f"{error}; the store has {segments(store, topic)}") from None


def let_tasks_run(leader, topic: str) -> None:
    """Creates and offloads another topic, so that the broker has had time for each upload and deletion that was due
    before."""
    offloaded(leader, f"{topic}.witness{next(_witnesses)}")
