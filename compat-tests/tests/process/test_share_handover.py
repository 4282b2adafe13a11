"""A data directory with share groups moves between Kafka and Ottla, and back."""

import pytest

from harness.waiting import until
from harness.wire import dead_letters
from harness.wire.group_log import ONE_PARTITION
from harness.wire.groups import Client, hand_over, partitions
from harness.wire.share import ACCEPT, REJECT, RELEASE, ShareGroup, ack, delivered

pytestmark = [
    pytest.mark.long,
    pytest.mark.heavy,
    pytest.mark.timeout(600),
    pytest.mark.only("ottla", reason="it runs both brokers"),
]

#: Members remain in the group during a restart, and the state log has snapshots and updates.
PROPERTIES = ONE_PARTITION | {
    "group.share.session.timeout.ms": "600000",
    "group.share.max.session.timeout.ms": "600000",
    "share.coordinator.snapshot.update.records.per.snapshot": "2",
}
OWN_KEYS = {
    "share.release.backoff.mode": "exponential",
    "share.release.backoff.ms": "60000",
    "share.release.backoff.max.ms": "60000",
    "ottla.share.key.order.enable": "true",
    "ottla.share.count.open.records.enable": "true",
    "ottla.share.record.lock.max.ms": "600000",
}


def observed(member, topic: str) -> tuple:
    """Sends a heartbeat. Returns the member's view, the group's description, and the progress of both partitions."""
    member.beat()
    found = member.describe()
    for one in found["Members"]:
        one["Assignment"]["TopicPartitions"][0]["Partitions"].sort()
    return member.epoch, member.owned, found, [member.group.progress(topic, index) for index in (0, 1)]


@pytest.mark.parametrize("first, second", [("ottla", "kafka"), ("kafka", "ottla")])
def test_keeps_records_and_members_when_handed_over(new_broker, first, second):
    broker = new_broker(PROPERTIES, target=first).start()
    client = Client(broker)
    topic, group, deleted = client.create("jobs"), ShareGroup(client, "group"), ShareGroup(client, "deleted")
    deleted.prepare(topic)
    assert (deleted.alter_offsets(topic, {0: 0}), deleted.delete()) == (0, 0)
    member = group.join(topic)
    for target in (second, first):
        base = group.write(topic, 8)
        with group.session(topic) as session:
            assert session.take(8) == delivered(base, base + 7)
            for offset, kind in ((0, ACCEPT), (2, RELEASE), (3, REJECT), (4, ACCEPT), (5, RELEASE), (7, ACCEPT)):
                assert session.acknowledge(ack(base + offset, base + offset, kind)) == 0
            assert session.take(2) == {base + 2: 2, base + 5: 2}
            assert session.acknowledge(ack(base + 5, base + 5, RELEASE)) == 0
            before = observed(member, topic)
            # A clean shutdown would close the session first, and might store a release of the acquired records.
            broker.kill()
        hand_over(broker, client, target)
        assert observed(member, topic) == before
        assert (deleted.type(), deleted.state(topic).summary()["StartOffset"]) == (None, -1)
        with group.session(topic) as session:
            assert session.take(4) == {base + 1: 1, base + 2: 2, base + 5: 3, base + 6: 1}
            assert session.acknowledge(ack(base + 1, base + 2), ack(base + 5, base + 6)) == 0
        assert group.progress(topic)[1] == 0
        # This broker writes the records of members, too.
        member.leave()
        member = group.join(topic, f"new on {target}")
        assert member.owned == partitions(topic)


def test_serves_group_on_kafka_when_it_has_own_keys(new_broker):
    """Kafka ignores Ottla's group configs, so the released record is redelivered at once.
    It also writes the missing dead letter."""
    broker = new_broker(PROPERTIES, target="ottla").start()
    client = Client(broker)
    topic, group = client.create("jobs", 1), ShareGroup(client, "group", OWN_KEYS | {dead_letters.TOPIC: "dlq.jobs"})
    for key in b"aab":
        group.write(topic, key=bytes([key]))
    with group.consumer(topic) as session:
        assert session.take(2) == {0: 1, 2: 1}
        assert session.acknowledge(ack(0, 0, RELEASE), ack(2, 2, REJECT)) == 0

    hand_over(broker, client, "kafka")
    dead_letters.create(group, "dlq.jobs")
    with group.consumer(topic, "b") as session:
        assert session.take(2) == {0: 2, 1: 1}
        assert session.acknowledge(ack(0, 1)) == 0
    assert len(dead_letters.letters(broker, "dlq.jobs", 1)) == 1
    until("no lag", lambda: group.progress(topic)[1] == 0)

    hand_over(broker, client, "ottla")
    group.write(topic, 2, key=b"a")
    with group.session(topic) as session:
        assert (session.take(), session.poll()) == ({3: 1}, {}), "the keys are in force again"
