"""Offsets of consumer groups and Streams groups, and the requests that list and delete such groups."""

import pytest

from harness.waiting import until
from harness.wire import groups, requests
from harness.wire.groups import STALE_MEMBER_EPOCH
from harness.wire.members import pair
from harness.wire.transactional import Client


def test_accepts_older_epoch_when_partition_was_kept(kind, group, source):
    """KIP-1251, KAFKA-19779: a heartbeat bumped the epoch while a commit was in flight."""
    first, second = pair(kind, group, source)
    [kept], [moved] = first.owned, second.owned
    assert [first.commit(kept, epoch, offset=epoch) for epoch in (1, 3, 2, 4)] == [113, 0, 0, 113]
    assert first.commit(moved, 2) == second.commit(moved, 2) == STALE_MEMBER_EPOCH
    assert group.offsets() == {kept: 2}


def test_accepts_any_partition_when_epoch_is_current(kind, group, source):
    first, second = pair(kind, group, source)
    [other] = second.owned
    assert first.commit(other) == 0
    assert group.offsets() == {other: 7}


def test_accepts_older_epoch_while_partition_is_revoked(kind, group, source):
    first = kind(group, "a", [source]).join()
    group.client.grow(source, 3)
    first.beat()
    kind(group, "b", [source]).join()
    kind(group, "c", [source]).join()
    first.beat()
    assert (first.epoch, len(first.owned)) == (3, 1)
    assert [first.commit((source, index), 2) for index in range(3)] == [0, 0, STALE_MEMBER_EPOCH]


@pytest.mark.parametrize("version, refusal", [(4, groups.ILLEGAL_GENERATION), (6, STALE_MEMBER_EPOCH)])
def test_checks_epochs_when_commit_is_in_transaction(kind, broker, group, source, version, refusal):
    """KIP-1251, KAFKA-19779."""
    first, second = pair(kind, group, source)
    [kept], [moved] = first.owned, second.owned
    producer = Client(broker, group.name)
    own = {"TransactionalId": producer.name, "ProducerId": producer.id, "ProducerEpoch": producer.epoch}
    own["GroupId"] = group.name
    assert producer.connection.ask("AddOffsetsToTxn", 3, own)["ErrorCode"] == 0

    def commit(place: tuple[str, int], epoch: int, member: str = "a") -> int:
        offsets = [{"PartitionIndex": place[1], "CommittedOffset": 10 + epoch}]
        topics = [{"Name": source, "TopicId": group.client.topic_id(source), "Partitions": offsets}]
        body = own | {"MemberId": member, "GenerationIdOrMemberEpoch": epoch, "Topics": topics}
        return producer.connection.ask("TxnOffsetCommit", version, body)["Topics"][0]["Partitions"][0]["ErrorCode"]

    assert commit(kept, -1, member="") == 0, "producers before KIP-447 name no member"
    assert [commit(kept, epoch) for epoch in (1, 3, 2, 4)] == [refusal, 0, 0, refusal]
    assert (commit(moved, 2), commit(kept, 3, member="other")) == (refusal, groups.UNKNOWN_MEMBER_ID)
    assert group.offsets() == {}
    assert producer.end(commit=True) == 0
    until("the transaction's offset", lambda: group.offsets() == {kept: 12})


def test_keeps_later_offset_when_transaction_commits(broker, group, source):
    """The order of the records decides, and not that of the marker. A mirror's failback relies on that."""
    producer = Client(broker, group.name)
    own = {"TransactionalId": producer.name, "ProducerId": producer.id, "ProducerEpoch": producer.epoch}
    own["GroupId"] = group.name
    assert producer.connection.ask("AddOffsetsToTxn", 3, own)["ErrorCode"] == 0
    offsets = [{"PartitionIndex": index, "CommittedOffset": 29} for index in (0, 1)]
    body = own | {"Topics": [{"Name": source, "Partitions": offsets}]}
    [result] = producer.connection.ask("TxnOffsetCommit", 2, body)["Topics"]
    assert [partition["ErrorCode"] for partition in result["Partitions"]] == [0, 0]
    assert group.commit((source, 0), offset=21) == 0
    assert producer.end(commit=True) == 0
    until("the transaction's marker", lambda: (source, 1) in group.offsets())
    assert group.offsets() == {(source, 0): 21, (source, 1): 29}


def test_refuses_commit_when_version_is_below_9(kind, group, source):
    assert kind(group, "a", [source]).join().commit((source, 0), version=8) == groups.UNSUPPORTED_VERSION


def test_refuses_outside_commit_while_group_has_members(kind, group, source):
    member = kind(group, "a", [source]).join()
    assert group.commit((source, 0)) == groups.UNKNOWN_MEMBER_ID
    member.leave()
    assert group.commit((source, 0)) == 0
    assert group.type() == kind.TYPE


def test_refuses_fetch_when_epoch_is_not_current(kind, group, source):
    pair(kind, group, source)
    errors = [group.fetch(MemberId="a", MemberEpoch=epoch)["ErrorCode"] for epoch in (2, 3, 4)]
    assert errors == [STALE_MEMBER_EPOCH, 0, STALE_MEMBER_EPOCH]
    assert group.fetch(MemberId="other", MemberEpoch=3)["ErrorCode"] == groups.UNKNOWN_MEMBER_ID
    assert group.fetch()["ErrorCode"] == 0


def test_hides_group_when_asked_by_describe_groups(kind, group, source):
    kind(group, "a", [source]).join()
    old, new = group.describe_classic(5), group.describe_classic(6)
    assert (old["ErrorCode"], old["GroupState"], old["Members"]) == (0, "Dead", [])
    assert new["ErrorCode"] == groups.GROUP_ID_NOT_FOUND


def test_lists_group_when_type_and_state_match(kind, group, source):
    member = kind(group, "a", [source]).join()
    stable = (kind.TYPE, kind.TYPE, "Stable")
    assert group.listed() == group.listed(TypesFilter=[kind.TYPE.upper()], StatesFilter=["stable"]) == stable
    assert group.listed(TypesFilter=["classic", "share"]) is group.listed(StatesFilter=["Empty"]) is None
    kind(group, "b", [source]).join()
    assert group.listed(StatesFilter=["Reconciling"]) == (kind.TYPE, kind.TYPE, "Reconciling")
    member.leave()
    assert group.listed(StatesFilter=["Assigning"]) == (kind.TYPE, kind.TYPE, "Assigning")


def test_deletes_group_only_when_it_is_empty(kind, group, source):
    member = kind(group, "a", [source]).join()
    assert (member.commit((source, 0)), group.delete()) == (0, groups.NON_EMPTY_GROUP)
    member.leave()
    assert (group.listed()[2], group.offsets()) == ("Empty", {(source, 0): 7})
    assert (group.delete(), group.listed(), group.offsets()) == (0, None, {})
    assert group.delete() == groups.GROUP_ID_NOT_FOUND
    assert member.join().epoch == 2, "the group starts again"


def test_deletes_offset_only_when_topic_is_not_read(kind, group, source, unique):
    member, unread = kind(group, "a", [source]).join(), group.client.create(unique("unread"))
    assert member.commit((source, 0)) == member.commit((unread, 0)) == 0
    assert (group.delete_offset(source), group.delete_offset(unread)) == (groups.GROUP_SUBSCRIBED_TO_TOPIC, 0)
    assert group.offsets() == {(source, 0): 7}
    member.leave()
    assert (group.delete_offset(source), group.offsets()) == (0, {})


def test_lists_topic_last_when_its_id_is_unknown(group, source):
    assert group.commit((source, 0)) == 0
    known = group.client.ask(*requests.metadata(12, source))["Topics"][0]["TopicId"]
    topics = [{"TopicId": one, "PartitionIndexes": [0]} for one in (known[::-1], known)]
    [found] = group.client.ask("OffsetFetch", 10, {"Groups": [{"GroupId": group.name, "Topics": topics}]})["Groups"]
    assert [topic["Partitions"][0]["CommittedOffset"] for topic in found["Topics"]] == [7, -1]
