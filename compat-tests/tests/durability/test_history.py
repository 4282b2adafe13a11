"""Memory use and disk writes do not grow as aborted transactions accumulate, and readers still learn of each one that
they need."""

import functools
import random
import re
import struct
from collections import Counter
from collections.abc import Iterator
from pathlib import Path

import pytest

from harness.disks.client import error_in
from harness.disks.logs import CONTROL, TRANSACTIONAL
from harness.nodes import log_dirs, retention, view
from harness.nodes.broker import Broker
from harness.waiting import until
from harness.wire import markers, requests
from harness.wire.connection import Connection
from harness.wire.offsets import EARLIEST, LATEST, offset
from harness.wire.raw import batches, build_batch

pytestmark = pytest.mark.only("ottla", reason="the tests are about Ottla's RocksDB store")

TOPIC, MB = "history", 1_000_000
RECORD, ABORT, COMMIT = "record", "abort", "commit"
SETTINGS = retention.BUSY | markers.UNVERIFIED | {"ottla.acks.all.fsync": "never"}


@functools.cache
def _batch(producer: int, kind: str, key: bytes | None) -> bytes:
    """Returns a batch without its base offset. Recovery does not check sequences."""
    if kind == RECORD:
        return build_batch([b"v"], producer_id=producer, epoch=0, sequence=0, attributes=TRANSACTIONAL, key=key)[8:]
    key = struct.pack(">hh", 0, kind == COMMIT)
    return build_batch([bytes(6)], producer_id=producer, epoch=0, attributes=TRANSACTIONAL | CONTROL, key=key)[8:]


class History:
    """A topic with random transactions that overlap, and the test's own record of them. Each batch has one offset."""

    def __init__(self, broker: Broker):
        self.broker, self.dice, self.start, self.end = broker, random.Random(27), 0, 0
        #: The offset of each abort marker, by the producer and the first offset of its transaction.
        self.aborted: dict[tuple[int, int], int] = {}
        self.committed: set[int] = set()
        self._next_producer = 1 << 40
        with Connection(broker) as connection:
            assert error_in(connection.ask(*requests.create_topic(4, TOPIC, [[1]]))) == 0
        self._until_served()

    def _events(self, aborts: int) -> Iterator[tuple[int, str, bytes | None]]:
        """Returns the producer, kind and key of new batches. One producer is slow: thousands of other transactions end
        during each of its own. Each committed record has its own key, so compaction keeps it."""
        slow, *quick = producers = range(self._next_producer, self._next_producer + 6)
        self._next_producer, wanted = producers.stop, len(self.aborted) + aborts
        begun: dict[int, tuple[int, str]] = {}
        while (more := len(self.aborted) < wanted) or begun:
            is_slow = slow not in begun or self.dice.random() < 1 / 3000
            producer = next(iter(begun)) if not more else slow if is_slow else self.dice.choice(quick)
            if producer in begun and (not more or self.dice.random() < (0.5 if is_slow else 0.9)):
                first, ending = begun.pop(producer)
                if ending == ABORT:
                    self.aborted[producer, first] = self.end
                yield producer, ending, None
            else:
                _, ending = begun.setdefault(producer, (self.end, COMMIT if self.dice.random() < 0.1 else ABORT))
                if ending == COMMIT:
                    self.committed.add(self.end)
                yield producer, RECORD, b"%d" % self.end if ending == COMMIT else b"aborted"
            self.end += 1

    def write_files(self, aborts: int, batches_per_segment: int) -> None:
        """Writes the first transactions as segments while the broker is stopped, which is much faster."""
        assert self.broker.terminate() == 0
        written = [struct.pack(">q", self.end) + _batch(*event) for event in self._events(aborts)]
        for base in range(0, self.end, batches_per_segment):
            segment = self.broker.data / f"{TOPIC}-0" / f"{base:020}.log"
            segment.write_bytes(b"".join(written[base : base + batches_per_segment]))
        self.broker.start()
        self._until_served()

    def send(self, aborts: int) -> None:
        """Sends more transactions to the broker."""
        sequences, wanted = Counter(), []
        for producer, kind, key in self._events(aborts):
            if kind == RECORD:
                wanted.append(markers.record(TOPIC, producer, sequences[producer], key))
                sequences[producer] += 1
            else:
                wanted.append(markers.marker(TOPIC, producer, kind == COMMIT))
        with Connection(self.broker) as connection:
            for at in range(0, len(wanted), 100):
                connection.send(*wanted[at : at + 100])
                assert not any(error_in(connection.response()) for _ in wanted[at : at + 100])

    def restart(self, stop) -> None:
        stop()
        self.broker.start()
        self._until_served()

    def _until_served(self) -> None:
        with Connection(self.broker) as connection:
            until("the leader", lambda: error_in(connection.ask(*requests.list_offsets(5, TOPIC, LATEST))) == 0)
            until("the high watermark", lambda: offset(connection, TOPIC, LATEST) == self.end)

    def check_fetch(self, connection: Connection, at: int, limit: int) -> tuple[int, int]:
        """Checks one Fetch with `read_committed`. Returns the next offset, and the number of skipped records."""
        answer = connection.ask(*requests.fetch(11, TOPIC, at, limit=limit, IsolationLevel=1))
        answer = requests.only_partition(answer, TOPIC)
        assert (answer["ErrorCode"], answer["LastStableOffset"]) == (0, self.end)
        listed = [(one["ProducerId"], one["FirstOffset"]) for one in answer["AbortedTransactions"]]
        assert len(set(listed)) == len(listed), f"the list at offset {at} repeats transactions"
        for producer, first in listed:
            # A broker that has read the log again cannot know the deleted records of a transaction.
            if (producer, first) in self.aborted or not self.start:
                assert self.aborted.get((producer, first), -1) >= at, f"the list at offset {at} has {producer, first}"
        # These are the steps of a consumer.
        waiting, skipping, skipped = sorted(listed, key=lambda one: -one[1]), set(), 0
        fetched = batches(answer["Records"])
        delivered, end = [], fetched[-1].base_offset + 1
        for batch in fetched:
            while waiting and waiting[-1][1] <= batch.base_offset:
                skipping.add(waiting.pop()[0])
            if batch.attributes & CONTROL:
                if batch.count and batch.data[66:70] == bytes(4):
                    skipping.discard(batch.producer_id)
            elif batch.producer_id in skipping:
                skipped += batch.count
            elif batch.count:
                delivered.append(batch.base_offset)
        assert delivered == [one for one in range(at, end) if one in self.committed], f"Fetch at offset {at}"
        return end, skipped

    def check(self, *ranges: range) -> int:
        """Reads these offsets or all, and a few batches from random places. Returns the number of skipped records."""
        total = 0
        with Connection(self.broker) as connection:
            assert offset(connection, TOPIC, EARLIEST) == self.start
            for wanted in ranges or [range(self.start, self.end)]:
                at = wanted.start
                while at < wanted.stop:
                    at, skipped = self.check_fetch(connection, at, 100_000)
                    total += skipped
            for _ in range(50):
                self.check_fetch(connection, self.dice.randrange(self.start, self.end), self.dice.choice([1, 2000]))
        return total


def test_lists_aborted_transactions_when_log_changes(new_broker):
    """Only about the newest thousand transactions are in the broker's memory."""
    broker = new_broker(SETTINGS)
    broker.properties["log.dirs"] = f"{broker.data},{log_dirs.second_dir(broker)}"
    broker.write_config()
    history = History(broker.start())
    log_dirs.move(broker, TOPIC, [0], broker.data)
    view.configure(broker, view.TOPIC_CONFIGS, TOPIC, {"internal.segment.bytes": "200000"})
    history.write_files(7000, 4000)
    assert history.check() >= 7000
    history.send(1500)
    history.check()
    for stop in (broker.kill, broker.terminate):
        history.restart(stop)
        history.check()

    # The new log start is inside a segment, and inside a transaction that ends much later.
    (_, first), _ = max(history.aborted.items(), key=lambda one: (one[0][1] < 8000) * (one[1] - one[0][1]))
    history.start = first + 1000
    wanted = {"Name": TOPIC, "Partitions": [{"PartitionIndex": 0, "Offset": history.start}]}
    with Connection(broker) as connection:
        assert error_in(connection.ask("DeleteRecords", 1, {"Topics": [wanted], "TimeoutMs": 30_000})) == 0
    history.check()
    log_dirs.move(broker, TOPIC, [0], log_dirs.second_dir(broker))
    history.check()
    history.restart(broker.kill)
    history.check()

    # The first cleaning removes the aborted records, and later ones their markers. Readers check each state.
    compacted = {"cleanup.policy": "compact", "min.cleanable.dirty.ratio": "0", "delete.retention.ms": "0"}
    view.configure(broker, view.TOPIC_CONFIGS, TOPIC, compacted)
    for _ in range(2):
        history.send(1500)
        until("compaction to remove aborted records", lambda: history.check() < 1500)
    history.restart(broker.kill)
    history.check()


def _written(broker: Broker) -> int:
    return int(re.search(r"wchar: (\d+)", Path(f"/proc/{broker.pid}/io").read_text())[1])


def costs(broker: Broker, aborts: int) -> tuple[dict[str, int], int]:
    """Returns the broker's memory at each step, and the bytes that it writes for 640 MB of another topic."""
    history, memory = History(broker.start()), {}

    def measure(step: str) -> None:
        width = min(20_000, history.end // 2)
        history.check(*(range(at, at + width) for at in (0, history.end // 2, history.end - width)))
        memory[step] = broker.resident

    history.write_files(aborts, 1_000_000)
    measure("recovery")
    history.restart(broker.terminate)
    measure("restart")
    with Connection(broker) as connection:
        assert error_in(connection.ask(*requests.create_topic(4, "other", [[1]]))) == 0
        view.configure(broker, view.TOPIC_CONFIGS, "other", {"retention.bytes": "1", "segment.bytes": str(50 * MB)})
        large, before = requests.produce(8, "other", build_batch([bytes(MB)])), _written(broker)
        for number in range(640):
            assert error_in(connection.ask(*large)) == 0
            if number % 16 == 0:
                history.send(1)
    written = _written(broker) - before
    measure("load")
    history.restart(broker.kill)
    measure("kill")
    broker.kill()
    return memory, written


@pytest.mark.explore
@pytest.mark.timeout(1800)
def test_costs_little_when_a_million_were_aborted(new_broker):
    base_memory, base_written = costs(new_broker(SETTINGS), 10)
    memory, written = costs(new_broker(SETTINGS), 1_000_000)
    extra = {step: round((memory[step] - base_memory[step]) / MB, 1) for step in memory}
    print(f"More memory in MB: {extra}. Written: {written / MB:.1f} MB instead of {base_written / MB:.1f} MB.")
    assert base_written > 640 * MB, "the counter must see the writes of segments"
    assert max(extra.values()) < 40, extra
    assert written < 1.05 * base_written
