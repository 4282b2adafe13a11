"""Generates a conversation from a seed: a few topics, and then single requests and scenes in random order. A scene is a
sequence of requests that belong together."""

import random
from collections.abc import Callable

from harness.converse.groups import consumers, streams
from harness.converse.guess import OTHER_CONFIGS, OTHER_VALUES, World, body
from harness.converse.steps import Step
from harness.converse.transactions import timeout, transactional
from harness.wire.schema import messages

#: The weight of each API among single requests. A new API needs a line here, and is then used in all its versions.
APIS = {
    "Produce": 6,
    "Fetch": 6,
    "ListOffsets": 4,
    "Metadata": 3,
    "OffsetCommit": 3,
    "OffsetFetch": 4,
    "FindCoordinator": 1,
    "JoinGroup": 2,
    "Heartbeat": 1,
    "LeaveGroup": 2,
    "SyncGroup": 1,
    "DescribeGroups": 2,
    "ListGroups": 1,
    "ConsumerGroupHeartbeat": 2,
    "ConsumerGroupDescribe": 1,
    "StreamsGroupHeartbeat": 2,
    "StreamsGroupDescribe": 1,
    "StreamsGroupTopologyDescriptionUpdate": 0.3,
    "ApiVersions": 1,
    "CreateTopics": 3,
    "DeleteTopics": 1,
    "InitProducerId": 1,
    "OffsetForLeaderEpoch": 2,
    "DescribeConfigs": 2,
    "AlterConfigs": 1,
    "IncrementalAlterConfigs": 2,
    "AlterReplicaLogDirs": 1,
    "DescribeLogDirs": 1,
    "CreatePartitions": 2,
    "ElectLeaders": 1,
    "AlterPartitionReassignments": 1,
    "ListPartitionReassignments": 1,
    "DescribeQuorum": 1,
    "UpdateFeatures": 1,
    "DescribeCluster": 1,
    "UnregisterBroker": 0.5,
    "ListConfigResources": 1,
    "DescribeTopicPartitions": 2,
    "AddRaftVoter": 0.5,
    "RemoveRaftVoter": 0.5,
    "UnregisterController": 0.5,
    "DeleteGroups": 1,
    "OffsetDelete": 1,
    "DeleteRecords": 1,
    "DescribeProducers": 1,
    "SaslHandshake": 0.5,
    "SaslAuthenticate": 0.5,
    "AddPartitionsToTxn": 1,
    "AddOffsetsToTxn": 0.5,
    "TxnOffsetCommit": 1,
    "EndTxn": 1,
    "WriteTxnMarkers": 0.5,
    "DescribeTransactions": 0.5,
    "ListTransactions": 0.5,
    "GetTelemetrySubscriptions": 0.5,
    "PushTelemetry": 0.5,
    "DescribeAcls": 0.5,
    "CreateAcls": 0.5,
    "DeleteAcls": 0.5,
    "DescribeClientQuotas": 0.5,
    "AlterClientQuotas": 0.5,
    "CreateDelegationToken": 0.2,
    "RenewDelegationToken": 0.2,
    "ExpireDelegationToken": 0.2,
    "DescribeDelegationToken": 0.2,
}
#: Fixed fields that keep random requests from breaking the broker.
HARMLESS = {
    "UpdateFeatures": {"ValidateOnly": True},
    "AlterClientQuotas": {"ValidateOnly": True},
    "UnregisterBroker": {"BrokerId": 7},
    "UnregisterController": {"ControllerId": 7},
    "AddRaftVoter": {"VoterId": 7},
    "RemoveRaftVoter": {"VoterId": 7},
}
#: APIs about topics and about groups, with their versions, for requests that do not wait for responses.
#: Other versions create topics, or have ids of topics or all configs in their responses.
IN_FLIGHT = [
    {
        "CreateTopics": (2, 4),
        "CreatePartitions": (0, 99),
        "DeleteTopics": (1, 5),
        "IncrementalAlterConfigs": (0, 99),
        "Produce": (0, 99),
        "DeleteRecords": (0, 99),
        "ListOffsets": (0, 99),
        "Metadata": (4, 99),
        "DescribeConfigs": (0, 99),
        "DescribeTopicPartitions": (0, 99),
        "OffsetCommit": (0, 99),
    },
    {
        "OffsetCommit": (0, 99),
        "OffsetFetch": (0, 99),
        "OffsetDelete": (0, 99),
        "DeleteGroups": (0, 99),
        "ListGroups": (0, 99),
        "DescribeGroups": (0, 99),
        "ApiVersions": (0, 99),
    },
]
#: The first version to use, if older ones lack a field of HARMLESS.
FIRST = {"UpdateFeatures": 1}


class Plan:
    """A conversation that is being created."""

    def __init__(self, seed: int, apis: list[str] | None = None):
        self.dice = random.Random(seed)
        self.world = World(self.dice)
        self.steps: list[Step] = []
        self.apis = apis or list(APIS)

    def ask(self, api: str, versions: tuple[int, int] = (0, 99), sent: dict | None = None, **given) -> int:
        """Adds a request in a random version and returns its number.
        `sent` has options of the Step, and `given` the values of some fields."""
        valid = messages(api)[0].valid
        version = self.dice.randint(max(valid.first, versions[0], FIRST.get(api, 0)), min(valid.last, versions[1]))
        made = body(self.world, api, version, **HARMLESS.get(api, {}) | given)
        if api == "Metadata" and made.get("AllowAutoTopicCreation", True):  # Kafka creates topics after its response
            sent = {"until": "ErrorCode!=3"} | (sent or {})
        self.steps.append(Step(len(self.steps) + 1, api, version, made, **sent or {}))
        return len(self.steps)

    def topics(self) -> None:
        """Creates the two topics that most requests use."""
        self.world.topics = {"~t1": 1, "~t2": 3}
        self.create(self.world.topics)
        for number in range(self.dice.randint(1, 3)):
            self.produce("~t1", 0, [{"values": [f"first{number}", "more"], "at": number}], -1)

    def create(self, topics: dict[str, int]) -> None:
        """Creates topics with these numbers of partitions."""
        made = [_created(name, count) for name, count in topics.items()]
        self.ask(
            "CreateTopics", (2, 4), Topics=made, timeoutMs=10_000, validateOnly=False
        )  # later versions return all configs
        self.ask(
            "Metadata", (12, 12), Topics=[{"Name": name} for name in topics], AllowAutoTopicCreation=False
        )  # for their ids

    def produce(
        self,
        topic: str,
        partition: int,
        records: list,
        acks: int,
        versions: tuple[int, int] = (0, 99),
        sent: dict | None = None,
        **given,
    ) -> int:
        """Adds a Produce request for one partition."""
        data = {
            "Name": topic,
            "TopicId": f"$topic {topic}",
            "PartitionData": [{"Index": partition, "Records": records}],
        }
        return self.ask("Produce", versions, sent, Acks=acks, TimeoutMs=10_000, TopicData=[data], **given)

    def alone(self) -> None:
        """Adds a single request of a random API."""
        api = self.dice.choices(self.apis, [APIS.get(api, 1) for api in self.apis])[0]
        stretch = self.dice.choice([-1, -3, 1, 5]) if self.dice.random() < 0.03 else 0
        number = self.ask(api, sent={"connection": self.dice.choice([0, 0, 1]), "stretch": stretch})
        if api == "CreateTopics":
            names = [topic.get("Name", "") for topic in self.steps[-1].body.get("Topics", [])]
            self.world.topics |= {name: 1 for name in names if name.startswith("~t")}
        if api == "JoinGroup":
            self.world.members.append(number)
        if api == "InitProducerId":
            self.world.producers.append(number)
        if api == "GetTelemetrySubscriptions":
            self.world.clients.append(number)


def _created(topic: str, partitions: int = 1) -> dict:
    """Returns the part of a CreateTopics request for one topic."""
    return {"Name": topic, "NumPartitions": partitions, "ReplicationFactor": 1}


def settings(plan: Plan) -> None:
    """Checks a few values of brokers, client metrics and groups, without a change."""
    for _ in range(plan.dice.randint(1, 4)):
        kind, keys = plan.dice.choice(list(OTHER_CONFIGS.items()))
        config = {"Name": plan.dice.choice(keys), "Value": plan.dice.choice(OTHER_VALUES)}
        config["ConfigOperation"] = plan.world.one(0, odd=[1, 2, 3])
        resource = {"ResourceType": kind, "ResourceName": plan.world.one("1" if kind == 4 else "~any", odd=[""])}
        plan.ask("IncrementalAlterConfigs", ValidateOnly=True, Resources=[resource | {"Configs": [config]}])


def idempotent(plan: Plan) -> None:
    """An idempotent producer. Its batches are in order, repeated, after gaps, or from an old epoch."""
    first = plan.ask("InitProducerId", TransactionalId=None, ProducerId=-1, ProducerEpoch=-1)
    plan.world.producers.append(first)
    topic, partition, sequence = plan.dice.choice(["~t1", "~t2"]), 0, 0
    for _ in range(plan.dice.randint(2, 5)):
        asked = max(0, sequence + plan.world.one(0, 0, 0, odd=[1, -1, -2, 5], chance=0.3))
        batch = plan.world.batch(producer=f"${first}.ProducerId", epoch=plan.world.one(0, odd=[1, -1]), sequence=asked)
        plan.produce(topic, partition, [batch], plan.world.one(-1, 1))
        if asked == sequence:
            sequence += len(batch["values"])


class Member:
    """A member of a group. Its requests refer to its own member id and generation."""

    def __init__(self, plan: Plan, group: str, connection: int):
        self.plan, self.group, self.sent = plan, group, {"connection": connection}
        self.kind = plan.world.one("consumer", "consumer", odd=["connect"])
        self.protocols = plan.world.one(["range"], ["range", "sticky"], ["sticky", "range"], odd=[["other"]])
        self.joined = 0

    def join(self, versions: tuple[int, int] = (0, 9), **sent) -> None:
        """Adds a JoinGroup. From version 4 on, the first one only returns a member id."""
        self.joined = self.plan.ask(
            "JoinGroup",
            versions,
            self.sent | sent,
            GroupId=self.group,
            SessionTimeoutMs=6000,
            RebalanceTimeoutMs=3000,
            ProtocolType=self.kind,
            Protocols=[{"Name": name, "Metadata": f"{name} of ~"} for name in self.protocols],
            GroupInstanceId=None,
            MemberId=f"${self.joined}.MemberId" if self.joined else "",
        )

    def ask(self, api: str, versions: tuple[int, int] = (0, 99), sent: dict | None = None, **given) -> int:
        """Adds a request of the member."""
        return self.plan.ask(
            api,
            versions,
            self.sent | (sent or {}),
            **{
                "GroupId": self.group,
                "MemberId": f"${self.joined}.MemberId",
                "GroupInstanceId": None,
                "GenerationId": f"${self.joined}.GenerationId",
                "GenerationIdOrMemberEpoch": f"${self.joined}.GenerationId",
            }
            | given,
        )

    def sync(self, *members: Member, **sent) -> None:
        """Adds a SyncGroup. The leader's has the assignment of each member."""
        given = [{"MemberId": f"${one.joined}.MemberId", "Assignment": f"{i} of ~"} for i, one in enumerate(members)]
        name = f"${self.joined}.ProtocolName"
        self.ask("SyncGroup", sent=sent, ProtocolType=self.kind, ProtocolName=name, Assignments=given)

    def leave(self) -> None:
        """Adds a LeaveGroup."""
        self.ask("LeaveGroup", Members=[{"MemberId": f"${self.joined}.MemberId"}])


def member(plan: Plan) -> None:
    """A member joins a group, commits, and may leave."""
    one = Member(plan, plan.dice.choice(plan.world.groups), 0)
    one.join()
    one.join()
    plan.world.members.append(one.joined)
    one.sync(one)
    one.ask("Heartbeat")
    one.ask("OffsetCommit")
    plan.ask("OffsetFetch")
    plan.ask("DescribeGroups", Groups=[one.group])
    if plan.dice.random() < 0.7:
        one.leave()
        plan.ask("DescribeGroups", Groups=[one.group])


def rebalance(plan: Plan) -> None:
    """Two members share a group. The first one notices the second by an error of its heartbeat.
    In the end, one leaves."""
    group = f"~pair{len(plan.steps)}"
    first, second = Member(plan, group, 3), Member(plan, group, 4)
    # Both members have the same order of protocols, because Kafka chooses a random one in a tie.
    second.kind, second.protocols = first.kind, first.protocols
    first.join((4, 9))
    first.join((1, 9))
    first.sync(first)
    second.join((4, 9))
    second.join((1, 9), pipelined=True)
    first.ask("Heartbeat", sent={"until": "ErrorCode=27"})
    first.join((1, 9))
    second.sync(pipelined=True)
    first.sync(first, second)
    second.ask("Heartbeat")
    second.ask("OffsetCommit")
    leaving, staying = plan.dice.sample([first, second], 2)
    leaving.leave()
    staying.ask("Heartbeat")
    staying.join((1, 9))
    plan.ask("DescribeGroups", Groups=[group])


def _wanted(topic: str, *partitions: int) -> dict:
    """Returns the part of a Fetch request for one topic."""
    wanted = [{"Partition": partition, "PartitionMaxBytes": 1 << 20} for partition in partitions]
    return {"Topic": topic, "TopicId": f"$topic {topic}", "Partitions": wanted}


def session(plan: Plan) -> None:
    """A fetch session that continues while records are produced (KIP-227)."""
    version = plan.dice.randint(7, 18)
    common = {"MaxWaitMs": 0, "MinBytes": 0, "ForgottenTopicsData": [], "MaxBytes": 1 << 30}
    begin = {"SessionId": 0, "SessionEpoch": 0, "Topics": [_wanted("~t1", 0), _wanted("~t2", 0, 1)]}
    first = plan.ask("Fetch", (version, version), **common | begin)
    mine = common | {"SessionId": f"${first}.SessionId"}
    for epoch in range(1, plan.dice.randint(2, 5)):
        if plan.dice.random() < 0.6:
            plan.produce(plan.dice.choice(["~t1", "~t2"]), plan.world.one(0, 1), [plan.world.batch()], -1)
        changed = plan.world.one([], [], [_wanted("~t2", 2)], [_wanted("~t1", 0)])
        forgotten = plan.world.one([], [], [{"Topic": "~t1", "TopicId": "$topic ~t1", "Partitions": [0]}])
        plan.ask(
            "Fetch",
            (version, version),
            SessionEpoch=plan.world.one(epoch, odd=[epoch + 1, -1]),
            Topics=changed,
            **mine | {"ForgottenTopicsData": forgotten},
        )


def burst(plan: Plan) -> None:
    """Several requests that are sent without waiting for responses. They are about the same topic and group, so that
    many of them directly follow a change that they must see, or precede one that they must not see."""
    name, world = f"~b{len(plan.steps)}", plan.world
    if plan.dice.random() < 0.7:
        plan.create({name: 1})
    others, world.topics, world.groups = (world.topics, world.groups), {name: 1}, [f"{name}-group"]
    sent, versions = {"connection": 2, "pipelined": True}, plan.dice.choice(IN_FLIGHT)
    for _ in range(plan.dice.randint(3, 8)):
        api = plan.dice.choice([api for api in versions if api in plan.apis] or ["ApiVersions"])
        if api == "Produce":
            plan.produce(name, 0, [world.batch()], world.one(-1, 1), sent=sent)
        else:
            given = {"Topics": [_created(name)]} if api == "CreateTopics" else {}
            plan.ask(
                api,
                versions.get(api, (0, 99)),
                sent,
                ValidateOnly=False,
                validateOnly=False,
                AllowAutoTopicCreation=False,
                **given,
            )
    plan.ask("ApiVersions", sent={"connection": 2})
    world.topics, world.groups = others


def waiting(plan: Plan) -> None:
    """A Fetch that waits until a record arrives or its topic is deleted."""
    name = f"~w{len(plan.steps)}"
    plan.create({name: 1})
    plan.ask(
        "Fetch",
        sent={"connection": 5, "pipelined": True},
        MaxWaitMs=3_600_000,
        MinBytes=1,
        MaxBytes=1 << 30,
        SessionId=0,
        SessionEpoch=plan.world.one(-1, 0),
        IsolationLevel=plan.world.one(0, 1),
        Topics=[_wanted(name, 0)],
    )
    plan.ask("ListOffsets")  # The Fetch arrives before the response to this request.
    if plan.dice.random() < 0.5:
        plan.ask("DeleteTopics", (1, 5), TopicNames=[name])
    else:
        plan.produce(name, 0, [{"values": ["new"]}], -1)


#: The scenes, each with its main API.
SCENES: dict[Callable[[Plan], None], str] = {
    idempotent: "InitProducerId",
    transactional: "EndTxn",
    timeout: "EndTxn",
    member: "JoinGroup",
    rebalance: "SyncGroup",
    consumers: "ConsumerGroupHeartbeat",
    streams: "StreamsGroupHeartbeat",
    settings: "IncrementalAlterConfigs",
    session: "Fetch",
    waiting: "Fetch",
    burst: "Produce",
}


def conversation(seed: int, apis: list[str] | None = None, length: int = 14) -> list[Step]:
    """Returns the steps for a seed. After the creation of the topics, they only use `apis`, if given."""
    plan = Plan(seed, apis)
    plan.topics()
    scenes = [scene for scene, api in SCENES.items() if api in plan.apis]
    while len(plan.steps) < length:
        if scenes and plan.dice.random() < 0.15:
            plan.dice.choice(scenes)(plan)
        else:
            plan.alone()
    return plan.steps
