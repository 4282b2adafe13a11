"""Removes and adds voters of a dynamic quorum (KIP-853), with the same requests as kafka-metadata-quorum."""

import time
from concurrent.futures import ThreadPoolExecutor

from harness import settings
from harness.nodes import view
from harness.nodes.cluster import Cluster, Node
from harness.wire import requests
from harness.wire.connection import Connection, Request

DUPLICATE_VOTER, VOTER_NOT_FOUND = 126, 127
#: The Raft log keeps only the newest 10,000 to 15,000 entries. Each change is one entry.
CONNECTIONS, EACH = 40, 400


def whole(cluster: Cluster) -> bool:
    """True if the voters are the cluster's controllers with their present directories, and none lags."""
    seen = view.newest_quorum(cluster)
    expected = {node.number: node.directory_id for node in cluster.controllers}
    return (
        seen is not None
        and seen.directories == expected
        and all(end >= seen.high_watermark for end in seen.voters.values())
    )


def add(cluster: Cluster, node: Node) -> None:
    """Makes an observer a voter."""
    listener = {"Name": "CONTROLLER", "Host": node.host, "Port": node.controller_port}
    body = _voter(cluster, node.number, node.directory_id) | {"TimeoutMs": 20_000, "Listeners": [listener]}
    _change(cluster, f"adding voter {node.number}", Request("AddRaftVoter", 1, body), DUPLICATE_VOTER)


def remove(cluster: Cluster, number: int, directory_id: str) -> None:
    """Removes the voter with this directory. The node may be stopped."""
    request = Request("RemoveRaftVoter", 0, _voter(cluster, number, directory_id))
    _change(cluster, f"removing voter {number}", request, VOTER_NOT_FOUND)


def _voter(cluster: Cluster, number: int, directory_id: str) -> dict:
    return {"ClusterId": cluster.cluster_id, "VoterId": number, "VoterDirectoryId": directory_id}


def _change(cluster: Cluster, what: str, request: Request, done: int, patience: float = settings.PATIENCE) -> None:
    """Sends the request to the brokers in turn, until one confirms the change or reports that it was already made.
    Retries are harmless: the leader may have stopped, another change may be in progress, or a new voter may lag."""
    deadline, last = time.monotonic() + patience, "none"
    while time.monotonic() < deadline:
        for node in view.askable(cluster):
            try:
                with Connection(node, 25) as connection:
                    answer = connection.ask(*request)
            except (OSError, AssertionError) as error:
                last = f"node {node.number}: {error}"
                continue
            code, words = answer["ErrorCode"], answer["ErrorMessage"]
            if code in (0, done):
                return
            last = f"node {node.number}: error {code}, {words!r}"
        time.sleep(0.05)
    raise AssertionError(f"{what} was not completed in {patience:.0f} s; last response: {last}")


def change_much(node: Node, topic: str) -> None:
    """Makes many changes, each of which becomes a batch of the log. The requests use many connections and do not wait
    for responses. Every value is new, because Kafka does not log a change without an effect."""

    def one(which: int) -> None:
        values = range(1_000_000 + which, 1_000_000 + EACH * CONNECTIONS, CONNECTIONS)
        changes = [requests.alter_configs(view.TOPIC_CONFIGS, topic, {"retention.ms": str(value)}) for value in values]
        with Connection(node) as connection:
            # The requests and their responses fit into the buffers of the sockets.
            connection.send(*changes)
            for _ in changes:
                answer = connection.response()
                assert (answer["ThrottleTimeMs"], [one["ErrorCode"] for one in answer["Responses"]]) == (0, [0]), answer

    with ThreadPoolExecutor(CONNECTIONS) as threads:
        list(threads.map(one, range(CONNECTIONS)))
