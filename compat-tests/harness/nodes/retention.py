"""Topics with small segments, and a broker that checks retention all the time."""

import time

from confluent_kafka.admin import AlterConfigOpType, ConfigEntry, ConfigResource

from harness import settings
from harness.clients import rdkafka
from harness.waiting import until

#: The broker checks retention all the time, and removes deleted files at once.
BUSY = {
    "log.initial.task.delay.ms": "100",
    "log.retention.check.interval.ms": "100",
    "log.segment.delete.delay.ms": "0",
    "log.cleaner.backoff.ms": "100",
}
#: For tests that read during deletions. Kafka closes a deleted segment after this delay, even if a Fetch still reads
#: it, and then answers UNKNOWN_SERVER_ERROR. So only Ottla has to do without the default delay.
BUSY_WITH_READERS = BUSY | ({"log.segment.delete.delay.ms": "60000"} if settings.TARGET == "kafka" else {})
#: Each append begins a new segment.
SMALL = {"internal.segment.bytes": "300"}


def start(broker, *topics: str) -> None:
    """Starts a broker that has these topics, and waits until their first partitions are available."""
    client = rdkafka.admin(broker.start().bootstrap)
    until(f"the partitions of {topics}", lambda: all(rdkafka.serves(client, topic, 1) for topic in topics))


def append(broker, topic: str, count: int, timestamp: int | None = None, **record) -> None:
    """Appends records of 150 bytes one by one, so that each gets a segment of its own."""
    client, reports = rdkafka.producer(broker.bootstrap), rdkafka.Deliveries()
    for _ in range(count):
        at = timestamp or int(time.time() * 1000)
        client.produce(topic, b"x" * 150, timestamp=at, on_delivery=reports, **{"partition": 0} | record)
        reports.wait(client)


def range_of(broker, topic: str, partition: int = 0) -> tuple[int, int]:
    """Returns log start and high watermark of a partition."""
    client = rdkafka.consumer(broker.bootstrap)
    try:
        return client.get_watermark_offsets(rdkafka.TopicPartition(topic, partition), timeout=60)
    finally:
        client.close()


def configure(broker, topic: str, **values: str) -> None:
    """Changes settings of a topic. Names have underscores instead of dots."""
    entries = [
        ConfigEntry(key.replace("_", "."), value, incremental_operation=AlterConfigOpType.SET)
        for key, value in values.items()
    ]
    resource = ConfigResource(ConfigResource.Type.TOPIC, topic, incremental_configs=entries)
    client = rdkafka.admin(broker.bootstrap)
    client.incremental_alter_configs([resource])[resource].result(60)
