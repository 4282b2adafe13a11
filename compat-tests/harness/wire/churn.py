"""Creates, without pauses, the producers, groups and transactional ids that short-lived clients leave behind in a week.

The requests are those of real clients, but come over plain connections, because real clients would take hours.
"""

import itertools
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, suppress

from harness import settings
from harness.disks.client import error_in
from harness.nodes import view
from harness.nodes.cluster import Cluster
from harness.topics import make_topic
from harness.wire import raw, requests
from harness.wire.connection import Connection, Request

#: The number of half minutes in a week. Each has a new producer, a new group and two new transactional ids.
_STEPS = 7 * 24 * 120
_TOPIC = "churn"
#: Each group commits an offset for each of these partitions.
_PARTITIONS = 24
#: The number of requests that are sent before the responses are read.
_WAVE = 1000
#: The connections to each broker. Kafka serves one request of a connection at a time.
_CONNECTIONS = 16
#: Made-up producer ids begin here, far above those that the brokers issue.
_FIRST_ID = 1 << 40
_GROUP, _TRANSACTION = 0, 1


def refused_in_a_week(cluster: Cluster) -> Iterator[str]:
    """Sends the week's requests. Yields the kind of client once for each that was refused despite its retries."""
    make_topic(cluster, _TOPIC, _PARTITIONS)
    kinds = {"producers": (_producers, _STEPS), "groups": (_groups, _STEPS), "transactional-ids": (_ids, 2 * _STEPS)}
    for kind, (build, total) in kinds.items():
        for first in range(0, total, _WAVE):
            if left := _refused(cluster, build, list(range(first, min(first + _WAVE, total)))):
                # The rest of the week would only wait in vain, too.
                yield from itertools.repeat(f"new-{kind}", len(left))
                break


def _producers(cluster: Cluster, numbers: list[int]) -> Iterator[tuple[int, str, Request]]:
    partitions = view.partitions(cluster, _TOPIC)
    for number in numbers:
        index = number % _PARTITIONS
        batch = raw.build_batch([b"x"], producer_id=_FIRST_ID + number, epoch=0, sequence=0)
        yield partitions[index].leader, "producer-1", requests.produce(8, _TOPIC, batch, index)


def _groups(cluster: Cluster, numbers: list[int]) -> Iterator[tuple[int, str, Request]]:
    offsets = [{"PartitionIndex": index, "CommittedOffset": 1} for index in range(_PARTITIONS)]
    topics = [{"Name": _TOPIC, "Partitions": offsets}]
    for name, node in _coordinators(cluster, _GROUP, [f"preview-{number:036}" for number in numbers]):
        yield node, f"consumer-{name}-1", Request("OffsetCommit", 7, {"GroupId": name, "Topics": topics})


def _ids(cluster: Cluster, numbers: list[int]) -> Iterator[tuple[int, str, Request]]:
    for name, node in _coordinators(cluster, _TRANSACTION, [f"orders-sink-{number}" for number in numbers]):
        body = {"TransactionalId": name, "TransactionTimeoutMs": 60_000}
        yield node, f"producer-{name}", Request("InitProducerId", 1, body)


def _coordinators(cluster: Cluster, kind: int, names: list[str]) -> list[tuple[str, int]]:
    with Connection(cluster.brokers[0]) as connection:
        found = connection.ask("FindCoordinator", 4, {"KeyType": kind, "CoordinatorKeys": names})["Coordinators"]
    nodes = {one["Key"]: one["NodeId"] for one in found}
    return [(name, nodes[name]) for name in names]


def _refused(cluster: Cluster, build: Callable, numbers: list[int]) -> list[int]:
    """Sends the request of each client, and retries it after any error. Returns the clients that never succeed."""
    deadline = time.monotonic() + settings.PATIENCE
    while True:
        # A closed connection fails the whole attempt, and so does a missing leader or coordinator.
        with suppress(OSError, AssertionError, KeyError):
            responses = _ask(cluster, list(build(cluster, numbers)))
            numbers = [number for number, response in zip(numbers, responses) if error_in(response)]
        if not numbers or time.monotonic() > deadline:
            return numbers
        time.sleep(1)


def _ask(cluster: Cluster, addressed: list[tuple[int, str, Request]]) -> list[dict]:
    """Sends each request to its node, under its client id. Returns the responses in the same order."""
    with ExitStack() as stack:
        connect = lambda node: itertools.cycle([stack.enter_context(Connection(node)) for _ in range(_CONNECTIONS)])
        pools = {node.number: connect(node) for node in cluster.brokers}
        used = [next(pools[node]) for node, _, _ in addressed]
        for connection, (_, client_id, request) in zip(used, addressed):
            connection.client_id = client_id
            connection.send(request)
        return [connection.response() for connection in used]
