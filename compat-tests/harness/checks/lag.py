"""Checks requests that did not see a change that their node had just forwarded to the controller (ADR 0017).

A node waits one second for such a change. After that it responds without the change, and counts a timeout.
"""

from collections.abc import Callable

from harness.checks.metrics import get, parse, sample
from harness.nodes.cluster import Cluster, Node
from harness.ports import free_port

TIMEOUTS = sample("ottla_metadata_catch_up_timeouts_total")
#: The number of misses in one test that a stalled machine may cause. One more fails the test.
EXCUSES = 2


class Lag:
    """The tolerated misses of one test. Create it before the cluster starts, because the nodes need a metrics port."""

    def __init__(self, cluster: Cluster):
        self.ports = {node: free_port() for node in cluster.brokers}
        self.timeouts = dict.fromkeys(cluster.brokers, 0.0)
        self.excused = 0
        for node, port in self.ports.items():
            node.overrides["ottla.http.address"] = f"127.0.0.1:{port}"
            node.configure()

    def check(self, node: Node, what: str, sees: Callable[[], bool]) -> None:
        """Fails unless the node sees a new change. A miss is retried only if the node has counted a new timeout."""
        while not sees():
            before, self.timeouts[node] = self.timeouts[node], parse(get(self.ports[node], "/metrics")[1])[TIMEOUTS]
            assert self.timeouts[node] > before, f"{node} missed a change without a timeout: {what}"
            self.excused += 1
            assert self.excused <= EXCUSES, f"{node} ran into timeout number {self.excused} of this test: {what}"
