"""Requests that many tests send. More fields of the body are keyword arguments, with the names of Kafka's schemas."""

from harness.wire.connection import Request
from harness.wire.schema import NO_ID, message

API_VERSIONS = Request("ApiVersions", 0)


def metadata(version: int, topic: str | bytes, may_create: bool = False) -> Request:
    """Asks for one topic. Versions before 4 always allow its creation."""
    return Request("Metadata", version, {"Topics": [{"Name": topic}], "AllowAutoTopicCreation": may_create})


def identity(cluster_id: str, node: int) -> Request:
    """Gets an error from each node except this one (KIP-1242)."""
    software = {"ClientSoftwareName": "wire", "ClientSoftwareVersion": "1"}
    return Request("ApiVersions", 5, software | {"ClusterId": cluster_id, "NodeId": node})


def create_topic(version: int, topic: str, replicas: list[list[int]], config: dict[str, str] | None = None) -> Request:
    """Creates a topic. `replicas` has the nodes of each partition, the leader first."""
    assignments = [{"PartitionIndex": index, "BrokerIds": nodes} for index, nodes in enumerate(replicas)]
    new = {"Name": topic, "NumPartitions": -1, "ReplicationFactor": -1, "Assignments": assignments}
    new["Configs"] = [{"Name": key, "Value": value} for key, value in (config or {}).items()]
    return Request("CreateTopics", version, {"Topics": [new], "timeoutMs": 30_000})


def alter_configs(kind: int, name: str, config: dict[str, str | None]) -> Request:
    """Sets configs of one resource with IncrementalAlterConfigs. None removes a config."""
    configs = [{"Name": key, "ConfigOperation": int(value is None), "Value": value} for key, value in config.items()]
    resource = {"ResourceType": kind, "ResourceName": name, "Configs": configs}
    return Request("IncrementalAlterConfigs", 0, {"Resources": [resource]})


def describe_configs(version: int, kind: int, name: str, keys: list[str] | None, **more) -> Request:
    """Asks for configs of one resource. The keys None stand for all."""
    resource = {"ResourceType": kind, "ResourceName": name, "ConfigurationKeys": keys}
    return Request("DescribeConfigs", version, {"Resources": [resource]} | more)


# ---- records


def produce(version: int, topic: str, records: bytes, partition: int = 0, **more) -> Request:
    """Writes to one partition, by default with acks=all."""
    data = {"Name": topic, "PartitionData": [{"Index": partition, "Records": records}]}
    return Request("Produce", version, {"Acks": -1, "TimeoutMs": 30_000, "TopicData": [data]} | more)


def fetch(
    version: int,
    topic: str,
    offset: int = 0,
    partition: int = 0,
    *,
    limit: int = 1 << 20,
    topic_id: str = NO_ID,
    **more,
) -> Request:
    """Reads up to `limit` bytes of one partition, by default without a wait. Version 13 and later need the id."""
    wanted = {"Partition": partition, "FetchOffset": offset, "PartitionMaxBytes": limit}
    topics = [{"Topic": topic, "TopicId": topic_id, "Partitions": [wanted]}]
    return Request("Fetch", version, {"MinBytes": 1, "MaxBytes": limit, "Topics": topics} | more)


def list_offsets(version: int, topic: str, timestamp: int, partition: int = 0) -> Request:
    """Asks for the offset of one partition at a timestamp."""
    topics = [{"Name": topic, "Partitions": [{"PartitionIndex": partition, "Timestamp": timestamp}]}]
    return Request("ListOffsets", version, {"ReplicaId": -1, "Topics": topics})


# ---- groups


def join_group(version: int, group: str, metadata: bytes = b"", timeout_ms: int = 30_000, **more) -> Request:
    """Joins as a new consumer with the protocol `range`. The timeout is that of the session and of a rebalance."""
    timeouts = {"SessionTimeoutMs": timeout_ms, "RebalanceTimeoutMs": timeout_ms}
    protocols = {"ProtocolType": "consumer", "Protocols": [{"Name": "range", "Metadata": metadata}]}
    return Request("JoinGroup", version, {"GroupId": group} | timeouts | protocols | more)


def sync_group(version: int, group: str, joined: dict, assignments: dict[str, bytes]) -> Request:
    """Sends the assignments by member id. `joined` is the leader's response to JoinGroup."""
    given = [{"MemberId": member, "Assignment": data} for member, data in assignments.items()]
    leader = {"GroupId": group, "GenerationId": joined["GenerationId"], "MemberId": joined["MemberId"]}
    return Request("SyncGroup", version, leader | {"Assignments": given})


def offset_commit(
    version: int, group: str, topic: str, offset: int, partition: int = 0, metadata: str | bytes | None = "", **more
) -> Request:
    """Commits one offset, by default from a client that is not a member."""
    committed = {"PartitionIndex": partition, "CommittedOffset": offset, "CommittedMetadata": metadata}
    topics = [{"Name": topic, "Partitions": [committed]}]
    return Request("OffsetCommit", version, {"GroupId": group, "Topics": topics} | more)


def offset_fetch(version: int, group: str, topic: str) -> Request:
    """Asks for the committed offset of partition 0, up to version 7."""
    return Request("OffsetFetch", version, {"GroupId": group, "Topics": [{"Name": topic, "PartitionIndexes": [0]}]})


def subscription(topic: str) -> bytes:
    """Returns the metadata of a consumer that reads one topic, in version 0."""
    return b"\0\0" + message("ConsumerProtocolSubscription").encode(0, {"Topics": [topic]})


def assignment(topic: str, partitions: list[int]) -> bytes:
    """Returns the assignment of a consumer, in version 0."""
    given = [{"Topic": topic, "Partitions": partitions}]
    return b"\0\0" + message("ConsumerProtocolAssignment").encode(0, {"AssignedPartitions": given})


# ---- responses


def only_partition(response: dict, topic: str, index: int = 0) -> dict:
    """Returns the partition of a response. Fails unless the response has exactly this topic and this partition."""
    [found] = response.get("Responses", response.get("Topics"))
    [partition] = found.get("PartitionResponses", found.get("Partitions"))
    seen = found.get("Name", found.get("Topic")), partition.get("Index", partition.get("PartitionIndex"))
    assert seen == (topic, index), response
    return partition
