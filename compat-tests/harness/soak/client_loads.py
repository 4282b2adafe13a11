"""Loads with librdkafka."""

import logging
import random
import time
from collections.abc import Callable, Iterator
from contextlib import closing
from functools import partial

from confluent_kafka import KafkaError, Message, Producer, TopicPartition

from harness.clients import rdkafka
from harness.nodes import view
from harness.nodes.compaction import cleaned_to
from harness.soak.pace import SLOWED, Soak


class _LostConnections(logging.Logger):
    """Collects librdkafka's lines about timeouts and closed connections. It reports only some of these as errors."""

    def __init__(self, found: list):
        super().__init__("librdkafka")
        self._found = found

    def handle(self, record: logging.LogRecord) -> None:
        if record.getMessage().startswith(("REQTMOUT", "FAIL")):
            self._found.append(record.getMessage())


class Librdkafka:
    """A load with real clients, which must neither lose a connection nor fail a record."""

    def __init__(self, soak: Soak, topic: str, partitions: int, config: dict[str, str] | None = None):
        self._soak = soak
        self._broker = soak.broker
        self._topic = rdkafka.create_topic(soak.broker.bootstrap, topic, partitions, config)
        self._errors: list[KafkaError | str] = []
        self._reports = {"error_cb": self._errors.append, "logger": _LostConnections(self._errors)}

    def _check(self) -> None:
        self._soak.sleep()
        assert not self._errors, f"a client of {self._topic} has failed: {self._errors[0]}"

    def _write(self, steps: int, records: Callable[[int], Iterator[dict]]) -> None:
        """Produces the records of each step, and waits until all are acknowledged."""
        failures = {"on_delivery": lambda error, _: self._errors.append(error), "delivery.report.only.error": True}
        options = {"bootstrap.servers": self._broker.bootstrap, "enable.idempotence": True, "compression.type": "lz4"}
        producer = Producer(options | failures | self._reports | {"client.id": self._topic})
        for step in self._soak.steps(steps):
            while len(producer) > 50_000:
                producer.poll(0.1)
                self._check()
            for record in records(step):
                producer.produce(self._topic, **record)
            producer.poll(0)
            self._check()
        while producer.flush(0.1):
            self._check()
        self._check()

    def _consumer(self, group: str, **config):
        options = self._reports | {"client_id": group, "fetch_wait_max_ms": 500}
        return closing(rdkafka.consumer(self._broker.bootstrap, group, **options, **config))

    def _poll(self, consumer) -> list[Message]:
        messages = consumer.consume(10_000, timeout=0.2)
        self._errors += [message.error() for message in messages if message.error()]
        self._check()
        return messages

    def _read_all(self) -> Iterator[Message]:
        """Yields the records up to the present end, as fast as a consumer with default sizes gets them."""
        with self._consumer("backlog", fetch_queue_backoff_ms=10) as consumer:
            ends = {index: end for index, end in rdkafka.end_offsets(consumer, self._topic).items() if end}
            consumer.assign([TopicPartition(self._topic, index, 0) for index in ends])
            deadline = time.monotonic() + SLOWED
            while ends:
                assert time.monotonic() < deadline, f"a reader of {self._topic} does not reach the offsets {ends}"
                for message in self._poll(consumer):
                    if message.offset() + 1 == ends.get(message.partition()):
                        del ends[message.partition()]
                    yield message


class Mix(Librdkafka):
    """Ten compressed batches a second over 100 partitions. Three groups read them, and one of these is late. A reader
    of the backlog begins at the start every two minutes."""

    _PARTITIONS = 100
    _BATCH = 50

    def __init__(self, soak: Soak):
        super().__init__(soak, "mix", self._PARTITIONS)
        self._steps = round(soak.seconds * 10)

    @staticmethod
    def _value(number: int) -> bytes:
        return random.Random(number).randbytes(512) + bytes(512)

    def _records(self, step: int) -> Iterator[dict]:
        for number in range(step * self._BATCH, (step + 1) * self._BATCH):
            yield {"partition": step % self._PARTITIONS, "key": str(number), "value": self._value(number)}

    def run(self) -> None:
        groups = [partial(self._follow, *group) for group in (("first", 0), ("second", 0), ("late", 10))]
        self._soak.together(partial(self._write, self._steps, self._records), self._read_backlogs, *groups)

    def _follow(self, group: str, pause: float) -> None:
        """Reads until the group has all records. With a pause, the consumer fetches nothing meanwhile."""
        seen: set[bytes] = set()
        with self._consumer(group, enable_auto_commit=True, **({"queued_min_messages": 1} if pause else {})) as member:
            member.subscribe([self._topic])
            while len(seen) < self._steps * self._BATCH:
                assert not self._soak.is_overdue, f"group {group} has only {len(seen)} records"
                messages = self._poll(member)
                seen.update(message.key() for message in messages)
                self._soak.sleep(pause if messages else 0)

    def _read_backlogs(self) -> None:
        for _ in self._soak.steps(max(1, round(self._soak.seconds / 120)), phase=0.9):
            for _ in self._read_all():
                pass

    def verify(self) -> None:
        numbers = []
        for message in self._read_all():
            numbers.append(int(message.key()))
            assert message.value() == self._value(numbers[-1])
        assert sorted(numbers) == list(range(self._steps * self._BATCH))


class Table(Librdkafka):
    """A compacted topic that gets each of a million keys twice."""

    _KEYS = 1_000_000
    _STEP = 2000

    def __init__(self, soak: Soak):
        super().__init__(soak, "table", 1, {"cleanup.policy": "compact", "segment.bytes": str(4 << 20)})

    def _records(self, step: int) -> Iterator[dict]:
        for number in range(step * self._STEP, (step + 1) * self._STEP):
            yield {"key": str(number % self._KEYS), "value": str(number)}

    def run(self) -> None:
        self._write(2 * self._KEYS // self._STEP, self._records)
        view.configure(self._broker, view.TOPIC_CONFIGS, self._topic, {"min.cleanable.dirty.ratio": "0"})
        active = int(self._broker.segments(self._topic)[-1].stem)
        assert active > self._KEYS, "the sealed segments have all keys"
        while cleaned_to(self._broker, self._topic) < active:
            assert not self._soak.is_overdue, "the compaction does not end"
            self._soak.sleep(0.2)

    def verify(self) -> None:
        newest = [-1] * self._KEYS
        count = 0
        for message in self._read_all():
            newest[int(message.key())] = int(message.value())
            count += 1
        assert count < 2 * self._KEYS, "compaction has removed no record"
        assert not [key for key, value in enumerate(newest) if value != self._KEYS + key][:10]
