"""Members of share groups (KIP-932): heartbeats, assignments, descriptions, and the ids of other types of group."""

import pytest

from harness.waiting import until
from harness.wire import groups
from harness.wire.connection import Request
from harness.wire.groups import GROUP_ID_NOT_FOUND, INVALID_REQUEST, partitions
from harness.wire.members import Classic, Consumer
from harness.wire.share import Sharer, ack, delivered

INVALID_GROUP_ID = 24


def test_describes_member_when_it_has_its_assignment(shares, unique):
    source = shares.client.create(unique("jobs"))
    member = Sharer(shares, "a", [source], RackId="rack").join().wait_for(partitions(source))
    found = member.describe()
    assigned = {"TopicId": shares.client.topic_id(source), "TopicName": source, "Partitions": [0, 1]}
    found["Members"][0]["Assignment"]["TopicPartitions"][0]["Partitions"].sort()
    assert found["Members"] == [
        {
            "MemberId": "a",
            "RackId": "rack",
            "MemberEpoch": member.epoch,
            "ClientId": "wire",
            "ClientHost": "/127.0.0.1",
            "SubscribedTopicNames": [source],
            "Assignment": {"TopicPartitions": [assigned]},
        }
    ]
    assert (found["GroupState"], found["AssignorName"]) == ("Stable", "simple")
    assert found["GroupEpoch"] == found["AssignmentEpoch"] == member.epoch
    assert shares.listed() == ("share", "share", "Stable")
    assert member.beat()["Assignment"] is None, "an unchanged assignment is not sent again"
    member.leave()
    assert (shares.listed()[2], member.describe()["Members"]) == ("Empty", [])


def test_gives_one_partition_to_all_members(shares, jobs):
    members = [shares.join(jobs, name) for name in "abc"]
    for member in members:
        member.beat()
    assert [member.owned for member in members] == [{(jobs, 0)}] * 3


def test_splits_partitions_when_there_are_enough(shares, unique):
    topic = shares.client.create(unique("jobs"), 4)
    first, second = shares.join(topic, "a"), Sharer(shares, "b", [topic]).join()
    until("equal parts", lambda: all([member.beat() and len(member.owned) == 2 for member in (first, second)]))
    assert first.owned | second.owned == partitions(topic, 4)
    second.leave()
    first.wait_for(partitions(topic, 4))


def test_follows_topic_when_created_grown_and_deleted(shares, unique):
    topic = unique("jobs")
    member = Sharer(shares, "a", [topic]).join()
    shares.client.create(topic, 1)
    member.wait_for(partitions(topic, 1))
    shares.client.grow(topic, 3)
    member.wait_for(partitions(topic, 3))
    shares.write(topic, 2, index=2)
    with shares.session(topic, indexes=[2]) as session:
        assert session.take(2) == delivered(0, 1)
    shares.client.drop(topic)
    member.wait_for(set())


def test_follows_subscription_when_it_changes(shares, jobs, unique):
    member, second = shares.join(jobs), shares.client.create(unique("jobs"), 1)
    member.beat(SubscribedTopicNames=[second])
    member.wait_for({(second, 0)})


def test_creates_state_when_members_join_at_once(shares, unique):
    """KAFKA-19204: each member created the state, and all but one were fenced."""
    topic = shares.client.create(unique("jobs"), 1)
    shares.write(topic, 3)
    sessions = [shares.session(topic, name) for name in "abcde"]
    for one in sessions:
        body = {"GroupId": shares.name, "MemberId": one.name, "SubscribedTopicNames": [topic]}
        one.connection.send(Request("ShareGroupHeartbeat", 1, body))
    members = [Sharer(shares, one.name, [topic]) for one in sessions]
    for member, one in zip(members, sessions):
        member.accept(one.connection.response())
    for member in members:
        member.wait_for({(topic, 0)})
    assert sessions[0].take(3) == delivered(0, 2)
    assert sessions[0].acknowledge(ack(0, 2)) == 0
    assert shares.progress(topic)[1] == 0
    for one in sessions:
        one.connection.close()


@pytest.mark.parametrize(
    "fields, code",
    [
        ({"GroupId": ""}, INVALID_REQUEST),
        ({"MemberId": ""}, INVALID_REQUEST),
        ({"RackId": ""}, INVALID_REQUEST),
        ({"SubscribedTopicNames": None}, INVALID_REQUEST),
        ({"SubscribedTopicNames": []}, INVALID_REQUEST),
        ({"MemberEpoch": -2}, INVALID_REQUEST),
        ({"MemberEpoch": 1}, GROUP_ID_NOT_FOUND),
    ],
    ids=str,
)
def test_creates_no_group_when_join_is_invalid(shares, fields, code):
    assert Sharer(shares, "a", ["topic"]).try_join(**fields)["ErrorCode"] == code
    assert shares.listed() is None
    assert shares.describe(Sharer.DESCRIBE)["ErrorCode"] == GROUP_ID_NOT_FOUND


def test_changes_nothing_when_member_or_epoch_is_wrong(shares, jobs):
    member = shares.join(jobs)
    before = member.describe()
    assert member.send(MemberEpoch=member.epoch + 1)["ErrorCode"] == groups.FENCED_MEMBER_EPOCH
    assert member.send(MemberId="unknown")["ErrorCode"] == groups.UNKNOWN_MEMBER_ID
    assert member.send(MemberId="unknown", MemberEpoch=-1)["ErrorCode"] == groups.UNKNOWN_MEMBER_ID
    assert member.describe() == before


def test_refuses_other_protocols_when_id_is_share_group(shares, jobs):
    assert shares.commit((jobs, 0)) == GROUP_ID_NOT_FOUND
    assert Consumer(shares, "c", [jobs]).try_join()["ErrorCode"] == GROUP_ID_NOT_FOUND
    assert Classic(shares, jobs).try_join() == groups.INCONSISTENT_GROUP_PROTOCOL
    assert shares.describe(Consumer.DESCRIBE)["ErrorCode"] == GROUP_ID_NOT_FOUND
    assert shares.describe_classic()["ErrorCode"] == GROUP_ID_NOT_FOUND
    assert shares.listed(TypesFilter=["share"]) == ("share", "share", "Empty")
    assert shares.listed(TypesFilter=["consumer", "classic"]) is None


def test_refuses_share_member_when_id_has_other_type(group, source):
    Consumer(group, "c", [source]).join()
    assert Sharer(group, "a", [source]).try_join()["ErrorCode"] == GROUP_ID_NOT_FOUND
    assert group.describe(Sharer.DESCRIBE)["ErrorCode"] == GROUP_ID_NOT_FOUND
    assert group.type() == "consumer"


def test_refuses_member_when_group_is_full(strict_shares):
    first, _ = (Sharer(strict_shares, name, ["topic"]).join() for name in "ab")
    third = Sharer(strict_shares, "c", ["topic"])
    assert third.try_join()["ErrorCode"] == groups.GROUP_MAX_SIZE_REACHED
    first.join().leave()
    third.join()


def test_removes_member_when_its_heartbeats_end(strict_shares):
    strict_shares.configure({"share.session.timeout.ms": "300", "share.heartbeat.interval.ms": "100"})
    member = Sharer(strict_shares, "a", ["topic"]).join()
    until("an empty group", lambda: strict_shares.listed()[2] == "Empty")
    assert member.send()["ErrorCode"] == groups.UNKNOWN_MEMBER_ID


@pytest.mark.only("kafka", reason="Ottla creates the state before it responds")
def test_assigns_nothing_in_first_response(shares, unique):
    assert Sharer(shares, "a", [shares.client.create(unique("jobs"))]).join().owned == set()


@pytest.mark.only("ottla", reason="Kafka assigns new partitions with a later heartbeat")
def test_assigns_partitions_in_first_response(shares, jobs, unique):
    """The fixture `jobs` has created the state topic."""
    topic = shares.client.create(unique("jobs"))
    assert Sharer(shares, "a", [topic]).join().owned == partitions(topic)


@pytest.mark.only("ottla", reason="Kafka accepts ids of up to 32767 bytes")
def test_refuses_join_when_group_id_is_too_long(shares):
    assert Sharer(shares, "a", ["topic"]).try_join(GroupId="g" * 32_000)["ErrorCode"] == INVALID_GROUP_ID
