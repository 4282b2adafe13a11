"""The offsets of share groups: DescribeShareGroupOffsets, AlterShareGroupOffsets, their deletion, and DeleteGroups."""

import pytest

from harness.waiting import until
from harness.wire import dead_letters
from harness.wire.groups import GROUP_ID_NOT_FOUND, NON_EMPTY_GROUP
from harness.wire.members import Consumer
from harness.wire.schema import NO_ID
from harness.wire.share import REJECT, RELEASE, UNKNOWN_TOPIC_OR_PARTITION, ShareGroup, ack, delivered


@pytest.fixture
def begun(shares, jobs):
    """The topic `jobs` with 10 records. The group has accepted the first 5, and has released the others."""
    shares.write(jobs, 5)
    shares.write(jobs, 5)
    with shares.session(jobs) as session:
        session.take(10)
        assert session.acknowledge(ack(0, 4)) == 0
        assert session.close(ack(5, 9, RELEASE)) == 0
    return jobs


def test_counts_open_records_as_lag(shares, jobs, session):
    shares.write(jobs, 10)
    session.take(10)
    assert session.acknowledge(ack(2, 3), ack(5, 5, REJECT), ack(6, 6, RELEASE)) == 0
    assert shares.progress(jobs) == (0, 7)
    shares.write(jobs, 5)
    assert shares.progress(jobs) == (0, 12)
    assert session.acknowledge(ack(0, 1), ack(4, 4)) == 0
    start, lag = shares.progress(jobs)
    assert start <= 6 and lag == 9, "Kafka's start offset may trail"


@pytest.mark.parametrize("version", [0, 1])
@pytest.mark.parametrize("is_named", [True, False], ids=["named", "all"])
def test_describes_offsets_in_each_version(shares, begun, version, is_named):
    found = shares.describe_offsets({begun: [0]} if is_named else None, version)
    partition = {"PartitionIndex": 0, "StartOffset": 5, "LeaderEpoch": 0, "ErrorCode": 0, "ErrorMessage": None}
    topic = {"TopicName": begun, "TopicId": shares.client.topic_id(begun)}
    topics = [topic | {"Partitions": [partition | ({"Lag": 5} if version else {})]}]
    assert found == {"GroupId": shares.name, "Topics": topics, "ErrorCode": 0, "ErrorMessage": None}


def test_describes_no_offset_when_topic_is_not_read(shares, jobs, unique):
    unread = shares.client.create(unique("unread"), 1)
    assert shares.progress(unread) == (-1, -1)
    [missing] = shares.describe_offsets({"missing": [0]})["Topics"]
    assert (missing["TopicId"], missing["Partitions"][0]["StartOffset"]) == (NO_ID, -1)
    assert [topic["TopicName"] for topic in shares.describe_offsets()["Topics"]] == [jobs]


@pytest.mark.parametrize("start", [0, 2, 7])
def test_delivers_from_new_start_when_offset_is_altered(shares, begun, start):
    assert shares.alter_offsets(begun, {0: start}) == 0
    assert shares.progress(begun) == (start, 10 - start)
    with shares.consumer(begun, "next") as session:
        assert session.take(10 - start) == delivered(start, 9)
        assert session.acknowledge(ack(start, 9)) == 0
    assert shares.progress(begun)[1] == 0


def test_creates_group_when_offset_is_altered(shares, unique):
    topic = shares.client.create(unique("jobs"), 1)
    shares.write(topic, 5)
    assert shares.alter_offsets(topic, {0: 3}) == 0
    assert shares.listed() == ("share", "share", "Empty")
    with shares.consumer(topic) as session:
        assert session.take(2) == delivered(3, 4)


def test_changes_nothing_when_group_has_members(shares, begun):
    shares.join(begun)
    assert [shares.alter_offsets(begun, {0: 0}), shares.delete_offsets(begun), shares.delete()] == [NON_EMPTY_GROUP] * 3
    assert shares.progress(begun) == (5, 5)


def test_changes_nothing_when_topic_is_unknown(shares, begun):
    assert shares.alter_offsets("missing", {0: 0}) == UNKNOWN_TOPIC_OR_PARTITION
    assert shares.alter_offsets(begun, {1: 0}) == UNKNOWN_TOPIC_OR_PARTITION
    assert shares.delete_offsets("missing") == UNKNOWN_TOPIC_OR_PARTITION
    assert shares.progress(begun) == (5, 5)


def test_finds_no_group_when_id_has_other_type(shares, unique):
    topic = shares.client.create(unique("jobs"), 1)
    assert shares.delete_offsets(topic) == GROUP_ID_NOT_FOUND
    Consumer(shares, "c", [topic]).join().leave()
    assert [shares.alter_offsets(topic, {0: 0}), shares.delete_offsets(topic)] == [GROUP_ID_NOT_FOUND] * 2
    assert shares.type() == "consumer"


@pytest.mark.parametrize("deleted", ["offsets", "group"])
def test_starts_anew_when_state_is_deleted(shares, begun, unique, deleted):
    bystander = ShareGroup(shares.client, unique("shares"))
    assert bystander.alter_offsets(begun, {0: 3}) == 0
    assert (shares.delete() if deleted == "group" else shares.delete_offsets(begun)) == 0
    assert shares.type() == (None if deleted == "group" else "share")
    assert shares.state(begun).summary()["StartOffset"] == -1
    assert bystander.progress(begun) == (3, 7)
    with shares.consumer(begun, "next") as session:
        assert session.take(10) == delivered(0, 9)


_WAITS = pytest.mark.only("ottla", reason="Kafka does not wait for a dead letter")


@pytest.mark.parametrize("config", [{}, pytest.param({dead_letters.TOPIC: "dlq.missing"}, marks=_WAITS)], ids=str)
@pytest.mark.parametrize("creation", ["join", "reset"])
def test_forgets_outcomes_when_group_is_created_again(shares, unique, config, creation):
    """Both groups have the same history, so their epochs may be equal. A pending dead letter keeps the leader busy."""
    topic = shares.client.create(unique("jobs"), 1)
    shares.configure(config)
    shares.write(topic, 4)
    for _ in range(2):
        if creation == "reset":
            assert shares.alter_offsets(topic, {0: 0}) == 0
        with shares.consumer(topic) as session:
            assert session.take() == delivered(0, 3)
            assert session.close(ack(0, 0, RELEASE), ack(1, 1, REJECT), ack(2, 3)) == 0
            session.member.leave()
        assert shares.delete() == 0


def test_forgets_state_when_topic_is_deleted(shares, begun):
    shares.client.drop(begun)
    until("the end of the offsets", lambda: shares.describe_offsets()["Topics"] == [])
    assert shares.delete() == 0
