"""Random values for the fields of requests: mostly typical ones, sometimes edge cases.

The tables below have values by `API.Field`, by the field's name, or by its `entityType` in the schema, in this order.
All other fields get the default of their type. A new API needs lines here only for fields with special values.
"""

import random
from dataclasses import dataclass, field

from harness.converse.batches import EPOCH
from harness.wire.schema import NO_ID, Field, default, messages

ODD_NAMES = ["~unknown", "", "~" + "x" * 250, "~with space", "~ümlaut", "..", "~colli.sion", "~colli_sion", "~/slash"]
#: Malformed UTF-8: a single byte, and a truncated character.
MALFORMED = "\udcff-\udce4\udcb8"
ODD_BATCHES = [
    {"count": 9},
    {"magic": 3},
    {"flip": 30},
    {"cut": 4},
    {"attributes": 32},
    {"attributes": 16},
    {"values": []},
    {"at": 10**15},
]
#: Usual and odd values of topic configs.
TOPIC_CONFIGS = {
    "retention.ms": (["100000000", "-1"], ["-2", "", "many"]),
    "cleanup.policy": (["compact", "delete", "compact,delete"], ["none", "delete,delete"]),
    "min.insync.replicas": (["1", "2"], ["0"]),
    "max.message.bytes": (["2000", "1048588"], ["-1"]),
    "segment.bytes": (["1048576"], ["1"]),
    "message.timestamp.type": (["CreateTime", "LogAppendTime"], ["logappendtime"]),
    "compression.type": (["producer", "gzip", "lz4", "uncompressed"], ["zip"]),
    "flush.messages": (["1", "9223372036854775807"], ["0"]),
    "unclean.leader.election.enable": (["true"], [""]),
    "index.interval.bytes": (["4096"], ["x"]),
    "preallocate": (["false", "True"], ["maybe"]),
    "unknown.config": (["1"], []),
    "leader.replication.throttled.replicas": (["*", "0:1"], ["x"]),
    "retention.bytes": (["-1", "100000"], ["1.5"]),
}
#: Keys of brokers, client metrics and groups, by resource type.
OTHER_CONFIGS = {
    4: [
        "background.threads",
        "compression.type",
        "log.cleaner.threads",
        "log.cleanup.policy",
        "log.retention.ms",
        "log.segment.bytes",
        "max.connections",
        "message.max.bytes",
        "node.id",
        "num.io.threads",
        "num.partitions",
        "unclean.leader.election.enable",
        "unknown.config",
    ],
    16: ["interval.ms", "match", "metrics", "unknown.config"],
    32: [
        "consumer.assignment.interval.ms",
        "consumer.heartbeat.interval.ms",
        "consumer.session.timeout.ms",
        "share.auto.offset.reset",
        "share.delivery.count.limit",
        "share.partition.max.record.locks",
        "share.session.timeout.ms",
        "streams.assignor.name",
        "streams.num.standby.replicas",
        "unknown.config",
    ],
}
OTHER_VALUES = [
    "1",
    "2",
    "10",
    "500",
    "6000",
    "50000",
    "-1",
    "-2",
    "99999999999",
    " 7 ",
    "1.5",
    "",
    ",",
    "x",
    "true",
    "latest",
    "delete",
    "compact,delete",
    "client_id=a",
    "client_id=a,b",
    "*",
]


@dataclass
class World:
    """Objects of the conversation that later requests can use."""

    dice: random.Random
    #: The number of partitions of each topic.
    topics: dict[str, int] = field(default_factory=dict)
    groups: list[str] = field(default_factory=lambda: ["~g1", "~g2"])
    #: Numbers of the steps whose responses have a member id, a producer id or a client instance id.
    members: list[int] = field(default_factory=list)
    producers: list[int] = field(default_factory=list)
    clients: list[int] = field(default_factory=list)
    transactional_ids: list[str] = field(default_factory=lambda: ["~nothing"])
    records: int = 0

    def one(self, *usual, odd=(), chance: float = 0.12):
        """Returns one of the usual values, or with a small chance an odd one."""
        return self.dice.choice(odd if odd and self.dice.random() < chance else usual)

    def topic(self) -> str:
        """Returns a topic's name."""
        return self.one(*self.topics, odd=ODD_NAMES) if self.topics else "~unknown"

    def topic_id(self) -> str:
        """Returns a reference to a topic's id."""
        return self.one(
            *(f"$topic {name}" for name in self.topics or ["~unknown"]), odd=[NO_ID, "AAAAAAAAQACAAAAAAAAAAQ"]
        )

    def batch(self, **more) -> dict:
        """Returns the description of a record batch."""
        self.records += 1
        values = [f"v{self.records}.{i}" for i in range(self.one(1, 1, 2, 3))]
        batch = {"values": values, "at": self.one(self.records, 0, 5000)} | more
        if codec := self.one(0, 0, 0, 1, 2, 3, 4, odd=[5, 7]):
            batch["codec"] = codec
        if self.dice.random() < 0.3:
            batch["key"] = f"k{self.records % 3}"
        if self.dice.random() < 0.08:
            batch |= self.dice.choice(ODD_BATCHES)
        return batch

    def reference(self, steps: list[int], name: str, otherwise):
        """Returns a reference to a field of an earlier response, or another value."""
        return f"${self.dice.choice(steps)}.{name}" if steps and self.dice.random() < 0.85 else otherwise


def _records(w: World):
    return w.one([w.batch()], [w.batch()], [w.batch()], odd=["", "nonsense", [w.batch(), w.batch()]])


def _config(w: World) -> dict:
    name = w.dice.choice(list(TOPIC_CONFIGS))
    usual, odd = TOPIC_CONFIGS[name]
    return {"Name": name, "Value": w.one(*usual, odd=[*odd, None])}


def _resource(w: World):
    return w.one(w.topic(), w.topic(), "1", odd=["", "7", "x"])


def _added_topic(w: World) -> dict:
    """Returns a topic for AddPartitionsToTxn. Kafka names a topic without partitions only in some of its responses."""
    return {"Name": w.topic(), "Partitions": w.one([0], [0, 1], odd=[[-1], [0, 99]])}


def _topology(w: World) -> dict:
    """Returns a topology without internal topics, because Kafka creates them after its response."""
    odd = [{"SourceTopicRegex": ["~t.*"]}, {"StateChangelogTopics": [{"Name": "~log", "Partitions": 1}]}]
    subtopology = {"SubtopologyId": "0", "SourceTopics": [w.topic()]} | w.one({}, odd=odd)
    return {"Epoch": w.one(0, odd=[1]), "Subtopologies": [subtopology]}


#: Functions or fixed values by `API.Field` or `Field`.
VALUES = {
    "TopicId": World.topic_id,
    # partitions and offsets
    "PartitionIndex": lambda w: w.one(0, 0, 0, 1, odd=[-1, 99, 2147483647]),
    # Kafka has bugs with an empty name and the largest index (docs/differences.md).
    "DescribeTopicPartitions.PartitionIndex": lambda w: w.one(0, 0, 1, odd=[-1, 99]),
    "DescribeTopicPartitions.Name": lambda w: w.one(*w.topics, odd=[name for name in ODD_NAMES if name]),
    "Partition": lambda w: w.one(0, 0, 0, 1, odd=[-1, 99]),
    "Index": lambda w: w.one(0, 0, 0, 1, odd=[-1, 99]),
    "Partitions": lambda w: w.one(0, 0, 1, odd=[-1, 99]),
    "PartitionIndexes": lambda w: w.one(0, 0, 1, odd=[-1, 99]),
    "FetchOffset": lambda w: w.one(0, 0, 1, 2, 3, odd=[-1, -2, 1000, 2**63 - 1]),
    "CommittedOffset": lambda w: w.one(0, 1, 5, 1000, odd=[-1, -2, 2**63 - 1]),
    "CommittedMetadata": lambda w: w.one("", "some", None, odd=["m" * 4096, "m" * 4097, "ü"]),
    "CurrentLeaderEpoch": lambda w: w.one(-1, -1, 0, odd=[1, 5, -2]),
    "LeaderEpoch": lambda w: w.one(0, 0, 1, odd=[-1, 5]),
    "LastFetchedEpoch": lambda w: w.one(-1, -1, 0, odd=[1]),
    "CommittedLeaderEpoch": lambda w: w.one(-1, 0, 3),
    "Timestamp": lambda w: w.one(-1, -2, -3, EPOCH, EPOCH + 2, EPOCH + 10**9, odd=[-4, -5, -6, -7, 0]),
    "LogStartOffset": lambda w: w.one(-1, odd=[0, 5]),
    "DeleteRecords.Offset": lambda w: w.one(0, 1, 2, -1, odd=[-2, 1000]),
    # Fetch
    "MaxWaitMs": lambda w: w.one(0, 10, odd=[-1]),
    "MinBytes": lambda w: w.one(0, 1, odd=[-1, 100]),
    # Kafka has a bug with negative limits (docs/differences.md).
    "MaxBytes": lambda w: w.one(2**31 - 1, 1 << 20, odd=[0, 1, 100]),
    "PartitionMaxBytes": lambda w: w.one(1 << 20, 1 << 20, odd=[0, 1, 90]),
    "IsolationLevel": lambda w: w.one(0, 0, 1, odd=[2, -1]),
    "ReplicaId": lambda w: w.one(-1, odd=[-2]),
    "Fetch.ReplicaState": {},
    "ReplicaDirectoryId": NO_ID,
    "HighWatermark": 2**63 - 1,
    "SessionId": 0,
    "SessionEpoch": lambda w: w.one(-1, -1, 0, odd=[5]),
    # Produce
    "Acks": lambda w: w.one(-1, -1, 1, odd=[0, 2, -2]),
    "Records": _records,
    "TimeoutMs": 10_000,
    "timeoutMs": 10_000,
    "Produce.TransactionalId": lambda w: w.one(None, odd=w.transactional_ids),
    "ProducerId": lambda w: w.reference(w.producers, "ProducerId", -1),
    "ProducerEpoch": lambda w: w.reference(w.producers, "ProducerEpoch", -1),
    "TransactionTimeoutMs": lambda w: w.one(60_000, odd=[0, -1, 2**31 - 1]),
    # transactions
    "InitProducerId.TransactionalId": lambda w: w.one(None, None, "~solo", odd=["", *w.transactional_ids]),
    "AddPartitionsToTxn.Topics": _added_topic,
    "AddPartitionsToTxn.V3AndBelowTopics": _added_topic,
    "TxnOffsetCommit.GroupId": lambda w: w.one("~transactional", odd=["", "~nothing"]),
    "WriteTxnMarkers.ProducerId": lambda w: w.reference(w.producers, "ProducerId", 10**12),
    "WriteTxnMarkers.ProducerEpoch": lambda w: w.one(0, odd=[1, 32767]),
    "CoordinatorEpoch": lambda w: w.one(0, odd=[-1, 1]),
    "TransactionVersion": lambda w: w.one(0, 2, odd=[3]),
    "TransactionalIds": lambda w: w.one(*w.transactional_ids, odd=[""]),
    "ProducerIdFilters": lambda w: w.one(10**9, -1),
    "StateFilters": lambda w: w.one("Ongoing", "CompleteAbort", "CompleteCommit", odd=["Odd", ""]),
    "TransactionalIdPattern": lambda w: w.one("~.*", *w.transactional_ids, odd=["("]),
    "DurationFilter": lambda w: w.one(-1, 0, 10**9),
    # groups
    "GenerationId": lambda w: w.reference(w.members, "GenerationId", w.one(-1, 0, 1, 99)),
    "GenerationIdOrMemberEpoch": lambda w: w.one(-1, w.reference(w.members, "GenerationId", 1), odd=[0, 99]),
    "MemberId": lambda w: w.one("", w.reference(w.members, "MemberId", "absent")),
    "GroupInstanceId": lambda w: w.one(None, None, None, "~static", odd=["", "~other"]),
    "SessionTimeoutMs": lambda w: w.one(6000, odd=[0, 999, 10**9]),
    "RebalanceTimeoutMs": 1000,
    "ProtocolType": lambda w: w.one("consumer", odd=["", "other"]),
    "ProtocolName": lambda w: w.one("range", odd=["", "other"]),
    "JoinGroup.Protocols": lambda w: {
        "Name": w.one("range", "sticky", odd=[""]),
        "Metadata": w.one("about ~", odd=[""]),
    },
    "Assignment": lambda w: w.one("all of ~", odd=[""]),
    # A group with the name "" would exist in all later conversations.
    "OffsetCommit.GroupId": lambda w: w.one(*w.groups, odd=["~nothing"]),
    "RetentionTimeMs": lambda w: w.one(-1, odd=[1000]),
    "FindCoordinator.KeyType": lambda w: w.one(0, 0, 1, odd=[3, -1]),
    "FindCoordinator.Key": lambda w: w.one(*w.groups, odd=["", "~g:x"]),
    "CoordinatorKeys": lambda w: w.one(*w.groups, odd=["", "~g:x"]),
    "DescribeGroups.Groups": lambda w: w.one(*w.groups, odd=["", "~nothing"]),
    "StatesFilter": lambda w: w.one("Stable", "Empty", "empty", "Dead", odd=["", "x"]),
    "TypesFilter": lambda w: w.one("classic", "Consumer", odd=["", "x"]),
    # Single heartbeats are from one dynamic member, because the brokers may share out partitions differently.
    "ConsumerGroupHeartbeat.MemberId": "~m",
    "StreamsGroupHeartbeat.MemberId": lambda w: w.one("~m", odd=[""]),
    "ConsumerGroupHeartbeat.MemberEpoch": lambda w: w.one(0, 0, 0, 2, -1, odd=[1, 3, -2, -3]),
    "StreamsGroupHeartbeat.MemberEpoch": lambda w: w.one(0, 0, 0, 0, -1, odd=[2, -2, -3]),
    "ServerAssignor": lambda w: w.one("uniform", "range", odd=["", "other"]),
    "ProcessId": "process",
    # topics
    "CreateTopics.Name": lambda w: w.one("~t3", "~t4", "~t5", odd=[*w.topics, *ODD_NAMES]),
    "NumPartitions": lambda w: w.one(-1, 1, 2, odd=[0, -2, 20000]),
    "ReplicationFactor": lambda w: w.one(-1, 1, odd=[0, 2, -2]),
    "BrokerIds": lambda w: w.one(1, odd=[7, -1]),
    "Count": lambda w: w.one(2, 3, 4, odd=[0, -1, 1, 20000]),
    "Replicas": lambda w: w.one(1, odd=[7, -1]),
    # configurations
    "ResourceType": lambda w: w.one(2, 2, 2, 4, odd=[0, 1, 8, 16, 32, 3, 99]),
    "AlterConfigs.ResourceType": lambda w: w.one(2, odd=[0, 1, 3, 99]),
    "IncrementalAlterConfigs.ResourceType": lambda w: w.one(2, odd=[0, 1, 3, 99]),
    "ResourceTypes": lambda w: w.one(2, 4, 16, odd=[0, 99]),
    "ResourceName": _resource,
    "ConfigurationKeys": lambda w: w.dice.choice(list(TOPIC_CONFIGS)),
    "CreateTopics.Configs": _config,
    "AlterConfigs.Configs": _config,
    "IncrementalAlterConfigs.Configs": lambda w: _config(w) | {"ConfigOperation": w.one(0, 0, 1, 2, 3)},
    # quotas
    "EntityType": lambda w: w.one("user", "client-id", "ip", odd=["", "group"]),
    "EntityName": lambda w: w.one("~someone", None, "127.0.0.1", odd=[""]),
    "MatchType": lambda w: w.one(0, 1, 2, odd=[3, -1]),
    "Match": lambda w: w.one("~someone", None, odd=[""]),
    "AlterClientQuotas.Key": lambda w: w.one(
        "producer_byte_rate", "request_percentage", "connection_creation_rate", odd=["x"]
    ),
    "AlterClientQuotas.Value": lambda w: w.one(1.0, 1e6, odd=[0.0, -1.0, 1.5, 1e10, 1e20]),
    "AlterClientQuotas.Remove": lambda w: w.one(False, False, True),
    # client metrics
    "ClientInstanceId": lambda w: w.reference(w.clients, "ClientInstanceId", NO_ID),
    "SubscriptionId": lambda w: w.reference(w.clients, "SubscriptionId", 7),
    "CompressionType": lambda w: w.one(0, 0, odd=[1, 4, 5, -1]),
    "Metrics": lambda w: w.one("", odd=["nonsense"]),
    # the cluster
    "ClientSoftwareName": lambda w: w.one("converse", odd=["", "two words"]),
    "ClientSoftwareVersion": lambda w: w.one("1.0", odd=["", "-"]),
    "ClusterId": lambda w: w.one("$cluster", None, odd=["", "other"]),
    "Path": lambda w: w.one("$data", odd=["/nowhere", "relative", ""]),
    "Feature": lambda w: w.one("metadata.version", "kraft.version", "group.version", odd=["", "x"]),
    "MaxVersionLevel": lambda w: w.one(1, 2, 0, odd=[-1, 1000]),
    "UpgradeType": lambda w: w.one(1, 2, 3, odd=[0, 9]),
    "EndpointType": lambda w: w.one(1, odd=[0, 2, 3]),
    "ElectionType": lambda w: w.one(0, 1, odd=[2]),
    "ResponsePartitionLimit": lambda w: w.one(2000, 1, 2, odd=[0, -1]),
    "NodeId": lambda w: w.one(-1, 1, odd=[7]),
}
#: Functions for whole fields by `API.Field`. Unlike VALUES, they also decide on null and on the length of an array.
WHOLE = {
    "ConsumerGroupHeartbeat.InstanceId": lambda w: w.one(None, odd=[""], chance=0.04),
    "ConsumerGroupHeartbeat.RackId": lambda w: w.one(None, "rack", odd=[""], chance=0.04),
    "ConsumerGroupHeartbeat.SubscribedTopicNames": lambda w: w.one([w.topic()], list(w.topics), odd=[None, []]),
    # The time at which a valid regex is resolved differs.
    "ConsumerGroupHeartbeat.SubscribedTopicRegex": lambda w: w.one(None, odd=["", "("]),
    "ConsumerGroupHeartbeat.TopicPartitions": lambda w: w.one([], odd=[None, [{"TopicId": w.topic_id()}]]),
    "StreamsGroupHeartbeat.InstanceId": lambda w: w.one(None, odd=[""], chance=0.04),
    "StreamsGroupHeartbeat.RackId": lambda w: w.one(None, "rack", odd=[""], chance=0.04),
    "StreamsGroupHeartbeat.Topology": lambda w: w.one(_topology(w), odd=[None]),
    "StreamsGroupHeartbeat.ActiveTasks": lambda w: w.one([], odd=[None, [{"SubtopologyId": "none"}]]),
    "StreamsGroupHeartbeat.StandbyTasks": lambda w: [],
    "StreamsGroupHeartbeat.WarmupTasks": lambda w: w.one([], odd=[None], chance=0.04),
    # Kafka answers UNKNOWN_SERVER_ERROR if a member has an endpoint and a source topic is missing.
    "StreamsGroupHeartbeat.UserEndpoint": lambda w: None,
    "StreamsGroupHeartbeat.ClientTags": lambda w: w.one(None, [], [{"Key": "zone", "Value": "a"}]),
    "StreamsGroupHeartbeat.ShutdownApplication": lambda w: w.one(False, odd=[True]),
}
ENTITIES = {
    "topicName": World.topic,
    "groupId": lambda w: w.one(*w.groups, odd=["", "~nothing"]),
    "brokerId": lambda w: w.one(1, odd=[7, -1]),
    "transactionalId": lambda w: w.one(*w.transactional_ids, odd=[""]),
    "producerId": lambda w: w.reference(w.producers, "ProducerId", -1),
}
#: Arrays that are usually empty.
RARE = {
    "CreateTopics.Assignments",
    "CreatePartitions.Assignments",
    "Fetch.ForgottenTopicsData",
    "ListGroups.StatesFilter",
    "ListGroups.TypesFilter",
    "CreateTopics.Configs",
    "ListTransactions.ProducerIdFilters",
}
#: Arrays with at most one element. Kafka does not respond if AlterConfigs names a resource twice. With several wrong
#: features, Kafka's error names a random one. Kafka merges the results of markers with the same producer.
SINGLE = {"AlterConfigs.Resources", "UpdateFeatures.FeatureUpdates", "WriteTxnMarkers.Markers"}
#: These requests name nothing twice, because the responses then differ on purpose (docs/differences.md). Kafka does not
#: respond to such a WriteTxnMarkers.
DISTINCT = {
    "AddPartitionsToTxn",
    "ConsumerGroupDescribe",
    "DescribeConfigs",
    "DescribeGroups",
    "DescribeProducers",
    "DescribeTransactions",
    "ListOffsets",
    "OffsetCommit",
    "OffsetFetch",
    "Produce",
    "StreamsGroupDescribe",
    "TxnOffsetCommit",
    "WriteTxnMarkers",
}


def body(w: World, api: str, version: int, **given) -> dict:
    """Returns a request's body. `given` has the values of some fields."""
    return _struct(w, api, version, messages(api)[0].fields, given)


def _struct(w: World, api: str, version: int, fields: tuple[Field, ...], given: dict) -> dict:
    made = {}
    for each in fields:
        if version in each.versions:
            value = given[each.name] if each.name in given else _value(w, api, version, each)
            if value != default(each):
                made[each.name] = value
    return made


def _value(w: World, api: str, version: int, each: Field):
    if whole := WHOLE.get(f"{api}.{each.name}"):
        return whole(w)
    if version in each.nullable and w.dice.random() < (0.5 if each.default == "null" else 0.06):
        return None
    if each.is_array:
        name = f"{api}.{each.name}"
        count = w.one(1, 1, 1, 2, 2, 3, odd=[0], chance=0.7 if name in RARE else 0.08)
        count = min(count, 1) if name in SINGLE else count
        items = [_item(w, api, version, each) for _ in range(count)]
        repeats = api not in DISTINCT and w.dice.random() < 0.02
        return (
            items
            if repeats
            else _distinct(items, next((one.name for one in each.fields if version in one.versions), ""))
        )
    return _item(w, api, version, each)


def _distinct(items: list, first: str) -> list:
    """Removes items with the same first field as an earlier one."""
    named = {str(item.get(first) if isinstance(item, dict) else item): item for item in reversed(items)}
    return list(named.values())[::-1]


def _item(w: World, api: str, version: int, each: Field):
    maker = VALUES.get(f"{api}.{each.name}", w)
    if maker is w and each.fields:
        return _struct(w, api, version, each.fields, {})
    if maker is w:
        maker = VALUES.get(each.name, ENTITIES.get(each.entity, w))
    if maker is w:
        value = w.dice.random() < 0.5 if each.kind == "bool" else default(each)
    else:
        value = maker(w) if callable(maker) else maker
    malformed = each.item == "string" and isinstance(value, str) and value[:1] != "$" and w.dice.random() < 0.02
    return f"{value}~{MALFORMED}" if malformed else value
