"""Injects faults into a cluster under load, one round after the other, and measures the effect of each."""

import os
import random
import signal
import time
from dataclasses import dataclass, field

from harness import settings
from harness.checks.history import Anomaly, History, anomalies, outages, quantile
from harness.clients.load import Load, Plan
from harness.clients.probe import Probe
from harness.nodes import view, voters
from harness.nodes.cluster import Cluster
from harness.topics import GROUP, TOPIC, collect, elect_preferred, forgive_kafkas_gaps, make_topic, settled
from harness.waiting import until

#: A topic for test writes and test changes of configs. It is not TOPIC, whose records the history checker must all
#: know.
PROBED = "probed"

#: The number of rounds per fault in the short run, which CI uses, and in the long run.
SHORT = {
    "kill leader": 2,
    "kill coordinator": 1,
    "kill controller": 1,
    "kill and start at once": 1,
    "pause": 2,
    "isolate leader": 1,
    "minority": 1,
    "ring": 1,
    "one-way": 1,
    "restart": 3,
}
LONG = {
    "kill leader": 20,
    "kill coordinator": 10,
    "kill controller": 10,
    "kill and start at once": 10,
    "pause": 20,
    "isolate leader": 10,
    "minority": 7,
    "ring": 6,
    "one-way": 7,
    "restart": 6,
}
#: More faults for dynamic quorums, where voters can be removed and added.
SHORT_VOTERS = {"remove controller": 2, "remove voter": 1, "lose metadata": 2}
LONG_VOTERS = {"remove controller": 10, "remove voter": 5, "lose metadata": 10}


@dataclass
class Round:
    """One fault. `hit` are the partitions that the victim led. Times come from time.monotonic()."""

    fault: str
    victim: int
    hit: tuple[int, ...]
    began: float
    healed: float = 0.0
    ended: float = 0.0
    #: The time in seconds without metadata changes. It is measured if the active controller was hit.
    metadata: float | None = None
    #: The time in seconds until a fresh connection got a record acknowledged, for each partition of PROBED that the
    #: victim led.
    writable: list[float] = field(default_factory=list)
    note: str = ""

    def figures(self) -> str:
        """Returns the measurements that do not come from the load."""
        metadata = "" if self.metadata is None else f", metadata after {self.metadata:.2f} s"
        writable = (
            f", writable after {' '.join(f'{seconds:.2f}' for seconds in self.writable)} s" if self.writable else ""
        )
        return metadata + writable


@dataclass
class Outcome:
    """The results of a run."""

    rounds: list[Round]
    history: History
    found: list[Anomaly]

    def unavailable(self, fault: str) -> list[float]:
        """Returns the seconds without an acknowledgement, one figure for each partition hit in each round of the
        fault."""
        figures = []
        for one in self.rounds:
            if one.fault == fault:
                longest = outages(self.history.acked, one.began, one.ended)
                figures += [longest[p] for p in one.hit if p in longest]
        return figures

    def faults(self) -> list[str]:
        return list(dict.fromkeys(one.fault for one in self.rounds))

    def rows(self) -> dict[str, str]:
        """Returns a line of figures for each fault."""
        lines = {}
        for fault in self.faults():
            figures = self.unavailable(fault)
            rounds = [r for r in self.rounds if r.fault == fault]
            text = (
                f"{len(rounds):3} rounds  unavailable p50 {_s(quantile(figures, 0.5))}  "
                f"p99 {_s(quantile(figures, 0.99))}  max {_s(max(figures, default=float('nan')))}"
            )
            writable = [seconds for r in rounds for seconds in r.writable]
            if writable:
                text += f"  writable p50 {_s(quantile(writable, 0.5))}  max {_s(max(writable))}"
            metadata = [r.metadata for r in rounds if r.metadata is not None]
            if metadata:
                text += f"  metadata p50 {_s(quantile(metadata, 0.5))}  max {_s(max(metadata))}"
            lines[fault] = text
        return lines


def _s(seconds: float) -> str:
    return f"{seconds:6.2f} s" if seconds == seconds else "     - s"


@dataclass
class Chaos:
    """A running cluster under load. Use: `with Chaos(cluster) as chaos: chaos.run({...}); outcome = chaos.finish()`."""

    cluster: Cluster
    seed: int = 1
    partitions: int = 6
    producers: int = 3
    rate: float = 20.0
    copies: int = 3
    say: callable = lambda text: None
    #: The duration of pauses and network cuts in seconds.
    pauses: tuple[float, float] = (5, 40)
    cuts: tuple[float, float] = (10, 25)
    #: The maximum time until a healed cluster has all replicas in sync and accepts writes on all partitions.
    patience: float = 150
    #: The pause between rounds in seconds. A client that loses the same broker again soon waits longer before it
    #: reconnects.
    rest: float = 0
    rounds: list[Round] = field(default_factory=list)
    stuck: list[tuple[int | None, str]] = field(default_factory=list)

    def __enter__(self) -> "Chaos":
        self.dice = random.Random(self.seed)
        make_topic(self.cluster, TOPIC, self.partitions, self.copies)
        make_topic(
            self.cluster, PROBED, self.partitions, self.copies, {"min.insync.replicas": str(max(self.copies - 1, 1))}
        )
        self.probe = Probe(self.cluster, PROBED)
        self.load = Load(
            Plan(
                self.cluster.bootstrap,
                TOPIC,
                self.partitions,
                str(self.cluster.directory / "load.log"),
                producers=self.producers,
                rate=self.rate,
                group=GROUP,
                login=self.cluster.login,
            )
        )
        kafka = any(node.target == "kafka" for node in self.cluster.nodes.values())
        until("the load", self.load.begun if kafka else lambda: self.load.flowing(0))
        return self

    def __exit__(self, *_) -> None:
        self.probe.close()
        if self.load.process.poll() is None:
            self.load.process.kill()

    # ---- rounds

    def run(self, plan: dict[str, int]) -> None:
        """Runs the given number of rounds of each fault, in mixed order. Ends early if the cluster does not recover."""
        todo = [fault for fault, count in plan.items() for _ in range(count)]
        self.dice.shuffle(todo)
        for number, fault in enumerate(todo, 1):
            before = len(self.stuck)
            one = getattr(self, "_" + fault.replace(" ", "_").replace("-", "_"))(fault)
            one.healed = one.healed or time.monotonic()
            self._recover(one)
            one.ended = time.monotonic()
            self.rounds.append(one)
            self.say(
                f"{number}/{len(todo)} {fault}: node {one.victim} {one.note}: "
                f"{one.ended - one.began:.1f} s{one.figures()}"
            )
            if len(self.stuck) > before:
                self.say(f"    stuck: {self.stuck[-1][1]}")
                return
            elect_preferred(self.cluster)
            view.until_whole(self.cluster, TOPIC, self.partitions, self.patience)
            time.sleep(self.rest)

    def _recover(self, one: Round) -> None:
        try:
            view.until_whole(self.cluster, TOPIC, self.partitions, self.patience)
        except AssertionError:
            seen = view.partitions(self.cluster, TOPIC)
            for p in range(self.partitions):
                if p not in seen or set(seen[p].isr) != set(seen[p].replicas) or seen[p].leader < 0:
                    self.stuck.append(
                        (p, f"{self.patience:.0f} s after {one.fault} of node {one.victim} was over: {seen.get(p)}")
                    )
            if len(seen) == self.partitions and not self.stuck:
                self.stuck.append(
                    (
                        None,
                        f"{self.patience:.0f} s after {one.fault} of node {one.victim} "
                        f"brokers have different metadata: {seen}",
                    )
                )
        whole = time.monotonic()
        try:
            until("writes", lambda: self.load.flowing(whole), self.patience)
        except AssertionError:
            self.stuck.append(
                (
                    None,
                    f"some partitions do not accept writes {self.patience:.0f} s "
                    f"after {one.fault} of node {one.victim}",
                )
            )
        if self.cluster.quorum == "dynamic":
            try:
                until("the voters", lambda: voters.whole(self.cluster), self.patience)
            except AssertionError:
                self.stuck.append(
                    (
                        None,
                        f"voters are missing {self.patience:.0f} s after {one.fault} of node {one.victim}: "
                        f"{view.newest_quorum(self.cluster)}",
                    )
                )
            if view.metadata_outage(self.cluster, None, time.monotonic(), f"whole-{len(self.rounds)}") == float("inf"):
                self.stuck.append((None, f"the metadata cannot be changed after {one.fault} of node {one.victim}"))

    def _led_by(self, node: int, topic: str = TOPIC) -> tuple[int, ...]:
        return tuple(p.index for p in view.partitions(self.cluster, topic).values() if p.leader == node)

    def _a_leader(self) -> int:
        leaders = [p.leader for p in view.partitions(self.cluster, TOPIC).values() if p.leader > 0]
        return self.dice.choice(leaders)

    def _begin(self, fault: str, victim: int) -> Round:
        return Round(fault, victim, self._led_by(victim), time.monotonic())

    def _hit(
        self, one: Round, strike: callable, *, metadata: bool = True, writes: bool = False, over: bool = True
    ) -> callable:
        """Injects a fault and measures its effect at the same time, so that the fault lasts as long as planned. Returns
        a function that waits for the figures and stores them in the round. With `over=False`, the victim still
        serves requests for a while, and the caller reports the end of the fault."""
        controller = view.active_controller(self.cluster) == one.victim
        led = self._led_by(one.victim, PROBED) if writes else ()
        one.began = time.monotonic()
        strike()
        self.probe.watch(one.began, one.victim, led, controller and metadata, over)
        if controller:
            one.note = "(active controller)"

        def note() -> None:
            one.metadata, one.writable = self.probe.figures()

        return note

    def _kill(self, fault: str, victim: int, gone: callable = lambda: None) -> Round:
        """`gone` is called while the node is down."""
        one, node = self._begin(fault, victim), self.cluster.nodes[victim]
        note = self._hit(one, node.kill, writes=True)
        # The node restarts after others have replaced it, or if no other node can.
        limit = time.monotonic() + 40
        while time.monotonic() < limit:
            seen = view.partitions(self.cluster, TOPIC, but=(victim,))
            if seen and all(p.leader not in (-1, victim) for p in seen.values()):
                break
            time.sleep(0.05)
        moved = time.monotonic()
        while time.monotonic() < limit and not self.load.flowing(moved):
            time.sleep(0.05)
        note()
        time.sleep(self.dice.uniform(0, 2))
        gone()
        self._start(node)
        return one

    def _start(self, node) -> None:
        node.begin()
        node.wait_started(2 * settings.PATIENCE)

    def _kill_leader(self, fault: str) -> Round:
        return self._kill(fault, self._a_leader())

    def _kill_coordinator(self, fault: str) -> Round:
        return self._kill(fault, view.coordinator(self.cluster, GROUP) or self._a_leader())

    def _kill_controller(self, fault: str) -> Round:
        return self._kill(fault, view.active_controller(self.cluster) or self._a_leader())

    def _kill_and_start_at_once(self, fault: str) -> Round:
        one = self._begin(fault, self._a_leader())
        node = self.cluster.nodes[one.victim]
        note = self._hit(one, node.kill, writes=True)
        self._start(node)
        note()
        return one

    def _restart(self, fault: str) -> Round:
        """Stops and starts a node cleanly. Rounds of this fault use the nodes in turn."""
        numbers = sorted(n.number for n in self.cluster.brokers)
        one = self._begin(fault, numbers[sum(r.fault == fault for r in self.rounds) % len(numbers)])
        node = self.cluster.nodes[one.victim]
        # During a clean stop, the node still serves requests while it hands over its partitions.
        note = self._hit(one, lambda: os.kill(node.pid, signal.SIGTERM), writes=True, over=False)
        node.process.wait(timeout=3 * settings.PATIENCE)
        self.probe.over()
        self._start(node)
        note()
        return one

    def _pause(self, fault: str) -> Round:
        one = self._begin(fault, self._a_leader())
        node, seconds = self.cluster.nodes[one.victim], self.dice.uniform(*self.pauses)
        note = self._hit(one, node.pause)
        one.note = f"{one.note} for {seconds:.0f} s".strip()
        time.sleep(seconds)
        node.resume()
        note()
        return one

    def _cut(self, fault: str, victim: int, cut, note: str, alone: bool = True) -> Round:
        """`alone` means that no client gets the victim's responses any more."""
        one, seconds = self._begin(fault, victim), self.dice.uniform(*self.cuts)
        measured = self._hit(one, cut, metadata=alone)
        one.note = " ".join(filter(None, [one.note, note, f"for {seconds:.0f} s"]))
        time.sleep(seconds)
        self.cluster.network.heal()
        measured()
        return one

    def _isolate_leader(self, fault: str) -> Round:
        victim, clients = self._a_leader(), self.dice.random() < 0.5
        note = "from all" if clients else "from its peers only"
        return self._cut(fault, victim, lambda: self.cluster.network.isolate(victim, clients), note)

    def _minority(self, fault: str) -> Round:
        """Cuts the active controller off from the majority."""
        victim = view.active_controller(self.cluster) or self._a_leader()
        return self._cut(fault, victim, lambda: self.cluster.network.isolate(victim), "")

    def _ring(self, fault: str) -> Round:
        """Cuts the connection between two nodes, while the third node still reaches both."""
        victim = self._a_leader()
        other = self.dice.choice([n for n in self.cluster.nodes if n != victim])
        note = f"and node {other} cannot reach each other"
        return self._cut(fault, victim, lambda: self.cluster.network.cut(victim, other), note, alone=False)

    def _one_way(self, fault: str) -> Round:
        victim, deaf = self._a_leader(), self.dice.random() < 0.5
        cut = self.cluster.network.deafen if deaf else self.cluster.network.silence
        return self._cut(fault, victim, lambda: cut(victim), "receives nothing" if deaf else "sends nothing")

    # ---- faults of a dynamic quorum

    def _change(self, change: callable, *which) -> None:
        try:
            change(self.cluster, *which)
        except AssertionError as error:
            self.stuck.append((None, str(error)))

    def _add(self, one: Round, node) -> None:
        began = time.monotonic()
        self._change(voters.add, node)
        one.note += f"added in {time.monotonic() - began:.1f} s"

    def _a_voter(self) -> int:
        return self.dice.choice([n.number for n in self.cluster.controllers])

    def _remove(self, fault: str, victim: int) -> Round:
        """Removes a voter and adds it again."""
        one, node = self._begin(fault, victim), self.cluster.nodes[victim]
        controller = view.active_controller(self.cluster) == victim
        one.began = time.monotonic()
        self._change(voters.remove, victim, node.directory_id)
        if controller:
            while view.active_controller(self.cluster) in (None, victim) and time.monotonic() - one.began < 60:
                time.sleep(0.01)
            one.metadata = view.metadata_outage(self.cluster, None, one.began, f"after-{len(self.rounds)}")
            one.note = "(active controller) "
        time.sleep(self.dice.uniform(0, 2))
        self._add(one, node)
        return one

    def _remove_controller(self, fault: str) -> Round:
        return self._remove(fault, view.active_controller(self.cluster) or self._a_voter())

    def _remove_voter(self, fault: str) -> Round:
        return self._remove(fault, self._a_voter())

    def _lose_metadata(self, fault: str) -> Round:
        """Kills a voter, which returns with an empty directory.
        The new voter is added when the lost one was removed."""
        victim, early, everything = self._a_voter(), self.dice.random() < 0.5, self.dice.random() < 0.5
        node = self.cluster.nodes[victim]
        before = node.directory_id

        def gone() -> None:
            node.lose_metadata(everything)
            if early:
                self._change(voters.remove, victim, before)

        one = self._kill(fault, victim, gone)
        if not early:
            self._change(voters.remove, victim, before)
        one.note += (
            f" lost {'all data' if everything else 'its metadata'}, "
            f"removed {'before' if early else 'when'} it came back, "
        )
        self._add(one, node)
        return one

    # ---- end of the run

    def finish(self) -> Outcome:
        """Stops the load, reads every replica and returns the results."""
        history = self.load.finish()
        forgive_kafkas_gaps(self.cluster, history)
        history.stuck += self.stuck
        try:
            until(
                "equal replicas",
                lambda: settled(self.cluster, TOPIC, self.partitions),
                self.patience if not self.stuck else 5,
            )
        except AssertionError:
            pass  # the checker reports the difference
        history.replicas = collect(self.cluster, TOPIC, self.partitions)
        return Outcome(self.rounds, history, anomalies(history))
