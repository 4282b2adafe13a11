"""A cluster whose nodes have disks of their own, and can lose power."""

import os
import signal
import time
from collections.abc import Callable, Iterable
from contextlib import ExitStack
from pathlib import Path

from harness import settings, tiering
from harness.disks.calls import killing_prefix
from harness.disks.disk import Disk, private_mounts
from harness.nodes.broker import STARTED
from harness.nodes.cluster import Cluster, Node
from harness.waiting import until

#: Short waits, so that nodes return quickly, and small internal topics.
QUICK = {
    "auto.create.topics.enable": "false",
    "auto.leader.rebalance.enable": "false",
    "broker.heartbeat.interval.ms": "200",
    "broker.session.timeout.ms": "3000",
    "controller.quorum.election.timeout.ms": "300",
    "controller.quorum.fetch.timeout.ms": "1000",
    "replica.fetch.backoff.ms": "50",
    "replica.fetch.wait.max.ms": "200",
    "offsets.topic.num.partitions": "2",
    "transaction.state.log.num.partitions": "2",
    "log.cleaner.dedupe.buffer.size": "4194304",
    "ottla.http.address": "",
}
#: A controller with a new or corrupt disk logs this when it may vote again.
CAUGHT_UP = "This controller has caught up with the other voters"
#: The time in seconds to wait for an election that must not happen. It is several election timeouts.
CHANCE = 2.5


class Machines(Cluster):
    """Ottla's nodes, each with its log dir on a `file_system`. Without one, the log dirs are plain directories, which
    need no root. With `tiered`, the nodes share a store in a directory. It has a disk of its own, which loses power
    when all nodes do. Use it in a `with` statement, on one thread."""

    #: The properties that `overrides` changes.
    defaults = QUICK

    def __init__(
        self,
        directory: Path,
        layout: str,
        file_system: str | None = None,
        overrides: dict[str, str] | None = None,
        quorum: str = "static",
        tiered: bool = False,
        **options,
    ):
        self.store = Disk(directory / "store", file_system) if tiered else None
        tiers = tiering.QUICK | {"ottla.remote.storage.url": f"file://{self.store.place}"} if tiered else {}
        overrides = self.defaults | tiers | (overrides or {})
        super().__init__(directory, layout, overrides=overrides, quorum=quorum, **{"kind": "ottla"} | options)
        self.disks = {node: Disk(node.data, file_system) for node in self.nodes.values() if file_system}
        #: Nodes that may end by themselves, because their disk has failed a write since the last boot.
        self._failed: set[Node] = set()
        self._running: set[Node] = set()

    @property
    def is_tiered(self) -> bool:
        """True if the nodes have a store, also one from `overrides`."""
        return "ottla.remote.storage.url" in self.overrides

    def __enter__(self) -> Machines:
        with ExitStack() as stack:
            if self.disks:
                stack.enter_context(private_mounts())
            for disk in filter(None, [*self.disks.values(), self.store]):
                stack.callback(disk.close)
                disk.create()
            stack.callback(self.close)
            self._stack = stack.pop_all()
        return self

    def __exit__(self, *_) -> None:
        self._stack.close()
        for node in self.nodes.values():
            _assert_no_panic(node)

    def begin(self, *nodes: Node) -> None:
        """Starts nodes without waiting. A node's `log` then has only this run. Earlier runs are in `earlier.out`."""
        for node in nodes:
            _assert_no_panic(node)
            with (node.directory / "earlier.out").open("a") as earlier:
                earlier.write(node.log)
            node.log_file.write_text("")
            node.begin()
            self._running.add(node)

    def boot(self, *nodes: Node) -> None:
        """Starts these nodes, or all stopped ones. Waits until all running nodes have started."""
        self.begin(*(nodes or [node for node in self.nodes.values() if node not in self._running]))
        self.until("the start of the nodes", lambda: all(STARTED in node.log for node in self._running))

    def until_voting(self, *nodes: Node) -> None:
        """Waits until the controllers that started without Raft state may vote again. Until then, no other controller
        may stop."""
        if len(self.controllers) > 1:
            self.until(f"{nodes} to vote", lambda: all(CAUGHT_UP in node.log for node in nodes))

    def until(self, what: str, probe: Callable, patience: float = settings.PATIENCE):
        """Waits like `waiting.until`. Fails if a node ends without a reason. After a failed write, it is restarted."""

        def watched():
            for node in [node for node in self._running if not node.alive()]:
                assert node in self._failed, f"{node} ended with {node.process.returncode}:\n{node.complaints()}"
                self.disks[node].accept_writes()
                self.begin(node)
            return probe()

        return until(what, watched, patience)

    def watch(self, event: Callable[[], bool] = lambda: False, seconds: float = CHANCE) -> bool:
        """Lets the nodes run for a while. True if the event happens, which ends the wait."""
        deadline = time.monotonic() + seconds
        self.until("the time to pass", lambda: time.monotonic() > deadline or event())
        return event()

    def expect_end(self, node: Node) -> None:
        """Records that the node's disk fails writes, so the node may exit in each run until its next boot."""
        self._running.discard(node)
        self._failed.add(node)

    def kill(self, *nodes: Node) -> None:
        """Kills the nodes at the same moment. The page cache stays."""
        self._freeze(nodes)
        for node in nodes:
            node.kill()

    def kill_in_startup(self, node: Node, file: Path, names: str) -> None:
        """Starts a node, and kills it just before the first of these system calls on the file. The page cache stays."""
        usual = node.prefix
        node.prefix = (*usual, *killing_prefix(node, file, names))
        try:
            self.begin(node)
        finally:
            node.prefix = usual
        self._running.discard(node)
        self.until(f"{node} to call {names} on {file}", lambda: not node.alive())
        status = node.process.returncode
        assert status == -signal.SIGKILL, f"{node} ended with {status}:\n{node.complaints()}"

    def terminate(self, *nodes: Node) -> None:
        """Stops the nodes cleanly, one after the other."""
        for node in nodes:
            self._running.discard(node)
            assert node.terminate() == 0, f"{node} did not stop cleanly:\n{node.complaints()}"

    def cut_power(self, *nodes: Node, last_writes: Callable[[Node], None] = lambda node: None) -> None:
        """Cuts the power of the nodes at the same moment, and mounts their disks again. `last_writes` can sync some
        files of a node just before."""
        self._freeze(nodes)
        for node in nodes:
            last_writes(node)
            self.disks[node].cut()
        if cuts_store := self.store and len(nodes) == len(self.nodes):
            self.store.cut()
        for node in nodes:
            node.kill()
            self.disks[node].remount()
            self._failed.discard(node)
        if cuts_store:
            self.store.remount()

    def _freeze(self, nodes: Iterable[Node]) -> None:
        """Stops all threads of the nodes, so that they acknowledge nothing more."""
        self._running -= set(nodes)
        alive = [node for node in nodes if node.alive()]
        for node in alive:
            os.kill(node.pid, signal.SIGSTOP)
        for node in alive:
            os.waitid(os.P_PID, node.pid, os.WSTOPPED | os.WEXITED | os.WNOWAIT)


def _assert_no_panic(node: Node) -> None:
    assert "panicked at" not in node.log, f"{node} panicked, see {node.log_file}"
