"""Typical values of request fields. They name resources that exist, so that a request passes validation and does real
work."""

from dataclasses import dataclass, field

from harness.wire.raw import build_batch
from harness.wire.schema import NO_ID, Field, default
from harness.wire.share import STATE_APIS

#: A topic whose batches the broker compresses again.
RECOMPRESSED = "recompressed"
#: A consumer group (KIP-848) and a Streams group (KIP-1071). Both have this member.
CONSUMERS, STREAMS, MEMBER = "consumers", "streams", "m000"
#: The fields of heartbeats that join these groups, except for subscription and topology.
_JOIN = {"MemberId": MEMBER, "MemberEpoch": 0, "RebalanceTimeoutMs": 600_000}
CONSUMER_JOIN = {"GroupId": CONSUMERS, "TopicPartitions": []} | _JOIN
STREAMS_JOIN = {"GroupId": STREAMS, "ActiveTasks": [], "StandbyTasks": [], "WarmupTasks": [], "ProcessId": "p"} | _JOIN
#: A Streams group with endpoints and many tasks. It has this member, too.
QUERIED = "queried"
#: A share group (KIP-932) with this member, an empty one, and a group id that only share coordinators know.
SHARES, IDLE_SHARES, STATES = "shares", "idle-shares", "states"
SHARE_JOIN = {"GroupId": SHARES, "MemberId": MEMBER, "MemberEpoch": 0}
#: The ids of a share session, and the epoch of its second request.
SHARE_SESSION = {"ShareSessionEpoch": 1, "GroupId": SHARES, "MemberId": MEMBER}


@dataclass
class Known:
    """The things that exist. The first of each kind is the largest."""

    topics: list[str]
    topic_ids: list[str]
    groups: list[str]
    transactions: list[str]
    partitions: int
    #: Values that the broker has chosen, by field: its ids, a group's member and a transaction's producer.
    chosen: dict = field(default_factory=dict)
    #: The epoch of the member of the group QUERIED.
    queried_epoch: int = 0
    #: True if the topics of `checked.py` exist.
    has_schemas: bool = False


#: Values by the name of a field. Nothing waits, and no node or feature changes.
_BY_NAME = {
    "Acks": 1,
    "AllowAutoTopicCreation": False,
    "BatchSize": 500,
    "BrokerId": 7,
    "BrokerIds": 1,
    "ClientSoftwareName": "costs",
    "ClientSoftwareVersion": "1",
    "ConfigurationKeys": "retention.ms",
    "ControllerId": 7,
    "Count": 2100,
    "CurrentLeaderEpoch": -1,
    "EntityType": "user",
    "Feature": "transaction.version",
    "Host": "*",
    "Iterations": 4096,
    "Key": "producer_byte_rate",
    "MaxBytes": 1 << 20,
    "MaxRecords": 500,
    "MaxVersionLevel": 2,
    "Mechanism": 1,
    "NodeType": 2,
    "NumPartitions": 1,
    "Operation": 3,
    "OwnerPrincipalName": None,
    "OwnerPrincipalType": None,
    "PartitionMaxBytes": 1 << 20,
    "PatternTypeFilter": 1,
    "PermissionType": 3,
    "Principal": "User:other",
    "PrincipalType": "User",
    "ProtocolName": "range",
    "ProtocolType": "consumer",
    "RebalanceTimeoutMs": 100,
    "ReplicaId": -1,
    "Replicas": 1,
    "ReplicationFactor": 1,
    "ResourcePatternType": 3,
    "ResourceType": 2,
    "ResourceTypeFilter": 1,
    "ResourceTypes": 2,
    "SessionTimeoutMs": 600_000,
    "StateFilters": "Empty",
    "StatesFilter": "Stable",
    "TimeoutMs": 1000,
    "TransactionTimeoutMs": 600_000,
    "TypesFilter": "classic",
    "UpgradeType": 1,
    "ValidateOnly": True,
    "VoterId": 7,
    "timeoutMs": 1000,
    "validateOnly": True,
}
#: Values by the name of an array and of its item's field.
_BY_PLACE = {
    "Configs.Name": "retention.ms",
    "Configs.Value": "100000000",
    "Filters.PrincipalFilter": "User:none",
    "Ops.Value": 1e9,
    "Protocols.Name": "range",
    "Source.NodeType": 1,
}
_RESOURCES = [
    {},
    {"ResourceType": 4, "ResourceName": "1", "Configs.Name": "log.retention.ms"},
    {"ResourceType": 16, "ResourceName": "metrics", "Configs.Name": "match", "Configs.Value": "client_id=a"},
]
#: APIs whose work depends on a few fields. Each variant gets all shapes.
VARIANTS = {
    "DescribeConfigs": _RESOURCES[:2],
    "AlterConfigs": _RESOURCES,
    "IncrementalAlterConfigs": _RESOURCES,
    "CreateTopics": [{"Topics.Name": "new"}],
    "FindCoordinator": [{}, {"KeyType": 1}],
    "InitProducerId": [{"ProducerId": -1, "ProducerEpoch": -1}],
    "ListOffsets": [{"Timestamp": -1}, {"Timestamp": 1}],
    "DescribeQuorum": [{"TopicName": "__cluster_metadata"}],
    "DeleteTopics": [{"Topics.Name": None}],
    "Metadata": [{}, {"TopicId": NO_ID}, {"AllowAutoTopicCreation": True, "TopicId": NO_ID}],
    "FetchSnapshot": [{"Topics.Name": "__cluster_metadata"}],
    **dict.fromkeys(("AlterPartition", "AllocateProducerIds", "AssignReplicasToDirs"), [{"BrokerId": 1}]),
    "Produce": [{"TransactionalId": None}],
    "ConsumerGroupHeartbeat": [
        CONSUMER_JOIN | {"SubscribedTopicNames": []},
        {"MemberEpoch": 1, "GroupId": CONSUMERS, "MemberId": MEMBER},
    ],
    "ConsumerGroupDescribe": [{"GroupIds": CONSUMERS}],
    "StreamsGroupHeartbeat": [STREAMS_JOIN | {"Topology": {}}],
    "StreamsGroupDescribe": [{"GroupIds": STREAMS}],
    "StreamsGroupTopologyDescriptionUpdate": [{"GroupId": STREAMS, "MemberId": MEMBER}],
    "ShareGroupHeartbeat": [SHARE_JOIN | {"SubscribedTopicNames": []}],
    "ShareGroupDescribe": [{"GroupIds": SHARES}],
    "ShareFetch": [SHARE_SESSION | {"ShareSessionEpoch": 0, "AcknowledgementBatches": []}, SHARE_SESSION],
    "ShareAcknowledge": [SHARE_SESSION],
    "DescribeShareGroupOffsets": [{"GroupId": SHARES}],
    **dict.fromkeys(("AlterShareGroupOffsets", "DeleteShareGroupOffsets"), [{"GroupId": IDLE_SHARES}]),
    **dict.fromkeys(STATE_APIS, [{"GroupId": STATES}]),
}
#: Values that let a request change something.
FOR_REAL = {"ValidateOnly": False, "validateOnly": False}
#: Values of a client that is in no group.
NO_MEMBER = {"GenerationId": -1, "GenerationIdOrMemberEpoch": -1, "MemberId": ""}
#: Arrays that narrow a request, or contradict other fields. They are empty unless a shape fills them.
_EMPTY = {"StateFilters", "ProducerIdFilters", "StatesFilter", "TypesFilter", "ForgottenTopicsData", "Assignments"}
_EMPTY |= {"SourceTopicRegex", "CopartitionGroups", "RepartitionSourceTopics", "StateChangelogTopics"}
_PARTITIONS = {"Partition", "Partitions", "PartitionIndex", "PartitionIndexes", "Index"}


def existing(each: Field, known: Known) -> list:
    """Returns all existing things that a field can name."""
    if each.item == "uuid":
        return known.topic_ids if each.name == "TopicId" else []
    if each.item == "int32":
        return list(range(known.partitions)) if each.name in _PARTITIONS else []
    if each.entity == "topicName" or each.name == "ResourceName":
        return known.topics
    if each.entity == "groupId" or each.name == "CoordinatorKeys":
        return known.groups
    return known.transactions if each.entity == "transactionalId" else []


@dataclass
class Usual:
    """Builds the usual values for one version and one variant of an API."""

    known: Known
    version: int
    variant: dict

    def struct(self, fields: tuple[Field, ...], parent: str = "") -> dict:
        """Returns a struct. Arrays that the variant lacks are null if possible, because null asks foreverything."""
        body = {}
        for each in fields:
            if self.version not in each.versions or self.version in each.tagged:
                continue
            if isinstance(self.variant.get(each.name), (list, dict)):
                body[each.name] = self.variant[each.name]
            elif (each.is_array or each.fields) and self.version in each.nullable:
                body[each.name] = None
            elif each.is_array:
                body[each.name] = [] if each.name in _EMPTY else [self.item(each, parent)]
            else:
                body[each.name] = self.item(each, parent)
        return body

    def item(self, each: Field, parent: str):
        """Returns the value of a field, or one item of an array."""
        if each.fields:
            return self.struct(each.fields, each.name)
        for table in (self.variant, _BY_PLACE, self.known.chosen, _BY_NAME):
            for key in (f"{parent}.{each.name}", each.name.removeprefix("V3AndBelow")):
                if key in table and self._fits(each, table[key]):
                    return table[key]
        if things := existing(each, self.known):
            return things[0]
        if each.item == "records":
            return build_batch([b"a"])
        if each.item in ("string", "bytes"):
            return None if self.version in each.nullable and not each.is_array else "a"
        if each.is_array:
            return empty(each)
        return each.name.startswith("Include") or default(each)

    def _fits(self, each: Field, value) -> bool:
        if value is None:
            return self.version in each.nullable
        return isinstance(value, str) == (each.item in ("string", "uuid"))


def empty(each: Field):
    """Returns the smallest item of an array."""
    return {} if each.fields else {"string": "", "bytes": "", "uuid": NO_ID}.get(each.item, 0)
