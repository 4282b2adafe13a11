"""Compacted logs move between Kafka and Ottla. Each continues and completes the compaction that the other began."""

import shutil

import pytest

from harness.clients.rdkafka import create_topic, producer, read_all, until_stable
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
from harness.settings import PATIENCE
from harness.waiting import until

pytestmark = [
    pytest.mark.long,
    pytest.mark.heavy,
    pytest.mark.timeout(400),
    pytest.mark.only("ottla", reason="it runs both brokers"),
]


def successor(new_broker, before, target: str, cleans: bool = True):
    """Returns a broker of the other kind with the same directory."""
    after = new_broker(BUSY | {"log.cleaner.enable": str(cleans).lower()}, target=target)
    after.cluster_id, after.data = before.cluster_id, before.data
    after.properties["log.dirs"] = str(before.data)
    after.write_config()
    return after


@pytest.mark.parametrize("first, second", [("ottla", "kafka"), ("kafka", "ottla")])
def test_other_broker_continues_to_clean(new_broker, first, second):
    before = new_broker(BUSY, target=first).start()
    name = create_topic(before.bootstrap, "shared", 1, COMPACTED)
    produce(before.bootstrap, name, [record(number) for number in range(1500)], compression_type="zstd")
    cleaned = compacted(before, name)
    until("a checkpoint", lambda: cleaned_to(before, name))
    assert before.terminate() in (0, 143)
    offset = cleaned_to(before, name)
    assert offset > 0
    after = start(successor(new_broker, before, second), name)
    assert [record_fields(message) for message in read_all(after.bootstrap, name)] == cleaned
    produce(after.bootstrap, name, [record(number) for number in range(1500, 3000)])
    found = compacted(after, name)
    assert {key: record[3] for key, record in last_per_key(found).items()} == {
        record["key"].encode(): record["value"] for record in (record(number) for number in range(3000))
    }
    assert until("the next checkpoint", lambda: cleaned_to(after, name) > offset)
    assert after.terminate() in (0, 143)
    start(before, name)
    assert last_per_key([record_fields(message) for message in read_all(before.bootstrap, name)]) == last_per_key(found)


@pytest.mark.parametrize("first, second", [("ottla", "kafka"), ("kafka", "ottla")])
def test_other_broker_completes_a_replacement(new_broker, first, second):
    """The first broker died after it had renamed the new segment to .swap, with all old segments in place."""
    before = new_broker(BUSY | {"log.cleaner.enable": "false"}, target=first).start()
    name = create_topic(before.bootstrap, "shared", 1, COMPACTED)
    produce(before.bootstrap, name, [record(number) for number in range(1500)])
    assert before.terminate() in (0, 143)
    directory = before.data / f"{name}-0"
    old = before.directory / "old"
    shutil.copytree(directory, old)
    before.properties["log.cleaner.enable"] = "true"
    before.write_config()
    start(before, name)
    expected = compacted(before, name)
    before.kill()
    new = before.segments(name)[0]
    for path in directory.glob(f"{new.stem}.*"):
        if path.suffix in (".log", ".index", ".timeindex", ".txnindex"):
            path.rename(old / f"{path.name}.swap")
    shutil.rmtree(directory)
    old.rename(directory)
    after = start(successor(new_broker, before, second, cleans=False), name)
    found = [record_fields(message) for message in read_all(after.bootstrap, name)]
    assert last_per_key(found) == last_per_key(expected)
    assert len(found) < 1500, "the old segments must be gone"
    assert not list(directory.glob("*.swap"))


def test_ottla_cleans_transactions_of_kafka(new_broker):
    settings = {"log.cleaner.enable": "false", "transaction.state.log.num.partitions": "1"}
    kafka = new_broker(BUSY | settings, target="kafka").start()
    name = create_topic(kafka.bootstrap, "transactions", 1, COMPACTED | {"delete.retention.ms": "0"})
    client = producer(kafka.bootstrap, transactional_id="t", batch_size=4000)
    client.init_transactions(PATIENCE)

    def transaction(value: str, keys: range, commit: bool) -> None:
        client.begin_transaction()
        for key in keys:
            client.produce(name, key=f"k{key}", value=value * 50)
        client.flush(PATIENCE)
        client.commit_transaction(PATIENCE) if commit else client.abort_transaction(PATIENCE)

    for turn in range(20):
        transaction(f"committed{turn}", range(10), True)
        # Some keys exist only in aborted transactions.
        transaction(f"aborted{turn}", range(5, 15), False)
    # The client would report lost connections.
    client = None
    # The last record is not a marker, so that readers know when they have all.
    until_stable(kafka.bootstrap, name, 1)
    filler = [{"key": f"filler{number}", "value": b"x" * 200} for number in range(100)]
    produce(kafka.bootstrap, name, filler)
    expected = {f"k{key}".encode(): b"committed19" * 50 for key in range(10)}
    expected |= {record["key"].encode(): record["value"] for record in filler}
    assert kafka.terminate() in (0, 143)

    ottla = start(successor(new_broker, kafka, "ottla"), name)

    def values(broker, isolation: str) -> dict[bytes, bytes]:
        return {
            message.key(): message.value() for message in read_all(broker.bootstrap, name, isolation_level=isolation)
        }

    assert values(ottla, "read_committed") == expected
    until("the aborted records to go", lambda: values(ottla, "read_uncommitted") == expected)
    # More cleanings remove the markers, too.
    for _ in range(5):
        produce(ottla.bootstrap, name, filler)
        compacted(ottla, name)
        assert values(ottla, "read_committed") == expected
    assert ottla.terminate() in (0, 143)
    start(kafka, name)
    assert values(kafka, "read_committed") == values(kafka, "read_uncommitted") == expected
