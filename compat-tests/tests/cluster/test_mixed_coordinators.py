"""A group's coordinator moves between Kafka and Ottla brokers, and each loads the records that the other wrote."""

import pytest
from confluent_kafka import KafkaException, TopicPartition

from harness import settings
from harness.clients.rdkafka import commit, consumer, produce
from harness.nodes import view
from harness.nodes.mixed import KAFKA_NEW, NEWEST, OTTLA, PAIRS, RELEASE, TOPIC, named, rearrange, start_joined, version
from harness.topics import make_topic
from harness.waiting import until
from harness.wire.connection import Connection
from harness.wire.groups import Client, Group, partitions
from harness.wire.members import KINDS, Classic, settle

pytestmark = [pytest.mark.long, pytest.mark.heavy]

OFFSETS = "__consumer_offsets"
NOT_COORDINATOR = 16


def move(cluster, leader: int, other: int) -> None:
    """Moves the leader of the groups' only partition to a broker.

    Kafka's coordinator (4.3.1, 4.4.0) has a race when it loads the partition. It reads the high watermark at the
    last batch, and registers for later changes only afterwards. If a follower confirms a batch in between, the
    coordinator notices it only with the next write. Until then it returns old offsets. Heartbeats, which wait for
    the loaded batches, fail repeatedly after five seconds with COORDINATOR_NOT_AVAILABLE, until the member's session
    ends. This function therefore sends Kafka a write of an unrelated group."""
    rearrange(cluster, OFFSETS, {0: [leader, other]})
    until("the new coordinator", lambda: view.coordinator(cluster, "any") == leader)
    if cluster.nodes[leader].target == "kafka":
        commit(cluster.bootstrap, "bystanders", TopicPartition(TOPIC, 3, 1))


def committed(cluster, group: str) -> dict[int, tuple[int, str]] | None:
    """Returns the group's offsets and metadata for the topic, or None if the coordinator cannot return them yet."""
    with Connection(cluster.nodes[view.coordinator(cluster, group)]) as connection:
        answer = connection.ask("OffsetFetch", 2, {"GroupId": group, "Topics": None})
    # The Python client adds a zero byte to the metadata.
    found = {
        one["PartitionIndex"]: one["ErrorCode"] or (one["CommittedOffset"], (one["Metadata"] or "").rstrip("\0"))
        for topic in answer["Topics"]
        for one in topic["Partitions"]
    }
    return found if answer["ErrorCode"] == 0 else None


def described(cluster, group: str) -> tuple[str, list[str]]:
    """Returns the group's state and members, as its coordinator describes them."""
    with Connection(cluster.nodes[view.coordinator(cluster, group)]) as connection:
        [found] = connection.ask("DescribeGroups", 0, {"Groups": [group]})["Groups"]
    assert (found["ErrorCode"], found["GroupId"]) == (0, group)
    return found["GroupState"], [member["MemberId"] for member in found["Members"]]


@pytest.mark.timeout(600)
@pytest.mark.parametrize("quorum, joiner", PAIRS, ids=named)
def test_group_coordinator_moves_between_the_kinds(new_cluster, quorum, joiner):
    """Members keep their ids and their generation. Offsets that members or other clients commit or remove are kept."""
    overrides = {"offsets.topic.num.partitions": "1", "group.initial.rebalance.delay.ms": "0"}
    cluster = new_cluster("1", kind=quorum[0], version=version(quorum), release=RELEASE, overrides=overrides)
    cluster.add(2, "broker", joiner[0], version(joiner))
    start_joined(cluster)
    make_topic(cluster, TOPIC, 4, copies=2)
    produce(cluster.bootstrap, TOPIC, [{"value": f"{n}", "partition": n % 4} for n in range(40)])

    # Commits from a client that is not a member. They also create the topic of the groups.
    commit(cluster.bootstrap, "outsiders", TopicPartition(TOPIC, 0, 3, metadata="three"), TopicPartition(TOPIC, 1, 4))
    revoked = []
    member = consumer(cluster.bootstrap, "members", session_timeout_ms=30_000)
    member.subscribe([TOPIC], on_revoke=lambda _, places: revoked.append(places))
    until("an assignment", lambda: (member.poll(0.1), member.assignment())[1])
    who = member.memberid()
    try:
        for turn, leader in enumerate((2, 1, 2, 1)):
            move(cluster, leader, 3 - leader)
            offset = 5 + turn
            places = [TopicPartition(TOPIC, 2, offset, metadata=f"turn {turn}")]
            until("the member's commit", lambda: try_commit(member, places))
            commit(cluster.bootstrap, "outsiders", TopicPartition(TOPIC, 1, 10 + turn))
            move(cluster, 3 - leader, leader)
            until(
                "the member's offset", lambda: (committed(cluster, "members") or {}).get(2) == (offset, f"turn {turn}")
            )
            outside = {0: (3, "three"), 1: (10 + turn, "")}
            until("the outsider's offsets", lambda: committed(cluster, "outsiders") == outside)
            member.poll(1.5)
            assert (member.memberid(), revoked) == (who, []), f"turn {turn}: the member had to join again"
            assert described(cluster, "members") == ("Stable", [who])
    finally:
        member.close()
    # Ottla does not find the offsets that Kafka removed.
    kafkas = [node.number for node in cluster.brokers if node.target == "kafka"]
    move(cluster, kafkas[0], 3 - kafkas[0])
    until("the removal", lambda: removed(cluster, "outsiders"))
    move(cluster, 3 - kafkas[0], kafkas[0])
    until("no offsets", lambda: committed(cluster, "outsiders") == {})
    until("the others' offset", lambda: (committed(cluster, "members") or {}).get(2) == (8, "turn 3"))


def test_live_groups_move_between_the_kinds(new_cluster):
    """Members of consumer groups and Streams groups keep their epochs and assignments, also during a rebalance.
    KAFKA-20115: a JoinGroup that waits must get a response when its coordinator moves."""
    joiner = OTTLA if settings.TARGET == "ottla" else KAFKA_NEW
    overrides = {"offsets.topic.num.partitions": "1", "group.initial.rebalance.delay.ms": "0"}
    for kind in KINDS:
        overrides |= {f"group.{kind.TYPE}.{key}.timeout.ms": "600000" for key in ("session", "max.session")}
    cluster = new_cluster("1", kind="kafka", version=version(KAFKA_NEW), release=NEWEST, overrides=overrides)
    cluster.add(2, "broker", joiner[0], version(joiner))
    for node in cluster.nodes.values():
        node.overrides = {"broker.rack": f"rack{node.number}"}
    start_joined(cluster)
    client = Client(cluster.nodes[1])
    client.create(TOPIC, 4, copies=2)
    until("a coordinator", lambda: view.coordinator(cluster, "any"))
    move(cluster, 1, 2)
    live = [[kind(Group(client, kind.TYPE), "first", [TOPIC]).join()] for kind in KINDS]
    for turn, leader in enumerate((2, 1, 2)):
        for members in live:
            members.append(type(members[0])(members[0].group, f"new{turn}", [TOPIC]).join())
            members[0].beat()
        classic = Group(client, f"classic{turn}", {})
        Classic(classic, TOPIC).join()
        with Connection(cluster.nodes[3 - leader]) as waiting:
            waiting.send(Classic(classic, TOPIC, GroupInstanceId="waiting").join_request())
            until("the rebalance", lambda: classic.listed()[2] == "PreparingRebalance")
            move(cluster, leader, 3 - leader)
            assert waiting.response()["ErrorCode"] == NOT_COORDINATOR
        client.connect(cluster.nodes[leader])
        for members in live:
            kept = members[0].owned
            settle(members, partitions(TOPIC, 4))
            assert ({member.epoch for member in members}, members[0].owned) == ({3 + turn}, kept)
            assert all(member.commit(place) == 0 for member in members for place in member.owned)


def removed(cluster, group: str) -> bool:
    with Connection(cluster.nodes[view.coordinator(cluster, group)]) as connection:
        answer = connection.ask("DeleteGroups", 0, {"GroupsNames": [group]})
    return answer == {"ThrottleTimeMs": 0, "Results": [{"GroupId": group, "ErrorCode": 0}]}


def try_commit(member, places) -> bool:
    try:
        member.poll(0)
        return bool(member.commit(offsets=places, asynchronous=False))
    except KafkaException:
        return False
