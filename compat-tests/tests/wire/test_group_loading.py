"""Coordinators that load consumer groups and Streams groups, also from logs with gaps or corruption.
Tests copy the records of a real group to another id, in the order that a compaction could leave."""

import struct

import pytest

from harness.nodes.broker import Broker
from harness.waiting import until
from harness.wire import group_log, groups
from harness.wire.group_log import CLASSIC, CURRENT, OFFSET, PROFILE, SHARE, Record, compacted, live_types
from harness.wire.groups import Client, Group, partitions
from harness.wire.members import Classic, Consumer, pair, settle

# One process starts the broker.
pytestmark = pytest.mark.xdist_group("group-loading")


@pytest.fixture(scope="module")
def broker(tmp_path_factory):
    """A broker that tests may restart. It checks for expired groups every 100 ms."""
    overrides = group_log.ONE_PARTITION | {"offsets.retention.check.interval.ms": "100"}
    made = Broker(tmp_path_factory.mktemp("group-loading"), overrides).start()
    yield made
    made.kill()
    assert "panicked at" not in made.log, made.complaints()


def restart(broker: Broker, client: Client) -> None:
    assert broker.terminate() in (0, 143)
    client.connect(broker.start())


def copy(broker: Broker, group: Group, records: list[Record]) -> Group:
    """Writes records under a new id, and lets the broker load them."""
    made = Group(group.client, f"{group.name}-copy")
    group_log.write(broker, made.name, records)
    restart(broker, group.client)
    made.wait_loaded()
    return made


def adopt(group: Group, members: list) -> None:
    """Moves members to the copy of their group. They must keep their epochs and assignments."""
    for member in members:
        member.group, epoch = group, member.epoch
        assert (member.assigned(member.beat()), member.epoch) == (None, epoch)


def classic_record(broker: Broker, group: Group, topic: str) -> Record:
    """Returns the record of an empty classic group."""
    other = Group(group.client, f"{group.name}-classic", {})
    Classic(other, topic).join().leave()
    is_value = lambda record: record.type == CLASSIC and record.value
    return until("the record", lambda: list(filter(is_value, group_log.read(broker, other.name))))[-1]


def test_continues_rebalance_when_broker_restarts(kind, broker, group, source):
    """KAFKA-21699: an assignment must follow from the log alone.
    librdkafka #5541: a coordinator that is loading must not answer GROUP_ID_NOT_FOUND."""
    first, second, third = (kind(group, name, [source]).join() for name in "abc")
    first.beat()
    restart(broker, group.client)
    third.leave()
    second.beat()
    assert second.owned == set(), "the first member has not confirmed its revocation"
    settle([first, second], partitions(source))
    assert (first.epoch, second.epoch, len(second.owned)) == (5, 5, 1)


def test_loads_group_when_offsets_come_first(kind, broker, group, source):
    """KAFKA-19862, KAFKA-20254: the loader made a classic group from the offsets, and failed on the real type."""
    member = kind(group, "a", [source]).join()
    assert member.commit((source, 0)) == 0
    records = sorted(compacted(group_log.read(broker, group.name)), key=lambda record: record.type != OFFSET)
    loaded = copy(broker, group, records)
    assert (loaded.type(), loaded.offsets()) == (kind.TYPE, {(source, 0): 7})
    adopt(loaded, [member])


def test_loads_group_when_a_revocation_was_compacted(kind, broker, group, source):
    """Kafka PR 20907: the record in which a member revoked a partition was gone, and the loader saw two owners."""
    first, second = pair(kind, group, source)
    records = group_log.read(broker, group.name)
    own = [record for record in records if record[:2] == (CURRENT[kind.TYPE], b"\0\x01a")]
    loaded = copy(broker, group, [record for record in records if record not in own[1:]] + own[-1:])
    adopt(loaded, [first, second])
    first.beat(RackId="changed")
    group.client.grow(source, 4)
    settle([first, second], partitions(source, 4))


def test_refuses_members_when_id_is_of_a_share_group(broker, group, source):
    """The record has version 0, the epoch, the hash of the topics, and no tags."""
    loaded = copy(broker, group, [Record(SHARE, b"", struct.pack(">hiqb", 0, 1, 0, 0))])
    assert loaded.listed() == ("share", "share", "Empty")
    assert Classic(loaded, source).try_join() == groups.INCONSISTENT_GROUP_PROTOCOL
    assert Consumer(loaded, "a", [source]).try_join()["ErrorCode"] == groups.GROUP_ID_NOT_FOUND
    assert loaded.commit((source, 0)) == groups.GROUP_ID_NOT_FOUND


def test_removes_every_key_when_empty_group_expires(kind, broker, group, source):
    for member in pair(kind, group, source):
        member.leave()
    until("the group to expire", lambda: group.listed() is None)
    until("a tombstone for every key", lambda: not live_types(broker, group.name))


def test_removes_every_old_key_when_type_changes(kind, broker, group, source):
    member = kind(group, "a", [source]).join()
    assert member.commit((source, 0)) == 0
    member.leave()
    old = Classic(group, source).join()
    assert live_types(broker, group.name) == {OFFSET, CLASSIC}
    old.leave()
    member.join()
    assert CLASSIC not in live_types(broker, group.name)


@pytest.mark.only("ottla", reason="Kafka 4.4.0 fails to load the partition")
def test_loads_group_when_tombstones_were_compacted(kind, broker, group, source):
    """KAFKA-21117: a compaction during the load removed the tombstones of a change of type."""
    members, classic = pair(kind, group, source), classic_record(broker, group, source)
    loaded = copy(broker, group, [classic, *group_log.read(broker, group.name), classic._replace(value=None)])
    assert loaded.type() == kind.TYPE
    adopt(loaded, members)


@pytest.mark.only("ottla", reason="Kafka writes no missing tombstones")
def test_repairs_log_when_classic_group_hides_old_keys(kind, broker, group, source):
    """Ottla 0.1 wrote classic groups over the records of other types, without tombstones."""
    first, _ = pair(kind, group, source)
    assert first.commit((source, 0)) == 0
    loaded = copy(broker, group, [*group_log.read(broker, group.name), classic_record(broker, group, source)])
    assert (loaded.listed(), loaded.offsets()) == (("classic", "consumer", "Empty"), {(source, 0): 7})
    until("the missing tombstones", lambda: live_types(broker, loaded.name) == {OFFSET, CLASSIC})


@pytest.mark.only("ottla", reason="Kafka 4.4.0 fails to load the partition")
def test_loads_other_groups_when_a_record_is_malformed(kind, broker, group, source):
    members = pair(kind, group, source)
    records = group_log.read(broker, group.name)
    assert PROFILE[kind.TYPE] in {record.type for record in records}
    short_values = [record._replace(value=record.value[:3]) for record in records if record.value]
    short_keys = [record._replace(rest=record.rest[:1]) for record in records if record.rest]
    group_log.write(broker, f"{group.name}-corrupt", short_values + short_keys)
    later = copy(broker, group, records)
    adopt(group, members)
    adopt(later, members)
