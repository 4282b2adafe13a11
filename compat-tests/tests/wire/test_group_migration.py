"""Groups that change their type, and consumer groups with classic members."""

import pytest

from harness.waiting import until
from harness.wire import groups
from harness.wire.connection import Connection
from harness.wire.group_log import ONE_PARTITION
from harness.wire.groups import GROUP_ID_NOT_FOUND, INCONSISTENT_GROUP_PROTOCOL, REBALANCE_IN_PROGRESS, partitions
from harness.wire.members import Classic, Consumer, Streams, settle


def mixed(group, topic: str, **fields) -> tuple[Consumer, Classic]:
    """Returns the members of a stable consumer group. `fields` are for the member with the new protocol."""
    new, old = Consumer(group, "a", [topic], **fields).join(), Classic(group, topic).join()
    settle([new, old], partitions(topic))
    assert (len(new.owned), len(old.owned)) == (1, 1)
    return new, old


# ---- empty groups


def test_keeps_offsets_when_empty_group_changes_type(kind, group, source):
    old = Classic(group, source).join()
    assert old.commit((source, 0)) == 0
    old.leave()
    new = kind(group, "a", [source]).join()
    assert (group.type(), new.epoch, new.owned) == (kind.TYPE, 2, partitions(source))
    assert new.commit((source, 1)) == 0
    new.leave()
    assert Classic(group, source).join().owned == partitions(source)
    assert (group.type(), group.offsets()) == ("classic", {(source, 0): 7, (source, 1): 7})


def test_keeps_offsets_when_group_never_had_members(kind, group, source):
    assert group.commit((source, 0)) == 0
    assert kind(group, "a", [source]).join().owned == partitions(source)
    assert (group.type(), group.offsets()) == (kind.TYPE, {(source, 0): 7})


def test_refuses_streams_member_while_classic_is_live(group, source):
    old = Classic(group, source).join()
    assert Streams(group, "a", [source]).try_join()["ErrorCode"] == GROUP_ID_NOT_FOUND
    assert old.heartbeat() == 0


def test_refuses_classic_member_while_streams_is_live(group, source):
    Streams(group, "a", [source]).join()
    assert Classic(group, source).try_join() == INCONSISTENT_GROUP_PROTOCOL
    assert group.type() == "streams"


# ---- from classic to consumer


def test_hands_out_id_when_subscription_is_malformed(group, source):
    Consumer(group, "a", [source]).join()
    old = Classic(group, source, Protocols=[{"Name": "range", "Metadata": b""}])
    assert old.try_join() != 0
    assert old.name, "only the second JoinGroup is refused"


def test_omits_member_id_when_consumer_group_refuses(group, source):
    _, old = mixed(group, source)
    old.protocols = ("unknown",)
    assert (old.try_join(), old.joined["MemberId"]) == (INCONSISTENT_GROUP_PROTOCOL, "")


def test_upgrades_group_when_new_member_joins(group, source):
    old = Classic(group, source).join()
    new = Consumer(group, "~", [source]).join()
    assert (group.type(), new.owned) == ("consumer", set())
    found = [(one["MemberId"], one["MemberType"], one["MemberEpoch"]) for one in new.describe()["Members"]]
    assert found == [(old.name, 0, old.epoch), ("~", 1, old.epoch + 1)]
    assert old.heartbeat() == REBALANCE_IN_PROGRESS
    assert old.commit((source, 0)) == 0, "a member commits before it joins again"
    settle([old, new], partitions(source))
    assert (len(old.owned), old.epoch) == (1, new.epoch)
    old.leave()
    settle([new], partitions(source))


def test_answers_waiting_join_when_group_is_upgraded(broker, group, source):
    Classic(group, source).join()
    waiting = Classic(group, source, GroupInstanceId="waiting")
    with Connection(broker) as connection:
        connection.send(waiting.join_request())
        until("the rebalance", lambda: group.listed()[2] == "PreparingRebalance")
        Consumer(group, "a", [source]).join()
        assert connection.response()["ErrorCode"] == REBALANCE_IN_PROGRESS


def test_refuses_upgrade_when_group_is_not_of_consumers(group, source):
    assert Classic(group, source, ProtocolType="connect").try_join() == 0
    assert Consumer(group, "a", [source]).try_join()["ErrorCode"] == GROUP_ID_NOT_FOUND
    assert group.type() == "classic"


def test_refuses_upgrade_when_assignment_has_user_data(group, source):
    old = Classic(group, source)
    assert (old.try_join(), old.sync(user_data=b"custom")) == (0, 0)
    assert Consumer(group, "a", [source]).try_join()["ErrorCode"] == GROUP_ID_NOT_FOUND
    assert (group.type(), old.heartbeat()) == ("classic", 0)


def test_refuses_other_protocol_when_migration_is_off(strict_group, unique):
    topic = strict_group.client.create(unique("topic"))
    old, new = Classic(strict_group, topic).join(), Consumer(strict_group, "a", [topic])
    assert new.try_join()["ErrorCode"] == GROUP_ID_NOT_FOUND
    old.leave()
    assert new.join().owned == partitions(topic), "an empty group may always change"
    assert Classic(strict_group, topic).try_join() == INCONSISTENT_GROUP_PROTOCOL


def with_policy(new_broker, policy: str) -> tuple[groups.Group, str]:
    """Returns a group and a topic on a broker with this migration policy."""
    client = groups.Client(new_broker(ONE_PARTITION | {"group.consumer.migration.policy": policy}).start())
    return groups.Group(client, "group"), client.create("topic")


@pytest.mark.long
def test_never_downgrades_when_policy_is_upgrade(new_broker):
    group, topic = with_policy(new_broker, "upgrade")
    old, new = Classic(group, topic).join(), Consumer(group, "a", [topic]).join()
    settle([old, new], partitions(topic))
    new.leave()
    assert (group.type(), [one["MemberId"] for one in new.describe()["Members"]]) == ("consumer", [old.name])


@pytest.mark.long
@pytest.mark.only("ottla", reason="Kafka 4.4 computes no new assignment, so the partition stays without an owner")
def test_reassigns_when_only_classic_members_remain(new_broker):
    group, topic = with_policy(new_broker, "upgrade")
    new, old = mixed(group, topic)
    new.leave()
    settle([old], partitions(topic))
    assert group.type() == "consumer"


@pytest.mark.long
def test_never_upgrades_when_policy_is_downgrade(new_broker):
    group, topic = with_policy(new_broker, "downgrade")
    new, old = mixed(group, topic)
    new.leave()
    settle([old], partitions(topic))
    assert (group.type(), new.try_join()["ErrorCode"]) == ("classic", GROUP_ID_NOT_FOUND)


# ---- classic members of a consumer group


def test_names_no_leader_when_classic_member_joins(group, source):
    """krabka, autumn 2026: a classic member was named leader, and the Java client stopped."""
    new, old = mixed(group, source)
    assert (old.joined["Leader"], old.joined["Members"], old.joined["ProtocolName"]) == ("", [], "range")
    assert {one["MemberId"]: one["MemberEpoch"] for one in new.describe()["Members"]} == {"a": 3, old.name: 3}
    assert old.epoch == 3


def test_refuses_classic_member_when_generation_is_wrong(group, source):
    _, old = mixed(group, source)
    [place] = old.owned
    assert [old.commit(place, epoch) for epoch in (2, 3, 4)] == [22, 0, 22]
    old.epoch += 1
    assert old.heartbeat() == old.sync() == groups.ILLEGAL_GENERATION


def test_refuses_classic_member_when_protocols_differ(group, source):
    mixed(group, source)
    assert Classic(group, source, ("other",)).try_join() == INCONSISTENT_GROUP_PROTOCOL
    assert Classic(group, source, ProtocolType="connect").try_join() == INCONSISTENT_GROUP_PROTOCOL


def test_replaces_static_member_when_it_is_upgraded(group, source):
    old = Classic(group, source, GroupInstanceId="one").join()
    new = Consumer(group, "a", [source], InstanceId="one").join()
    assert new.owned == partitions(source)
    assert old.heartbeat() == groups.FENCED_INSTANCE_ID


# ---- from consumer to classic


def test_downgrades_group_when_last_new_member_leaves(group, source):
    new, old = mixed(group, source)
    new.leave()
    found = group.describe_classic()
    assert (found["GroupState"], [one["MemberId"] for one in found["Members"]]) == ("PreparingRebalance", [old.name])
    settle([old], partitions(source))
    assert (group.type(), old.epoch, old.joined["Leader"]) == ("classic", 4, old.name)


@pytest.mark.parametrize("is_stale", [False, True], ids=["current", "stale"])
def test_rebalances_after_downgrade_if_target_is_stale(group, source, is_stale):
    """KAFKA-20273: a group went back to classic while its target assignment was out of date."""
    new, old = mixed(group, source, InstanceId="one")
    if is_stale:
        group.configure({"consumer.assignment.interval.ms": "15000"})
        group.client.grow(source, 4)
        new.beat()
    new.leave(-2)
    successor = Classic(group, source, GroupInstanceId="one")
    assert (successor.try_join(), group.type()) == (0, "classic")
    assert group.listed()[2] == ("PreparingRebalance" if is_stale else "Stable")
    if is_stale:
        assert old.heartbeat() == groups.ILLEGAL_GENERATION, "the generation is the group epoch"
    else:
        assert (old.heartbeat(), successor.sync(), successor.owned) == (0, 0, new.owned)


@pytest.mark.only("ottla", reason="Kafka 4.4.0 has this bug")
def test_lets_member_rejoin_when_sync_follows_downgrade(group, source):
    """KAFKA-21858: the SyncGroup named the protocol of its JoinGroup response, and got a fatal error."""
    new = Consumer(group, "a", [source]).join()
    Classic(group, source, ("sticky",)).join()
    late = Classic(group, source, ("range", "sticky"))
    assert (late.try_join(), late.joined["ProtocolName"]) == (0, "range")
    new.leave()
    assert (group.type(), late.sync()) == ("classic", REBALANCE_IN_PROGRESS)
