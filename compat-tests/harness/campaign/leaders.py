"""Measures when partitions have a working leader. It writes to all brokers, so a client's backoff does not count."""

import threading
import time

from harness.checks.history import Acked, outages
from harness.clients import writes
from harness.disks.client import Client, produce_body
from harness.disks.logs import Partition
from harness.nodes.cluster import Cluster, Node
from harness.wire.raw import build_batch

#: The time in seconds between two writes to a broker. No measured outage is shorter.
PACE = 0.25


class Leaders:
    """One thread for each broker, which writes to all partitions of a topic with acks=all."""

    def __init__(self, cluster: Cluster, partitions: list[Partition]):
        self.topic = partitions[0][0]
        self._partitions = partitions
        self._acked: list[Acked] = []
        #: The time at which the newest acknowledged write was sent, by partition.
        self._sent = [0.0] * len(partitions)
        self._closed = threading.Event()
        for node in cluster.brokers:
            # A connection to the wrong broker would look like an outage.
            client = Client(cluster, writes.LIMIT, verify=True)
            threading.Thread(target=self._write, args=(client, node), daemon=True).start()

    def _write(self, client: Client, node: Node) -> None:
        while not self._closed.wait(PACE):
            body = produce_body(dict.fromkeys(self._partitions, build_batch([b"probe"]))) | {"TimeoutMs": 1500}
            sent = time.monotonic()
            answer = client.ask(client.cluster.nodes[node.number], "Produce", 8, body)
            for one in answer["Responses"][0]["PartitionResponses"] if answer else []:
                if not one["ErrorCode"]:
                    self._acked.append(Acked(0, one["Index"], 0, one["BaseOffset"], sent, time.monotonic()))
                    self._sent[one["Index"]] = sent
        client.close()

    def idle_since(self, moment: float) -> list[str]:
        """Returns the partitions that have acknowledged no write that was sent after this time."""
        return [f"a leader of {topic}-{index}" for topic, index in self._partitions if self._sent[index] < moment]

    def longest_outage(self, since: float) -> float:
        """Returns the longest time in seconds for which any partition has acknowledged nothing."""
        return max(outages(list(self._acked), since, time.monotonic()).values())

    def close(self) -> None:
        self._closed.set()
