"""Log compaction: readers find the last record of each key, also while segments are replaced and after crashes."""

import itertools
import threading

import pytest
from confluent_kafka import TopicPartition

from harness.clients.rdkafka import consumer, create_topic, once_coordinated, producer, read, read_all, until_stable
from harness.nodes.compaction import (
    BUSY,
    COMPACTED,
    cleaned_to,
    compacted,
    last_per_key,
    produce,
    record,
    record_fields,
    start,
)
from harness.nodes.retention import configure
from harness.settings import PATIENCE
from harness.waiting import until

CODECS = ["none", "gzip", "snappy", "lz4", "zstd"]
DUMP_LOG = "org.apache.kafka.tools.DumpLogSegments"


def test_keeps_the_last_record_of_each_key(new_broker):
    broker = new_broker(BUSY).start()
    name = create_topic(broker.bootstrap, "compacted", 1, COMPACTED)
    sent = []
    for codec in CODECS:
        batch = [record(number) for number in range(len(sent), len(sent) + 400)]
        sent += produce(broker.bootstrap, name, batch, compression_type=codec)
    written = [record_fields(message) for message in sorted(sent, key=lambda message: message.offset())]
    found = compacted(broker, name)
    assert len(found) < len(written) / 2
    assert [record[0] for record in found] == sorted({record[0] for record in found})
    by_offset = {record[0]: record for record in written}
    headers = {record["value"]: record["headers"] for record in (record(n) for n in range(len(written)))}
    for offset, *rest in found:
        assert (offset, *rest[:3]) == by_offset[offset][:4]
        assert rest[3] == headers[rest[2]]
    assert {key: record[0] for key, record in last_per_key(found).items()} == {
        key: record[0] for key, record in last_per_key(written).items()
    }


def test_removes_tombstones_after_their_retention(new_broker):
    broker = new_broker(BUSY).start()
    name = create_topic(broker.bootstrap, "deleted", 1, COMPACTED | {"delete.retention.ms": "0"})
    produce(broker.bootstrap, name, [record(number) for number in range(100)])
    produce(broker.bootstrap, name, [{"key": "k3", "value": None}])

    def is_gone() -> bool:
        # Each cleaning needs new dirty records.
        # The first one sets the delete horizon, a later one removes the tombstone.
        produce(broker.bootstrap, name, [{"key": f"filler{number}", "value": b"x" * 200} for number in range(100)])
        return all(message.key() != b"k3" for message in read_all(broker.bootstrap, name))

    until("the tombstone to go", is_gone)
    kept = {message.key() for message in read_all(broker.bootstrap, name)}
    assert kept == {f"k{n}".encode() for n in range(40) if n != 3} | {f"filler{n}".encode() for n in range(100)}


def test_removes_records_without_keys(new_broker):
    broker = new_broker(BUSY).start()
    # Only a topic that is not compacted accepts such records.
    name = create_topic(broker.bootstrap, "keyless", 1, COMPACTED | {"cleanup.policy": "delete"})
    produce(broker.bootstrap, name, [{"key": key, "value": b"x"} for key in (None, "first", None)])
    produce(broker.bootstrap, name, [{"key": f"filler{number}", "value": b"x" * 200} for number in range(100)])
    configure(broker, name, cleanup_policy="compact")
    expected = [1, *range(3, 103)]
    until("the records to go", lambda: [message.offset() for message in read_all(broker.bootstrap, name)] == expected)


def test_aborted_records_replace_nothing(new_broker):
    broker = new_broker(BUSY).start()
    name = create_topic(broker.bootstrap, "transactional", 1, COMPACTED)
    client = producer(broker.bootstrap, transactional_id="t", batch_size=4000)
    client.init_transactions(PATIENCE)
    expected = {}
    for number in range(40):
        records = [record(number * 20 + at) for at in range(20)]
        client.begin_transaction()
        for each in records:
            client.produce(name, **each)
        if number % 2:
            client.flush(PATIENCE)
            client.abort_transaction(PATIENCE)
        else:
            client.commit_transaction(PATIENCE)
            expected |= {each["key"].encode(): each["value"] for each in records}
    # The last record is not a marker, so that readers know when they have all.
    until_stable(broker.bootstrap, name, 1)
    produce(broker.bootstrap, name, [{"key": "last", "value": b"x"}])
    compacted(broker, name)
    found = read_all(broker.bootstrap, name, isolation_level="read_committed")
    assert {message.key(): message.value() for message in found} == expected | {b"last": b"x"}


def test_consumer_offsets_shrink(new_broker):
    broker = new_broker(
        BUSY | {"offsets.topic.num.partitions": "1", "offsets.topic.segment.bytes": str(1 << 20)}
    ).start()
    name = create_topic(broker.bootstrap, "read", 10)

    def places(offset: int) -> list[TopicPartition]:
        return [TopicPartition(name, partition, offset, "m" * 4000) for partition in range(10)]

    client = consumer(broker.bootstrap, "group")
    for offset in range(80):
        once_coordinated(lambda: client.commit(offsets=places(offset), asynchronous=False))
    client.close()

    active = int(broker.segments("__consumer_offsets")[-1].stem)
    assert active > 0
    # The cleaner renames files until it is done.
    until("the cleaner", lambda: cleaned_to(broker, "__consumer_offsets") == active)
    assert sum(path.stat().st_size for path in broker.segments("__consumer_offsets")[:-1]) < 100_000
    broker.kill()
    broker.start()
    client = consumer(broker.bootstrap, "group")
    committed = once_coordinated(lambda: client.committed(places(0)))
    client.close()
    assert {place.offset for place in committed} == {79}


@pytest.mark.long
def test_readers_go_on_while_segments_are_compacted(new_broker):
    broker = new_broker(BUSY).start()
    name = create_topic(broker.bootstrap, "busy", 1, COMPACTED)
    produce(broker.bootstrap, name, [record(0)])
    total, done = 20_000, threading.Event()
    tail = consumer(broker.bootstrap)
    tail.assign([TopicPartition(name, 0, 1)])
    writer = threading.Thread(
        target=lambda: (produce(broker.bootstrap, name, map(record, range(1, total))), done.set())
    )
    writer.start()
    while not done.is_set():
        offsets = [message.offset() for message in read_all(broker.bootstrap, name)]
        assert offsets == sorted(set(offsets))
    writer.join()
    # Compaction may overtake this consumer, so it sees each key's last record but perhaps not every record.
    seen = read(tail, lambda last: last.get(0) == total - 1)
    tail.close()
    offsets = [message.offset() for message in seen]
    assert offsets == sorted(set(offsets))
    expected = {record(number)["key"].encode(): record(number)["value"] for number in range(total)}
    assert {message.key(): message.value() for message in seen} == expected
    assert {message[2]: message[3] for message in compacted(broker, name)} == expected


def test_kill_during_a_cleaning_keeps_the_last_records(new_broker):
    # The cleaner is so slow that each kill interrupts it.
    broker = new_broker(BUSY | {"log.cleaner.io.max.bytes.per.second": "300000"}).start()
    name = create_topic(broker.bootstrap, "killed", 1, COMPACTED)
    expected, directory = {}, broker.data / f"{name}-0"
    numbers = itertools.count()

    def write() -> None:
        records = [record(number, keys=70) for number in itertools.islice(numbers, 1000)]
        produce(broker.bootstrap, name, records)
        expected.update({record["key"].encode(): record["value"] for record in records})

    def is_cleaning() -> bool:
        # If this process was too slow to see the cleaning, the cleaner needs more work.
        if cleaned_to(broker, name) == int(broker.segments(name)[-1].stem):
            write()
        return any(directory.glob("*.cleaned"))

    for _ in range(6):
        write()
        until("a new segment", is_cleaning)
        broker.kill()
        start(broker, name)
        found = [record_fields(message) for message in read_all(broker.bootstrap, name)]
        assert {key: record[3] for key, record in last_per_key(found).items()} == expected
        assert [record[0] for record in found] == sorted({record[0] for record in found})


def test_corrupt_log_does_not_hold_up_others(new_broker):
    broker = new_broker(BUSY | {"log.cleaner.enable": "false"}).start()
    names = [create_topic(broker.bootstrap, name, 1, COMPACTED) for name in ("corrupt", "healthy")]
    for name in names:
        produce(broker.bootstrap, name, [record(number) for number in range(1000)])
    assert broker.terminate() in (0, 143)
    first = broker.segments("corrupt")[0]
    content = bytearray(first.read_bytes())
    # The length of the first record, after the batch header.
    content[61:66] = b"\xff" * 5
    first.write_bytes(content)
    broker.properties["log.cleaner.enable"] = "true"
    broker.write_config()
    compacted(start(broker, "healthy"), "healthy")
    until("a report", lambda: [line for line in broker.log.splitlines() if "corrupt-0" in line and "clean" in line])
    assert first.read_bytes() == content


def test_kafkas_tool_reads_compacted_segments(new_broker, tools):
    broker = new_broker(BUSY).start()
    name = create_topic(broker.bootstrap, "dumped", 1, COMPACTED)
    for codec in CODECS:
        produce(broker.bootstrap, name, [record(number) for number in range(400)], compression_type=codec)
    found = compacted(broker, name)
    assert broker.terminate() in (0, 143)
    files = ",".join(str(path) for path in broker.segments(name))
    out = tools.run(DUMP_LOG, "--files", files, "--deep-iteration", "--print-data-log").ok().out
    assert "isvalid: false" not in out
    offsets = [int(line.split()[2]) for line in out.splitlines() if line.startswith("| offset:")]
    assert offsets == [record[0] for record in found]
