"""A client that retries each request until it gets a definite result. It has one request in flight.

Real clients back off for up to seconds after each lost connection, and hide which response they got. This one retries
at once, so its requests are the first that a recovered node sees.
"""

import random
import time
from typing import NamedTuple

from harness import settings
from harness.disks.logs import CONTROL, TRANSACTIONAL, Partition, Record, records
from harness.nodes.cluster import Cluster, Node
from harness.tiering import EARLIEST, EARLIEST_LOCAL
from harness.wire import requests
from harness.wire.connection import Connection
from harness.wire.raw import Batch, batches

OFFSET_OUT_OF_RANGE, UNKNOWN_TOPIC_OR_PARTITION, TOPIC_ALREADY_EXISTS = 1, 3, 36
#: Errors after which the client retries a request: no leader or coordinator yet, too few replicas, timeouts,
#: storage errors, and transactions that are still ending. A new topic also gets 39 while its only broker stops.
RETRIABLE = {3, 5, 6, 7, 8, 9, 13, 14, 15, 16, 19, 20, 39, 41, 51, 55, 56, 74, 75, 78, 88, 100}
GROUP, TRANSACTION = 0, 1
#: The first and the longest pause in seconds before a request is retried.
BACKOFF, MAX_BACKOFF = 0.01, 0.05
_ABORT = b"\0\0\0\0"


class Refused(AssertionError):
    """A broker responded with an error that is not retriable."""


class Reading(NamedTuple):
    """A partition as consumers see it, without markers."""

    start: int
    end: int
    records: list[Record]
    #: The batches as they were fetched, with the markers.
    batches: list[Batch]
    #: The offsets that `read_committed` skips. None for `read_uncommitted`.
    aborted: set[int] | None = None


def error_in(answer) -> int:
    """Returns the first error code anywhere in a response, or 0."""
    if isinstance(answer, dict):
        return answer.get("ErrorCode") or answer.get("PartitionErrorCode") or error_in(list(answer.values()))
    return next(filter(None, map(error_in, answer)), 0) if isinstance(answer, list) else 0


class Client:
    """Connections to the brokers of a cluster, for one thread."""

    def __init__(self, cluster: Cluster, timeout: float = settings.PATIENCE, verify: bool = False):
        """The client closes a connection after `timeout` seconds without a response. With `verify`, it also closes a
        new connection that has reached the wrong node."""
        self._verify = verify
        self._timeout = timeout
        self.cluster, self.closed = cluster, False
        self._connections: dict[Node, Connection] = {}
        self._routes: dict[tuple, Node] = {}
        #: The number of requests that `insist` has retried. A broker may still act on their earlier attempts.
        self.repeats = 0

    def close(self) -> None:
        """Ends the retries, also those of another thread."""
        self.closed = True
        for connection in list(self._connections.values()):
            connection.close()

    def ask(self, node: Node, api: str, version: int, body: dict) -> dict | None:
        """Sends one request. Returns None if the node does not answer."""
        try:
            if node not in self._connections:
                self._connections[node] = Connection(node, self._timeout)
                if self._verify:
                    assert not error_in(self._connections[node].ask(*requests.identity(node.cluster_id, node.number)))
            return self._connections[node].ask(api, version, body)
        except OSError, AssertionError:
            if broken := self._connections.pop(node, None):
                broken.close()
            return None

    def insist(self, route: tuple, api: str, version: int, body: dict, accept: tuple[int, ...] = ()) -> dict:
        """Retries a request until it succeeds or gets an error in `accept`. Raises Refused for other final errors.

        `route` is a partition for its leader, (GROUP or TRANSACTION, key) for a coordinator, or () for any broker."""
        deadline, pause, code = time.monotonic() + settings.PATIENCE, BACKOFF, None
        while not self.closed and time.monotonic() < deadline:
            node = self._routes.pop(route, None) or self._find(route)
            answer = node and self.ask(node, api, version, body)
            code = error_in(answer) if answer else None
            if code == 0 or code in accept:
                self._routes[route] = node
                return answer
            if answer and code not in RETRIABLE:
                raise Refused(f"{api} for {route} got error {code} from node {node.number}")
            self.repeats += 1
            time.sleep(pause)
            pause = min(2 * pause, MAX_BACKOFF)
        raise AssertionError(f"{api} for {route} had no success in {settings.PATIENCE:.0f} s; last error: {code}")

    def _find(self, route: tuple) -> Node | None:
        brokers = self.cluster.brokers
        asked = random.choice([node for node in brokers if node.alive() and not node.paused] or brokers)
        if route and route[0] in (GROUP, TRANSACTION):
            answer = self.ask(asked, "FindCoordinator", 2, {"KeyType": route[0], "Key": route[1]})
            return self.cluster.nodes.get(answer["NodeId"]) if answer else None
        if not route or len(brokers) == 1:
            return asked
        state = (self.partitions(asked, route[0]) or {}).get(route)
        return self.cluster.nodes.get(state["LeaderId"]) if state else None

    # ---- topics

    def partitions(self, node: Node, topic: str | None = None) -> dict[Partition, dict] | None:
        """Returns the partitions of one topic or of all in a broker's metadata. None if the broker does not answer."""
        body = {"Topics": topic and [{"Name": topic}], "AllowAutoTopicCreation": False}
        answer = self.ask(node, "Metadata", 7, body)
        return answer and {(t["Name"], p["PartitionIndex"]): p for t in answer["Topics"] for p in t["Partitions"]}

    def create(self, topic: str, replicas: list[list[int]], config: dict[str, str] | None = None) -> None:
        """Creates a topic. `replicas` has the nodes of each partition, the leader first."""
        self.insist((), *requests.create_topic(4, topic, replicas, config), (TOPIC_ALREADY_EXISTS,))

    def delete(self, topic: str) -> None:
        body = {"TopicNames": [topic], "TimeoutMs": 30_000}
        self.insist((), "DeleteTopics", 3, body, (UNKNOWN_TOPIC_OR_PARTITION,))

    # ---- records

    def produce(self, partition: Partition, batch: bytes, transactional_id: str | None = None, version: int = 8) -> int:
        """Writes a batch with acks=all. Returns its base offset."""
        answer = self.insist(partition, "Produce", version, produce_body({partition: batch}, transactional_id))
        return answer["Responses"][0]["PartitionResponses"][0]["BaseOffset"]

    def list_offset(self, partition: Partition, timestamp: int) -> int:
        """Returns the offset for a time or a special timestamp."""
        listed = self.insist(partition, *requests.list_offsets(8, partition[0], timestamp, partition[1]))
        return listed["Topics"][0]["Partitions"][0]["Offset"]

    def read(self, partition: Partition, committed: bool = False) -> Reading | None:
        """Returns all records up to the high watermark. None if retention overtakes the reader, or if a reader of
        `committed` records meets an open transaction."""
        topic, index = partition
        start = offset = self.list_offset(partition, EARLIEST)
        found, aborted, deadline = [], set(), time.monotonic() + settings.PATIENCE
        whole: list[Batch] = []
        while True:
            wanted = {"Partition": index, "FetchOffset": offset, "PartitionMaxBytes": 1 << 20}
            body = {"IsolationLevel": int(committed), "Topics": [{"Topic": topic, "Partitions": [wanted]}]}
            answer = self.insist(partition, "Fetch", 11, body, (OFFSET_OUT_OF_RANGE,))["Responses"][0]["Partitions"][0]
            if answer["ErrorCode"] or (committed and answer["LastStableOffset"] < answer["HighWatermark"]):
                return None
            fetched = batches(answer["Records"] or b"")
            # A Fetch of remote records may end before their download.
            if not fetched and offset < self.list_offset(partition, EARLIEST_LOCAL):
                assert time.monotonic() < deadline, f"the remote offset {offset} of {partition} is not served"
                continue
            new = [record for batch in fetched for record in records(batch) if record.offset >= offset]
            aborted |= _aborted(new, answer["AbortedTransactions"] or [])
            found += [record for record in new if not record.flags & CONTROL]
            whole += fetched
            offset = fetched[-1].base_offset + fetched[-1].last_offset_delta + 1 if fetched else offset
            if not fetched or offset >= answer["HighWatermark"]:
                return Reading(start, answer["HighWatermark"], found, whole, aborted if committed else None)

    def committed_offset(self, group: str, partition: Partition) -> int:
        """Returns a group's offset, or -1. Waits for transactions that are still ending."""
        topics = [{"Name": partition[0], "PartitionIndexes": [partition[1]]}]
        answer = self.insist((GROUP, group), "OffsetFetch", 7, {"GroupId": group, "Topics": topics, "RequireStable": 1})
        return answer["Topics"][0]["Partitions"][0]["CommittedOffset"]


def produce_body(written: dict[Partition, bytes], transactional_id: str | None = None, acks: int = -1) -> dict:
    """Returns a Produce request for partitions of one topic."""
    (topic,) = {topic for topic, _ in written}
    data = [{"Index": index, "Records": batch} for (_, index), batch in written.items()]
    topics = [{"Name": topic, "PartitionData": data}]
    return {"TransactionalId": transactional_id, "Acks": acks, "TimeoutMs": 30_000, "TopicData": topics}


def _aborted(fetched: list[Record], transactions: list[dict]) -> set[int]:
    """Returns the offsets that a consumer skips: from the first offset of each aborted transaction to its marker."""
    skipped = set()
    for transaction in transactions:
        for record in fetched:
            if record.producer_id == transaction["ProducerId"] and record.offset >= transaction["FirstOffset"]:
                if record.flags & CONTROL and record.key == _ABORT:
                    break
                if record.flags == TRANSACTIONAL:
                    skipped.add(record.offset)
    return skipped
