"""Share groups (KIP-932) over plain sockets: their administrator, members, sessions and stored state.

group = ShareGroup(Client(broker), "workers")
topic = group.client.create("jobs", 1)
group.write(topic, 10)
with group.consumer(topic) as session:
    assert session.take(10) == delivered(0, 9)
    assert session.acknowledge(ack(0, 8), ack(9, 9, REJECT)) == 0
"""

from harness.waiting import until
from harness.wire import requests
from harness.wire.connection import Connection, Place, Request
from harness.wire.groups import NOT_READY, Client, Group, partitions, when_ready
from harness.wire.members import Member, Places, flat
from harness.wire.raw import build_batch

STATE_TOPIC = "__share_group_state"
STATE_APIS = [f"{verb}ShareGroupState" for verb in ("Initialize", "Read", "Write", "Delete")]
STATE_APIS.append("ReadShareGroupStateSummary")
#: Types of acknowledgements, and stored states of records.
GAP, ACCEPT, RELEASE, REJECT, RENEW = range(5)
AVAILABLE, ACKNOWLEDGED, ARCHIVING, ARCHIVED = 0, 2, 3, 4
#: Values of `ShareAcquireMode`.
WHOLE_BATCHES, RECORD_LIMIT = 0, 1
#: The session epochs that open and close a session.
OPEN, CLOSE = 0, -1
#: Key types of FindCoordinator.
GROUP_KEY, SHARE_KEY = 0, 2
UNKNOWN_TOPIC_OR_PARTITION, NOT_LEADER_OR_FOLLOWER, FENCED_LEADER_EPOCH, UNKNOWN_TOPIC_ID = 3, 6, 74, 100
INVALID_RECORD_STATE, SHARE_SESSION_NOT_FOUND, INVALID_SHARE_SESSION_EPOCH = 121, 122, 123
FENCED_STATE_EPOCH, SHARE_SESSION_LIMIT_REACHED = 124, 133
#: Group configs: the group reads from the start of the log, and each heartbeat may compute an assignment.
QUICK = {"share.auto.offset.reset": "earliest", "share.assignment.interval.ms": "0"}
SHORT_LOCKS = {"share.record.lock.duration.ms": "1000"}


def ack(first: int, last: int, *types: int) -> dict:
    """Returns a range of acknowledgements, with one type for all offsets or one for each. The default accepts."""
    return {"FirstOffset": first, "LastOffset": last, "AcknowledgeTypes": list(types or [ACCEPT])}


def delivered(first: int, last: int, count: int = 1) -> dict[int, int]:
    """Returns the same delivery count for a range of offsets, in the form of `acquired`."""
    return dict.fromkeys(range(first, last + 1), count)


def results(response: dict) -> list[dict]:
    """Returns the partitions of all topics in a response."""
    return [partition for topic in response["Responses"] for partition in topic["Partitions"]]


def acquired(response: dict, index: int = 0) -> dict[int, int]:
    """Returns the delivery count of each offset that a ShareFetch has acquired in the partition with this index."""
    ranges = [
        one for found in results(response) if found["PartitionIndex"] == index for one in found["AcquiredRecords"]
    ]
    counts = [(at, one["DeliveryCount"]) for one in ranges for at in range(one["FirstOffset"], one["LastOffset"] + 1)]
    assert len(counts) == len(dict(counts)), f"an offset was acquired twice: {ranges}"
    return dict(counts)


def error(response: dict, field: str = "ErrorCode") -> int:
    """Returns the error code of a response, or else the first one in this field of its partitions."""
    return response["ErrorCode"] or next((found[field] for found in results(response) if found[field]), 0)


def coordinator(connection: Connection, key: str, key_type: int = GROUP_KEY) -> tuple[int, Place]:
    """Waits until the key has a coordinator. Returns its node id and its address."""
    question = {"KeyType": key_type, "CoordinatorKeys": [key]}
    found = when_ready(lambda: connection.ask("FindCoordinator", 6, question)["Coordinators"][0])
    assert found["ErrorCode"] == 0, found
    return found["NodeId"], Place(found["Host"], found["Port"])


class Sharer(Member):
    """A member of a share group. It only sends heartbeats; a `Session` fetches."""

    TYPE, HEARTBEAT, DESCRIBE = "share", "ShareGroupHeartbeat", "ShareGroupDescribe"

    def __init__(self, group: Group, name: str, topics: list[str], **fields):
        super().__init__(group, name, topics)
        self.fields = self.subscription(topics) | fields

    def subscription(self, topics: list[str]) -> dict:
        return {"SubscribedTopicNames": topics}

    def owning(self, places: Places) -> dict:
        return {}

    def assigned(self, answer: dict) -> Places | None:
        if answer["Assignment"] is None:
            return None
        names = self.group.client.topic_names
        return {(names[topic], index) for topic, index in flat(answer["Assignment"]["TopicPartitions"], "TopicId")}

    def send(self, version: int = 1, **fields) -> dict:
        body = {"GroupId": self.group.name, "MemberId": self.name, "MemberEpoch": self.epoch} | fields
        return when_ready(lambda: (self.connection or self.group.client).ask(self.HEARTBEAT, version, body))

    def wait_for(self, places: Places) -> Sharer:
        """Sends heartbeats until the member has exactly this assignment."""
        until(f"{self.name} to get {sorted(places)}", lambda: self.owned == places or not self.beat())
        return self


class Session:
    """A share session for one topic, on its own connection to a leader. Its first fetch opens it."""

    def __init__(self, connection: Connection, group: str, member: str, topic_id: str, indexes=(0,), version: int = 2):
        self.connection, self.group, self.name, self.topic_id = connection, group, member, topic_id
        self.indexes, self.version, self.epoch = list(indexes), version, OPEN

    def topics(self, acks: dict[int, list[dict]]) -> list[dict]:
        """Returns the field `Topics` for acknowledgements by partition."""
        listed = [{"PartitionIndex": index, "AcknowledgementBatches": list(ranges)} for index, ranges in acks.items()]
        return [{"TopicId": self.topic_id, "Partitions": listed}] if listed else []

    def request(self, api: str, **fields) -> Request:
        """Returns a request with the session's ids and its next epoch."""
        own = {"GroupId": self.group, "MemberId": self.name, "ShareSessionEpoch": self.epoch}
        return Request(api, self.version, own | fields)

    def fetch_request(self, *acks: dict, **fields) -> Request:
        """Returns a ShareFetch without a wait. The acknowledgements belong to the session's first partition."""
        listed = {index: [] for index in self.indexes} if self.epoch == OPEN else {}
        topics = self.topics(listed | ({self.indexes[0]: acks} if acks else {}))
        sizes = {"MinBytes": 1, "MaxBytes": 1 << 20, "MaxRecords": 500, "BatchSize": 500}
        return self.request("ShareFetch", **sizes | {"Topics": topics} | fields)

    def ask(self, request: Request) -> dict:
        """Sends a request. The epoch advances unless the whole request is refused."""
        response = self.connection.ask(*request)
        if response["ErrorCode"] == 0:
            self.epoch = request.body["ShareSessionEpoch"] + 1
        return response

    def fetch(self, *acks: dict, **fields) -> dict:
        """Sends one ShareFetch, and returns the response."""
        return self.ask(self.fetch_request(*acks, **fields))

    def poll(self, **fields) -> dict[int, int]:
        """Sends one ShareFetch, which must not fail. Returns the delivery counts of the first partition by offset."""
        response = self.fetch(**fields)
        assert error(response) == 0, response
        return acquired(response, self.indexes[0])

    def next(self, **fields) -> dict:
        """Fetches until a response has acquired records, and returns it. Errors of partitions are tried again."""

        def filled() -> dict | None:
            response = self.fetch(**{"MaxWaitMs": 200} | fields)
            assert response["ErrorCode"] == 0, response
            return response if any(found["AcquiredRecords"] for found in results(response)) else None

        return until("acquired records", filled)

    def take(self, count: int = 1, **fields) -> dict[int, int]:
        """Fetches until the first partition has given at least `count` offsets. Returns their delivery counts."""
        taken: dict[int, int] = {}
        while len(taken) < count:
            taken |= acquired(self.next(**fields), self.indexes[0])
        return taken

    def acknowledge(self, *acks: dict, **fields) -> int:
        """Sends a ShareAcknowledge for the first partition, and returns the error code."""
        topics = self.topics({self.indexes[0]: acks} if acks else {})
        return error(self.ask(self.request("ShareAcknowledge", **{"Topics": topics} | fields)))

    def close(self, *acks: dict) -> int:
        """Ends the session with last acknowledgements, and returns the error code. The connection stays open."""
        return self.acknowledge(*acks, ShareSessionEpoch=CLOSE)

    def __enter__(self) -> Session:
        return self

    def __exit__(self, *_) -> None:
        self.connection.close()


class State:
    """The stored state of one share partition, through the five APIs of its share coordinator."""

    def __init__(self, connection: Connection, group: str, topic_id: str, index: int = 0):
        self.connection, self.group, self.topic_id, self.index = connection, group, topic_id, index
        self.key = f"{group}:{topic_id}:{index}"

    def body(self, **fields) -> dict:
        topics = [{"TopicId": self.topic_id, "Partitions": [{"Partition": self.index} | fields]}]
        return {"GroupId": self.group, "Topics": topics}

    def ask(self, api: str, version: int, **fields) -> dict:
        """Sends a request to the key's coordinator when that is ready. Returns the result for the partition."""

        def result() -> dict:
            with Connection(coordinator(self.connection, self.key, SHARE_KEY)[1]) as connection:
                [topic] = connection.ask(api, version, self.body(**fields))["Results"]
            [found] = topic["Partitions"]
            return found

        return when_ready(result)

    def initialize(self, state_epoch: int, start: int = -1) -> int:
        return self.ask("InitializeShareGroupState", 0, StateEpoch=state_epoch, StartOffset=start)["ErrorCode"]

    def read(self, leader_epoch: int = 0) -> dict:
        """Reads the state. A leader epoch above the stored one replaces it."""
        return self.ask("ReadShareGroupState", 0, LeaderEpoch=leader_epoch)

    def records(self) -> dict[int, tuple[int, int]]:
        """Returns the state and the delivery count of each stored offset from the start offset on."""
        found = self.read(max(0, self.summary()["LeaderEpoch"]))
        assert found["ErrorCode"] == 0, found
        return {
            offset: (one["DeliveryState"], one["DeliveryCount"])
            for one in found["StateBatches"]
            for offset in range(max(one["FirstOffset"], found["StartOffset"]), one["LastOffset"] + 1)
        }

    def write(self, start: int, *ranges: tuple[int, int, int, int], version: int = 1, **fields) -> int:
        """Writes ranges of first offset, last offset, state and delivery count. Returns the error code."""
        names = ("FirstOffset", "LastOffset", "DeliveryState", "DeliveryCount")
        batches = [dict(zip(names, one)) for one in ranges]
        return self.ask("WriteShareGroupState", version, StartOffset=start, StateBatches=batches, **fields)["ErrorCode"]

    def summary(self, version: int = 1) -> dict:
        return self.ask("ReadShareGroupStateSummary", version)

    def delete(self) -> int:
        return self.ask("DeleteShareGroupState", 0)["ErrorCode"]


class ShareGroup(Group):
    """A share group id. `config` adds to `defaults`. Sessions and records go to `leader`, or the client's broker."""

    def __init__(self, client: Client, name: str, config: dict[str, str] | None = None, leader=None, defaults=QUICK):
        super().__init__(client, name, defaults | (config or {}))
        self.leader = leader or Place(*client.connection.socket.getpeername())

    def write(self, topic: str, count: int = 1, index: int = 0, **batch) -> int:
        """Produces one batch, and returns its base offset. `batch` has arguments of `build_batch`."""
        request = requests.produce(8, topic, build_batch([b"record %d" % n for n in range(count)], **batch), index)

        def written() -> dict | None:
            found = requests.only_partition(connection.ask(*request), topic, index)
            return None if found["ErrorCode"] in (UNKNOWN_TOPIC_OR_PARTITION, NOT_LEADER_OR_FOLLOWER) else found

        with Connection(self.leader) as connection:
            found = until(f"the leader of {topic}", written)
        assert found["ErrorCode"] == 0, found
        return found["BaseOffset"]

    def prepare(self, topic: str) -> str:
        """Lets a member join and leave, so that all partitions of the topic have state. Returns the topic."""
        self.join(topic, "first").leave()
        return topic

    def join(self, topic: str, name: str = "a") -> Sharer:
        """Returns a new member when it has all partitions of the topic. Use it only for a single member or a single
        partition."""
        return Sharer(self, name, [topic]).join().wait_for(partitions(topic, self.client.partition_count(topic)))

    def session(self, topic: str, name: str = "a", **more) -> Session:
        """Returns a session that is not open yet. The leader does not check that the member has joined."""
        return Session(Connection(self.leader), self.name, name, self.client.topic_id(topic), **more)

    def consumer(self, topic: str, name: str = "a", **more) -> Session:
        """Joins, waits for the assignment, and returns a session. Its `member` can send heartbeats and leave."""
        member, session = self.join(topic, name), self.session(topic, name, **more)
        session.member = member
        return session

    def state(self, topic: str, index: int = 0) -> State:
        return State(self.client.connection, self.name, self.client.topic_id(topic), index)

    def describe_offsets(self, topics: dict[str, list[int]] | None = None, version: int = 1) -> dict:
        """Returns the group from DescribeShareGroupOffsets. None asks for all topics."""
        listed = topics and [{"TopicName": name, "Partitions": indexes} for name, indexes in topics.items()]
        body = {"Groups": [{"GroupId": self.name, "Topics": listed}]}
        return when_ready(lambda: self.client.ask("DescribeShareGroupOffsets", version, body)["Groups"][0])

    def progress(self, topic: str, index: int = 0) -> tuple[int, int]:
        """Returns the start offset and the lag of a partition."""

        def described() -> dict | None:
            [found] = self.describe_offsets({topic: [index]})["Topics"][0]["Partitions"]
            return None if found["ErrorCode"] in NOT_READY else found

        found = until("the share coordinator", described)
        assert found["ErrorCode"] == 0, found
        return found["StartOffset"], found["Lag"]

    def alter_offsets(self, topic: str, starts: dict[int, int]) -> int:
        """Sets start offsets by partition, and returns the first error code."""
        listed = [{"PartitionIndex": index, "StartOffset": start} for index, start in starts.items()]
        body = {"GroupId": self.name, "Topics": [{"TopicName": topic, "Partitions": listed}]}
        return error(when_ready(lambda: self.client.ask("AlterShareGroupOffsets", 0, body)))

    def delete_offsets(self, topic: str) -> int:
        """Deletes the state of a topic, and returns the first error code."""
        body = {"GroupId": self.name, "Topics": [{"TopicName": topic}]}
        answer = when_ready(lambda: self.client.ask("DeleteShareGroupOffsets", 0, body))
        return answer["ErrorCode"] or answer["Responses"][0]["ErrorCode"]
