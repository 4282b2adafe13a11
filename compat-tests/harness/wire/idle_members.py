"""Members of consumer, share and Streams groups that tools can describe. They send heartbeats only on demand."""

from harness.waiting import until
from harness.wire.connection import Connection

#: Settings of a broker that assigns at once, and keeps silent members for the whole test.
CONFIG = {"group.streams.initial.rebalance.delay.ms": "0"} | {
    f"group.{kind}.{key}": value
    for kind in ("consumer", "share", "streams")
    for key, value in [
        ("assignment.interval.ms", "0"),
        ("session.timeout.ms", "3600000"),
        ("max.session.timeout.ms", "3600000"),
    ]
}

#: More settings for real share consumers. On Kafka, they get their partitions only with a later heartbeat.
SHARE_CONFIG = CONFIG | {
    "group.share.heartbeat.interval.ms": "100",
    "group.share.min.heartbeat.interval.ms": "100",
    "share.coordinator.state.topic.num.partitions": "1",
}

_NO_COORDINATOR = (14, 15, 16)
_PATIENT = {"RebalanceTimeoutMs": 3_600_000}
_TASKS = ("ActiveTasks", "StandbyTasks", "WarmupTasks")


class IdleMember:
    """A member of a group on a single broker. `owned` has its last assignment, as fields of a heartbeat."""

    def __init__(self, broker, api: str, identity: dict, owned: dict):
        self.connection = Connection(broker, client_id="the-client")
        self.api, self.identity, self.owned, self.epoch = api, identity, owned, 0

    def join(self, body: dict) -> IdleMember:
        """Joins with the fields that only the first heartbeat has."""

        def joined() -> bool:
            self.connection.ask("FindCoordinator", 3, {"Key": self.identity["GroupId"]})
            return self.heartbeat(**body)

        until("the coordinator", joined)
        return self

    def heartbeat(self, **more) -> bool:
        """Confirms the last assignment and takes the next one. Returns False if the coordinator is not ready."""
        version = int(self.api != "StreamsGroupHeartbeat")
        # Share consumers confirm nothing.
        owned = {} if self.api == "ShareGroupHeartbeat" else self.owned
        answer = self.connection.ask(self.api, version, self.identity | owned | {"MemberEpoch": self.epoch} | more)
        if answer["ErrorCode"] in _NO_COORDINATOR:
            return False
        assert answer["ErrorCode"] == 0, answer
        self.epoch = answer["MemberEpoch"]
        given = answer.get("Assignment") or answer
        self.owned |= {field: given[field] for field in self.owned if given.get(field) is not None}
        return True

    def count(self) -> int:
        """Returns the number of partitions or tasks."""
        return sum(len(part["Partitions"]) for parts in self.owned.values() for part in parts)

    def leave(self) -> None:
        """Leaves the group for good."""
        assert self.heartbeat(MemberEpoch=-1)
        self.connection.close()


def consumer(broker, group: str, member: str, topics: list[str], **more) -> IdleMember:
    """Joins a consumer group."""
    identity = {"GroupId": group, "MemberId": member} | more
    joining = IdleMember(broker, "ConsumerGroupHeartbeat", identity, {"TopicPartitions": []})
    return joining.join(_PATIENT | {"SubscribedTopicNames": topics})


def share(broker, group: str, member: str, topics: list[str]) -> IdleMember:
    """Joins a share group."""
    joining = IdleMember(broker, "ShareGroupHeartbeat", {"GroupId": group, "MemberId": member}, {"TopicPartitions": []})
    return joining.join({"SubscribedTopicNames": topics})


def streams(broker, group: str, member: str, source: str) -> IdleMember:
    """Joins a Streams group. Its internal topics are GROUP-by-key-repartition, GROUP-store-changelog and GROUP-log.
    The last one has a name that Kafka Streams never makes."""
    repartition = f"{group}-by-key-repartition"
    changelogs = [{"Name": f"{group}-store-changelog"}, {"Name": f"{group}-log"}]
    subtopologies = [
        {"SubtopologyId": "0", "SourceTopics": [source], "RepartitionSinkTopics": [repartition]},
        {"SubtopologyId": "1", "RepartitionSourceTopics": [{"Name": repartition}], "StateChangelogTopics": changelogs},
    ]
    identity = {"GroupId": group, "MemberId": member}
    joining = IdleMember(broker, "StreamsGroupHeartbeat", identity, {field: [] for field in _TASKS})
    return joining.join(_PATIENT | {"ProcessId": f"process-of-{member}", "Topology": {"Subtopologies": subtopologies}})


def settle(members: list[IdleMember], total: int) -> None:
    """Sends heartbeats until every member has something, and all have `total` partitions or tasks together."""

    def settled() -> bool:
        counts = [member.count() for member in members if member.heartbeat()]
        return all(counts) and sum(counts) == total

    until(f"the members to have {total} partitions or tasks", settled)
    assert all(member.heartbeat() for member in members)
