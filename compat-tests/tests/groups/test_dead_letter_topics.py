"""Dead letter topics (KIP-1191): their size limit, and settings that make them reject a dead letter."""

import pytest

from harness.checks.queue import DEAD_LETTER_TOPIC, dead_letters_to
from harness.clients.rdkafka import produce, read_all
from harness.nodes import view
from harness.waiting import until
from harness.wire.groups import Client
from harness.wire.share import REJECT, ShareGroup, ack

TOPIC_CONFIGS = 2


def reject(broker, name: str, letters: str, records: list[dict]) -> ShareGroup:
    """Lets a new group reject these records. The group and their topic have this name."""
    group = ShareGroup(Client(broker), name, dead_letters_to(letters))
    produce(broker.bootstrap, group.client.create(name, 1), records)
    with group.consumer(name) as session:
        session.take(len(records))
        assert session.acknowledge(ack(0, len(records) - 1, REJECT)) == 0
    return group


@pytest.mark.only("ottla", reason="Kafka loses a dead letter that is too large")
def test_omits_parts_when_letter_exceeds_the_topic(broker, topic, unique):
    letters = topic(config=DEAD_LETTER_TOPIC | {"max.message.bytes": "1000"}, name=unique("dlq.small"))
    large, trace = b"x" * 2000, {"trace": b"t"}
    parts = [(b"a", b"small"), (b"b", large), (large, b"small"), (b"d", b"small")]
    records = [{"key": key, "value": value, "headers": trace} for key, value in parts]
    group = reject(broker, unique("large"), letters, records)
    until("the finished records", lambda: group.progress(group.name) == (4, 0))
    assert [(one.key(), one.value(), dict(one.headers()[:-6])) for one in read_all(broker.bootstrap, letters)] == [
        (b"a", b"small", trace),
        (b"b", None, trace | {"__dlq.ottla.omitted": b"value"}),
        (None, None, {"__dlq.ottla.omitted": b"record"}),
        (b"d", b"small", trace),
    ]


@pytest.mark.only("ottla", reason="Kafka archives a record even if its dead letter is rejected")
@pytest.mark.parametrize(
    ("key", "wrong", "right"),
    [("cleanup.policy", "compact", "delete"), ("errors.deadletterqueue.group.enable", "false", "true")],
)
def test_names_remedy_when_topic_refuses_letters(new_broker, key, wrong, right):
    broker = new_broker({"offsets.topic.num.partitions": "1"}).start()
    letters = Client(broker).create("dlq.jobs", 1)
    view.configure(broker, TOPIC_CONFIGS, letters, DEAD_LETTER_TOPIC | {key: wrong})
    group = reject(broker, "jobs", letters, [{"value": b"bad"}])
    until("the remedy in the log", lambda: f"Set {key}={right} on the topic" in broker.log)
    assert group.progress("jobs") == (0, 1)
    view.configure(broker, TOPIC_CONFIGS, letters, {key: right})
    until("the finished record", lambda: group.progress("jobs") == (1, 0))
    assert [letter.value() for letter in read_all(broker.bootstrap, letters)] == [b"bad"]
