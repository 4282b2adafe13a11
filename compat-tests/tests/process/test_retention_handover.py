"""Log directories with deleted records move between Kafka and Ottla, and both report the same log start offsets."""

import pytest
from confluent_kafka import TopicPartition

from harness.clients.rdkafka import admin, create_topic, read_all, with_leaders
from harness.nodes.retention import BUSY, SMALL, append, configure, range_of, start
from harness.waiting import until

pytestmark = [
    pytest.mark.long,
    pytest.mark.heavy,
    pytest.mark.timeout(400),
    pytest.mark.only("ottla", reason="it runs both brokers"),
]


@pytest.mark.parametrize("first, second", [("ottla", "kafka"), ("kafka", "ottla")])
def test_other_broker_knows_log_starts(new_broker, first, second):
    before = new_broker(BUSY, target=first).start()
    # The log start is at a segment, within a segment, and at the end of an empty log.
    aged, cut, emptied = (create_topic(before.bootstrap, name, 1, SMALL) for name in ("aged", "cut", "emptied"))
    for name in (aged, cut, emptied):
        append(before, name, 6)
    configure(before, cut, internal_segment_bytes="100000")
    append(before, cut, 6)
    configure(before, aged, retention_bytes="500")
    configure(before, emptied, retention_ms="1")
    client, place = with_leaders(admin(before.bootstrap)), TopicPartition(cut, 0, 9)
    client.delete_records([place])[place].result(60)
    expected = {aged: (3, 6), cut: (9, 12), emptied: (6, 6)}
    until("retention", lambda: {name: range_of(before, name) for name in expected} == expected)
    assert before.terminate() in (0, 143)

    after = new_broker(BUSY, target=second)
    after.cluster_id, after.data = before.cluster_id, before.data
    after.properties["log.dirs"] = str(before.data)
    after.write_config()
    start(after, *expected)
    assert {name: range_of(after, name) for name in expected} == expected
    append(after, emptied, 1)
    assert [message.offset() for message in read_all(after.bootstrap, cut)] == [9, 10, 11]
