"""A data directory with live groups moves between Kafka and Ottla, and back."""

import pytest

from harness.nodes.compaction import BUSY
from harness.nodes.view import TOPIC_CONFIGS, configure
from harness.waiting import until
from harness.wire import group_log, groups
from harness.wire.group_log import CLASSIC, OFFSETS, ONE_PARTITION, compacted
from harness.wire.groups import QUICK, Client, Group, hand_over, partitions, when_ready
from harness.wire.members import KINDS, Classic, Consumer, Streams, reading, settle, topology

pytestmark = [
    pytest.mark.long,
    pytest.mark.heavy,
    pytest.mark.timeout(600),
    pytest.mark.only("ottla", reason="it runs both brokers"),
]


def sessions(timeout_ms: int) -> dict[str, str]:
    """Returns broker properties for the session timeout of both types of group."""
    values = dict.fromkeys(["session.timeout", "min.session.timeout", "max.session.timeout"], timeout_ms)
    values |= dict.fromkeys(["heartbeat.interval", "min.heartbeat.interval", "max.heartbeat.interval"], 500)
    return {f"group.{kind.TYPE}.{key}.ms": str(value) for kind in KINDS for key, value in values.items()}


def live_groups(client: Client) -> list[tuple[list, set]]:
    """Returns the members of several groups, each with all its partitions or tasks."""
    left, right = client.create("left"), client.create("right", 3)
    both = partitions(left) | partitions(right, 3)
    named, matching, mixed = (Group(client, name) for name in ("named", "matching", "mixed"))
    streams = Group(client, "streams", QUICK | {"streams.num.standby.replicas": "1"})
    parts = topology(reading(left, StateChangelogTopics=[{"Name": "changelog"}]), reading(right))
    processor = lambda name: Streams(streams, name, [], Topology=parts, UserEndpoint={"Host": name, "Port": 80})
    return [
        ([Consumer(named, name, [left, right, "missing"], InstanceId=name, RackId="rack") for name in "ab"], both),
        ([Consumer(matching, name, None, SubscribedTopicRegex="left|right") for name in "ab"], both),
        ([Consumer(mixed, "a", [left]), Classic(mixed, left)], partitions(left)),
        ([processor(name) for name in "ab"], both),
    ]


def observed(members: list) -> tuple:
    """Sends a heartbeat of each member. Returns their epochs and assignments, the group's epochs, and its offsets."""
    for member in members:
        member.beat()
    found = members[0].describe()
    described = [(one["MemberId"], one["MemberEpoch"], one["InstanceId"], one["RackId"]) for one in found["Members"]]
    own = [(member.epoch, member.owned, getattr(member, "standby", None)) for member in members]
    return (
        own,
        described,
        found["GroupEpoch"],
        found["AssignmentEpoch"],
        found["GroupState"],
        members[0].group.offsets(),
    )


@pytest.mark.parametrize("rack", [{}, {"broker.rack": "rack-1"}], ids=["no-rack", "rack"])
@pytest.mark.parametrize("first, second", [("ottla", "kafka"), ("kafka", "ottla")])
def test_keeps_epochs_when_other_broker_takes_over(new_broker, first, second, rack):
    """The group epoch would grow if the brokers had different hashes of the topics."""
    broker = new_broker(ONE_PARTITION | sessions(600_000) | rack, target=first).start()
    client = Client(broker)
    live = live_groups(client)
    for members, everything in live:
        settle([member.join() for member in members], everything)
    for target in (second, first):
        for members, _ in live:
            assert all(member.commit(place) == 0 for member in members for place in member.owned)
        before = [observed(members) for members, _ in live]
        hand_over(broker, client, target)
        for _ in range(2):
            assert [observed(members) for members, _ in live] == before
        # This broker writes records of every type, too.
        for members, everything in live:
            members[1].leave()
            settle(members[:1], everything)
            members[1].name = "" if isinstance(members[1], Classic) else f"new on {target}"
            settle([members[0], members[1].join()], everything)


def compact(broker, bystander: Group, topic: str, names: list[str]) -> None:
    """Waits until the log has neither old records nor tombstones of these groups."""
    eager = {"segment.ms": "100", "delete.retention.ms": "0", "min.cleanable.dirty.ratio": "0"}
    configure(broker, TOPIC_CONFIGS, OFFSETS, eager)

    def is_clean() -> bool:
        assert bystander.commit((topic, 0)) == 0
        return all((records := group_log.read(broker, name)) == compacted(records) for name in names)

    until("the compaction", is_clean)


def test_kafka_loads_groups_after_classic_use_on_ottla(new_broker):
    """Old members once reappeared after a compaction, so that Kafka could not load the partition and all its groups.
    Classic consumers use the `used` ids. The `corrupted` ids have a classic record without tombstones, as Ottla 0.1
    wrote it."""
    broker = new_broker(ONE_PARTITION | BUSY | sessions(600_000), target="kafka").start()
    client = Client(broker)
    topic = client.create("topic")
    bystander, share = Group(client, "bystander"), Group(client, "share")
    used, corrupted = ({Group(client, f"{name}-{kind.TYPE}"): kind for kind in KINDS} for name in ("used", "corrupt"))
    for group, kind in (used | corrupted).items():
        assert kind(group, "old", [topic]).join().commit((topic, 0)) == 0
    sharing = {"GroupId": share.name, "MemberId": "old", "SubscribedTopicNames": [topic]}
    assert when_ready(lambda: client.ask("ShareGroupHeartbeat", 1, sharing))["ErrorCode"] == 0
    Classic(bystander, topic).join().leave()
    read = lambda: [record for record in group_log.read(broker, bystander.name) if record.type == CLASSIC]
    empty = until("the record of the empty group", lambda: (records := read())[1:] and records[-1])
    for group in corrupted:
        group_log.write(broker, group.name, [empty])

    hand_over(broker, client, "ottla", sessions(1000))
    assert Classic(share, topic).try_join() == groups.INCONSISTENT_GROUP_PROTOCOL
    for group in used:
        classic = Classic(group, topic)
        until("the end of the old Streams member", lambda: classic.try_join() == 0)
        assert classic.sync() in (0, groups.REBALANCE_IN_PROGRESS)
        settle([classic], partitions(topic))
        classic.leave()

    hand_over(broker, client, "kafka", sessions(600_000))
    members = [kind(group, "new", [topic]).join() for group, kind in (used | corrupted).items()]
    compact(broker, bystander, topic, [member.group.name for member in members])
    hand_over(broker, client, "kafka")
    assert (bystander.offsets(), share.type()) == ({(topic, 0): 7}, "share")
    for member in members:
        assert [one["MemberId"] for one in member.describe()["Members"]] == ["new"]
        assert member.group.offsets() == {(topic, 0): 7}
        settle([member], partitions(topic))
