"""librdkafka, Java and franz-go in consumer groups with `group.protocol=consumer` (KIP-848)."""

import time

import pytest
from confluent_kafka import TopicPartition

from harness import settings
from harness.checks.group import PARTITIONS, Group
from harness.clients.member import CLIENTS
from harness.clients.rdkafka import consumer, create_topic, produce, producer, until_stable, values
from harness.nodes.broker import short_sessions
from harness.waiting import until
from harness.wire.connection import Connection

# The first test with franz-go builds its program.
pytestmark = pytest.mark.timeout(600)

long = pytest.mark.long
#: The short run has only librdkafka. tests/java has short tests of the Java client.
each_client = pytest.mark.parametrize("client", [CLIENTS[0], *(pytest.param(name, marks=long) for name in CLIENTS[1:])])
CLASSIC_MEMBER, CONSUMER_MEMBER = 0, 1


@pytest.fixture
def group(broker, topic, new_member):
    return Group(new_member, broker.bootstrap, topic(partitions=PARTITIONS))


@each_client
@pytest.mark.parametrize("assignor", ["uniform", pytest.param("range", marks=long)])
def test_reads_all_when_members_join_and_leave(broker, group, client, assignor):
    first = group.join(client, group_remote_assignor=assignor)
    group.reads_and_commits()
    second, third = (group.join(client, group_remote_assignor=assignor) for _ in range(2))
    assert group.until_stable(broker)["AssignorName"] == assignor
    group.reads_and_commits()
    revocations = len(first.revoked), len(second.revoked)
    group.leave(third)
    group.until_stable(broker)
    group.reads_and_commits()
    if assignor == "uniform":
        assert (len(first.revoked), len(second.revoked)) == revocations, "a member lost partitions without need"
    assert not first.errors and not second.errors
    everything = first.seen() + second.seen() + third.seen()
    assert len(everything) == len(set(everything)), "a new owner did not continue at the committed offset"


@long
@each_client
def test_reads_new_topic_when_it_matches_the_regex(broker, topic, unique, new_member, client):
    prefix = unique("regex")

    def add(suffix: str) -> None:
        produce(broker.bootstrap, topic(name=f"{prefix}-{suffix}"), [{"value": suffix}])

    add("other")
    add("1")
    # franz-go matches the expression itself, when it refreshes its metadata.
    member = new_member(broker.bootstrap, prefix, f"^{prefix}-[0-9]+$", client, group_protocol="consumer")
    until("the first topic", member.seen)
    add("2")
    until("the new topic", lambda: "2" in member.seen())
    assert member.seen() == ["1", "2"] and not member.errors


@long
@each_client
def test_keeps_partitions_when_static_member_returns(broker, group, client):
    first, second = (group.join(client, group_instance_id=name) for name in ("one", "two"))
    epoch = group.until_stable(broker)["GroupEpoch"]
    group.reads_and_commits()
    share, quiet = set(second.assigned), (first.assignments, len(first.revoked))
    group.leave(second)
    again = group.join(client, group_instance_id="two")
    group.reads_and_commits()
    assert again.assigned == share
    assert (first.assignments, len(first.revoked)) == quiet, "the other member saw a rebalance"
    assert group.until_stable(broker)["GroupEpoch"] == epoch


@long
@each_client
def test_refuses_member_when_instance_id_is_in_use(group, client):
    first = group.join(client, group_instance_id="one")
    group.reads_and_commits()
    second = group.join(client, group_instance_id="one")
    until("the second member to be refused", lambda: second.errors)
    group.kill(second)
    group.reads_and_commits()
    assert not second.assignments and not first.revoked and not first.errors


@each_client
@pytest.mark.long
def test_migrates_live_group_when_protocols_are_mixed(broker, group, client):
    def types() -> list[int]:
        return sorted(member["MemberType"] for member in group.until_stable(broker)["Members"])

    def listed_type() -> str:
        with Connection(broker) as connection:
            groups = connection.ask("ListGroups", 5, {})["Groups"]
        return next(listed["GroupType"] for listed in groups if listed["GroupId"] == group.topic)

    old = group.join(client, "classic")
    group.reads_and_commits()
    assert listed_type() == "classic"

    new = group.join(client)
    assert types() == [CLASSIC_MEMBER, CONSUMER_MEMBER]
    group.reads_and_commits()
    group.leave(old)
    assert types() == [CONSUMER_MEMBER]

    back = group.join(client, "classic")
    assert types() == [CLASSIC_MEMBER, CONSUMER_MEMBER]
    group.reads_and_commits()
    group.leave(new)
    until("a classic group", lambda: listed_type() == "classic")
    group.reads_and_commits()
    assert not back.errors


def test_copies_once_when_librdkafka_aborts(broker, topic, unique):
    source, output, sent = topic(), topic(), [str(i) for i in range(30)]
    produce(broker.bootstrap, source, [{"value": value} for value in sent])
    reader = consumer(broker.bootstrap, unique("group"), group_protocol="consumer")
    writer = producer(broker.bootstrap, transactional_id=unique("txn"))
    reader.subscribe([source])
    writer.init_transactions(settings.PATIENCE)
    for done in range(0, len(sent), 10):
        for commits in (False, True):
            batch = reader.consume(10, settings.PATIENCE)
            writer.begin_transaction()
            for message in batch:
                writer.produce(output, message.value())
            writer.flush(settings.PATIENCE)
            places = reader.position(reader.assignment())
            writer.send_offsets_to_transaction(places, reader.consumer_group_metadata(), settings.PATIENCE)
            (writer.commit_transaction if commits else writer.abort_transaction)(settings.PATIENCE)
            [committed] = reader.committed([TopicPartition(source, 0)], settings.PATIENCE)
            assert max(committed.offset, 0) == done + 10 * commits
            if not commits:
                reader.seek(TopicPartition(source, 0, done))
    reader.close()
    until_stable(broker.bootstrap, output, 1)
    assert values(broker.bootstrap, output, 1) == {0: sent}


@long
def test_copies_once_when_franz_go_aborts(broker, topic, unique, group):
    output, sent = topic(), []
    for offset in (10, 20):
        group.join("franz-go", transactional_id=unique("txn"), output=output)
        records = [{"value": f"{offset}-{i}", "partition": i % PARTITIONS} for i in range(10 * PARTITIONS)]
        produce(broker.bootstrap, group.topic, records)
        sent += [record["value"] for record in records]
        group.until_stable(broker)
        group.until_committed(offset)
    until_stable(broker.bootstrap, output, 1)
    assert sorted(values(broker.bootstrap, output, 1)[0]) == sorted(sent)
    assert len(values(broker.bootstrap, output, 1, "read_uncommitted")[0]) > len(sent), "nothing was aborted"


@long
def test_moves_partitions_when_member_is_killed(new_broker, new_member):
    own = new_broker(short_sessions("consumer")).start()
    group = Group(new_member, own.bootstrap, create_topic(own.bootstrap, "t", PARTITIONS))
    *_, victim = [group.join("librdkafka") for _ in range(3)]
    group.until_stable(own)
    group.reads_and_commits()
    group.kill(victim)
    group.reads_and_commits()


@long
def test_keeps_members_when_broker_is_killed(new_broker, new_member):
    own = new_broker().start()
    group = Group(new_member, own.bootstrap, create_topic(own.bootstrap, "t", PARTITIONS))
    first, *_ = [group.join(client) for client in reversed(CLIENTS)]
    owners = group.owners(own)
    group.reads_and_commits()
    own.kill()
    own.start()
    assert group.owners(own) == owners
    group.leave(first)
    group.until_stable(own)
    group.reads_and_commits()


@long
def test_rebalances_when_heartbeats_are_slow(relayed, new_member):
    """librdkafka takes the heartbeat interval as the timeout of its heartbeats."""
    broker, relay = relayed
    group = Group(new_member, f"127.0.0.1:{relay.port}", create_topic(broker.bootstrap, "t", PARTITIONS))
    consumer_group_heartbeat = b"\0\x44"
    relay.inspect = lambda request: request.startswith(consumer_group_heartbeat) and time.sleep(1.5)
    for _ in range(2):
        member = group.join("librdkafka")
        group.reads_and_commits()
        assert not member.errors
