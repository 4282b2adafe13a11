"""One cluster under load, which gets one fault after the other."""

import random
import time
from collections import Counter
from collections.abc import Callable, Iterable
from contextlib import ExitStack, closing
from dataclasses import dataclass
from pathlib import Path

from harness import settings
from harness.checks import chaos
from harness.checks.history import Anomaly, anomalies
from harness.checks.queue import DEAD_LETTER_TOPIC
from harness.clients import writes
from harness.clients.load import Load, Plan
from harness.disks.client import Client
from harness.network_campaign import health, work
from harness.network_campaign.faults import Fault, Scene
from harness.network_campaign.leaders import Leaders
from harness.network_campaign.shapes import Shape
from harness.nodes.cluster import Node
from harness.waiting import until

#: With its defaults, librdkafka needs minutes to leave a silent connection. `scripts/bench` measures that.
_IMPATIENT = {
    "socket.timeout.ms": "5000",
    "socket.connection.setup.timeout.ms": "3000",
    "reconnect.backoff.max.ms": "1000",
    "topic.metadata.refresh.interval.ms": "5000",
    "session.timeout.ms": "10000",
    "heartbeat.interval.ms": "1000",
    "max.poll.interval.ms": "30000",
}


@dataclass
class Round:
    """The result of one fault. Times are in seconds."""

    #: The victim, and the details of the fault.
    note: str
    lasted: float = 0
    #: The longest time for which a partition had no working leader, during the fault or after it.
    outage: float = 0
    #: The time from the end of the fault until nothing was left of it.
    recovery: float = 0
    #: The problem that the recovery has waited for longest.
    slowest: str = ""
    #: The growth of the quorum's epoch.
    elections: int = 0


class Site:
    """Use: `with Site(shape, directory, seed) as site: site.play(fault, 10); found = site.finish()`."""

    def __init__(self, shape: Shape, directory: Path, seed: int):
        self.dice = random.Random(seed)
        #: The time in seconds after which a wait ends with an anomaly.
        self.patience = settings.PATIENCE
        self.found: list[Anomaly] = []
        self._rounds = 0
        #: The number of times that each problem was seen in the latest recovery.
        self._problems: Counter[str] = Counter()
        with ExitStack() as parts:
            self.cluster = parts.enter_context(closing(shape.create(directory))).start()
            self.client = parts.enter_context(closing(Client(self.cluster, work.TIMEOUT)))
            self._start_load(parts)
            self._recover("the start")
            assert not self.found, self.found
            self._parts = parts.pop_all()

    def __enter__(self) -> "Site":
        return self

    def __exit__(self, *_) -> None:
        self._parts.close()

    def _start_load(self, parts: ExitStack) -> None:
        cluster = self.cluster
        ids = [node.number for node in cluster.brokers]
        replicas = [(ids * 2)[first : first + 3] for first in range(len(ids))]
        safe = {"min.insync.replicas": "2"}
        for topic in (chaos.TOPIC, chaos.PROBED, work.PAYMENTS, work.JOBS):
            writes.create(cluster, topic, replicas, safe)
        writes.create(cluster, work.DEAD_LETTERS, replicas[:1], safe | DEAD_LETTER_TOPIC)
        self._leaders = parts.enter_context(closing(Leaders(cluster, chaos.PROBED, len(ids))))
        log = str(cluster.directory / "load.log")
        light = {"producers": 1, "rate": 4, "members": 1, "config": _IMPATIENT}
        self._load = Load(
            Plan(cluster.bootstrap, chaos.TOPIC, len(ids), log, group=chaos.GROUP, login=cluster.login, **light)
        )
        parts.enter_context(self._load.process)
        parts.callback(self._load.process.kill)
        self._work = parts.enter_context(closing(work.Work(cluster, len(ids), random.Random(self.dice.random()))))

    @property
    def is_sound(self) -> bool:
        """True if no anomaly is known so far."""
        return not self.found and not self._work.failures

    # ---- a round

    def play(self, fault: Fault, seconds: float, outlast: bool = True) -> Round:
        """Lets a fault last that long. With `outlast`, the fault also goes on until each partition works."""
        # The previous victim leads nothing, and the balancer rests for up to 10 s after a fault.
        chaos.elect_preferred(self.cluster)
        self._occupy_balancer()
        before = until("an active controller", lambda: health.quorum(self.cluster))
        scene = self._scene(fault, before.leader)
        active = " (active controller)" if scene.victim.number == before.leader else ""
        began = time.monotonic()
        one = Round(f"at {time.strftime('%T')} node {scene.victim.number}{active} {fault.begin(scene) or ''}".strip())
        stopped = [node for node in self.cluster.nodes.values() if not node.alive()]
        time.sleep(seconds)
        if outlast:
            now = time.monotonic()
            self._wait("leaderless", f"during the fault {one.note}", lambda: self._leaders.idle_since(now))
        one.lasted = time.monotonic() - began
        self._end_fault(stopped)
        self._recover(f"the fault {one.note}")
        one.recovery = time.monotonic() - began - one.lasted
        one.slowest = max(self._problems, key=self._problems.get, default="")
        one.outage = self._leaders.longest_outage(began)
        if not self.found:
            one.elections = until("an active controller", lambda: health.quorum(self.cluster)).epoch - before.epoch
        return one

    def _occupy_balancer(self) -> None:
        """Replaces a topic by one that is on only two brokers. So a fault may meet running moves."""
        self._rounds += 1
        pair = [node.number for node in self.dice.sample(self.cluster.brokers, 2)]
        self.client.delete(f"lopsided-{self._rounds - 1}")
        self.client.create(f"lopsided-{self._rounds}", [pair] * 3)
        time.sleep(self.dice.uniform(0, 1))

    def _scene(self, fault: Fault, active: int) -> Scene:
        """Chooses the nodes. A standby controller is seldom the victim, because little depends on it."""
        nodes = [node for node in self.cluster.nodes.values() if fault.hits_kafka or node.target != "kafka"]
        weights = [4 if node.number == active else 3 if node.is_broker else 1 for node in nodes]
        [victim] = self.dice.choices(nodes, weights)
        return Scene(self.cluster, self.dice, victim, self.dice.choice([node for node in nodes if node is not victim]))

    def _end_fault(self, stopped: list[Node]) -> None:
        self.cluster.network.heal()
        for node in self.cluster.nodes.values():
            node.resume()
        for node in stopped:
            node.begin()

    def _recover(self, what: str) -> None:
        """Waits until the cluster is whole, and each kind of work has gone on."""
        now = time.monotonic()
        self._problems.clear()
        position = self._load.log.stat().st_size
        checks = [
            lambda: health.of_partitions(self.client),
            lambda: health.of_quorum(self.cluster),
            lambda: health.of_nodes(self.cluster),
            lambda: self._leaders.idle_since(now) + self._work.idle_since(now) + self._load.idle_since(position),
        ]
        for check in checks:
            if not self._wait("stuck", f"after {what}", check):
                return

    def _wait(self, kind: str, when: str, check: Callable[[], Iterable[str]]) -> bool:
        """Waits until a check finds no problem. Otherwise, notes an anomaly of this kind and returns False."""
        deadline = time.monotonic() + self.patience
        while problems := list(check()):
            self._problems.update(problems)
            if time.monotonic() > deadline:
                self.found.append(Anomaly(kind, None, f"for {self.patience:.0f} s {when}: {'; '.join(problems[:5])}"))
                return False
            time.sleep(0.4)
        return True

    # ---- the verdict

    def finish(self) -> list[Anomaly]:
        """Ends the load, and returns all anomalies. The records of a cluster that is stuck are not judged."""
        for node in self.cluster.nodes.values():
            if not node.alive():
                self.found.append(Anomaly("exited", None, f"{node}: {node.complaints(2)}"))
        for node in [*self.cluster.nodes.values(), *self.cluster.replaced]:
            if "panicked at" in node.log:
                self.found.append(Anomaly("panicked", None, f"see {node.log_file}"))
        if any(one.kind == "stuck" for one in self.found):
            return self.found + self._work.failures
        self._wait("stuck", "at the end", lambda: health.of_balance(self.client))
        # A client notices a connection to the wrong broker only when the intended broker leads again.
        position = self._load.log.stat().st_size
        self._wait("stuck", "after the balancer's moves", lambda: self._load.idle_since(position))
        self.found += self._work.finish(self.patience)
        history = self._load.finish()
        log = (self.cluster, chaos.TOPIC, self._load.plan.partitions)
        self._wait("stuck", "at the end", lambda: [] if chaos.settled(*log) else ["the replicas differ in size"])
        history.replicas = chaos.collect(*log)
        return self.found + anomalies(history)
