"""Streams groups (KIP-1071): topologies, internal topics, statuses, standby tasks, endpoints and descriptions.
test_group_members.py and test_group_offsets.py have the rules that consumer groups share."""

from collections import Counter

import pytest

from harness.nodes import acls
from harness.waiting import until
from harness.wire import groups, requests
from harness.wire.groups import INVALID_REQUEST, Group, partitions
from harness.wire.members import Streams, flat, pair, reading, settle, topology

STALE_TOPOLOGY, MISSING_SOURCES, WRONG_PARTITIONS, MISSING_INTERNAL, SHUTDOWN, DELAYED, MISSING_TAGS = range(7)
STREAMS_INVALID_TOPOLOGY = 130
NOT_REQUESTED, NOT_STORED, AVAILABLE = 0, 1, 3


def running(group: Group, *subtopologies: dict, name: str = "a", **fields) -> Streams:
    return Streams(group, name, [], Topology=topology(*subtopologies), **fields)


def stateful(topic: str, **changelog) -> dict:
    """Returns a subtopology with a store."""
    return reading(topic, StateChangelogTopics=[{"Name": f"{topic}-changelog"} | changelog])


def error(answer: dict) -> tuple[int, str | None]:
    return answer["ErrorCode"], answer["ErrorMessage"]


# ---- topologies


def test_creates_internal_topics_when_member_joins(group, source):
    """KAFKA-19978: an application reported that it was running, while its internal topics were missing."""
    changelog, middle, fixed = (f"{source}-{name}" for name in ("changelog", "middle", "fixed"))
    configs = {"cleanup.policy": "compact", "retention.ms": "123456"}
    first = stateful(source, TopicConfigs=[{"Key": key, "Value": value} for key, value in configs.items()])
    member = running(
        group,
        first | {"RepartitionSinkTopics": [middle, fixed]},
        {"SubtopologyId": middle, "RepartitionSourceTopics": [{"Name": middle}]},
        {"SubtopologyId": fixed, "RepartitionSourceTopics": [{"Name": fixed, "Partitions": 3, "ReplicationFactor": 1}]},
    ).join()
    assert (set(member.status), member.owned) == ({MISSING_INTERNAL}, set())

    def has_tasks() -> bool:
        member.beat()
        assert set(member.status) == (set() if member.owned else {MISSING_INTERNAL})
        return bool(member.owned)

    until("the tasks", has_tasks)
    assert member.owned == partitions(source) | partitions(middle) | partitions(fixed, 3)
    assert [group.client.partition_count(name) for name in (changelog, middle, fixed)] == [2, 2, 3]
    [found] = group.client.ask(*requests.describe_configs(4, 2, changelog, list(configs)))["Results"]
    assert {one["Name"]: one["Value"] for one in found["Configs"]} == configs
    described = {one["SubtopologyId"]: one for one in member.describe()["Topology"]["Subtopologies"]}
    assert [(one["Name"], one["Partitions"]) for one in described[source]["StateChangelogTopics"]] == [(changelog, 2)]


def test_reports_cause_when_topic_cannot_be_created(group, source):
    member = running(group, stateful(source, ReplicationFactor=3)).join()
    until("the cause", lambda: member.beat() and "Creation failed" in member.status[MISSING_INTERNAL])
    assert (member.owned, group.listed()[2]) == (set(), "NotReady")


def test_reports_status_until_source_topic_exists(group, unique):
    """KAFKA-19978: the client waits for a response without a status."""
    topic = unique("late")
    member = Streams(group, "a", [topic]).join()
    for _ in range(3):
        assert (member.status, member.owned) == ({MISSING_SOURCES: f"Source topics {topic} are missing."}, set())
        # The application stops after two intervals with this status, so the interval must not be shortened.
        assert member.beat()["HeartbeatIntervalMs"] == 5000
    assert (group.listed()[2], group.client.partition_count(topic)) == ("NotReady", 0)
    group.client.create(topic)
    member.beat()
    assert (member.status, member.owned) == ({}, partitions(topic))
    group.client.drop(topic)
    member.beat()
    assert (set(member.status), member.owned) == ({MISSING_SOURCES}, set())


def test_reports_status_when_copartitioned_topics_differ(group, source, unique):
    other = group.client.create(unique("other"), 3)
    joined = reading(source, SourceTopics=[source, other], CopartitionGroups=[{"SourceTopics": [0, 1]}])
    member = running(group, joined).join()
    assert (set(member.status), member.owned) == ({WRONG_PARTITIONS}, set())
    group.client.grow(source, 3)
    settle([member], partitions(source, 3))


def test_reports_status_when_changelog_has_wrong_size(group, source):
    group.client.create(f"{source}-changelog", 3)
    member = running(group, stateful(source)).join()
    assert (set(member.status), member.owned) == ({WRONG_PARTITIONS}, set())


@pytest.mark.only("ottla", reason="Kafka does not limit the number of tasks")
def test_reports_status_when_tasks_are_above_the_limit(group, source):
    # Three replicas keep the topic missing.
    middle = {"Name": f"{source}-middle", "ReplicationFactor": 3}
    first = reading(source, RepartitionSinkTopics=[middle["Name"]])
    for tasks, status in [(100_001, WRONG_PARTITIONS), (100_000, MISSING_INTERNAL)]:
        second = {"SubtopologyId": "second", "RepartitionSourceTopics": [middle | {"Partitions": tasks - 2}]}
        member = running(Group(group.client, f"{group.name}-{tasks}"), first, second).join()
        assert (set(member.status), member.owned) == ({status}, set())


def test_reports_status_when_topology_is_stale(group, source):
    Streams(group, "a", [], Topology=topology(reading(source), epoch=1)).join()
    assert set(Streams(group, "b", [source]).join().status) == {STALE_TOPOLOGY}


def test_refuses_join_when_topology_is_not_supported(group, source):
    member = Streams(group, "a", [source]).join()
    changed = (INVALID_REQUEST, "Topology updates are not supported yet.")
    for sent, expected in [
        (topology(reading(source), reading("more")), changed),
        (topology(reading(source), epoch=1), changed),
        (
            topology(reading(source, SourceTopicRegex=["a.*"])),
            (INVALID_REQUEST, "Regular expressions for source topics are not supported yet."),
        ),
        (None, (INVALID_REQUEST, "Topology must be non-null when (re-)joining.")),
    ]:
        assert error(Streams(group, "b", [], Topology=sent).try_join()) == expected
    assert member.beat()["MemberEpoch"] == 2


def test_refuses_join_when_topology_is_invalid(group, source):
    for subtopology in (stateful(source, Partitions=2), reading("__consumer_offsets"), reading("no name")):
        assert running(group, subtopology).try_join()["ErrorCode"] == STREAMS_INVALID_TOPOLOGY, subtopology


def test_refuses_heartbeat_when_tasks_are_invalid(group, source):
    member = Streams(group, "a", [source]).join()
    unknown, beyond = member.owning({("unknown", 0)}), member.owning({(source, 2)})
    for fields in (unknown, beyond, {"ActiveTasks": []}, {"Topology": member.fields["Topology"]}):
        assert member.send(**fields)["ErrorCode"] == INVALID_REQUEST, fields


def test_names_first_mistake_when_heartbeat_has_several(group, source):
    member = Streams(group, "a", [source])
    for fields, text in [
        ({"MemberId": ""}, "MemberId can't be empty."),
        ({"RackId": ""}, "RackId can't be empty."),
        ({"RebalanceTimeoutMs": -1}, "RebalanceTimeoutMs must be provided in first request."),
        ({"MemberEpoch": -2}, "InstanceId can't be null."),
        ({"MemberEpoch": -3}, "MemberEpoch is -3, but must be greater than or equal to -2."),
        ({"MemberEpoch": 1}, "If one task-type is non-null, all must be non-null."),
        ({"Topology": None}, "StandbyTasks must be empty when (re-)joining."),
    ]:
        assert error(member.try_join(StandbyTasks=None, **fields)) == (INVALID_REQUEST, text)


# ---- statuses and configs


def test_delays_first_assignment_when_group_is_new(group, source):
    group.configure({"streams.initial.rebalance.delay.ms": "600000"})
    members = [Streams(group, name, [source]).join() for name in "ab"]
    assert [(one.epoch, set(one.status), one.owned) for one in members] == [(1, {DELAYED}, set())] * 2
    members[0].beat(ShutdownApplication=True)
    assert set(members[0].status) == {DELAYED, SHUTDOWN}, "several statuses come together"


def test_assigns_tasks_when_initial_delay_is_over(group, source):
    group.configure({"streams.initial.rebalance.delay.ms": "200"})
    member = Streams(group, "a", [source]).join()
    assert (member.epoch, set(member.status)) == (1, {DELAYED})
    settle([member], partitions(source))
    assert (member.epoch, member.status) == (2, {})


def test_tells_others_when_a_member_asks_for_shutdown(group, source):
    first, second = pair(Streams, group, source)
    assert first.send(MemberEpoch=-1, ShutdownApplication=True)["ErrorCode"] == 0
    second.beat()
    assert set(second.status) == {SHUTDOWN}
    second.leave()
    assert first.join().status == {}, "an empty group forgets the request"


def test_reports_status_when_a_client_tag_is_missing(group, source):
    group.configure({"streams.rack.aware.assignment.tags": "zone"})
    member = Streams(group, "a", [source]).join()
    assert set(member.status) == {MISSING_TAGS}
    member.beat(ClientTags=[{"Key": "zone", "Value": "1"}])
    assert member.status == {}


def test_names_broker_values_when_member_beats(strict_group, unique):
    member = Streams(strict_group, "a", [strict_group.client.create(unique("topic"))]).join()
    old, new = member.send(version=0), member.send(version=1)
    assert (new["HeartbeatIntervalMs"], new["TaskOffsetIntervalMs"]) == (6000, 60_000)
    assert (old["AcceptableRecoveryLagLegacy"], new["AcceptableRecoveryLag"]) == (0, 10_000)


@pytest.mark.only("ottla", reason="Kafka sends an assignment only once")
def test_repeats_assignment_when_owned_tasks_differ(group, source):
    """franz-go, February 2026, for Streams groups: the response with a new assignment was lost."""
    first, second = pair(Streams, group, source)
    second.leave()
    assert first.assigned(first.send()) == partitions(source), "this response is lost"
    assert first.assigned(first.beat()) == partitions(source)


# ---- standby tasks and endpoints


def test_places_each_standby_when_processes_suffice(group, unique):
    """KAFKA-20899: the assignor did not try all members. No process may have two copies of a task."""
    topic, plain = group.client.create(unique("topic"), 4), group.client.create(unique("plain"))
    group.client.create(f"{topic}-changelog", 4)
    processes = {"a": "one", "b": "one", "c": "two", "d": "three"}
    parts = stateful(topic), reading(plain)
    members = [running(group, *parts, name=name, ProcessId=process).join() for name, process in processes.items()]
    for standbys in (0, 1, 2):
        group.configure({"streams.num.standby.replicas": str(standbys)})
        settle(members, partitions(topic, 4) | partitions(plain))
        copies = [(processes[one.name], task) for one in members for task in [*one.owned, *one.standby]]
        assert len(set(copies)) == len(copies)
        expected = dict.fromkeys(partitions(topic, 4), 1 + standbys) | dict.fromkeys(partitions(plain), 1)
        assert Counter(task for _, task in copies) == expected


def test_sends_endpoints_when_their_epoch_has_changed(group, source):
    group.configure({"streams.num.standby.replicas": "1"})
    group.client.create(f"{source}-changelog")
    endpoint = lambda name: {"Host": name, "Port": 65_535}
    members = [running(group, stateful(source), name=name, UserEndpoint=endpoint(name)).join() for name in "ab"]
    settle(members, partitions(source))
    answer = members[0].beat(EndpointInformationEpoch=-1)
    found = {
        one["UserEndpoint"]["Host"]: (flat(one["ActivePartitions"], "Topic"), flat(one["StandbyPartitions"], "Topic"))
        for one in answer["PartitionsByUserEndpoint"]
    }
    assert found == {one.name: (one.owned, partitions(source) - one.owned) for one in members}
    known = {"EndpointInformationEpoch": answer["EndpointInformationEpoch"]}
    assert members[0].beat(**known)["PartitionsByUserEndpoint"] is None
    members[1].beat(UserEndpoint=endpoint("c"))
    changed = members[0].beat(**known)["PartitionsByUserEndpoint"]
    assert sorted((one["UserEndpoint"] for one in changed), key=str) == [endpoint("a"), endpoint("c")]


# ---- descriptions


def test_describes_member_when_it_has_sent_everything(group, source):
    own = {
        "InstanceId": "one",
        "RackId": "rack",
        "ProcessId": "process",
        "UserEndpoint": {"Host": "host", "Port": 80},
        "ClientTags": [{"Key": "zone", "Value": "1"}],
        "TaskOffsets": [{"SubtopologyId": source, "Partition": 0, "Offset": 5}],
        "TaskEndOffsets": [{"SubtopologyId": source, "Partition": 0, "Offset": 9}],
    }
    member = Streams(group, "a", [source], **own).join()
    member.beat(**own)  # Kafka forgets the offsets in the first heartbeat of a group.
    found = member.describe()
    tasks = {"ActiveTasks": [{"SubtopologyId": source, "Partitions": [0, 1]}], "StandbyTasks": [], "WarmupTasks": []}
    rest = {"MemberId": "a", "MemberEpoch": 2, "ClientId": "wire", "ClientHost": "/127.0.0.1", "TopologyEpoch": 0}
    assert found["Members"] == [own | rest | {"Assignment": tasks, "TargetAssignment": tasks, "IsClassic": False}]
    assert [found[name] for name in ("GroupState", "GroupEpoch", "AssignorName")] == ["Stable", 2, "sticky"]


def description(topic: str) -> dict:
    node = lambda name, kind, **more: (
        {"Name": name, "NodeType": kind, "SourceTopics": [], "SinkTopic": None, "Stores": [], "Successors": []} | more
    )
    nodes = [node("in", 1, SourceTopics=[topic], Successors=["out"]), node("out", 3, SinkTopic="sink")]
    store = {"Source": node("all", 1, SourceTopics=["global"]), "Processor": node("keep", 2, Stores=["store"])}
    return {"Subtopologies": [{"SubtopologyId": topic, "Nodes": nodes}], "GlobalStores": [store]}


def push(group: Group, topic: str, **fields) -> int:
    body = {"GroupId": group.name, "MemberId": "a", "TopologyDescription": description(topic)} | fields
    return group.client.ask("StreamsGroupTopologyDescriptionUpdate", 0, body)["ErrorCode"]


def stored(member: Streams, is_wanted: bool = True) -> tuple[int, dict | None]:
    found = member.describe(IncludeTopologyDescription=is_wanted)
    return found["TopologyDescriptionStatus"], found["TopologyDescription"]


def test_wants_no_description_when_plugin_is_missing(group, source):
    member = Streams(group, "a", [source])
    assert not member.accept(member.try_join())["TopologyDescriptionRequired"]
    assert (push(group, source), stored(member)) == (groups.UNSUPPORTED_VERSION, (NOT_STORED, None))


def test_keeps_description_until_group_is_deleted(strict_group, unique):
    group, topic = strict_group, strict_group.client.create(unique("topic"))
    member = Streams(group, "a", [topic])
    assert member.accept(member.try_join())["TopologyDescriptionRequired"]
    assert push(group, topic, MemberId="other") == groups.UNKNOWN_MEMBER_ID
    assert push(group, topic, TopologyEpoch=1) == INVALID_REQUEST
    assert stored(member) == (NOT_STORED, None)
    assert push(group, topic) == 0
    assert (stored(member), stored(member, False)) == ((AVAILABLE, description(topic)), (NOT_REQUESTED, None))
    assert not member.beat()["TopologyDescriptionRequired"]
    member.leave()
    assert group.delete() == 0
    assert member.accept(member.try_join())["TopologyDescriptionRequired"]
    assert stored(member) == (NOT_STORED, None)


@pytest.mark.only("ottla", reason="Kafka does not limit the size")
def test_refuses_description_when_it_is_above_1_mib(strict_group, unique):
    group, topic = strict_group, strict_group.client.create(unique("topic"))
    member = Streams(group, "a", [topic]).join()
    parts = lambda count: [{"SubtopologyId": f"{number:04}" * 2500, "Nodes": []} for number in range(count)]
    assert push(group, topic, TopologyDescription={"Subtopologies": parts(105)}) == INVALID_REQUEST
    assert stored(member) == (NOT_STORED, None)
    assert push(group, topic, TopologyDescription={"Subtopologies": parts(104)}) == 0


# ---- ACLs


def test_creates_no_topic_until_member_has_all_acls(strict, strict_group, unique):
    group, client = strict_group, strict_group.client
    topic = client.create(unique("topic"))
    member, changelog = running(group, stateful(topic)), f"{topic}-changelog"
    needed = [acls.acl("read", "group", group.name), *(acls.acl("describe", "topic", t) for t in (topic, changelog))]
    needed.append(acls.acl("create", "topic", changelog))
    with acls.stranger(strict) as member.connection, acls.granted(client.connection, needed) as grant:
        for refusal in (groups.GROUP_AUTHORIZATION_FAILED, *[groups.TOPIC_AUTHORIZATION_FAILED] * 2):
            assert member.try_join()["ErrorCode"] == refusal
            grant()
            client.catch_up()
        assert "Unauthorized to CREATE" in member.join().status[MISSING_INTERNAL]
        client.catch_up()
        assert client.partition_count(changelog) == 0
        grant()
        settle([member], partitions(topic))


@pytest.mark.only("ottla", reason="Kafka keeps every offset that a member reports")
def test_bounds_offsets_when_their_tasks_do_not_exist(group, source):
    member = Streams(group, "a", [source]).join()
    offsets = [{"SubtopologyId": name, "Partition": index} for name in ("0", "x" * 256) for index in range(500)]
    member.beat(TaskOffsets=offsets)
    [described] = member.describe()["Members"]
    assert len(described["TaskOffsets"]) == len(partitions(source)) + 100
