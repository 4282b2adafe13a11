"""The permission that each API needs, and the error without it.

Each row has an API, its version, and a request. The request needs the permissions in this order: operation, resource
type, resource name, error code. Each error appears when the client has only the permissions before it.

Topic `t`, group `g` and transactional id `x` exist. `$id` stands for the id of topic `t`. Granted requests do no harm.
"""

from dataclasses import dataclass

from harness.settings import TARGET
from harness.wire.raw import build_batch
from harness.wire.schema import NO_ID
from harness.wire.share import STATE_APIS

#: Kafka's error codes.
TOPIC, GROUP, CLUSTER, TRANSACTION = 29, 30, 31, 53
#: The only resource of the type `cluster`.
ALL = "kafka-cluster"


@dataclass(frozen=True)
class Row:
    """A request and the permissions that it needs."""

    api: str
    version: int
    body: dict
    needs: tuple[tuple[str, str, str, int], ...]
    #: False if the request would do harm once it is allowed.
    repeatable: bool = True

    def __str__(self) -> str:
        return f"{self.api}-v{self.version}-{'-'.join(f'{operation}-{kind}' for operation, kind, *_ in self.needs)}"


def topic(operation: str, name: str = "t") -> tuple:
    return operation, "topic", name, TOPIC


def group(operation: str) -> tuple:
    return operation, "group", "g", GROUP


def transaction(operation: str) -> tuple:
    return operation, "transactional-id", "x", TRANSACTION


def cluster(operation: str) -> tuple:
    return operation, "cluster", ALL, CLUSTER


_OFFSET = {"PartitionIndex": 0, "CommittedOffset": 1}
#: A heartbeat that does not join the group.
_MEMBER = {"GroupId": "g", "MemberId": "m", "MemberEpoch": 1}
_SUBTOPOLOGY = {
    "SourceTopics": ["t"],
    "RepartitionSinkTopics": ["sink"],
    "RepartitionSourceTopics": [{"Name": "source"}],
    "StateChangelogTopics": [{"Name": "changelog"}],
}
_SHARE_SESSION = {
    "GroupId": "g",
    "MemberId": "m",
    "Topics": [{"TopicId": "$id", "Partitions": [{"PartitionIndex": 0}]}],
}
#: The state of a topic that does not exist.
_SHARE_STATE = {"GroupId": "g", "Topics": [{"TopicId": NO_ID, "Partitions": [{"Partition": 0}]}]}
_ACL = {
    "ResourceType": 2,
    "ResourceName": "n",
    "ResourcePatternType": 3,
    "Principal": "User:nobody",
    "Host": "*",
    "Operation": 3,
    "PermissionType": 3,
}
_ACL_FILTER = {
    "ResourceTypeFilter": 1,
    "ResourceNameFilter": None,
    "PatternTypeFilter": 1,
    "PrincipalFilter": "User:nobody",
    "HostFilter": None,
    "Operation": 1,
    "PermissionType": 1,
}


def _batch(**header) -> bytes:
    return build_batch([b"a"], timestamp=1_700_000_000_000, **header)


def _produce(batch: bytes = b"", **more) -> dict:
    return {
        "Acks": -1,
        "TimeoutMs": 10_000,
        "TopicData": [{"Name": "t", "PartitionData": [{"Index": 0, "Records": batch or _batch()}]}],
    } | more


def _fetch(**name) -> dict:
    return {
        "ReplicaId": -1,
        "MaxBytes": 1000,
        "Topics": [name | {"Partitions": [{"Partition": 0, "PartitionMaxBytes": 1000}]}],
    }


def _config(kind: int, name: str, **more) -> dict:
    return {"ResourceType": kind, "ResourceName": name} | more


_LOGGERS = _config(8, "1", Configs=[])

#: Requests to a listener of a broker.
BROKER = [
    Row("Produce", 12, _produce(), (topic("write"),)),
    Row(
        "Produce",
        11,
        _produce(TransactionalId="x", batch=_batch(attributes=16, producer_id=5, epoch=0, sequence=0)),
        (transaction("write"), topic("write")),
    ),
    Row(
        "Produce",
        13,
        _produce(TopicData=[{"TopicId": "$id", "PartitionData": [{"Index": 0, "Records": _batch()}]}]),
        (topic("write"),),
    ),
    Row("Fetch", 12, _fetch(Topic="t"), (topic("read"),)),
    Row("Fetch", 17, _fetch(TopicId="$id"), (topic("read"),)),
    Row("Fetch", 12, _fetch(Topic="t") | {"ReplicaId": 7}, (("cluster-action", "cluster", ALL, TOPIC),)),
    Row(
        "ListOffsets",
        10,
        {"ReplicaId": -1, "Topics": [{"Name": "t", "Partitions": [{"PartitionIndex": 0, "Timestamp": -1}]}]},
        (topic("describe"),),
    ),
    Row("Metadata", 12, {"Topics": [{"Name": "t"}]}, (topic("describe"),)),
    Row("Metadata", 12, {"Topics": [{"Name": None, "TopicId": "$id"}]}, (topic("describe"),)),
    Row(
        "Metadata",
        9,
        {"Topics": [{"Name": "automatic"}], "AllowAutoTopicCreation": True},
        (topic("describe", "automatic"), topic("create", "automatic")),
    ),
    Row(
        "OffsetCommit",
        9,
        {"GroupId": "g", "GenerationIdOrMemberEpoch": -1, "Topics": [{"Name": "t", "Partitions": [_OFFSET]}]},
        (group("read"), topic("read")),
    ),
    Row(
        "OffsetCommit",
        10,
        {"GroupId": "g", "GenerationIdOrMemberEpoch": -1, "Topics": [{"TopicId": "$id", "Partitions": [_OFFSET]}]},
        (group("read"), topic("read")),
    ),
    Row(
        "OffsetFetch",
        7,
        {"GroupId": "g", "Topics": [{"Name": "t", "PartitionIndexes": [0]}]},
        (group("describe"), topic("describe")),
    ),
    Row(
        "OffsetFetch",
        9,
        {"Groups": [{"GroupId": "g", "Topics": [{"Name": "t", "PartitionIndexes": [0]}]}]},
        (group("describe"), topic("describe")),
    ),
    Row(
        "OffsetFetch",
        10,
        {"Groups": [{"GroupId": "g", "Topics": [{"TopicId": "$id", "PartitionIndexes": [0]}]}]},
        (group("describe"), topic("describe")),
    ),
    Row("FindCoordinator", 3, {"Key": "g"}, (group("describe"),)),
    Row("FindCoordinator", 5, {"CoordinatorKeys": ["g"]}, (group("describe"),)),
    Row("FindCoordinator", 5, {"KeyType": 1, "CoordinatorKeys": ["x"]}, (transaction("describe"),)),
    Row(
        "JoinGroup",
        9,
        {"GroupId": "g", "SessionTimeoutMs": 6000, "ProtocolType": "consumer", "Protocols": [{"Name": "range"}]},
        (group("read"),),
    ),
    Row("Heartbeat", 4, {"GroupId": "g", "MemberId": "m"}, (group("read"),)),
    Row("LeaveGroup", 5, {"GroupId": "g", "Members": [{"MemberId": "m"}]}, (group("read"),)),
    Row(
        "SyncGroup",
        5,
        {"GroupId": "g", "MemberId": "m", "ProtocolType": "consumer", "ProtocolName": "range"},
        (group("read"),),
    ),
    Row("DescribeGroups", 5, {"Groups": ["g"]}, (group("describe"),)),
    Row("ConsumerGroupHeartbeat", 1, _MEMBER | {"SubscribedTopicNames": ["t"]}, (group("read"), topic("describe"))),
    Row("ConsumerGroupDescribe", 1, {"GroupIds": ["g"]}, (group("describe"),)),
    Row(
        "StreamsGroupHeartbeat",
        1,
        _MEMBER | {"Topology": {"Subtopologies": [_SUBTOPOLOGY]}},
        (group("read"), *(topic("describe", name) for name in ("t", "sink", "source", "changelog"))),
    ),
    Row("StreamsGroupDescribe", 1, {"GroupIds": ["g"]}, (group("describe"),)),
    Row("StreamsGroupTopologyDescriptionUpdate", 0, {"GroupId": "g", "MemberId": "m"}, (group("read"),)),
    Row("ShareGroupHeartbeat", 1, _MEMBER | {"SubscribedTopicNames": ["t"]}, (group("read"), topic("describe"))),
    Row("ShareGroupDescribe", 1, {"GroupIds": ["g"]}, (group("describe"),)),
    Row("ShareFetch", 2, _SHARE_SESSION | {"MaxRecords": 1, "BatchSize": 1}, (group("read"), topic("read"))),
    # The check of the topic needs a session: see tests/wire/test_share_access.py.
    Row("ShareAcknowledge", 2, _SHARE_SESSION, (group("read"),)),
    Row(
        "DescribeShareGroupOffsets",
        1,
        {"Groups": [{"GroupId": "g", "Topics": [{"TopicName": "t", "Partitions": [0]}]}]},
        (group("describe"), topic("describe")),
    ),
    # The checks of the topic need a share group: see tests/wire/test_share_access.py.
    Row(
        "AlterShareGroupOffsets",
        0,
        {"GroupId": "g", "Topics": [{"TopicName": "t", "Partitions": [{"PartitionIndex": 0}]}]},
        (group("read"),),
    ),
    Row("DeleteShareGroupOffsets", 0, {"GroupId": "g", "Topics": [{"TopicName": "t"}]}, (group("delete"),)),
    Row("FindCoordinator", 6, {"KeyType": 2, "CoordinatorKeys": [f"g:{NO_ID}:0"]}, (cluster("cluster-action"),)),
    *(Row(api, 0, _SHARE_STATE, (cluster("cluster-action"),)) for api in STATE_APIS),
    Row("DeleteGroups", 2, {"GroupsNames": ["g"]}, (group("delete"),), repeatable=False),
    Row(
        "OffsetDelete",
        0,
        {"GroupId": "g", "Topics": [{"Name": "t", "Partitions": [{"PartitionIndex": 0}]}]},
        (group("delete"), topic("read")),
    ),
    Row(
        "CreateTopics",
        7,
        {
            "Topics": [{"Name": "new", "NumPartitions": 1, "ReplicationFactor": 1}],
            "timeoutMs": 10_000,
            "validateOnly": True,
        },
        (topic("create", "new"), topic("describe-configs", "new")),
    ),
    Row("DeleteTopics", 5, {"TopicNames": ["t"], "TimeoutMs": 10_000}, (topic("delete"),), repeatable=False),
    Row(
        "DeleteTopics",
        6,
        {"Topics": [{"Name": None, "TopicId": "$id"}], "TimeoutMs": 10_000},
        (topic("delete"),),
        repeatable=False,
    ),
    Row(
        "CreatePartitions",
        3,
        {"Topics": [{"Name": "t", "Count": 3, "Assignments": None}], "TimeoutMs": 10_000, "ValidateOnly": True},
        (topic("alter"),),
    ),
    Row(
        "DeleteRecords",
        2,
        {"Topics": [{"Name": "t", "Partitions": [{"PartitionIndex": 0, "Offset": 0}]}], "TimeoutMs": 10_000},
        (topic("delete"),),
    ),
    Row(
        "OffsetForLeaderEpoch",
        4,
        {"ReplicaId": -1, "Topics": [{"Topic": "t", "Partitions": [{"Partition": 0, "CurrentLeaderEpoch": -1}]}]},
        (topic("describe"),),
    ),
    Row("DescribeProducers", 0, {"Topics": [{"Name": "t", "PartitionIndexes": [0]}]}, (topic("read"),)),
    Row("DescribeTopicPartitions", 0, {"Topics": [{"Name": "t"}], "Cursor": None}, (topic("describe"),)),
    Row(
        "InitProducerId",
        4,
        {"TransactionalId": None, "ProducerId": -1, "ProducerEpoch": -1},
        (cluster("idempotent-write"),),
    ),
    Row(
        "InitProducerId",
        4,
        {"TransactionalId": None, "ProducerId": -1, "ProducerEpoch": -1},
        (("write", "topic", "t", CLUSTER),),
    ),
    Row(
        "InitProducerId",
        4,
        {"TransactionalId": "x", "TransactionTimeoutMs": 9000, "ProducerId": -1, "ProducerEpoch": -1},
        (transaction("write"),),
    ),
    Row(
        "AddPartitionsToTxn",
        3,
        {
            "V3AndBelowTransactionalId": "x",
            "V3AndBelowProducerId": 5,
            "V3AndBelowTopics": [{"Name": "t", "Partitions": [0]}],
        },
        (transaction("write"), topic("write")),
    ),
    Row(
        "AddPartitionsToTxn",
        5,
        {"Transactions": [{"TransactionalId": "x", "ProducerId": 5}]},
        (cluster("cluster-action"),),
    ),
    Row(
        "AddOffsetsToTxn",
        4,
        {"TransactionalId": "x", "ProducerId": 5, "GroupId": "g"},
        (transaction("write"), group("read")),
    ),
    Row("EndTxn", 4, {"TransactionalId": "x", "ProducerId": 5}, (transaction("write"),)),
    Row(
        "TxnOffsetCommit",
        4,
        {"TransactionalId": "x", "GroupId": "g", "ProducerId": 5, "Topics": [{"Name": "t", "Partitions": [_OFFSET]}]},
        (transaction("write"), group("read"), topic("read")),
    ),
    Row(
        "WriteTxnMarkers",
        1,
        {"Markers": [{"ProducerId": 5, "Topics": [{"Name": "missing", "PartitionIndexes": [0]}]}]},
        (cluster("cluster-action"),),
    ),
    Row(
        "WriteTxnMarkers",
        1,
        {"Markers": [{"ProducerId": 5, "Topics": [{"Name": "missing", "PartitionIndexes": [0]}]}]},
        (cluster("alter"),),
    ),
    Row("DescribeTransactions", 0, {"TransactionalIds": ["x"]}, (transaction("describe"),)),
    Row("DescribeConfigs", 4, {"Resources": [_config(2, "t")]}, (topic("describe-configs"),)),
    Row("DescribeConfigs", 4, {"Resources": [_config(4, "1")]}, (cluster("describe-configs"),)),
    Row("DescribeConfigs", 4, {"Resources": [_config(32, "g")]}, (group("describe-configs"),)),
    Row(
        "AlterConfigs", 2, {"Resources": [_config(2, "t", Configs=[])], "ValidateOnly": True}, (topic("alter-configs"),)
    ),
    Row(
        "AlterConfigs",
        2,
        {"Resources": [_config(4, "1", Configs=[])], "ValidateOnly": True},
        (cluster("alter-configs"),),
    ),
    Row(
        "IncrementalAlterConfigs",
        1,
        {"Resources": [_config(2, "t", Configs=[])], "ValidateOnly": True},
        (topic("alter-configs"),),
    ),
    Row(
        "IncrementalAlterConfigs",
        1,
        {"Resources": [_config(4, "1", Configs=[])], "ValidateOnly": True},
        (cluster("alter-configs"),),
    ),
    Row(
        "IncrementalAlterConfigs",
        1,
        {"Resources": [_config(16, "m", Configs=[])], "ValidateOnly": True},
        (cluster("alter-configs"),),
    ),
    Row(
        "IncrementalAlterConfigs",
        1,
        {"Resources": [_config(32, "g", Configs=[])], "ValidateOnly": True},
        (group("alter-configs"),),
    ),
    Row("IncrementalAlterConfigs", 1, {"Resources": [_LOGGERS], "ValidateOnly": True}, (cluster("alter-configs"),)),
    Row("ListConfigResources", 1, {}, (cluster("describe-configs"),)),
    Row("DescribeAcls", 3, _ACL_FILTER, (cluster("describe"),)),
    Row("CreateAcls", 3, {"Creations": [_ACL]}, (cluster("alter"),)),
    Row("DeleteAcls", 3, {"Filters": [_ACL_FILTER]}, (cluster("alter"),)),
    Row(
        "AlterReplicaLogDirs",
        2,
        {"Dirs": [{"Path": "/missing", "Topics": [{"Name": "missing", "Partitions": [0]}]}]},
        (cluster("alter"),),
    ),
    Row("DescribeLogDirs", 4, {}, (cluster("describe"),)),
    Row(
        "ElectLeaders",
        2,
        {"TopicPartitions": [{"Topic": "t", "Partitions": [0]}], "TimeoutMs": 10_000},
        (cluster("alter"),),
    ),
    Row("AlterPartitionReassignments", 0, {"TimeoutMs": 10_000}, (cluster("alter"),)),
    Row("ListPartitionReassignments", 0, {"TimeoutMs": 10_000}, (cluster("describe"),)),
    Row(
        "DescribeQuorum",
        2,
        {"Topics": [{"TopicName": "__cluster_metadata", "Partitions": [{"PartitionIndex": 0}]}]},
        (cluster("describe"),),
    ),
    Row("UpdateFeatures", 1, {"ValidateOnly": True}, (cluster("alter"),)),
    Row("UnregisterBroker", 0, {"BrokerId": 7}, (cluster("alter"),)),
    Row("UnregisterController", 0, {"ControllerId": 7}, (cluster("alter"),)),
    Row("AddRaftVoter", 0, {"VoterId": 7, "TimeoutMs": 1000}, (cluster("alter"),)),
    Row("RemoveRaftVoter", 0, {"VoterId": 7}, (cluster("alter"),)),
    Row("DescribeClientQuotas", 1, {}, (cluster("describe-configs"),)),
    Row(
        "AlterClientQuotas",
        1,
        {"Entries": [{"Entity": [{"EntityType": "user", "EntityName": "a"}]}], "ValidateOnly": True},
        (cluster("alter-configs"),),
    ),
    Row("DescribeUserScramCredentials", 0, {"Users": [{"Name": "a"}]}, (cluster("describe"),)),
    Row("AlterUserScramCredentials", 0, {"Deletions": [{"Name": "a", "Mechanism": 1}]}, (cluster("alter"),)),
]

#: APIs that need the same permissions on brokers and controllers, except for changes of loggers.
_BOTH = {
    "CreateTopics",
    "DeleteTopics",
    "CreatePartitions",
    "DescribeConfigs",
    "AlterConfigs",
    "IncrementalAlterConfigs",
    "DescribeAcls",
    "CreateAcls",
    "DeleteAcls",
    "ElectLeaders",
    "AlterPartitionReassignments",
    "ListPartitionReassignments",
    "DescribeQuorum",
    "UpdateFeatures",
    "UnregisterBroker",
    "UnregisterController",
    "AddRaftVoter",
    "RemoveRaftVoter",
    "AlterClientQuotas",
    "AlterUserScramCredentials",
}
if TARGET == "ottla":
    # Kafka's controllers list this API, but answer every client with an error.
    _BOTH.add("DescribeUserScramCredentials")

#: Requests to a listener of a controller. Brokers and other controllers send most of them.
CONTROLLER = [
    Row("Fetch", 17, {"ClusterId": "other", "MaxBytes": 1000}, (cluster("cluster-action"),)),
    Row("FetchSnapshot", 1, {"ReplicaId": 7}, (cluster("cluster-action"),)),
    Row("AlterPartition", 3, {"BrokerId": 7}, (cluster("cluster-action"),)),
    Row(
        "Envelope",
        0,
        {"RequestData": b"", "RequestPrincipal": b"", "ClientHostAddress": b""},
        (cluster("cluster-action"),),
    ),
    Row("BrokerRegistration", 4, {"BrokerId": 7, "ClusterId": "other"}, (cluster("cluster-action"),)),
    Row("BrokerHeartbeat", 1, {"BrokerId": 7}, (cluster("cluster-action"),)),
    Row("AllocateProducerIds", 0, {"BrokerId": 7}, (cluster("cluster-action"),)),
    Row("ControllerRegistration", 0, {"ControllerId": 7}, (cluster("cluster-action"),), repeatable=False),
    Row("AssignReplicasToDirs", 0, {"BrokerId": 7}, (cluster("cluster-action"),)),
    Row("UpdateRaftVoter", 0, {"VoterId": 7}, (cluster("cluster-action"),)),
    Row("DescribeCluster", 1, {"EndpointType": 2}, (cluster("alter"),)),
    Row("IncrementalAlterConfigs", 1, {"Resources": [_LOGGERS], "ValidateOnly": True}, (cluster("cluster-action"),)),
    *(row for row in BROKER if row.api in _BOTH and row.body.get("Resources") != [_LOGGERS]),
]

#: APIs that every client may use. Their responses list only what the client may describe.
OPEN = {
    "ApiVersions",
    "SaslHandshake",
    "SaslAuthenticate",
    "DescribeCluster",
    "ListGroups",
    "ListTransactions",
    "GetTelemetrySubscriptions",
    "PushTelemetry",
    # Delegation tokens need a connection with SASL: see tests/security/test_delegation_tokens.py.
    "CreateDelegationToken",
    "RenewDelegationToken",
    "ExpireDelegationToken",
    "DescribeDelegationToken",
}
