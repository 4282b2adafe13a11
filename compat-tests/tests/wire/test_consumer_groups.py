"""Consumer groups (KIP-848): subscriptions, assignors, descriptions and ACLs.
test_group_members.py and test_group_offsets.py have the rules that Streams groups share."""

import pytest

from harness.nodes import acls
from harness.waiting import until
from harness.wire import groups, requests
from harness.wire.connection import Connection
from harness.wire.groups import partitions
from harness.wire.members import Consumer, flat, pair, settle

UNSUPPORTED_ASSIGNOR, INVALID_REGULAR_EXPRESSION = 112, 128


def test_chooses_member_id_when_version_0_has_none(group, source):
    member = Consumer(group, "", [source])
    member.name = member.accept(member.try_join(version=0))["MemberId"]
    assert member.name and member.owned == partitions(source)
    assert member.send(version=0)["ErrorCode"] == 0


def test_refuses_join_when_consumer_field_is_invalid(group, source):
    member = Consumer(group, "a", [source])
    for fields, error in [
        ({"TopicPartitions": None}, groups.INVALID_REQUEST),
        (member.owning(partitions(source)), groups.INVALID_REQUEST),
        ({"SubscribedTopicNames": None}, groups.INVALID_REQUEST),
        ({"MemberEpoch": -3}, groups.INVALID_REQUEST),
        ({"ServerAssignor": "other"}, UNSUPPORTED_ASSIGNOR),
        ({"SubscribedTopicRegex": "("}, INVALID_REGULAR_EXPRESSION),
        ({"SubscribedTopicRegex": "(?=a)a"}, INVALID_REGULAR_EXPRESSION),
    ]:
        assert member.try_join(**fields)["ErrorCode"] == error, fields
    assert group.listed() is None


def test_names_interval_when_the_broker_sets_the_default(strict_group, unique):
    member = Consumer(strict_group, "a", [strict_group.client.create(unique("topic"))]).join()
    assert member.beat()["HeartbeatIntervalMs"] == 5000


def test_repeats_assignment_when_request_is_full(group, source):
    """franz-go, February 2026: a response with a new assignment was lost, and the client never got its partitions."""
    first, second = pair(Consumer, group, source)
    second.leave()
    assert first.assigned(first.send()) == partitions(source), "this response is lost"
    assert first.assigned(first.beat(**first.fields)) == partitions(source)
    assert first.assigned(first.beat(**first.fields)) == partitions(source)


def test_revokes_everything_when_subscription_is_empty(group, source):
    member = Consumer(group, "a", [source]).join()
    assert member.beat(SubscribedTopicNames=[])["Assignment"] == {"TopicPartitions": []}
    settle([member], set())


def test_follows_subscription_when_it_changes(group, source, unique):
    first, second = pair(Consumer, group, source)
    other = group.client.create(unique("other"))
    first.beat(SubscribedTopicNames=[other])
    settle([first, second], partitions(source) | partitions(other))
    assert first.owned == partitions(other)


def test_assigns_topic_when_it_is_created_later(broker, group, unique):
    """kfake, February 2026: a heartbeat with older metadata hid a new topic forever."""
    names = [unique("late") for _ in range(5)]
    member = Consumer(group, "a", names).join()
    assert member.owned == set()
    group.client.catch_up()
    assert group.client.partition_count(names[0]) == 0, "a heartbeat creates no topic"
    with Connection(broker) as creator:
        creator.send(*(requests.create_topic(7, name, [[1]]) for name in names))
        for _ in range(20):
            member.epoch = member.send()["MemberEpoch"]
        for name in names:
            group.client.topic_names[creator.response()["Topics"][0]["TopicId"]] = name
    member.beat(**member.fields)
    settle([member], {(name, 0) for name in names})


def test_assigns_new_id_when_topic_is_created_again(group, source):
    member = Consumer(group, "a", [source]).join()
    group.client.drop(source)
    settle([member], set())
    group.client.create(source, 1)
    [assigned] = member.beat()["Assignment"]["TopicPartitions"]
    assert assigned == {"TopicId": group.client.topic_id(source), "Partitions": [0]}


def test_moves_few_partitions_when_assignor_is_uniform(group, unique):
    topics = [group.client.create(unique("topic"), 3) for _ in range(2)]
    everything, members = partitions(topics[0], 3) | partitions(topics[1], 3), []
    for name, size in zip("abc", (6, 3, 2)):
        before = [member.owned for member in members]
        members.append(Consumer(group, name, topics).join())
        settle(members, everything)
        assert {len(member.owned) for member in members} == {size}
        assert all(member.owned < owned for member, owned in zip(members, before))
    assert members[0].describe()["AssignorName"] == "uniform"


def test_aligns_topics_when_assignor_is_range(group, unique):
    left, right = (group.client.create(unique("topic"), 3) for _ in range(2))
    members = [Consumer(group, name, [left, right], ServerAssignor="range").join() for name in "ab"]
    settle(members, partitions(left, 3) | partitions(right, 3))
    assert sorted(len(member.owned) for member in members) == [2, 4]
    for member in members:
        assert member.owned == {(topic, index) for _, index in member.owned for topic in (left, right)}
    assert members[0].describe()["AssignorName"] == "range"


def test_describes_members_while_they_reconcile(group, source):
    first = Consumer(group, "a", [source], InstanceId="one", RackId="rack").join()
    Consumer(group, "b", [source]).join()
    found = first.describe()
    assert (found["GroupState"], found["GroupEpoch"], found["AssignmentEpoch"]) == ("Reconciling", 3, 3)
    described, second = found["Members"]
    places = lambda member, name: flat(member.pop(name)["TopicPartitions"], "TopicName")
    assert (places(described, "Assignment"), places(second, "Assignment")) == (partitions(source), set())
    targets = [places(member, "TargetAssignment") for member in (described, second)]
    assert sorted(map(sorted, targets)) == [[(source, 0)], [(source, 1)]]
    assert described == {
        "MemberId": "a",
        "InstanceId": "one",
        "RackId": "rack",
        "MemberEpoch": 2,
        "ClientId": "wire",
        "ClientHost": "/127.0.0.1",
        "SubscribedTopicNames": [source],
        "SubscribedTopicRegex": "",
        "MemberType": 1,
    }


# ---- regular expressions


def matching(group, pattern: str) -> Consumer:
    return Consumer(group, "a", None, SubscribedTopicRegex=pattern)


def test_assigns_topics_when_regex_matches_whole_name(group):
    whole, *_ = (group.client.create(name) for name in (f"{group.name}-1", f"{group.name}-1x", f"x{group.name}-1"))
    member = matching(group, rf"{group.name}-\d").join()
    assert member.owned == set(), "the regex is resolved after the response"
    settle([member], partitions(whole))
    assert member.commit((whole, 0)) == 0
    assert group.delete_offset(whole) == groups.GROUP_SUBSCRIBED_TO_TOPIC
    member.beat(SubscribedTopicRegex="")
    settle([member], set())


def test_assigns_topic_when_it_matches_later(group, source):
    early = group.client.create(f"{group.name}.early")
    member = Consumer(group, "a", [source], SubscribedTopicRegex=rf"{group.name}\..*").join()
    settle([member], partitions(source) | partitions(early))
    late = group.client.create(f"{group.name}.late")
    settle([member], partitions(source) | partitions(early) | partitions(late))


def test_names_the_mistake_when_regex_is_malformed(group):
    for regex, words in [("*a", "repetition operator"), ("[z-a]", "invalid character class range")]:
        start, mistake = matching(group, regex).try_join()["ErrorMessage"].split(": ", 1)
        assert start == f"SubscribedTopicRegex `{regex}` is not a valid regular expression"
        assert words in mistake


@pytest.mark.only("ottla", reason="Kafka does not limit the length")
def test_refuses_regex_when_it_is_above_4096_bytes(group):
    # A class of characters is cheap, so only the length counts.
    errors = [matching(group, f"[{'a' * (size - 2)}]").try_join()["ErrorCode"] for size in (4096, 4097)]
    assert errors == [0, INVALID_REGULAR_EXPRESSION]
    assert matching(group, "(" * 5000).try_join()["ErrorMessage"].endswith("it is longer than 4096 bytes.")


# ---- ACLs


def test_refuses_subscription_when_an_acl_is_missing(strict, strict_group, unique):
    group, client = strict_group, strict_group.client
    topic = client.create(unique("topic"))
    member = Consumer(group, "a", [topic])
    needed = [acls.acl("read", "group", group.name), acls.acl("describe", "topic", topic)]
    with acls.stranger(strict) as member.connection, acls.granted(client.connection, needed) as grant:
        for error in (groups.GROUP_AUTHORIZATION_FAILED, groups.TOPIC_AUTHORIZATION_FAILED):
            assert member.try_join()["ErrorCode"] == error
            grant()
            client.catch_up()
        assert member.join().owned == partitions(topic)


@pytest.fixture
def half_allowed(strict, strict_group):
    """A member whose regex matches two topics, of which it may describe only the first.
    The returned function allows the other one."""
    group, client = strict_group, strict_group.client
    topics = [client.create(f"{group.name}.{name}") for name in ("allowed", "secret")]
    member = matching(group, rf"{group.name}\..*")
    needed = [acls.acl("read", "group", group.name), *(acls.acl("describe", "topic", name) for name in topics)]
    with acls.stranger(strict) as member.connection, acls.granted(client.connection, needed) as grant:
        grant()
        grant()
        client.catch_up()
        member.join()
        until("an assignment", lambda: member.beat() and member.owned)
        yield member, topics, grant


def test_omits_topic_when_regex_member_may_not_see_it(half_allowed):
    member, (allowed, _), _ = half_allowed
    assert member.owned == partitions(allowed)


@pytest.mark.only("ottla", reason="Kafka notices a new ACL only after ten minutes")
def test_assigns_topic_when_an_acl_allows_it_later(half_allowed):
    member, (allowed, secret), grant = half_allowed
    grant()
    settle([member], partitions(allowed) | partitions(secret))


@pytest.mark.only("ottla", reason="Kafka returns -1 when it fails to write the record")
def test_refuses_subscription_when_it_is_above_1_mib(group):
    names = [f"{number}".ljust(200, "x") for number in range(6000)]
    assert Consumer(group, "a", names).try_join()["ErrorCode"] == groups.INVALID_REQUEST
