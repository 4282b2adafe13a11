"""Sets quotas of clients, and sends requests that are measured."""

from harness.nodes.broker import Broker
from harness.wire.connection import Connection
from harness.wire.raw import build_batch

#: A quota that no request of a test exceeds, and one that every request exceeds.
PLENTY, NOTHING = 1e9, 1.0


def change(broker: Broker, entity: dict[str, str | None], port: int | None = None, **values: float | None) -> None:
    """Sets quotas of an entity, such as `{"user": "ann"}`.
    The name None stands for the default, the value None removes."""
    result = alter(broker, entity, [(key, value) for key, value in values.items()], port=port)
    assert result == (0, None), result


def alter(
    broker: Broker, entity: dict[str, str | None], changes: list[tuple], port: int | None = None, **more
) -> tuple:
    """Sends an AlterClientQuotas for one entity, and returns the error code and the message."""
    ops = [{"Key": key, "Value": value or 0.0, "Remove": value is None} for key, value in changes]
    parts = [{"EntityType": kind, "EntityName": name} for kind, name in entity.items()]
    with Connection(broker, port=port) as connection:
        answer = connection.ask("AlterClientQuotas", 1, {"Entries": [{"Entity": parts, "Ops": ops}]} | more)
    [entry] = answer["Entries"]
    return entry["ErrorCode"], entry["ErrorMessage"]


def quotas(broker: Broker, strict: bool = False, **filters: str | None) -> list[tuple[dict, dict]]:
    """Returns the entities with their quotas. A filter is a name, or None for any."""
    wanted = [
        {"EntityType": kind.replace("_", "-"), "MatchType": 2 if name is None else 0, "Match": name}
        for kind, name in filters.items()
    ]
    with Connection(broker) as connection:
        answer = connection.ask("DescribeClientQuotas", 1, {"Components": wanted, "Strict": strict})
    assert answer["ErrorCode"] == 0, answer
    return [
        (
            {part["EntityType"]: part["EntityName"] for part in entry["Entity"]},
            {one["Key"]: one["Value"] for one in entry["Values"]},
        )
        for entry in answer["Entries"]
    ]


def produced(topic: str, size: int = 1000, acks: int = -1) -> dict:
    """Returns a Produce request, version 9, with about `size` bytes."""
    data = {"Name": topic, "PartitionData": [{"Index": 0, "Records": build_batch([b"x" * size])}]}
    return {"Acks": acks, "TimeoutMs": 10_000, "TopicData": [data]}


def fetched(topic: str, size: int) -> dict:
    """Returns a Fetch request, version 12, for up to `size` bytes."""
    partition = {"Partition": 0, "PartitionMaxBytes": size}
    return {
        "ReplicaId": -1,
        "MaxBytes": size,
        "SessionEpoch": -1,
        "Topics": [{"Topic": topic, "Partitions": [partition]}],
    }


def throttle(broker: Broker, client_id: str, api: str, version: int, body: dict, port: int | None = None) -> int:
    """Sends a request on a connection of its own, because a delayed connection is not read.
    Returns the throttle time."""
    with Connection(broker, client_id=client_id, port=port) as connection:
        answer = connection.ask(api, version, body)
    return answer["ThrottleTimeMs"]
