"""Records are read from the disk as seldom as possible, and background work yields to producers (docs/adr/0050)."""

import threading
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path

import pytest

from harness.checks import metrics
from harness.disks.bit_rot import NO_SCRUB
from harness.disks.page_cache import never_dropped, still_cached
from harness.disks.slow import CLOUD, SlowDisk
from harness.nodes.broker import Broker
from harness.ports import free_port
from harness.waiting import until
from harness.wire import raw, requests
from harness.wire.connection import Connection

MIB = 1 << 20
TOPIC = "orders"
SEGMENTS = f"{TOPIC}-*/*.log"
THROTTLED_SECONDS = "ottla_log_dir_background_throttle_seconds_total"
PASSES = "ottla_log_dir_scrub_passes_total"
#: Segments roll soon, and only a change of `cleanup.policy` is missing for their compaction.
SMALL_SEGMENTS = {"segment.bytes": str(2 * MIB), "min.cleanable.dirty.ratio": "0.01"}
#: A disk on which each megabyte delays a sync by much more than a busy machine does.
NARROW = {"ms": 2, "mb_per_s": 10}
#: The bytes that a file system may read for its own blocks, which the kernel can evict at any time.
OWN_BLOCKS = MIB

pytestmark = pytest.mark.root("mounts file systems on loop devices")


@pytest.fixture
def new_node(new_broker, slow_disk):
    """Creates a broker on its own disk, but does not start it."""

    def make(overrides: dict[str, str] | None = None) -> tuple[Broker, SlowDisk]:
        own = {"ottla.http.address": f"127.0.0.1:{free_port()}", "log.cleaner.backoff.ms": "100"}
        broker = new_broker(own | NO_SCRUB | (overrides or {}))
        return broker, slow_disk(broker)

    return make


def fill(broker: Broker, partitions: int, batches: int, size: int, config: dict[str, str] | None = None) -> int:
    """Creates the topic, with some batches of one record in each partition. Returns their bytes."""
    batch = raw.build_batch([bytes(size)], key=b"key")
    with Connection(broker) as connection:
        connection.ask(*requests.create_topic(7, TOPIC, [[1]] * partitions, config))
        for index in range(partitions):
            for _ in range(batches):
                until("a write", lambda: raw.produce_v8(connection, TOPIC, batch, index, acks=1)[0] == 0)
    return partitions * batches * len(batch)


def make_cold(broker: Broker, disk: SlowDisk, changes: dict[str, str] | None = None) -> None:
    """Restarts the broker, so that no record is recent or cached."""
    broker.terminate()
    disk.forget()
    broker.properties |= changes or {}
    broker.write_config()
    broker.start()


class Consumer:
    """Reads partitions with the fetch sizes of the Java client.
    As in that client, a partition that returned records moves to the end of the list."""

    def __init__(self, connection: Connection, partitions: range):
        self.connection = connection
        self.offsets = dict.fromkeys(partitions, 0)

    def poll(self) -> int:
        """Returns the bytes of the next response."""
        wanted = [
            {"Partition": index, "FetchOffset": at, "PartitionMaxBytes": MIB} for index, at in self.offsets.items()
        ]
        body = {"MinBytes": 1, "MaxBytes": 50 * MIB, "Topics": [{"Topic": TOPIC, "Partitions": wanted}]}
        [topic] = self.connection.ask("Fetch", 11, body)["Responses"]
        total = 0
        for partition in topic["Partitions"]:
            assert partition["ErrorCode"] == 0
            for batch in raw.batches(partition["Records"] or b""):
                index = partition["PartitionIndex"]
                assert batch.crc_holds and batch.base_offset == self.offsets.pop(index)
                self.offsets[index] = batch.base_offset + 1
                total += len(batch.data)
        return total


def read_all(broker: Broker, partitions: range) -> int:
    with Connection(broker) as connection:
        return sum(iter(Consumer(connection, partitions).poll, 0))


def metric(broker: Broker, name: str) -> float:
    [value] = [value for (known, _), value in metrics.of(broker).items() if known == name]
    return value


def compact(broker: Broker) -> None:
    """Lets the broker compact the topic, and waits for the end."""
    with Connection(broker) as connection:
        connection.ask(*requests.alter_configs(2, TOPIC, {"cleanup.policy": "compact"}))
    until("a compaction", lambda: "compacted a log" in broker.log)


@contextmanager
def producing(broker: Broker) -> Iterator[None]:
    """Writes small records with acks=all to another topic, one after the other."""
    batch = raw.build_batch([b"record"])
    done = threading.Event()
    with Connection(broker) as connection, ThreadPoolExecutor(1) as pool:

        def produce() -> None:
            while not done.is_set():
                assert raw.produce_v8(connection, "current", batch)[0] == 0

        connection.ask(*requests.create_topic(7, "current", [[1]]))
        # The broker averages the sync latency, and the first ones of a new log can be much slower than the rest.
        for _ in range(60):
            until("a write", lambda: raw.produce_v8(connection, "current", batch)[0] == 0)
        producer = pool.submit(produce)
        try:
            yield
        finally:
            done.set()
        producer.result()


@pytest.mark.parametrize("size", [500_000, 64_000])
def test_reads_nothing_from_disk_when_a_consumer_is_late(new_node, size):
    broker, disk = new_node()
    broker.start()
    written = fill(broker, 4, 3 * MIB // size, size)
    disk.sync()
    with still_cached(disk.place.glob(SEGMENTS)):
        disk.take()
        assert read_all(broker, range(4)) == written
        assert disk.take().read_bytes < OWN_BLOCKS


@pytest.mark.only("ottla", reason="Kafka leaves the write-back to the kernel")
@pytest.mark.parametrize("partitions", [1, 16])
def test_writes_soon_when_no_client_asks_for_a_sync(new_node, partitions):
    broker, disk = new_node({"ottla.memory.bytes": str(64 * MIB)})
    broker.start()
    disk.sync()
    disk.take()
    written = fill(broker, partitions, 32 // partitions, 500_000)
    seen = []
    # The kernel would begin after 30 seconds.
    until("the write-back", lambda: seen.append(disk.take().written_bytes) or sum(seen) > written - 8 * MIB, 20)
    disk.sync()
    with still_cached(disk.place.glob(SEGMENTS)):
        disk.take()
        assert read_all(broker, range(partitions)) == written
        assert disk.take().read_bytes < OWN_BLOCKS


@pytest.mark.only("ottla", reason="Kafka verifies no records when it sends them")
def test_verifies_nothing_when_records_are_fresh(new_node):
    def bytes_read() -> int:
        """Returns the bytes of all calls that read, including sendfile."""
        return int(Path(f"/proc/{broker.pid}/io").read_text().split()[1])

    broker, _ = new_node({"ottla.tail.cache.bytes": "0", "ottla.log.verify.interval.ms": "3600000"})
    broker.start()
    written = fill(broker, 2, 8, 500_000)
    before = bytes_read()
    assert read_all(broker, range(2)) == written
    assert written <= bytes_read() - before < 1.1 * written


@pytest.mark.only("ottla", reason="Kafka has no scrub, and logs its compactions in other words")
def test_keeps_recent_pages_when_scrub_and_cleaner_read(new_node):
    scrub = {"ottla.log.scrub.bytes.per.second": str(100 * MIB), "ottla.log.scrub.interval.ms": "200"}
    broker, disk = new_node(scrub | {"log.initial.task.delay.ms": "100"})
    broker.start()
    fill(broker, 1, 16, 500_000, SMALL_SEGMENTS)
    passes = metric(broker, PASSES)
    until("a whole pass", lambda: metric(broker, PASSES) >= passes + 2)
    # After the restart, the cleaner is the only reader.
    broker.terminate()
    broker.properties |= NO_SCRUB
    broker.write_config()
    broker.start()
    with never_dropped(disk.place.glob(SEGMENTS)):
        compact(broker)


@pytest.mark.only("ottla", reason="Kafka logs its compactions in other words")
def test_cleaner_reads_a_log_once_when_it_fits_into_memory(new_node):
    broker, disk = new_node({"ottla.memory.bytes": str(512 * MIB)})
    broker.start()
    written = fill(broker, 1, 33, 500_000, SMALL_SEGMENTS)
    make_cold(broker, disk)
    disk.take()
    compact(broker)
    assert disk.take().read_bytes < 1.4 * written


@pytest.mark.only("ottla", reason="Kafka has no memory budget")
def test_loads_only_what_it_sends_when_memory_is_small(new_node):
    broker, disk = new_node({"ottla.memory.bytes": str(64 * MIB)})
    broker.start()
    # With this many partitions, two responses share no file. The kernel cannot drop a page while a socket buffer refers
    # to it, so the last pages of the first response may stay cached.
    written = fill(broker, 12, 25, 100_000)
    make_cold(broker, disk)
    with Connection(broker) as connection:
        consumer = Consumer(connection, range(12))
        first = consumer.poll()
        assert 2 * MIB < first <= 5 * MIB
        disk.forget()
        disk.take()
        second = consumer.poll()
        assert 2 * MIB < second <= disk.take().read_bytes < 1.05 * second
        assert first + second + sum(iter(consumer.poll, 0)) == written
    used = metrics.sample("ottla_memory_used_bytes", pool="read_ahead")
    until("a free budget", lambda: metrics.of(broker)[used] == 0)


@pytest.mark.long
@pytest.mark.only("ottla", reason="Kafka does not start with 128 MiB")
# Forty consumers keep a processor busy.
@pytest.mark.parametrize("consumers", [1, 6, pytest.param(40, marks=pytest.mark.heavy)])
def test_reads_a_backlog_once_when_the_container_is_small(new_node, memory_limit, consumers):
    broker, disk = new_node()
    limit = memory_limit(broker, 128)
    broker.start()
    disk.limit(**CLOUD)
    written = fill(broker, 80, 30, 100_000)
    make_cold(broker, disk)
    disk.take()
    with ThreadPoolExecutor(consumers) as pool:
        assert sum(pool.map(lambda first: read_all(broker, range(first, 80, consumers)), range(consumers))) == written
    assert disk.take().read_bytes < 1.1 * written
    assert limit.kills == 0


@pytest.mark.only("ottla", reason="Kafka does not throttle reads in favor of producers")
def test_delays_a_backlog_only_when_producers_wait(new_node):
    broker, disk = new_node()
    broker.start()
    partitions = 10
    written = fill(broker, partitions, 40, 100_000) // partitions
    make_cold(broker, disk)
    disk.limit(**NARROW)
    assert read_all(broker, range(1)) == written
    assert metric(broker, THROTTLED_SECONDS) == 0

    def is_throttled(consumer: Consumer) -> bool:
        total = 0
        while total < written:
            throttled_before = metric(broker, THROTTLED_SECONDS)
            began = time.monotonic()
            total += consumer.poll()
            # A busy machine can only lengthen the response.
            assert time.monotonic() - began >= metric(broker, THROTTLED_SECONDS) - throttled_before
        return metric(broker, THROTTLED_SECONDS) > 0

    # Reading a partition takes 0.4 seconds. If the machine stalls the producer for that long, no sync is delayed.
    with producing(broker), Connection(broker) as connection:
        assert any(is_throttled(Consumer(connection, range(index, index + 1))) for index in range(1, partitions))


@pytest.mark.only("ottla", reason="Kafka's cleaner does not yield to producers")
def test_cleaner_is_throttled_but_finishes_when_producers_wait(new_node):
    broker, disk = new_node()
    broker.start()
    fill(broker, 1, 9, 500_000, SMALL_SEGMENTS)
    make_cold(broker, disk)
    disk.limit(**NARROW)
    with producing(broker):
        compact(broker)
    assert metric(broker, THROTTLED_SECONDS) > 0


@pytest.mark.only("ottla", reason="Kafka has no scrub")
def test_scrub_is_throttled_but_finishes_when_producers_wait(new_node):
    broker, disk = new_node()
    broker.start()
    fill(broker, 1, 40, 100_000)
    disk.limit(**NARROW)
    scrub = {"ottla.log.scrub.bytes.per.second": str(100 * MIB), "ottla.log.scrub.interval.ms": "1000"}
    make_cold(broker, disk, scrub | {"log.initial.task.delay.ms": "100"})
    with producing(broker):
        until("a rest", lambda: metric(broker, THROTTLED_SECONDS) > 0)
        passes = metric(broker, PASSES)
        until("the end of the pass", lambda: metric(broker, PASSES) > passes)
