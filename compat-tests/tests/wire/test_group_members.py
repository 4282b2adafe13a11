"""Rules that consumer groups and Streams groups share: epochs, revocation, static members, timeouts and configs."""

import pytest

from harness.nodes import acls
from harness.waiting import until
from harness.wire import groups
from harness.wire.group_log import ONE_PARTITION
from harness.wire.groups import Group, partitions
from harness.wire.members import KINDS, Classic, pair, settle


def revoking(kind, group: Group, topic: str) -> tuple:
    """Returns two members. The first one has been told to revoke one of two partitions, and has not confirmed it."""
    first, second = (kind(group, name, [topic]).join() for name in "ab")
    first.beat()
    assert (first.epoch, len(first.owned), second.epoch, second.owned) == (2, 1, 3, set())
    return first, second


# ---- epochs


def test_assigns_everything_when_first_member_joins(kind, group, source):
    member = kind(group, "a", [source]).join()
    assert (member.epoch, member.owned) == (2, partitions(source))
    assert member.assigned(member.beat()) is None, "an unchanged assignment is null"
    assert member.assigned(member.send()) is None
    assert member.epoch == 2


def test_delays_assignment_when_interval_is_not_over(kind, group, source):
    key = f"{kind.TYPE}.assignment.interval.ms"
    group.configure({key: "15000"})
    first, second = (kind(group, name, [source]).join() for name in "ab")
    assert (second.epoch, second.owned) == (2, set())
    found = first.describe()
    assert (found["GroupState"], found["GroupEpoch"], found["AssignmentEpoch"]) == ("Assigning", 3, 2)
    group.configure({key: "100"})
    settle([first, second], partitions(source))
    assert (first.epoch, second.epoch, len(second.owned)) == (3, 3, 1)


def test_accepts_previous_epoch_when_response_was_lost(kind, group, source):
    first, _ = pair(kind, group, source)
    answer = first.send(MemberEpoch=2, **first.owning(first.owned))
    assert (answer["ErrorCode"], answer["MemberEpoch"]) == (0, 3)


def test_fences_member_when_epoch_is_wrong(kind, group, source):
    first, _ = pair(kind, group, source)
    own, everything = first.owning(first.owned), first.owning(partitions(source))
    for epoch, fields in [(2, {}), (2, everything), (1, own), (4, own)]:
        assert first.send(MemberEpoch=epoch, **fields)["ErrorCode"] == groups.FENCED_MEMBER_EPOCH, (epoch, fields)
    assert first.beat()["MemberEpoch"] == 3


def test_keeps_assignment_when_known_member_joins_again(kind, group, source):
    first, _ = pair(kind, group, source)
    before = first.epoch, first.owned
    assert (first.join().epoch, first.owned) == before


def test_accepts_epoch_zero_when_member_is_reconciling(kind, group, source):
    """KAFKA-19233: a fenced member came back with epoch 0, and was fenced again."""
    first, second = revoking(kind, group, source)
    assert second.join().owned == set(), "this member waits for a partition"
    assert (first.join().epoch, len(first.owned)) == (3, 1), "this member was giving up a partition"
    settle([first, second], partitions(source))


def test_refuses_heartbeat_when_member_or_group_is_unknown(kind, group, source):
    member = kind(group, "a", [source])
    assert member.send(MemberEpoch=2)["ErrorCode"] == groups.GROUP_ID_NOT_FOUND
    assert member.describe()["ErrorCode"] == groups.GROUP_ID_NOT_FOUND
    member.join()
    for epoch in (2, -1):
        assert member.send(MemberId="other", MemberEpoch=epoch)["ErrorCode"] == groups.UNKNOWN_MEMBER_ID


def test_refuses_join_when_group_has_the_other_type(kind, group, source):
    [other] = set(KINDS) - {kind}
    member, stranger = kind(group, "a", [source]).join(), other(group, "b", [source])
    assert stranger.try_join()["ErrorCode"] == stranger.describe()["ErrorCode"] == groups.GROUP_ID_NOT_FOUND
    assert member.beat()["MemberEpoch"] == 2


def test_refuses_join_when_a_field_is_invalid(kind, group, source):
    member = kind(group, "a", [source])
    for fields, text in [
        ({"MemberId": ""}, "MemberId can't be empty."),
        ({"GroupId": " "}, "GroupId can't be empty."),
        ({"InstanceId": ""}, "InstanceId can't be empty."),
        ({"RackId": ""}, "RackId can't be empty."),
        ({"RebalanceTimeoutMs": -1}, "RebalanceTimeoutMs must be provided in first request."),
        ({"MemberEpoch": -2}, "InstanceId can't be null."),
    ]:
        answer = member.try_join(**fields)
        assert (answer["ErrorCode"], answer["ErrorMessage"]) == (groups.INVALID_REQUEST, text)
    assert group.listed() is None


# ---- revocation


def test_withholds_partition_until_its_owner_confirms(kind, group, source):
    """krabka PR 521: a new member got its whole target while the old owner still read a partition."""
    first, second = revoking(kind, group, source)
    for unconfirmed in ({}, first.owning(partitions(source))):
        assert first.send(**unconfirmed)["MemberEpoch"] == 2
        second.beat()
        assert second.owned == set()
    assert first.describe()["GroupState"] == "Reconciling"
    assert first.beat()["MemberEpoch"] == 3
    second.beat()
    assert second.owned == partitions(source) - first.owned


def test_keeps_member_unchanged_while_it_revokes(kind, group, source):
    """kfake, February 2026: the target changed during a revocation. The assignment shrank to nothing and stuck."""
    first, second = revoking(kind, group, source)
    kept, third = first.owned, kind(group, "c", [source]).join()
    second.leave()
    first.accept(first.send())
    assert (first.epoch, first.owned) == (2, kept)
    settle([first, third], partitions(source))
    assert first.owned == kept


def test_hands_over_partitions_when_member_leaves(kind, group, source):
    first, second = pair(kind, group, source)
    first.leave()
    second.beat()
    assert (second.epoch, second.owned) == (4, partitions(source))
    assert first.send()["ErrorCode"] == groups.UNKNOWN_MEMBER_ID


def test_removes_member_when_revocation_takes_too_long(kind, group, source):
    first = kind(group, "a", [source], RebalanceTimeoutMs=100).join()
    second = kind(group, "b", [source]).join()
    first.beat()
    until("the removal", lambda: first.send()["ErrorCode"] == groups.UNKNOWN_MEMBER_ID)
    settle([second], partitions(source))


def test_assigns_partitions_when_topic_grows(kind, group, source):
    members = pair(kind, group, source)
    before = [member.owned for member in members]
    group.client.grow(source, 4)
    settle(members, partitions(source, 4))
    assert all(len(member.owned) == 2 and kept < member.owned for member, kept in zip(members, before))


# ---- static members


def test_refuses_member_when_instance_id_is_in_use(kind, group, source):
    owner = kind(group, "a", [source], InstanceId="one").join()
    other = kind(group, "b", [source], InstanceId="one")
    assert other.try_join()["ErrorCode"] == groups.UNRELEASED_INSTANCE_ID
    for epoch in (owner.epoch, -1, -2):
        assert other.send(MemberEpoch=epoch)["ErrorCode"] == groups.FENCED_INSTANCE_ID
    assert owner.send(InstanceId="two")["ErrorCode"] == groups.UNKNOWN_MEMBER_ID


def test_reserves_partitions_when_static_member_is_away(kind, group, source):
    away, other = kind(group, "a", [source], InstanceId="one").join(), kind(group, "b", [source]).join()
    settle([away, other], partitions(source))
    away.leave(-2)
    assert other.assigned(other.beat()) is None
    assert [member["MemberEpoch"] for member in other.describe()["Members"]] == [-2, 3]
    back = kind(group, "c", [], **away.fields).join()
    assert (back.epoch, back.owned, other.beat()["MemberEpoch"]) == (3, away.owned, 3)
    assert away.send()["ErrorCode"] == groups.FENCED_INSTANCE_ID
    back.leave()
    settle([other], partitions(source))


@pytest.mark.only("ottla", reason="Kafka answers UNRELEASED_INSTANCE_ID until the session ends")
def test_accepts_join_when_static_member_repeats_it(kind, group, source):
    member = kind(group, "a", [source], InstanceId="one").join()
    assert (member.join().epoch, member.owned) == (2, partitions(source))


# ---- configs


@pytest.mark.parametrize("is_away", [False, True], ids=["silent", "away"])
def test_removes_member_when_its_session_ends(kind, strict_group, unique, is_away):
    group, topic = strict_group, strict_group.client.create(unique("topic"))
    first = kind(group, "a", [topic], InstanceId="one").join()
    group.configure({f"{kind.TYPE}.session.timeout.ms": "500", f"{kind.TYPE}.heartbeat.interval.ms": "100"})
    first.beat()
    if is_away:
        assert first.send(MemberEpoch=-2)["ErrorCode"] in (0, groups.UNKNOWN_MEMBER_ID)
    # The default session timeout is longer than this wait.
    until("an empty group", lambda: group.listed()[2] == "Empty", patience=40)
    assert first.send()["ErrorCode"] == groups.UNKNOWN_MEMBER_ID


def test_refuses_join_when_group_is_full(kind, strict_group, unique):
    topic = strict_group.client.create(unique("topic"))
    first, second = pair(kind, strict_group, topic)
    third = kind(strict_group, "c", [topic])
    assert third.try_join()["ErrorCode"] == groups.GROUP_MAX_SIZE_REACHED
    first.join()
    second.leave()
    settle([first, third.join()], partitions(topic))


def test_names_interval_when_the_group_has_its_own(kind, group, source):
    group.configure({f"{kind.TYPE}.heartbeat.interval.ms": "5000"})
    first, second = revoking(kind, group, source)
    assert [member.beat()["HeartbeatIntervalMs"] for member in (second, first)] == [5000, 5000]
    group.configure({f"{kind.TYPE}.heartbeat.interval.ms": "15000"})
    assert first.beat()["HeartbeatIntervalMs"] == 15_000


def test_names_the_default_interval_in_every_state(kind, group, source):
    first, second = revoking(kind, group, source)
    assert [member.send()["HeartbeatIntervalMs"] for member in (first, second)] == [5000, 5000]
    settle([first, second], partitions(source))
    assert [member.send()["HeartbeatIntervalMs"] for member in (first, second)] == [5000, 5000]


def test_refuses_requests_when_only_classic_is_served(new_broker):
    client = groups.Client(new_broker(ONE_PARTITION | {"group.coordinator.rebalance.protocols": "classic"}).start())
    group, topic = groups.Group(client, "group"), client.create("topic")
    for member in (kind(group, "a", [topic]) for kind in KINDS):
        assert member.try_join()["ErrorCode"] == member.describe()["ErrorCode"] == groups.UNSUPPORTED_VERSION
    assert Classic(group, topic).join().owned == partitions(topic)


def test_refuses_group_config_when_out_of_bounds(kind, group):
    for key, low, high in [("heartbeat.interval", 5000, 15_000), ("session.timeout", 45_000, 60_000)]:
        errors = [
            group.client.alter(group.name, {f"{kind.TYPE}.{key}.ms": str(v)}) for v in (low - 1, low, high, high + 1)
        ]
        assert errors == [40, 0, 0, 40], key


def test_refuses_requests_when_feature_is_off(kind, strict_group, unique):
    client, feature = strict_group.client, {"consumer": "group.version", "streams": "streams.version"}[kind.TYPE]
    member = kind(strict_group, "a", [client.create(unique("topic"))]).join()

    def set_level(level: int) -> None:
        update = {"Feature": feature, "MaxVersionLevel": level, "UpgradeType": 1 if level else 2}
        assert client.ask("UpdateFeatures", 2, {"FeatureUpdates": [update]})["ErrorCode"] == 0
        client.catch_up()

    set_level(0)
    try:
        assert member.send()["ErrorCode"] == member.describe()["ErrorCode"] == groups.UNSUPPORTED_VERSION
    finally:
        set_level(1)
    assert member.beat()["MemberEpoch"] == 2


def test_hides_members_when_a_topic_is_not_allowed(kind, strict, strict_group, unique):
    group, client = strict_group, strict_group.client
    topic = client.create(unique("topic"))
    kind(group, "a", [topic]).join()
    needed = [acls.acl("describe", "group", group.name), acls.acl("describe", "topic", topic)]
    with acls.stranger(strict) as stranger, acls.granted(client.connection, needed) as grant:
        describe = lambda: stranger.ask(kind.DESCRIBE, 1, {"GroupIds": [group.name]})["Groups"][0]
        for error in (groups.GROUP_AUTHORIZATION_FAILED, groups.TOPIC_AUTHORIZATION_FAILED):
            found = describe()
            assert (found["ErrorCode"], found["Members"], found.get("Topology")) == (error, [], None)
            grant()
            client.catch_up()
        assert len(describe()["Members"]) == 1
