"""Request sequences (scenes) for consumer groups (KIP-848) and Streams groups (KIP-1071).

The scenes avoid the known differences of docs/differences.md: no static member repeats its join, and Streams members
report the tasks that they have. Their topic has an even number of partitions, so that two members get equal shares.
"""

from typing import TYPE_CHECKING

from harness.wire.schema import default, messages

if TYPE_CHECKING:
    from harness.converse.plan import Plan


class Member:
    """A member whose requests refer to its newest epoch and assignment."""

    HEARTBEAT: str
    DESCRIBE: str
    #: The path of each field with owned partitions or tasks in a response.
    OWNED: dict[str, str]

    def __init__(self, plan: Plan, group: str, name: str, fields: dict):
        """`fields` are those of a join."""
        self.plan, self.group, self.name = plan, group, name
        self.instance = plan.world.one(None, None, f"{name}-instance")
        self.fields = fields | {"RebalanceTimeoutMs": 60_000, "RackId": plan.world.one(None, "rack")}
        #: Numbers of the steps whose responses have the newest epoch and the newest assignment.
        self.answered = self.assigned = 0

    def send(self, sent: dict | None = None, **given) -> int:
        """Adds a heartbeat that has only the given fields besides ids and epoch."""
        unchanged = {each.name: default(each) for each in messages(self.HEARTBEAT)[0].fields}
        own = {"GroupId": self.group, "MemberId": self.name, "InstanceId": self.instance}
        own["MemberEpoch"] = f"${self.answered}.MemberEpoch"
        return self.plan.ask(self.HEARTBEAT, sent=sent, **unchanged | own | given)

    def join(self) -> None:
        self.answered = self.assigned = self.send(MemberEpoch=0, **self.fields, **dict.fromkeys(self.OWNED, []))

    def beat(self, is_assigned: bool, sent: dict | None = None) -> None:
        """Adds a heartbeat that confirms the assignment. `is_assigned` is true if the response has a new one."""
        self.answered = self.send(sent, **{name: f"${self.assigned}.{path}" for name, path in self.OWNED.items()})
        self.assigned = self.answered if is_assigned else self.assigned

    def look(self, topic: str) -> None:
        """Adds a request that leaves the members as they are."""
        world, epoch = self.plan.world, f"${self.answered}.MemberEpoch"
        named = {"Name": topic, "TopicId": f"$topic {topic}"}
        offsets = [named | {"Partitions": [{"PartitionIndex": 0, "CommittedOffset": 5}]}]
        own = {"GroupId": self.group, "MemberId": world.one(self.name, odd=["absent"])}
        commit = {"GenerationIdOrMemberEpoch": world.one(epoch, odd=[-1, 1, 99]), "GroupInstanceId": None}
        fetch = own | {"MemberEpoch": world.one(epoch, odd=[1, 99]), "Topics": [named | {"PartitionIndexes": [0]}]}
        api, versions, given = world.dice.choice(
            [
                (self.DESCRIBE, (0, 99), {"GroupIds": [self.group]}),
                (self.DESCRIBE, (0, 99), {"GroupIds": [self.group]}),
                ("OffsetCommit", (8, 99), own | commit | {"Topics": offsets}),
                ("OffsetFetch", (9, 99), {"Groups": [fetch]}),
                ("OffsetDelete", (0, 99), {"GroupId": self.group}),
                ("DescribeGroups", (0, 99), {"Groups": [self.group]}),
                ("DeleteGroups", (0, 99), {"GroupsNames": [self.group]}),
                ("ListGroups", (0, 99), {}),
            ]
        )
        self.plan.ask(api, versions, **given)


class Consumer(Member):
    HEARTBEAT, DESCRIBE = "ConsumerGroupHeartbeat", "ConsumerGroupDescribe"
    OWNED = {"TopicPartitions": "Assignment.TopicPartitions"}


class Streams(Member):
    HEARTBEAT, DESCRIBE = "StreamsGroupHeartbeat", "StreamsGroupDescribe"
    OWNED = {name: name for name in ("ActiveTasks", "StandbyTasks", "WarmupTasks")}


def _topic(plan: Plan) -> str:
    name = f"~s{len(plan.steps)}"
    plan.create({name: plan.world.one(2, 4)})
    return name


def _share(first: Member, second: Member, topic: str) -> None:
    """The second member joins, and gets half of the first one's assignment. Then it leaves, or is replaced."""
    dice = first.plan.dice
    for step in (second.join, lambda: first.beat(True), lambda: first.beat(False), lambda: second.beat(True)):
        step()
        if dice.random() < 0.4:
            dice.choice([first, second]).look(topic)
    if dice.random() < 0.5:
        first.send(MemberEpoch=dice.choice([1, 2, 99]))
    if second.instance and dice.random() < 0.7:
        second.send(MemberEpoch=-2)
        second.name += "-again"
        second.join()
    second.send(MemberEpoch=-1)
    first.beat(True)
    if dice.random() < 0.5:
        first.send(MemberEpoch=-1)
    first.look(topic)


def consumers(plan: Plan) -> None:
    """Two members of a consumer group share a topic."""
    topic = _topic(plan)
    fields = {"SubscribedTopicNames": [topic], "ServerAssignor": plan.world.one(None, "uniform", "range")}
    first, second = (Consumer(plan, f"{topic}-group", name, fields) for name in ("~a", "~b"))
    first.join()
    _share(first, second, topic)


def streams(plan: Plan) -> None:
    """Two members of a Streams group share the tasks of a topic. Tasks with a store wait for their changelog."""
    topic = _topic(plan)
    stores = plan.world.one([], [{"Name": f"{topic}-changelog"}])
    topology = {"Subtopologies": [{"SubtopologyId": "0", "SourceTopics": [topic], "StateChangelogTopics": stores}]}

    def member(name: str) -> Streams:
        endpoint = plan.world.one(None, {"Host": name, "Port": 80})
        return Streams(
            plan, f"{topic}-group", name, {"Topology": topology, "ProcessId": name, "UserEndpoint": endpoint}
        )

    first = member("~a")
    first.join()
    if stores:
        first.beat(True, {"until": "Status=[]"})
    _share(first, member("~b"), topic)
