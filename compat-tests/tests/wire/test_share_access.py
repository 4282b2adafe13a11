"""The limits of share consumers: ACLs of topics, and quotas."""

import pytest

from harness.nodes.acls import ADMINISTRATOR, PROPERTIES, acl, granted, stranger
from harness.waiting import until
from harness.wire import quotas, requests
from harness.wire.connection import Connection
from harness.wire.groups import TOPIC_AUTHORIZATION_FAILED, Client
from harness.wire.share import SHORT_LOCKS, Session, ShareGroup, ack, acquired, delivered, error


def test_acquires_nothing_when_topic_is_forbidden(strict, strict_shares, unique):
    group = strict_shares
    topic = group.prepare(group.client.create(unique("jobs"), 1))
    group.write(topic, 2)
    needs = [acl("read", "group", group.name), acl("read", "topic", topic)]
    with Session(stranger(strict), group.name, "a", group.client.topic_id(topic)) as session:
        with granted(group.client.connection, needs) as grant:
            grant()
            response = until("a session", lambda: (found := session.fetch())["ErrorCode"] == 0 and found)
            assert (error(response), acquired(response)) == (TOPIC_AUTHORIZATION_FAILED, {})
            grant()
            assert session.take(2) == {0: 1, 1: 1}
        with granted(group.client.connection, needs[:1]) as grant:
            grant()
            group.client.catch_up()
            assert session.acknowledge(ack(0, 1)) == TOPIC_AUTHORIZATION_FAILED
    assert group.progress(topic)[1] != 0


def test_hides_topic_when_client_may_not_describe_it(strict, strict_shares, unique):
    group = strict_shares
    topic = group.client.create(unique("jobs"), 1)
    group.join(topic)
    with granted(group.client.connection, [acl("describe", "group", group.name)]) as grant, stranger(strict) as client:
        grant()
        group.client.catch_up()
        [described] = client.ask("ShareGroupDescribe", 1, {"GroupIds": [group.name]})["Groups"]
        assert (described["ErrorCode"], described["Members"]) == (TOPIC_AUTHORIZATION_FAILED, [])
        everything = {"Groups": [{"GroupId": group.name, "Topics": None}]}
        [offsets] = client.ask("DescribeShareGroupOffsets", 1, everything)["Groups"]
        assert (offsets["ErrorCode"], offsets["Topics"]) == (0, [])


def test_hides_topic_when_cluster_has_no_acl(new_broker):
    """Everybody has ClusterAction here, by `allow.everyone.if.no.acl.found`. That makes no client a broker."""
    broker = new_broker(PROPERTIES | {"offsets.topic.num.partitions": "1"}).start()
    group = ShareGroup(Client(broker), "workers")
    topic = group.client.create("secret", 1)
    group.write(topic, 5)
    assert group.alter_offsets(topic, {0: 3}) == 0
    group.join(topic)

    def codes(client: Connection) -> list[int]:
        end = requests.only_partition(client.ask(*requests.list_offsets(5, topic, -1)), topic)
        [described] = client.ask("ShareGroupDescribe", 1, {"GroupIds": [group.name]})["Groups"]
        named = {"Groups": [{"GroupId": group.name, "Topics": [{"TopicName": topic, "Partitions": [0]}]}]}
        [start] = client.ask("DescribeShareGroupOffsets", 1, named)["Groups"][0]["Topics"][0]["Partitions"]
        return [found["ErrorCode"] for found in (end, described, start)]

    with granted(group.client.connection, [acl("all", "topic", topic, ADMINISTRATOR)]) as grant:
        with stranger(broker) as client:
            assert codes(client) == [0] * 3
            grant()
            group.client.catch_up()
            assert codes(client) == [TOPIC_AUTHORIZATION_FAILED] * 3
        assert group.progress(topic) == (3, 2)


@pytest.mark.only("ottla", reason="Kafka's brokers do not look for share groups")
def test_shows_share_groups_when_a_broker_asks(strict, strict_shares, unique):
    group = strict_shares
    group.prepare(group.client.create(unique("jobs"), 1))

    def sees(client: Connection) -> list[bool]:
        lists = [client.ask("ListGroups", 5, {"TypesFilter": types})["Groups"] for types in ([], ["share"])]
        asked = {"Groups": [{"GroupId": group.name, "Topics": None}]}
        [offsets] = client.ask("DescribeShareGroupOffsets", 0, asked)["Groups"]
        return [*(any(one["GroupId"] == group.name for one in found) for found in lists), bool(offsets["Topics"])]

    needs = [acl("cluster-action", "cluster", "kafka-cluster")]
    with granted(group.client.connection, needs) as grant, stranger(strict) as client:
        assert sees(client) == [False] * 3
        grant()
        group.client.catch_up()
        assert sees(client) == [False, True, True]


def test_keeps_offsets_when_topic_is_forbidden(strict, strict_shares, unique):
    group = strict_shares
    topic = group.client.create(unique("jobs"), 1)
    group.write(topic, 5)
    assert group.alter_offsets(topic, {0: 3}) == 0
    administrator = group.client.connection
    with granted(administrator, [acl("all", "group", group.name)]) as grant, stranger(strict) as connection:
        grant()
        group.client.catch_up()
        group.client.connection = connection
        codes = group.alter_offsets(topic, {0: 0}), group.delete_offsets(topic)
        group.client.connection = administrator
    assert (codes, group.progress(topic)) == ((TOPIC_AUTHORIZATION_FAILED,) * 2, (3, 2))


def test_throttles_fetch_when_quota_is_exceeded(broker, shares, jobs, session, unique):
    limited = unique("limited")
    quotas.change(broker, {"client-id": limited}, consumer_byte_rate=quotas.NOTHING)
    shares.client.catch_up()
    shares.write(jobs, 100)
    assert session.next()["ThrottleTimeMs"] == 0
    assert session.acknowledge(ack(0, 99)) == 0
    # A broker does not read from a throttled connection, so only the expiry of the lock may release its records.
    shares.configure(SHORT_LOCKS)
    shares.write(jobs, 100)
    with Session(Connection(broker, client_id=limited), shares.name, "b", session.topic_id) as slow:
        assert slow.fetch(MaxWaitMs=30_000)["ThrottleTimeMs"] > 0
    quotas.change(broker, {"client-id": limited}, consumer_byte_rate=None)
    assert session.take(100).keys() == set(range(100, 200)), "no record is lost"


@pytest.mark.long
@pytest.mark.only("ottla", reason="Kafka acquires records that it does not send")
def test_uses_no_delivery_when_quota_is_exceeded(broker, shares, jobs, session, unique):
    limited = unique("limited")
    quotas.change(broker, {"client-id": limited}, consumer_byte_rate=quotas.NOTHING)
    shares.client.catch_up()
    shares.configure(SHORT_LOCKS)
    shares.write(jobs, 100)
    assert (session.take(100), session.acknowledge(ack(0, 99))) == (delivered(0, 99), 0)
    with Connection(broker, client_id=limited) as greedy:
        assert greedy.ask(*requests.fetch(11, jobs))["ThrottleTimeMs"] > 0
    shares.write(jobs, 100)
    with Session(Connection(broker, client_id=limited), shares.name, "b", session.topic_id) as slow:
        response = slow.fetch()
        assert response["ThrottleTimeMs"] > 0 and acquired(response) == {}
        assert session.take(100) == delivered(100, 199)
