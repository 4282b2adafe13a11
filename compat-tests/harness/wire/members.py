"""Members of consumer groups (KIP-848), Streams groups (KIP-1071) and classic groups.
They send a request only when the test wants it. A partition or a task is a pair of a name and an index."""

from collections import Counter
from collections.abc import Iterable

from harness.waiting import until
from harness.wire import requests
from harness.wire.connection import Connection, Request
from harness.wire.encoding import Reader  # noqa: TID251
from harness.wire.groups import MEMBER_ID_REQUIRED, REBALANCE_IN_PROGRESS, Group, when_ready
from harness.wire.schema import message

Places = set[tuple[str, int]]
#: The rebalance timeout in milliseconds, and the session timeout of classic members.
TIMEOUT_MS = 300_000


def by_name(places: Places) -> dict[str, list[int]]:
    return {name: sorted(index for other, index in places if other == name) for name, _ in sorted(places)}


def flat(entries: Iterable[dict], key: str) -> Places:
    """Returns the pairs in entries that have a name under `key`, and `Partitions`."""
    return {(entry[key], index) for entry in entries for index in entry["Partitions"]}


class Member:
    """A member that sends heartbeats. `fields` are those of its joins."""

    #: The group type, which also begins the names of its configs.
    TYPE: str
    HEARTBEAT: str
    DESCRIBE: str

    def __init__(self, group: Group, name: str, topics: list[str], **fields):
        self.group, self.name, self.epoch = group, name, 0
        self.fields = {"RebalanceTimeoutMs": TIMEOUT_MS} | self.subscription(topics) | fields
        #: The partitions or active tasks in the latest assignment, and those in the latest request.
        self.owned: Places = set()
        self.reported: Places = set()
        #: Another connection than the group's, for a member with other permissions.
        self.connection: Connection | None = None

    def subscription(self, topics: list[str]) -> dict:
        """Returns the fields that make the member read these topics."""
        raise NotImplementedError

    def owning(self, places: Places) -> dict:
        """Returns the fields that report these partitions or active tasks."""
        raise NotImplementedError

    def assigned(self, answer: dict) -> Places | None:
        """Returns the partitions or active tasks in a response. None means unchanged."""
        raise NotImplementedError

    def send(self, version: int = 1, **fields) -> dict:
        """Sends a heartbeat with only these fields besides ids and epoch. The member ignores the response."""
        own = {"GroupId": self.group.name, "MemberId": self.name, "MemberEpoch": self.epoch}
        body = own | {"InstanceId": self.fields.get("InstanceId")} | fields
        return when_ready(lambda: (self.connection or self.group.client).ask(self.HEARTBEAT, version, body))

    def accept(self, answer: dict) -> dict:
        """Takes the epoch and the assignment from a response, which must not be an error."""
        assert answer["ErrorCode"] == 0, answer
        self.epoch, assigned = answer["MemberEpoch"], self.assigned(answer)
        self.owned = self.owned if assigned is None else assigned
        return answer

    def try_join(self, **fields) -> dict:
        """Revokes all partitions and sends a join. The member ignores the response."""
        self.epoch, self.owned, self.reported = 0, set(), set()
        return self.send(**self.fields | self.owning(set()) | fields)

    def join(self, **fields) -> Member:
        self.accept(self.try_join(**fields))
        return self

    def beat(self, **fields) -> dict:
        """Reports the member's assignment as owned, and accepts the response."""
        self.reported = self.owned
        return self.accept(self.send(**self.owning(self.owned) | fields))

    def leave(self, epoch: int = -1) -> dict:
        """Leaves the group. A static member that will come back has epoch -2."""
        answer = self.send(MemberEpoch=epoch)
        assert (answer["ErrorCode"], answer["MemberEpoch"]) == (0, epoch), answer
        return answer

    def commit(self, place: tuple[str, int], epoch: int | None = None, **more) -> int:
        """Commits an offset, by default with the member's epoch. Returns the error code."""
        sent = self.epoch if epoch is None else epoch
        return self.group.commit(place, MemberId=self.name, GenerationIdOrMemberEpoch=sent, **more)

    def describe(self, **more) -> dict:
        """Returns the description of the member's group."""
        return self.group.describe(self.DESCRIBE, **more)


class Consumer(Member):
    TYPE, HEARTBEAT, DESCRIBE = "consumer", "ConsumerGroupHeartbeat", "ConsumerGroupDescribe"

    def subscription(self, topics: list[str]) -> dict:
        return {"SubscribedTopicNames": topics}

    def owning(self, places: Places) -> dict:
        topic_id, topics = self.group.client.topic_id, by_name(places).items()
        return {"TopicPartitions": [{"TopicId": topic_id(name), "Partitions": indexes} for name, indexes in topics]}

    def assigned(self, answer: dict) -> Places | None:
        if answer["Assignment"] is None:
            return None
        names = self.group.client.topic_names
        return {(names[topic], index) for topic, index in flat(answer["Assignment"]["TopicPartitions"], "TopicId")}


def topology(*subtopologies: dict, epoch: int = 0) -> dict:
    return {"Epoch": epoch, "Subtopologies": list(subtopologies)}


def reading(topic: str, **more) -> dict:
    """Returns a subtopology with the name of its source topic. So its tasks have the names of their partitions."""
    return {"SubtopologyId": topic, "SourceTopics": [topic]} | more


def _tasks(places: Places) -> list[dict]:
    return [{"SubtopologyId": name, "Partitions": indexes} for name, indexes in by_name(places).items()]


class Streams(Member):
    TYPE, HEARTBEAT, DESCRIBE = "streams", "StreamsGroupHeartbeat", "StreamsGroupDescribe"
    standby: Places = frozenset()
    #: The details of the latest response, by status code.
    status: dict[int, str] = {}

    def subscription(self, topics: list[str]) -> dict:
        return {"Topology": topology(*map(reading, topics)), "ProcessId": self.name, "ClientTags": []}

    def owning(self, places: Places) -> dict:
        standby = self.standby if self.epoch else set()
        return {"ActiveTasks": _tasks(places), "StandbyTasks": _tasks(standby), "WarmupTasks": []}

    def assigned(self, answer: dict) -> Places | None:
        return None if answer["ActiveTasks"] is None else flat(answer["ActiveTasks"], "SubtopologyId")

    def accept(self, answer: dict) -> dict:
        super().accept(answer)
        self.status = {one["StatusCode"]: one["StatusDetail"] for one in answer["Status"]}
        if answer["StandbyTasks"] is not None:
            self.standby = flat(answer["StandbyTasks"], "SubtopologyId")
        return answer


KINDS = [Consumer, Streams]


class Classic:
    """A consumer with the classic protocol. As a leader, it deals out the partitions of its topic in turn."""

    def __init__(self, group: Group, topic: str, protocols: tuple[str, ...] = ("range",), **fields):
        self.group, self.topic, self.protocols, self.fields = group, topic, protocols, fields
        self.name, self.epoch, self.joined = "", -1, {}
        self.owned: Places = set()
        self.reported: Places = set()

    def join_request(self) -> Request:
        """Revokes all partitions, as an eager consumer does, and returns a JoinGroup."""
        self.owned = self.reported = set()
        protocols = [{"Name": name, "Metadata": requests.subscription(self.topic)} for name in self.protocols]
        fields = {"MemberId": self.name, "Protocols": protocols} | self.fields
        return requests.join_group(9, self.group.name, timeout_ms=TIMEOUT_MS, **fields)

    def try_join(self) -> int:
        """Joins without a SyncGroup, and returns the error code."""
        self.joined = when_ready(lambda: self.group.client.ask(*self.join_request()))
        self.name, self.epoch = self.joined["MemberId"] or self.name, self.joined["GenerationId"]
        return self.try_join() if self.joined["ErrorCode"] == MEMBER_ID_REQUIRED else self.joined["ErrorCode"]

    def sync(self, user_data: bytes | None = None) -> int:
        """Sends a SyncGroup with the protocol of the latest join, and returns the error code."""
        schema, members = message("ConsumerProtocolAssignment"), self.joined["Members"]
        indexes, given = list(range(self.group.client.partition_count(self.topic))), []
        for number, member in enumerate(members):
            part = [{"Topic": self.topic, "Partitions": indexes[number :: len(members)]}]
            data = b"\0\0" + schema.encode(0, {"AssignedPartitions": part, "UserData": user_data})
            given.append({"MemberId": member["MemberId"], "Assignment": data})
        protocol = {name: self.joined[name] for name in ("ProtocolType", "ProtocolName")}
        answer = self._ask("SyncGroup", 5, protocol | {"Assignments": given})
        if answer["ErrorCode"] == 0:
            reader = Reader(answer["Assignment"])
            self.owned = flat(schema.decode(reader.i16(), reader)["AssignedPartitions"], "Topic")
        return answer["ErrorCode"]

    def join(self) -> Classic:
        assert self.try_join() == 0, self.joined
        assert self.sync() == 0
        return self

    def heartbeat(self) -> int:
        return self._ask("Heartbeat", 4, {})["ErrorCode"]

    def beat(self) -> None:
        """Sends a heartbeat, and joins again if the coordinator demands it."""
        error = self.heartbeat()
        assert error in (0, REBALANCE_IN_PROGRESS), error
        if error:
            self.join()

    def leave(self) -> None:
        answer = self.group.client.ask(
            "LeaveGroup", 5, {"GroupId": self.group.name, "Members": [{"MemberId": self.name}]}
        )
        assert (answer["ErrorCode"], answer["Members"][0]["ErrorCode"]) == (0, 0), answer

    def commit(self, place: tuple[str, int], epoch: int | None = None) -> int:
        sent = self.epoch if epoch is None else epoch
        return self.group.commit(place, version=8, MemberId=self.name, GenerationIdOrMemberEpoch=sent)

    def _ask(self, api: str, version: int, fields: dict) -> dict:
        own = {"GroupId": self.group.name, "MemberId": self.name, "GenerationId": self.epoch}
        body = own | {"GroupInstanceId": self.fields.get("GroupInstanceId")} | fields
        return when_ready(lambda: self.group.client.ask(api, version, body))


def settle(members: list, everything: Places) -> None:
    """Sends heartbeats until the group is stable and its members own everything. Nothing may ever have two owners."""

    def is_settled() -> bool:
        before = [(member.epoch, member.owned) for member in members]
        for member in members:
            member.beat()
            owners = Counter(place for one in members for place in one.owned | one.reported)
            assert set(owners.values()) <= {1}, f"two owners: {owners}"
        is_still = before == [(member.epoch, member.owned) for member in members]
        return is_still and set(owners) == everything and members[0].group.listed()[2] == "Stable"

    until(f"a stable group with {sorted(everything)}", is_settled)


def pair(kind: type[Member], group: Group, topic: str, **fields) -> list[Member]:
    """Returns the members `a` and `b` of a stable group. Each has one of the topic's two partitions."""
    members = [kind(group, name, [topic], **fields).join() for name in "ab"]
    settle(members, {(topic, 0), (topic, 1)})
    assert [len(member.owned) for member in members] == [1, 1]
    return members
