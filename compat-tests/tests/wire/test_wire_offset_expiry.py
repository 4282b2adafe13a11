"""Offsets that expire, after the lifetime that the client sets, or after the broker's retention time."""

import pytest

from harness.clients.rdkafka import create_topic
from harness.nodes.broker import Broker
from harness.waiting import until
from harness.wire import requests
from harness.wire.connection import Connection

READ, UNREAD = "expiry-read", "expiry-unread"

# The shortest retention time is a minute. It passes while this process runs the tests of the tools.
pytestmark = pytest.mark.xdist_group("tools")


@pytest.fixture(scope="session")
def expiring(tmp_path_factory):
    """A broker that checks for expired offsets every 100 ms."""
    # With one partition, all groups are ready as soon as one is.
    overrides = {
        "offsets.retention.check.interval.ms": "100",
        "offsets.retention.minutes": "1",
        "offsets.topic.num.partitions": "1",
    }
    made = Broker(tmp_path_factory.mktemp("expiry"), overrides).start()
    create_topic(made.bootstrap, READ)
    create_topic(made.bootstrap, UNREAD)
    with Connection(made) as connection:
        until("a coordinator", lambda: connection.ask("FindCoordinator", 0, {"Key": "g"})["ErrorCode"] == 0)
        until("the offsets", lambda: fetch(connection, "g", READ) == -1)
    yield made
    made.kill()


@pytest.fixture
def connection(expiring):
    with Connection(expiring) as opened:
        yield opened


def commit(connection: Connection, group: str, topic: str, lifetime: int, member: str = "") -> int:
    """Commits offset 7 for some milliseconds, or with -1 for the broker's retention time. Returns the error."""
    more = {"GenerationIdOrMemberEpoch": 1 if member else -1, "MemberId": member, "RetentionTimeMs": lifetime}
    answer = connection.ask(*requests.offset_commit(3, group, topic, 7, **more))
    return requests.only_partition(answer, topic)["ErrorCode"]


def fetch(connection: Connection, group: str, topic: str) -> int:
    """Returns the committed offset, -1 for none and -2 for an error."""
    answer = connection.ask(*requests.offset_fetch(3, group, topic))
    if not answer["Topics"]:  # the coordinator is not ready
        return -2
    partition = requests.only_partition(answer, topic)
    assert partition["ErrorCode"] == 0
    return partition["CommittedOffset"]


def listed(connection: Connection) -> set[str]:
    """Returns the ids of all groups."""
    answer = connection.ask("ListGroups", 1)
    assert answer["ErrorCode"] == 0
    return {group["GroupId"] for group in answer["Groups"]}


def join(connection: Connection, group: str, topic: str) -> str:
    """Joins a new group as its only consumer, which reads one topic. Returns the member id."""
    return join_as(connection, group, "consumer", requests.subscription(topic))


def join_as(connection: Connection, group: str, protocol_type: str, metadata: bytes) -> str:
    """Joins a new group as its only member, for half an hour. Returns the member id of generation 1."""
    joined = connection.ask(
        *requests.join_group(3, group, metadata, SessionTimeoutMs=1_800_000, ProtocolType=protocol_type)
    )
    assert (joined["ErrorCode"], joined["GenerationId"], joined["ProtocolName"]) == (0, 1, "range")
    assert connection.ask(*requests.sync_group(2, group, joined, {joined["MemberId"]: b""}))["ErrorCode"] == 0
    return joined["MemberId"]


def test_expires_offset_when_client_set_its_lifetime(connection):
    assert commit(connection, "short", READ, 1) == 0
    assert commit(connection, "long", READ, 1) == 0
    assert commit(connection, "long", UNREAD, -1) == 0
    until("the offset to expire", lambda: fetch(connection, "long", READ) == -1)
    until("the group to be deleted", lambda: "short" not in listed(connection))
    assert fetch(connection, "long", UNREAD) == 7 and "long" in listed(connection)


def test_keeps_offset_when_a_member_reads_its_topic(connection):
    member = join(connection, "live", READ)
    assert commit(connection, "live", READ, 1, member) == 0
    assert commit(connection, "live", UNREAD, 1, member) == 0
    until("the offset of the other topic to expire", lambda: fetch(connection, "live", UNREAD) == -1)
    assert fetch(connection, "live", READ) == 7
    assert connection.ask("LeaveGroup", 1, {"GroupId": "live", "MemberId": member})["ErrorCode"] == 0
    until("the group to be deleted", lambda: "live" not in listed(connection))


def test_keeps_offsets_when_members_are_no_consumers(connection):
    member = join_as(connection, "workers", "connect", b"")
    assert commit(connection, "workers", READ, 1, member) == 0
    # The later commit can only expire in a check that has also seen the first one.
    assert commit(connection, "later", READ, 1) == 0
    until("a later offset to expire", lambda: fetch(connection, "later", READ) == -1)
    assert fetch(connection, "workers", READ) == 7


@pytest.fixture(scope="session")
def committed_at_first(expiring) -> int:
    """Commits for an empty group and for one with a member. Returns the empty group's offset after the next check."""
    with Connection(expiring) as connection:
        member = join(connection, "default-live", READ)
        assert commit(connection, "default-live", READ, -1, member) == 0
        assert commit(connection, "default", READ, -1) == 0
        assert commit(connection, "witness", READ, 1) == 0
        until("a later offset to expire", lambda: fetch(connection, "witness", READ) == -1)
        return fetch(connection, "default", READ)


@pytest.mark.early
def test_keeps_offset_within_the_brokers_retention_time(committed_at_first):
    assert committed_at_first == 7


def test_expires_offset_after_the_brokers_retention_time(connection, committed_at_first):
    until("the offset to expire", lambda: fetch(connection, "default", READ) == -1, patience=2 * 60)
    until("the group to be deleted", lambda: "default" not in listed(connection))
    assert fetch(connection, "default-live", READ) == 7
