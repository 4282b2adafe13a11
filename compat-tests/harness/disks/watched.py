"""A cluster whose disks hang or fill up, with the HTTP endpoints that an operator monitors."""

from pathlib import Path

from harness.checks import metrics
from harness.disks.disk import Disk
from harness.disks.machines import Machines
from harness.nodes.cluster import Node
from harness.nodes.log_dirs import second_dir
from harness.ports import free_port

#: Parts of the lines that a node logs about a log dir.
HANGS, ANSWERS, IS_FULL = " hangs: ", " answers again", " is full, so writes are refused"


class WatchedMachines(Machines):
    """Nodes with two worker threads and HTTP pages. The nodes in `two_dirs` have a second log dir on its own disk."""

    def __init__(
        self,
        directory: Path,
        layout: str,
        file_system: str = "ext4",
        overrides: dict[str, str] | None = None,
        two_dirs: tuple[int, ...] = (),
        disk: type[Disk] = Disk,
        megabytes: int | None = None,
    ):
        super().__init__(directory, layout, file_system, overrides)
        self.second_disks = {self.nodes[n]: disk(second_dir(self.nodes[n]), file_system) for n in two_dirs}
        self._ports = {node: free_port() for node in self.nodes.values()}
        for node, port in self._ports.items():
            self.disks[node] = disk(node.data, file_system)
            self.disks[node].megabytes = megabytes or self.disks[node].megabytes
            node.prefix = ("env", "TOKIO_WORKER_THREADS=2")
            node.overrides["ottla.http.address"] = f"127.0.0.1:{port}"
            if node in self.second_disks:
                node.overrides["log.dirs"] = f"{node.data},{second_dir(node)}"
            node.configure()

    def __enter__(self) -> WatchedMachines:
        super().__enter__()
        with self._stack as stack:
            for disk in self.second_disks.values():
                stack.callback(disk.close)
                disk.create()
            stack.callback(self.close)
            self._stack = stack.pop_all()
        return self

    def status(self, node: Node, page: str) -> int:
        """Returns the HTTP status of a page."""
        return metrics.get(self._ports[node], page)[0]

    def flagged(self, node: Node, metric: str) -> set[Path]:
        """Returns the node's log dirs for which a metric is 1."""
        values = {labels: value for (name, labels), value in metrics.of(node).items() if name == metric}
        assert values, f"{node} has no metric {metric}"
        return {Path(dict(labels)["logDirectory"]) for labels, value in values.items() if value == 1}
