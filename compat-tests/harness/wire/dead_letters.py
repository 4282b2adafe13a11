"""Topics for the dead letters of share groups (KIP-1191), and their records."""

from confluent_kafka import Message

from harness.clients.rdkafka import read_all
from harness.waiting import until
from harness.wire import requests
from harness.wire.connection import Connection
from harness.wire.share import ShareGroup

#: Group configs.
TOPIC, COPY = "errors.deadletterqueue.topic.name", "errors.deadletterqueue.copy.record.enable"
#: The config of a topic that takes dead letters.
SUITABLE = {"errors.deadletterqueue.group.enable": "true"}
REJECTED = "Offset rejected by client."


def create(group: ShareGroup, name: str, replicas: tuple[int, ...] = (1,)) -> str:
    """Creates a topic with one partition on these nodes, and names it in the group's config. Returns the name."""
    request = requests.create_topic(4, name, [list(replicas)])
    request.body["Topics"][0]["Configs"] = [{"Name": key, "Value": value} for key, value in SUITABLE.items()]
    assert group.client.ask(*request)["Topics"][0]["ErrorCode"] == 0
    group.configure({TOPIC: name})
    return name


def letters(leader, topic: str, count: int) -> list[Message]:
    """Waits until the topic has at least `count` records, and returns all."""
    with Connection(leader) as connection:
        end = lambda: requests.only_partition(connection.ask(*requests.list_offsets(5, topic, -1)), topic)["Offset"]
        until(f"{count} dead letters", lambda: end() >= count)
    return read_all(leader.bootstrap, topic)


def headers(group: ShareGroup, topic: str, offset: int, count: int = 1, cause: str = REJECTED) -> list[tuple]:
    """Returns the six headers of the dead letter for an offset of partition 0."""
    values = {"topic": topic, "partition": 0, "offset": offset, "group": group.name, "delivery.count": count}
    return [(f"__dlq.errors.{key}", str(value).encode()) for key, value in (values | {"message": cause}).items()]


def idle_group(connection: Connection, group: str, topic: str, config: dict[str, str]) -> None:
    """Creates a share group without members, which begins at offset 0 of the topic's first partition."""
    entries = [{"Name": key, "Value": value} for key, value in config.items()]
    change = {"Resources": [{"ResourceType": 32, "ResourceName": group, "Configs": entries}]}
    assert connection.ask("IncrementalAlterConfigs", 1, change)["Responses"][0]["ErrorCode"] == 0
    start = {"GroupId": group, "Topics": [{"TopicName": topic, "Partitions": [{"PartitionIndex": 0}]}]}
    connection.ask("FindCoordinator", 3, {"Key": group})
    until("the group", lambda: connection.ask("AlterShareGroupOffsets", 0, start)["ErrorCode"] == 0)
